package tidings;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;
import tidings.Dispatcher.Callback;
import tidings.EventStream.Event;
import tidings.TidingsException.Kind;

/**
 * A map from topics to their current values (retained messages), which keeps itself equal to the cluster's. It follows
 * values that are set, cleared, removed or expire, and deleted topics, and loads everything again after a gap. All
 * methods are thread-safe, and none blocks.
 */
public final class LiveState implements AutoCloseable {
  static final String CLEARED = "tidings.cleared";
  /** Between the beginnings of two loads. */
  private static final long RELOAD_PAUSE_MILLIS = 250;
  /** If the wall clock has gained this much on the timers, the device has slept. */
  private static final long SLEEP_MILLIS = 1_000;
  private static final long OUTAGE_CHECK_MILLIS = 250;

  private static final class Entry {
    final Message message;
    final long expiry;
    Future<?> timer;

    Entry(Message message, String timeToLive) {
      if (timeToLive != null && !timeToLive.matches("[0-9]{1,15}ms")) throw new JsonParseException("Bad ttl.");
      this.message = message;
      expiry = timeToLive == null ? Transport.FOREVER : Transport.now() + Long.parseLong(timeToLive.replace("ms", ""));
    }
  }

  private static final class Values {
    final Map<String, Entry> entries = new TreeMap<>();
    long bytes;

    Message get(String topic) {
      return entries.containsKey(topic) ? entries.get(topic).message : null;
    }

    /** A null entry removes the topic. */
    void set(String topic, Entry entry) {
      Entry old = entry == null ? entries.remove(topic) : entries.put(topic, entry);
      if (entry != null) bytes += entry.message.cost();
      if (old != null) bytes -= old.message.cost();
      if (old != null && old.timer != null) old.timer.cancel(false);
    }
  }

  private final Transport transport;
  private final Gson gson;
  private final String filter;
  private final long maxBytes;
  private final StateListener listener;
  private final Task task = new Task();
  private final Dispatcher dispatcher;
  private final Connection connection;
  private final CompletableFuture<LiveState> loaded = new CompletableFuture<>();
  /** It completes later than loaded if the first load was outdated before it ended. */
  private final CompletableFuture<LiveState> completed = new CompletableFuture<>();

  /** Guards the fields below. */
  private final Object lock = new Object();
  private final Values values = new Values();
  /** Replaces the values when it is complete. */
  private Values loading;
  /** A gap has come during the load, so another load follows. */
  private boolean isOutdated;
  private String cursor;
  private String requestedCursor;
  private long loadBegan = Transport.now() - 2 * RELOAD_PAUSE_MILLIS;
  private long clockOffset;
  private boolean isComplete;
  /** The topics in which the listener's copy differs, and whether that copy has a value. It cannot outgrow the two. */
  private final Map<String, Boolean> unreported = new LinkedHashMap<>();
  private boolean isReportedComplete;
  private Throwable unreportedError;
  private boolean hasEnded;

  LiveState(TidingsClient client, String filter, StateOptions options, StateListener listener) {
    transport = client.transport;
    gson = client.gson;
    this.filter = filter;
    this.listener = listener;
    maxBytes = options.maxBytes;
    dispatcher = new Dispatcher(client, this::callListener, this::close);
    connection = new Connection(transport, task, dispatcher::signal);
  }

  void begin() {
    transport.threads.start(task, this::run);
  }

  /** Returns a future that completes when the first load has finished. While no node can be reached, it waits. */
  @NotNull
  public CompletableFuture<LiveState> loaded() {
    return transport.handOver(loaded);
  }

  /** Returns the value of a topic, or null. */
  @Nullable
  public Message get(@NotNull String topic) {
    synchronized (lock) {
      return values.get(topic);
    }
  }

  /** Returns a copy of the map, sorted by topic. It is empty until the first load is complete. */
  @NotNull
  public Map<String, Message> snapshot() {
    Map<String, Message> copy = new LinkedHashMap<>();
    synchronized (lock) {
      values.entries.forEach((topic, entry) -> copy.put(topic, entry.message));
    }
    return Collections.unmodifiableMap(copy);
  }

  /**
   * Returns false until the first load is complete, while the state loads again and still shows its old values, and
   * after its end. An outage alone does not change it: see {@link #getConnectionState()}.
   */
  public boolean isComplete() {
    synchronized (lock) {
      return isComplete;
    }
  }

  /** Returns whether changes arrive as they happen. */
  @NotNull
  public ConnectionState getConnectionState() {
    return connection.state();
  }

  /** Ends the state and its connection. The map keeps its last values, and the listener gets no more of them. */
  @Override
  public void close() {
    end(Transport.closed(), false);
  }

  /** Waits for a complete load, and ends the state. A load that is making progress may outlast the deadline. */
  Map<String, Message> readOnce(Task caller, long deadline) {
    try {
      while (!caller.await(completed, OUTAGE_CHECK_MILLIS)) {
        TidingsException failure = connection.lastFailure();
        TidingsException end = failure == null ? null : transport.reasonToGiveUp(failure, Integer.MAX_VALUE, deadline);
        if (end != null) throw end;
      }
      completed.join();
    } catch (CompletionException e) {
      throw e.getCause() instanceof TidingsException ? (TidingsException) e.getCause() : e;
    } finally {
      close();
    }
    return snapshot();
  }

  static TidingsException tooLarge(String filter, long limit) {
    return new TidingsException(
        Kind.TOO_LARGE, "The values of '" + filter + "' need more than " + limit + " bytes. Use a narrower filter.");
  }

