package tidings;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Predicate;
import java.util.logging.Level;
import okhttp3.Response;
import okio.AsyncTimeout;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;
import tidings.EventStream.Event;
import tidings.TidingsException.Kind;

/**
 * Gives each message to its listener once and in order, through any number of disconnects, until you close it. It has
 * one connection and one thread, however many filters it has. All methods are thread-safe, and none blocks.
 */
public final class Subscription implements AutoCloseable {
  /** While a call of the listener takes longer than this, the subscription holds no connection. */
  private static final int STALL_SECONDS = 5;

  private interface Callback {
    void run() throws Exception;
  }

  /** Carries an exception of the listener past the code that retries. */
  private static final class ListenerException extends RuntimeException {
    private static final long serialVersionUID = 1;

    ListenerException(Throwable cause) {
      super(cause);
    }
  }

  private final Transport transport;
  private final Gson gson;
  private final Executor executor;
  private final SubscriptionListener listener;
  private final Task task = new Task();
  private final Transport.Streams streams;
  private final Filters filters;
  private final CompletableFuture<String> started = new CompletableFuture<>();
  private final AsyncTimeout stall = task.watchdog(STALL_SECONDS);
  private final Start start;
  private final Set<String> addedAtStart;
  private final String consumer;
  private final boolean newest;
  private final boolean skipsRefused;
  private final boolean watches;
  /** Null unless the subscription enters its topics. */
  private final JsonObject member;

  // Only the subscription's thread uses these.
  private final Map<String, Presence> rooms = new HashMap<>();
  private Filters.Snapshot requested;
  /** The node has ended the last stream with tidings.reconnect, so there is little to catch up with. */
  private boolean isCurrent;
  /** The stream will end for a reason that the next request settles, so that one need not wait long. */
  private boolean expectsEnd;
  private boolean areTopicsClosed;
  /** Completes when the newest call of the listener has ended, with what it has thrown. */
  private CompletableFuture<Throwable> delivery = CompletableFuture.completedFuture(null);

  Subscription(
      TidingsClient client, Collection<String> topics, SubscribeOptions options, SubscriptionListener listener) {
    if (options.consumer != null && options.skipsRefused) {
      throw new IllegalArgumentException("A consumer cannot skip refused filters, because its filters are fixed.");
    }
    transport = client.transport;
    streams = transport.new Streams(task);
    gson = client.gson;
    executor = client.callbackExecutor;
    this.listener = listener;
    start = options.start;
    addedAtStart = options.added;
    consumer = options.consumer;
    newest = options.newest;
    skipsRefused = options.skipsRefused;
    watches = options.watches;
    member = options.enters ? new JsonObject() : null;
    if (options.enters && options.member != null) member.addProperty("member", options.member);
    if (options.enters && options.memberData != null) member.add("memberData", gson.toJsonTree(options.memberData));
    filters = new Filters(topics, options.cursor, options.added, task);
  }

  void begin() {
    transport.threads.start(task, this::run);
  }

  /**
   * Returns a future that completes when the subscription has started: it misses nothing that is published afterwards.
   * While no node can be reached, the future waits. Its value is the cursor for {@link TidingsClient#historyUpTo}.
   */
  @NotNull
  public CompletableFuture<String> started() {
    return transport.handOver(started);
  }

  /**
   * Returns the cursor after the last message from which the listener has returned, or null if there is none yet. To
   * continue later, store it together with {@link #getFilters()}. Inside the listener, store {@link
   * Message#getCursor()}.
   */
  @Nullable
  public String getCursor() {
    return filters.snapshot().cursor;
  }

  /**
   * Returns the filters that the {@linkplain #getCursor() cursor} is for. A new filter appears once it is in effect.
   */
  @NotNull
  public Set<String> getFilters() {
    return Collections.unmodifiableSet(filters.snapshot().covered);
  }

