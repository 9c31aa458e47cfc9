package tidings;

import com.google.gson.JsonParseException;
import com.google.gson.JsonPrimitive;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import okio.Buffer;
import tidings.TidingsException.Kind;
import tidings.TidingsException.Outcome;

/**
 * One request to /v1/publish. Each stored message names the one before it in its topic as {@code ifStored}. So the node
 * stores a prefix of each topic, and the rest can be sent again without changing the order.
 */
final class Batch {
  /** Of a request's body. A larger message travels alone. */
  static final int MAX_BATCH_BYTES = 256 << 10;
  private static final int MAX_BATCH_MESSAGES = 1_000;
  private static final int MAX_GRANT_HEADER = 6_000;

  enum Action { SUCCEED, REFUSE, SEND_AGAIN, RETRY_LATER }

  /** What the end of a request means for one message. */
  static final class Verdict {
    final Action action;
    final TidingsException failure;
    final PublishResult result;

    Verdict(Action action, TidingsException failure) {
      this.action = action;
      this.failure = failure;
      result = null;
    }

    Verdict(PublishResult result) {
      this.result = result;
      action = Action.SUCCEED;
      failure = null;
    }

    boolean isUncertain() {
      return failure != null && failure.outcome == Outcome.UNKNOWN;
    }
  }

  final boolean isRetry;
  final Map<TopicQueue, List<Outgoing>> parts = new LinkedHashMap<>();
  final List<Outgoing> messages = new ArrayList<>();
  /** Null if the token function has failed. */
  Proof proof;
  private final Buffer body = new Buffer();
  private int grantBytes;

  Batch(boolean isRetry) {
    this.isRetry = isRetry;
  }

  /** Takes as many messages from the front of a topic as fit, and returns whether there was room for any. */
  boolean add(TopicQueue topic, Credentials.Entry grant, long maxBytes) {
    int grantSize = grant.value.isEmpty() ? 0 : grant.value.length() + ",".length();
    if (!messages.isEmpty() && grantSize > 0 && grantBytes + grantSize > MAX_GRANT_HEADER) return false;
    List<Outgoing> part = new ArrayList<>();
    String previousKey = null;
    for (Outgoing message : topic.messages) {
      boolean isChained = previousKey != null;
      // A node would pass an unstored message on at once, while the stored one still waits for the disk.
      if (isChained && !message.isStored) break;
      String opening = isChained ? "{\"ifStored\":" + new JsonPrimitive(previousKey) + "," : "{";
      if (!hasRoomFor(message, opening.length(), maxBytes)) break;
      body.writeUtf8(messages.isEmpty() ? "[" : ",").writeUtf8(opening);
      body.write(message.event, 1, message.event.length - 1);
      message.isInFlight = true;
      messages.add(message);
      part.add(message);
      if (message.isStored) previousKey = message.key;
    }
    if (part.isEmpty()) return false;
    parts.put(topic, part);
    grantBytes += grantSize;
    if (proof != null) proof.grants.put(topic.name, grant);
    return true;
  }

  private boolean hasRoomFor(Outgoing message, int extraBytes, long maxBytes) {
    if (messages.isEmpty()) return true;
    if (message.travelsAlone || messages.get(0).travelsAlone || messages.size() == MAX_BATCH_MESSAGES) return false;
    return size() + extraBytes + message.event.length <= maxBytes;
  }

  long size() {
    return body.size() + "]".length();
  }

  Query query() {
    return new Query(Query.Type.PUBLISH, proof.grants.keySet(), "publish")
        .posting(body.clone().writeUtf8("]").readByteArray());
  }

  /** Reads the node's result for each message. */
  Map<Outgoing, Verdict> read(Fields response) {
    List<Fields> results = response.objects("results");
    if (results.size() != messages.size()) throw new JsonParseException("The response lacks results.");
    Map<Outgoing, Verdict> verdicts = new IdentityHashMap<>();
    for (int i = 0; i < results.size(); i++) verdicts.put(messages.get(i), verdict(results.get(i)));
    return verdicts;
  }

  private static Verdict verdict(Fields result) {
    if (!result.has("error")) return new Verdict(new PublishResult(result));
    int status = (int) result.object("error").number("status", 0);
    TidingsException failure = TidingsException.of(status, result.raw("error"), "The node", Kind.TOPIC_CLOSED);
    // The node has not tried this message, because the one before it was not stored.
    if (status == 424) return new Verdict(Action.SEND_AGAIN, failure);
    return new Verdict(failure.getKind() == Kind.UNAVAILABLE ? Action.RETRY_LATER : Action.REFUSE, failure);
  }
}
