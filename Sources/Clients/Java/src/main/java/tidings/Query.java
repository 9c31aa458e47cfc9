package tidings;

import com.google.gson.JsonElement;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Function;

/** A request to any node, which is safe to repeat. */
final class Query {
  enum Type {
    CALL("application/json"),
    /** Like a call, but only the {@link Publisher} may decide to send it again. */
    PUBLISH("application/json"),
    STREAM("text/event-stream"),
    /** A stream that is compressed, and ends, if much is waiting. OkHttp unpacks it. */
    CATCH_UP("text/event-stream; catch-up=gzip");

    final String accept;

    Type(String accept) {
      this.accept = accept;
    }
  }

  final Type type;
  /** The filters whose grants it needs. */
  final Collection<String> topics;
  /** The segments after /v1/. */
  final String[] path;
  final Map<String, String> parameters = new LinkedHashMap<>();
  String method = "GET";
  JsonElement body;
  /** Replaces the body, if its JSON is encoded already. */
  byte[] encodedBody;
  /** A node's status 404 is a result, and not an error. */
  boolean acceptsNotFound;
  /** A subscription can do without some of these filters. If a limit refuses them again and again, it fails. */
  boolean addsFilters;
  /** Replaces the wait for the grants of all topics. */
  Function<Task, Proof> prover;

  Query(Type type, Collection<String> topics, String... path) {
    this.type = type;
    this.topics = topics;
    this.path = path;
  }

  Query(Type type, String topic, String... path) {
    this(type, Collections.singleton(topic), path);
  }

  Query with(String name, Object value) {
    if (value != null) parameters.put(name, value.toString());
    return this;
  }

  Query posting(JsonElement json) {
    method = "POST";
    body = json;
    return this;
  }

  Query posting(byte[] json) {
    method = "POST";
    encodedBody = json;
    return this;
  }

  Query deleting() {
    method = "DELETE";
    return this;
  }

  Query acceptingNotFound() {
    acceptsNotFound = true;
    return this;
  }
}