  /**
   * Replaces the filters, and misses or repeats no stored message of those that stay. The subscription reconnects for
   * this when its listener has returned, so do not wait for the result inside the listener.
   *
   * <p>Changes that overlap share a request. If a filter in it is not valid or beyond a limit, all changes that add a
   * filter fail. A filter that a later change has removed again is not checked.
   *
   * @return the cursor for {@link TidingsClient#historyUpTo}, when the new filters are in effect. If one of them is not
   *     valid, not allowed or beyond a limit, the future fails, but the filters that worked before continue
   * @throws IllegalStateException for a consumer
   */
  @NotNull
  public CompletableFuture<String> setFilters(@NotNull Collection<String> all) {
    return change(filter -> false, all);
  }

  /** Adds filters, for example to join a room. See {@link #setFilters}. */
  @NotNull
  public CompletableFuture<String> addFilters(@NotNull String... more) {
    return change(filter -> true, Arrays.asList(more));
  }

  /** Removes filters. Without any, the subscription has no connection until you add one. See {@link #setFilters}. */
  @NotNull
  public CompletableFuture<String> removeFilters(@NotNull String... fewer) {
    Set<String> removed = new HashSet<>(Arrays.asList(fewer));
    return change(filter -> !removed.contains(filter), Collections.emptySet());
  }

  private CompletableFuture<String> change(Predicate<String> keeps, Collection<String> adds) {
    if (consumer != null) throw new IllegalStateException("The filters of a consumer are fixed.");
    return transport.handOver(filters.change(keeps, adds));
  }

  /**
   * Acknowledges this message and all earlier ones, so that the consumer does not deliver them again.
   *
   * @throws IllegalStateException if the subscription has no {@linkplain SubscribeOptions#consumer consumer}
   */
  @NotNull
  public CompletableFuture<Void> acknowledge(@NotNull Message message) {
    if (consumer == null) throw new IllegalStateException("Only a subscription with a consumer can acknowledge.");
    if (message.getCursor() == null) return CompletableFuture.completedFuture(null);
    JsonObject body = new JsonObject();
    body.addProperty("cursor", message.getCursor());
    Query query = new Query(Query.Type.CALL, filters.snapshot().topics, "consumers", consumer, "ack").posting(body);
    return transport.call(query, response -> {
      Transport.json(response).required("cursor");
      return null;
    });
  }

  /** Ends the subscription. A call of the listener that is running finishes, and only {@code onClosed} follows. */
  @Override
  public void close() {
    task.cancel();
  }

  private void run() {
    try {
      if (consumer != null) createConsumer();
      while (!areTopicsClosed) {
        task.waitUntil(filters::hasAny, Transport.FOREVER);
        connect();
      }
      started.complete(getCursor());
      end(new TidingsException(Kind.TOPIC_CLOSED, "The subscription has ended with its topics."), listener::onClosed);
    } catch (CancellationException e) {
      end(Transport.closed(), listener::onClosed);
    } catch (Throwable e) {
      Throwable error = e instanceof ListenerException ? e.getCause() : e;
      end(error, () -> listener.onError(error));
    }
  }

  private void end(Throwable reason, Runnable lastCall) {
    started.completeExceptionally(reason);
    filters.end(reason);
    delivery.thenRunAsync(lastCall, executor).exceptionally(error -> {
      Transport.LOG.log(Level.WARNING, "The listener could not handle the end of its subscription: " + reason, error);
      return null;
    });
  }

  /** The stream of a consumer does not say when the consumer has its place. The answer to a poll does. */
  private void createConsumer() {
    retries().send(() -> poll(body(filters.snapshot()), filters.snapshot().topics), Transport::json);
    filters.forgetCursor();
  }

  private Transport.Retries retries() {
    return transport.new Retries(task, Transport.FOREVER);
  }

  private static Query poll(JsonObject body, Collection<String> topics) {
    body.add("topics", Fields.array(topics));
    body.addProperty("limit", 1);
    return new Query(Query.Type.CALL, topics, "events").posting(body);
  }

  /** Reads one stream to its end, and waits until the next one is due. */
  private void connect() {
    try {
      streams.open(this::query, this::read).run();
    } catch (Filters.NoneException e) {
      // The last filter was removed between two attempts.
    } catch (TidingsException e) {
      if (!dropRefused(e)) throw e;
    }
  }

