package tidings;

import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Queue;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.logging.Level;
import okhttp3.Response;
import tidings.EventStream.Event;

/**
 * Reads one event stream after another for a subscription, a state or the rooms of a member, and knows their {@link
 * ConnectionState}. One thread uses it, except for the methods about that state.
 */
final class Connection {
  /** A node waits one heartbeat of 25 s for a sign of life. */
  private static final long ALIVE_MILLIS = 20_000;
  private static final int MAX_ALIVE_GRANTS = 100;

  /** The supplier of a query throws this if no stream is needed at the moment. */
  static final class IdleException extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  interface Handler {
    /** Returns false to replace the stream at once. */
    boolean handle(Event event);

    /** Is called when a node has accepted the request. */
    default void begin() {}

    /** Is called in place of a stream. */
    default void onAllClosed() {}

    /** Returns whether the stream that has ended did any good. If not, the backoff grows. */
    boolean hasProgressed();
  }

  private final Transport transport;
  private final Task task;
  private final Transport.Streams streams;
  private final Runnable onChange;
  /** The node has ended the last stream with tidings.reconnect, so there is little to catch up with. */
  private boolean isCurrent;
  /** The stream will end for a reason that the next request settles, so that one need not wait long. */
  private boolean expectsEnd;
  /** What the node knows of the present stream's credentials. */
  private volatile Proof presented;

  private ConnectionState state = ConnectionState.CONNECTING;
  private final Queue<ConnectionState> unreported = new ArrayDeque<>();
  private volatile TidingsException lastFailure;

  /** After each change of the state, onChange should lead to a call of {@link #takeChange}. It may be null. */
  Connection(Transport transport, Task task, Runnable onChange) {
    this.transport = transport;
    this.task = task;
    this.onChange = onChange;
    streams = transport.new Streams(task);
    streams.onFailure = failure -> {
      lastFailure = failure;
      enter(ConnectionState.CONNECTING);
    };
  }

  synchronized ConnectionState state() {
    return state;
  }

  synchronized void enter(ConnectionState next) {
    if (next == state || state == ConnectionState.CLOSED) return;
    state = next;
    if (onChange == null) return;
    unreported.add(next);
    onChange.run();
  }

  /** Returns the oldest state that the application has not been told, or null. */
  synchronized ConnectionState takeChange() {
    return unreported.poll();
  }

  /** Returns why there is no stream, or null. */
  TidingsException lastFailure() {
    return lastFailure;
  }

  /** Whether the node has ended the last stream because it had caught up. */
  boolean isCurrent() {
    return isCurrent;
  }

  /** Waits after a request that a node has refused for the moment. */
  void backOff(TidingsException failure) {
    streams.backOffAfter(failure);
  }

  void expectEnd() {
    expectsEnd = true;
  }

  /** Completes the request for a stream. The prover gets its credentials. */
  Query query(JsonObject body, Collection<String> topics, Function<Task, Proof> prover, String... notices) {
    List<String> notify = new ArrayList<>(Arrays.asList(notices));
    notify.add("live");
    body.add("notify", Fields.array(notify));
    body.addProperty("format", "json");
    // A compressed stream ends when it has caught up. If the next one were compressed too, a busy topic would never
    // become live.
    boolean mayCatchUp = !isCurrent && body.has("topics");
    isCurrent = false;
    Query query = new Query(mayCatchUp ? Query.Type.CATCH_UP : Query.Type.STREAM, topics, "events").posting(body);
    query.prover = call -> {
      Proof proof = prover.apply(call);
      presented = proof;
      return proof;
    };
    return query;
  }

  /** Reads one stream to its end, and waits until the next one is due. Without a query, it waits for a wake-up. */
  void follow(Supplier<Query> queries, Handler handler) {
    try {
      streams.open(queries, response -> read(response, handler)).run();
    } catch (IdleException e) {
      task.pause(Transport.FOREVER);
    }
  }

  /** Returns the pause before the next request, which must not begin while the connection is open. */
  private Runnable read(Response response, Handler handler) {
    if (response.code() == 204) return handler::onAllClosed;
    EventStream stream = new EventStream(response);
    expectsEnd = false;
    lastFailure = null;
    if (state() == ConnectionState.CONNECTING) enter(ConnectionState.CATCHING_UP);
    try {
      handler.begin();
      // After a wake-up, even events that have arrived already may be for the wrong filters.
      while (!isCurrent && !task.isWoken()) {
        Event event = stream.next();
        if (!handler.handle(event) || !observe(event)) break;
      }
      return () -> {};
    } catch (IOException e) {
      transport.dropConnectionsAfter(e);
      if (expectsEnd || task.isWoken()) return () -> task.pause(Transport.random(250));
      return streams.recover(stream, e);
    } catch (JsonParseException e) {
      // The cursor of the next event would pass the malformed one, so the next stream resumes before it.
      return streams.recover(stream, e);
    } finally {
      presented = null;
      if (handler.hasProgressed()) streams.resetBackoff();
      // Only a stream that is ending anyway leaves a connection that is worth keeping.
      if (!isCurrent) task.hangUp();
    }
  }

  /** Acts on the notices about the stream itself, and returns whether it may continue. */
  private boolean observe(Event event) {
    switch (event.type) {
      case "tidings.live":
        enter(ConnectionState.LIVE);
        return true;
      case "tidings.reconnect":
        isCurrent = true;
        return true;
      case "tidings.auth-expires":
        expectsEnd = true;
        keepAlive(event.fields().optionalString("stream"), false);
        return true;
      case "tidings.ping":
        keepAlive(event.fields().optionalString("stream"), true);
        return true;
      case "tidings.revoked":
        // The cursor would pass the messages of the lost filters. A new request renews their grants, or is refused.
        return false;
      default:
        return true;
    }
  }

  /** Gives the stream a sign of life, and its renewed credentials. If that fails, the node asks for a reconnect. */
  private void keepAlive(String stream, boolean isPing) {
    if (stream == null) return;
    Proof known = presented;
    Runnable reconnect = task.wakeLater();
    Task call = new Task();
    transport.threads.start(call, () -> {
      try {
        // The stream can be dead without any sign of it.
        if (!sendAlive(stream, isPing, known, call)) reconnect.run();
      } catch (TidingsException e) {
        Transport.LOG.log(Level.FINE, "A sign of life has failed.", e);
      }
    });
  }

  /** Returns false if no node knows the stream. */
  private boolean sendAlive(String stream, boolean isPing, Proof known, Task call) {
    long deadline = Transport.now() + ALIVE_MILLIS;
    Proof renewed = transport.proveInTime(known.topics(), call);
    List<String> grants = known.adopt(renewed);
    if (!isPing && grants.isEmpty() && renewed.token == known.token) return true;
    do {
      List<String> part = grants.subList(0, Math.min(grants.size(), MAX_ALIVE_GRANTS));
      JsonObject body = new JsonObject();
      body.addProperty("stream", stream);
      if (!part.isEmpty()) body.add("grants", Fields.array(part));
      part.clear();
      Query query = new Query(Query.Type.CALL, new ArrayList<>(), "alive").posting(body).acceptingNotFound();
      if (transport.new Retries(call, deadline).send(() -> query, Response::code) == 404) return false;
    } while (!grants.isEmpty());
    return true;
  }
}