  private void end(Throwable reason, boolean isFailure) {
    synchronized (lock) {
      if (!isFailure) unreported.clear();
      if (hasEnded) return;
      hasEnded = true;
      isComplete = false;
      loading = null;
      if (isFailure) unreportedError = reason;
      for (Entry entry : values.entries.values()) {
        if (entry.timer != null) entry.timer.cancel(false);
      }
      connection.enter(ConnectionState.CLOSED);
    }
    task.cancel();
    loaded.completeExceptionally(reason);
    completed.completeExceptionally(reason);
  }

  private void run() {
    Connection.Handler handler = new Connection.Handler() {
      @Override
      public boolean handle(Event event) {
        return receive(event);
      }

      @Override
      public void onAllClosed() {
        throw new TidingsException(Kind.ADDRESS, "The node has refused to follow '" + filter + "'. Upgrade the node.");
      }

      @Override
      public boolean hasProgressed() {
        return loading == null && !Objects.equals(cursor, requestedCursor);
      }
    };
    try {
      while (true) connection.follow(this::query, handler);
    } catch (CancellationException e) {
      close();
    } catch (Throwable e) {
      end(e, true);
    }
  }

  private Query query() {
    JsonObject body = new JsonObject();
    Set<String> topics = Collections.singleton(filter);
    body.add("topics", Fields.array(topics));
    synchronized (lock) {
      // A stream that breaks during a load does not say which values it has not sent yet.
      if (loading != null && !connection.isCurrent() || hasOverslept()) reload();
      requestedCursor = cursor;
    }
    if (requestedCursor == null) {
      task.sleep(loadBegan + RELOAD_PAUSE_MILLIS + Transport.random(RELOAD_PAUSE_MILLIS) - Transport.now());
      synchronized (lock) {
        loading = new Values();
        isOutdated = false;
        loadBegan = Transport.now();
        clockOffset = System.currentTimeMillis() - loadBegan;
      }
      body.addProperty("retained", true);
    } else {
      body.addProperty("cursor", requestedCursor);
    }
    return connection.query(body, topics, call -> transport.prove(topics, call), "stale");
  }

  /** Timers stand still while a phone sleeps, so values may have outlived their time to live. */
  private boolean hasOverslept() {
    return System.currentTimeMillis() - Transport.now() - clockOffset > SLEEP_MILLIS
        && values.entries.values().stream().anyMatch(entry -> entry.timer != null);
  }

  private void reload() {
    cursor = null;
    isComplete = false;
    dispatcher.signal();
  }

  private boolean receive(Event event) {
    Fields fields = event.message();
    synchronized (lock) {
      if (hasEnded) return false;
      if (event.isUnexplainedGap() || event.type.equals("tidings.stale")) isOutdated = true;
      if (event.type.equals("tidings.live") && loading != null) swap();
      // A load is finished first. Otherwise a row of notices would keep all changes from the application.
      if (isOutdated && loading == null) {
        reload();
        return false;
      }
      if (fields != null) apply(fields);
      if (event.id != null) cursor = event.id;
      return true;
    }
  }

  private void apply(Fields event) {
    String type = event.optionalString("type");
    boolean isCleared = CLEARED.equals(type) || "tidings.deleted".equals(type)
        || "tidings.removed".equals(type) && "true".equals(event.object("properties").optionalString("cleared"));
    if (!isCleared && !event.isTrue("retain")) return;
    Entry entry = isCleared ? null : new Entry(new Message(event, null, gson), event.optionalString("ttl"));
    if (loading == null) {
      show(event.string("topic"), entry);
    } else {
      loading.set(event.string("topic"), entry);
    }
    if ((loading == null ? values : loading).bytes > maxBytes) throw tooLarge(filter, maxBytes);
  }

  private void swap() {
    for (String topic : new ArrayList<>(values.entries.keySet())) {
      if (!loading.entries.containsKey(topic)) show(topic, null);
    }
    loading.entries.forEach(this::show);
    loading = null;
    isComplete = !isOutdated;
    connection.enter(ConnectionState.LIVE);
    loaded.complete(this);
    if (isComplete) completed.complete(this);
    dispatcher.signal();
  }

  /** Changes what the application sees. A null entry removes the topic. */
  private void show(String topic, Entry entry) {
    Message old = values.get(topic);
    boolean isPresent = entry != null && entry.expiry > Transport.now();
    values.set(topic, isPresent ? entry : null);
    if (isPresent && entry.expiry != Transport.FOREVER) {
      entry.timer = transport.threads.schedule(entry.expiry - Transport.now(), () -> expire(topic, entry));
    }
    if (isPresent ? entry.message.isSameAs(old) : old == null) return;
    unreported.putIfAbsent(topic, old != null);
    if (!isPresent) unreported.remove(topic, false);
    dispatcher.signal();
  }

  private void expire(String topic, Entry entry) {
    synchronized (lock) {
      if (!hasEnded && values.entries.get(topic) == entry) show(topic, null);
    }
  }

  private boolean callListener() {
    Callback call = nextCall();
    if (call != null) Dispatcher.invokeAndLog(call);
    return call != null;
  }

  /** A loss of completeness is reported before the values, and its return after them. */
  private Callback nextCall() {
    synchronized (lock) {
      ConnectionState state = connection.takeChange();
      if (state != null) return () -> listener.onConnectionState(state);
      if (isReportedComplete != isComplete && (!isComplete || unreported.isEmpty())) {
        boolean news = isReportedComplete = isComplete;
        return () -> listener.onCompleteness(news);
      }
      if (!unreported.isEmpty()) {
        Iterator<String> topics = unreported.keySet().iterator();
        String topic = topics.next();
        topics.remove();
        Message value = values.get(topic);
        return () -> listener.onChange(topic, value);
      }
      Throwable error = unreportedError;
      unreportedError = null;
      return error == null ? null : () -> listener.onError(error);
    }
  }
}