  private JsonObject body(Filters.Snapshot state) {
    JsonObject body = new JsonObject();
    body.add("topics", Fields.array(state.topics));
    if (newest) body.addProperty("newest", true);
    if (state.cursor == null) {
      start.addTo(body);
    } else {
      body.addProperty("cursor", state.cursor);
      if (!state.added.isEmpty()) body.add("added", Fields.array(state.added));
    }
    // Once there is a cursor, it replaces the consumer, whose stream would begin at the last acknowledgement again.
    if (consumer != null && (state.cursor == null || !started.isDone())) {
      body.addProperty("consumer", consumer);
      body.addProperty("ack", "explicit");
    }
    return body;
  }

  private Query query() {
    requested = filters.snapshot();
    if (requested.topics.isEmpty()) throw new Filters.NoneException();
    JsonObject body = body(requested);
    body.addProperty("format", "json");
    List<String> topics = new ArrayList<>(requested.topics);
    topics.removeIf(Claims::hasWildcard);
    rooms.keySet().retainAll(requested.topics);
    if (watches) body.add("presence", Fields.array(topics));
    if (member != null && !topics.isEmpty()) {
      body.add("enter", Fields.array(topics));
      member.entrySet().forEach(field -> body.add(field.getKey(), field.getValue()));
    }
    Query.Type type = isCurrent ? Query.Type.STREAM : Query.Type.CATCH_UP;
    isCurrent = false;
    Query query = new Query(type, requested.topics, "events").posting(body);
    query.addsFilters = !optionalFilters().isEmpty();
    return query;
  }

  /** A bad filter that is being added must not cost the filters that work. */
  private Set<String> optionalFilters() {
    Set<String> optional = new HashSet<>(requested.added);
    if (!started.isDone()) optional.removeAll(addedAtStart);
    return optional;
  }

  /** Returns the pause before the next request, which must not begin while the connection is open. */
  private Runnable read(Response response) throws IOException {
    areTopicsClosed = response.code() == 204;
    if (areTopicsClosed) return () -> {};
    EventStream stream = new EventStream(response);
    expectsEnd = false;
    try {
      if (requested.cursor == null && consumer == null) {
        readStart(stream);
      } else if (requested.added.isEmpty()) {
        started.complete(requested.cursor);
      }
      // After a change of the filters, even events that have arrived already are not for this subscription any more.
      while (!isCurrent && !task.isWoken()) handle(stream.next());
      return () -> {};
    } catch (IOException e) {
      transport.dropConnectionsAfter(e);
      if (expectsEnd || task.isWoken()) return () -> task.pause(Transport.random(250));
      return streams.recover(stream, e);
    } catch (JsonParseException e) {
      // The cursor of the next event would pass the malformed one, so the subscription resumes before it.
      return streams.recover(stream, e);
    } finally {
      if (!Objects.equals(getCursor(), requested.cursor)) streams.resetBackoff();
      // Only a stream that is ending anyway leaves a connection that is worth keeping.
      if (!isCurrent) task.hangUp();
    }
  }

  /** Retained messages come before the first cursor. A stream that breaks among them sends all again, so they wait. */
  private void readStart(EventStream stream) throws IOException {
    List<Callback> calls = new ArrayList<>();
    Event event = stream.next();
    for (; event.id == null; event = stream.next()) calls.add(interpret(event));
    if (!calls.isEmpty()) started.complete(event.id);
    for (Callback call : calls) deliver(call);
    handle(event);
  }

  private void handle(Event event) {
    Callback call = interpret(event);
    Filters.Snapshot source = requested;
    Runnable advance = () -> {
      if (event.id == null) return;
      filters.advance(event.id, source);
      started.complete(event.id);
    };
    if (call == null) {
      advance.run();
      return;
    }
    if (event.id != null) started.complete(event.id);
    deliver(() -> {
      call.run();
      advance.run();
    });
  }

  /** Acts on a notice, and returns what the listener should get of the event, or null. */
  private Callback interpret(Event event) {
    if (event.data == null) return null;
    String cursor = event.id == null ? getCursor() : event.id;
    switch (event.type) {
      case "tidings.gap":
        Gap gap = new Gap(new Fields(event.data), cursor);
        return () -> listener.onGap(gap);
      case "tidings.presence":
        return interpretPresence(new Fields(event.data));
      case "tidings.reconnect":
        isCurrent = true;
        return null;
      case "tidings.revoked":
        // The cursor would pass the messages of the lost filters. A new request renews their grants, or is refused.
        task.wake();
        return null;
      case "tidings.closed":
        expectsEnd |= requested.topics.stream().noneMatch(Claims::hasWildcard);
        return null;
      case "tidings.auth-expires":
        expectsEnd = true;
        return null;
      default:
        Fields fields = event.message();
        if (fields == null) {
          Transport.LOG.log(Level.FINE, "This library does not know the notice {0}.", event.type);
          return null;
        }
        Message message = new Message(fields, cursor, gson);
        return () -> listener.onMessage(message);
    }
  }

  private Callback interpretPresence(Fields notice) {
    String topic = notice.string("topic");
    if (notice.has("code")) {
      TidingsException error = TidingsException.ofNotice(notice);
      return () -> listener.onPresenceError(topic, error);
    }
    Presence presence = new Presence(rooms.get(topic), notice, gson);
    rooms.put(topic, presence);
    return () -> listener.onPresence(presence);
  }

  /** Runs a call on the application's executor, and waits for it. */
  private void deliver(Callback call) {
    if (call == null) return;
    stall.enter();
    try {
      delivery = CompletableFuture.supplyAsync(() -> invoke(call), executor);
      task.await(delivery, Transport.FOREVER);
    } finally {
      expectsEnd |= stall.exit();
    }
    if (delivery.join() != null) throw new ListenerException(delivery.join());
  }

  private Throwable invoke(Callback call) {
    try {
      if (!task.isCancelled()) call.run();
      return null;
    } catch (Throwable e) {
      return e;
    }
  }

  /** Removes the filters that have caused a refusal, if the subscription may continue without them. */
  private boolean dropRefused(TidingsException error) {
    Set<String> optional = optionalFilters();
    if ((error.getKind() == Kind.INVALID_REQUEST || error.getKind() == Kind.LIMIT) && !optional.isEmpty()) {
      filters.drop(optional, error);
      return true;
    }
    if (!error.isRefusal() || !skipsRefused && optional.isEmpty()) return false;
    Map<String, TidingsException> refusals = findRefused(error);
    int left = requested.topics.size();
    for (Map.Entry<String, TidingsException> refusal : refusals.entrySet()) {
      String filter = refusal.getKey();
      if (!optional.contains(filter) && (!skipsRefused || left == 1)) throw refusal.getValue();
      left--;
      filters.drop(Collections.singleton(filter), skipsRefused && left > 0 ? null : refusal.getValue());
      deliver(() -> listener.onRefused(filter, refusal.getValue()));
    }
    return !refusals.isEmpty();
  }

  private Map<String, TidingsException> findRefused(TidingsException error) {
    Map<String, TidingsException> refusals = new LinkedHashMap<>();
    Set<String> listed = new HashSet<>(error.getTopics());
    for (String filter : requested.topics) {
      if (listed.contains(filter)) {
        // The node's text is about the first of several.
        String text = listed.size() == 1 ? error.getMessage() : "You may not subscribe to '" + filter + "'.";
        TidingsException own = error.as(error.getKind(), text);
        own.topics = new String[] {filter};
        refusals.put(filter, own);
      } else if (listed.isEmpty() && error.getKind() == Kind.FORBIDDEN) {
        // A node does not list them if very many grants are bad.
        try {
          retries().withoutRenewal().send(() -> poll(new JsonObject(), Collections.singleton(filter)), Transport::json);
        } catch (TidingsException e) {
          if (e.getKind() != Kind.FORBIDDEN) throw e;
          refusals.put(filter, e);
        }
      }
    }
    return refusals;
  }
}
