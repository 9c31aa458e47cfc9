package tidings;

import static java.util.Objects.requireNonNull;

import com.google.gson.Gson;
import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.logging.Level;
import okhttp3.Response;
import org.jetbrains.annotations.NotNull;

/**
 * Takes jobs from a consumer group until it is stopped. It keeps a job for as long as the handler runs, acknowledges it
 * when the handler returns, and retries it with backoff when the handler throws. It logs failed jobs and gaps.
 */
public final class Worker implements AutoCloseable {
  /** How long a worker that stops waits for the end of its stream. */
  private static final long LEAVE_MILLIS = 5_000;
  private static final long LONGEST_BACKOFF_MILLIS = 300_000;
  private static final int MAX_REASON_LENGTH = 1_000;
  /** The most jobs that a node gives to one worker, and the most positions in one acknowledgement. */
  private static final int MAX_JOBS = 256;
  private static final int MAX_POSITIONS = 1_024;
  /** How long acknowledgements wait for the answer to earlier ones, whose node may hang. */
  private static final long ACK_PATIENCE_MILLIS = 250;
  /** After this time, a handler that was interrupted counts as stuck. */
  private static final long CANCEL_MILLIS = 1_000;
  /** The longest pause between two streams while the worker has jobs. The group may keep them for only 2 s. */
  private static final long RECONNECT_MILLIS = 250;

  /** A job that waits or runs here. The worker's lock guards its fields. */
  private static final class Held {
    Job job;
    boolean isRunning;
    /** The group has said that this attempt is over. */
    boolean isLost;
  }

  private final Transport transport;
  private final Gson gson;
  private final String group;
  private final String filter;
  private final JobHandler handler;
  private final int concurrency;
  private final long ackWaitSeconds;
  private final long extensionMillis;
  private final long retryMillis;
  private final long timeLimitMillis;
  private final int attempts;
  private final Start start;

  private final Task reader = new Task();
  private final Transport.Streams streams;
  private final Task keeper = new Task();
  private final CompletableFuture<Void> left = new CompletableFuture<>();
  private final CompletableFuture<Void> finished = new CompletableFuture<>();
  /** Counts the reader, the handlers, and the results that are being sent. The worker has finished when it is 0. */
  private final AtomicInteger activities = new AtomicInteger(1);
  private volatile RuntimeException failure;

  private final Map<String, Held> held = new LinkedHashMap<>();
  private int running;
  /** The handlers that still run after their time limit. The reader reads it without the worker's lock. */
  private volatile int stuck;
  private final List<String> unacknowledged = new ArrayList<>();
  private boolean isAcknowledging;
  private boolean isStopping;
  private String streamId;
  private volatile int streamLimit;
  private boolean isMember;

  Worker(TidingsClient client, String group, String filter, WorkerOptions options, JobHandler handler) {
    transport = client.transport;
    streams = transport.new Streams(reader);
    gson = client.gson;
    this.group = requireNonNull(group, "group");
    this.filter = requireNonNull(filter, "filter");
    this.handler = requireNonNull(handler, "handler");
    concurrency = options.concurrency;
    ackWaitSeconds = options.ackWaitSeconds;
    extensionMillis = ackWaitSeconds * 1_000 / 3;
    retryMillis = options.retryMillis;
    timeLimitMillis = options.timeLimitMillis;
    attempts = options.attempts;
    start = options.start;
  }

  void begin() {
    transport.threads.start(keeper, this::keepJobs);
    transport.threads.start(reader, this::takeJobs);
  }

  /**
   * Returns a future that completes when the worker has stopped. It fails with a {@link TidingsException} if a node has
   * refused the worker, for example because of its token.
   */
  @NotNull
  public CompletableFuture<Void> finished() {
    return transport.handOver(finished);
  }

  /**
   * Stops taking jobs. Running jobs finish, and the others go back to the group without using an attempt.
   *
   * @return {@link #finished()}
   */
  @NotNull
  public synchronized CompletableFuture<Void> stop() {
    if (!isStopping) {
      isStopping = true;
      if (isMember) leave();
      if (places() == 0) reader.cancel();
      Task timer = new Task();
      transport.threads.start(timer, () -> {
        timer.await(left, LEAVE_MILLIS);
        reader.cancel();
      });
    }
    return finished();
  }

  /** Calls {@link #stop()}, and blocks until the running jobs have finished. So do not call it inside the handler. */
  @Override
  public void close() {
    stop().exceptionally(loggedAlready -> null).join();
  }

  private void takeJobs() {
    try {
      while (true) {
        reader.waitUntil(() -> places() > 0, Transport.FOREVER);
        Runnable pause = streams.open(this::join, this::read);
        releaseWaitingJobs();
        extendJobs(); // This keeps the jobs if joining takes long.
        checkNotStopping();
        if (ownJobs().isEmpty()) {
          pause.run();
        } else {
          reader.pause(Transport.random(RECONNECT_MILLIS));
        }
      }
    } catch (CancellationException e) {
      // The worker was stopped, or its client was closed.
    } catch (RuntimeException e) {
      Transport.LOG.log(Level.SEVERE, "A worker of the group '" + group + "' has ended.", e);
      failure = e;
    } finally {
      left.complete(null);
      synchronized (this) {
        isStopping = true;
        releaseWaitingJobs();
      }
      endActivity();
    }
  }

  private synchronized boolean isStopping() {
    return isStopping;
  }

  private void checkNotStopping() {
    if (isStopping()) throw new CancellationException();
  }

  private int places() {
    return concurrency - stuck;
  }

  private synchronized Query join() {
    checkNotStopping();
    streamId = UUID.randomUUID().toString();
    // If the last place has gone since the reader has looked, the stream ends as soon as it has begun.
    streamLimit = Math.max(1, places());
    JsonArray holding = new JsonArray();
    for (Job job : ownJobs()) holding.add(job.getPosition() + ":" + job.getAttempt() + ":" + job.getTopic());
    JsonObject body = new JsonObject();
    body.add("holding", holding);
    Query query = new Query(Query.Type.STREAM, Collections.emptySet(), "events").posting(body);
    query.with("limit", streamLimit).with("ackWait", ackWaitSeconds).with("attempts", attempts);
    query.with(start.parameter, start.value.getAsString());
    return query.with("group", group).with("topic", filter).with("worker", streamId).with("format", "json");
  }

  /** Returns the pause before the next stream. */
  private Runnable read(Response response) {
    EventStream stream = new EventStream(response);
    boolean expectsEnd = false;
    setMember(true);
    try {
      while (true) {
        EventStream.Event event = stream.next();
        expectsEnd |= event.type.equals("tidings.auth-expires");
        if (event.type.equals("tidings.gap")) {
          Transport.LOG.warning("The group '" + group + "' has missed jobs: " + event.data);
        }
        if (event.type.equals("tidings.lost")) lose(new Fields(event.data).objects("jobs"));
        Fields message = event.message();
        if (message != null && message.has("attempt")) accept(new Job(message, gson));
      }
    } catch (IOException e) {
      transport.dropConnectionsAfter(e);
      expectsEnd |= isStopping() || reader.isWoken() || streamLimit != places();
      if (expectsEnd) return () -> reader.pause(Transport.random(RECONNECT_MILLIS));
      return streams.recover(stream, e);
    } catch (JsonParseException e) {
      Transport.LOG.log(Level.WARNING, "The group '" + group + "' has sent a malformed job, which will come again.", e);
      return streams.recover(stream, e);
    } finally {
      setMember(false);
      reader.hangUp();
    }
  }

  private synchronized void setMember(boolean value) {
    isMember = value;
    if (isMember && (isStopping || streamLimit != places())) leave();
  }

  /** The node then ends the stream, after the jobs that it has sent. */
  private CompletableFuture<Void> leave() {
    JsonObject body = new JsonObject();
    body.addProperty("worker", streamId);
    return send("leave", body, Transport.now() + LEAVE_MILLIS);
  }

  /** A job that is here already does not run again. It only takes over the number of the new attempt. */
  private synchronized void accept(Job job) {
    Held entry = held.computeIfAbsent(job.getPosition(), position -> new Held());
    entry.job = job;
    entry.isLost = false;
    startJobs();
  }

  private synchronized void startJobs() {
    for (Held entry : held.values()) {
      if (isStopping || running >= places() || keeper.isCancelled()) return;
      if (entry.isRunning) continue;
      entry.isRunning = true;
      running++;
      activities.incrementAndGet();
      Job job = entry.job;
      transport.threads.pool().execute(() -> finish(entry, timeLimitMillis == 0 ? handle(job) : handleInTime(job)));
    }
  }

  /** Like {@link #handle}, but returns after the time limit at the latest. */
  private Throwable handleInTime(Job job) {
    CompletableFuture<Void> begun = new CompletableFuture<>();
    CompletableFuture<Throwable> ended = new CompletableFuture<>();
    Future<?> call = transport.threads.pool().submit(() -> {
      begun.complete(null);
      ended.complete(handle(job));
    });
    begun.join(); // A call that is cancelled before it has begun would never end.
    Task timer = new Task();
    if (timer.await(ended, timeLimitMillis)) return ended.join();
    call.cancel(true);
    if (!timer.await(ended, CANCEL_MILLIS)) {
      Transport.LOG.warning("A handler in '" + group + "' still runs after its time limit, and keeps its place.");
      // The group must know that the place is gone before it hears that the job has failed.
      timer.await(countStuck(1), LEAVE_MILLIS);
      ended.thenRun(() -> countStuck(-1));
    }
    return new TimeoutException("The job has exceeded its time limit of " + timeLimitMillis + " ms.");
  }

  /** Ends the stream, whose limit is no longer the number of places. The next stream takes over the jobs. */
  private synchronized CompletableFuture<Void> countStuck(int change) {
    stuck += change;
    reader.signal();
    startJobs();
    return isMember && streamLimit != places() ? leave() : CompletableFuture.completedFuture(null);
  }

  /** Returns what the handler has thrown, or null. */
  private Throwable handle(Job job) {
    try {
      if (!"tidings.closed".equals(job.getType()) && !"tidings.cleared".equals(job.getType())) handler.handle(job);
      return null;
    } catch (Throwable e) {
      String text = "Attempt " + job.getAttempt() + " of job " + job.getPosition() + " in '" + group + "' has failed.";
      Transport.LOG.log(Level.WARNING, text, e);
      return e;
    }
  }

  private void finish(Held entry, Throwable error) {
    Job job;
    synchronized (this) {
      // Before the result is sent, because a retry can arrive before the answer does.
      job = entry.job;
      held.remove(job.getPosition());
      running--;
      startJobs();
    }
    JsonObject body = identify(job);
    if (error == null) {
      acknowledge(job);
    } else if (error instanceof DeadLetterException) {
      body.addProperty("topic", job.getTopic());
      body.addProperty("reason", shorten(String.valueOf(error.getMessage())));
      report("fail", body);
    } else {
      double millis = Math.min(Math.scalb((double) retryMillis, job.getAttempt() - 1), longestBackoff());
      millis *= ThreadLocalRandom.current().nextDouble(1, 1.25);
      body.addProperty("delay", Math.min(Math.round(millis) / 1_000.0, WorkerOptions.LONGEST_SECONDS));
      body.addProperty("reason", shorten(error.toString()));
      report("retry", body);
    }
    endActivity();
  }

  private long longestBackoff() {
    return Math.max(retryMillis, LONGEST_BACKOFF_MILLIS);
  }

  private static String shorten(String reason) {
    return reason.substring(0, Math.min(reason.length(), MAX_REASON_LENGTH));
  }

  /** Only after the stream has ended, or the node would send them here again. */
  private synchronized void releaseWaitingJobs() {
    for (Held entry : held.values()) {
      if (entry.isRunning) continue;
      JsonObject body = identify(entry.job);
      body.addProperty("releases", entry.job.releases);
      report("release", body);
    }
    held.values().removeIf(entry -> !entry.isRunning);
  }

  private synchronized List<Job> ownJobs() {
    List<Job> jobs = new ArrayList<>();
    for (Held entry : held.values()) {
      if (!entry.isLost && jobs.size() < MAX_JOBS) jobs.add(entry.job);
    }
    return jobs;
  }

  private synchronized void lose(List<Fields> jobs) {
    for (Fields job : jobs) {
      Held entry = held.get(job.string("position"));
      if (entry == null || entry.job.getAttempt() != job.number("attempt", 0)) continue;
      entry.isLost = true;
      if (!entry.isRunning) held.remove(entry.job.getPosition());
    }
  }

  private void keepJobs() {
    while (true) {
      keeper.sleep(extensionMillis);
      extendJobs();
    }
  }

  /** No extension waits for an earlier one, whose node may hang. */
  private void extendJobs() {
    JsonArray jobs = new JsonArray();
    for (Job job : ownJobs()) jobs.add(identify(job));
    if (jobs.size() == 0) return;
    JsonObject body = new JsonObject();
    body.add("jobs", jobs);
    body.addProperty("ackWait", ackWaitSeconds);
    send("extend", body, Transport.now() + extensionMillis, response -> {
      lose(Transport.json(response).objects("lost"));
      return null;
    });
  }

  /** Sends a request at once, unless one is on its way. Jobs that finish before its answer share the next one. */
  private synchronized void acknowledge(Job job) {
    unacknowledged.add(job.getPosition());
    if (isAcknowledging) return;
    isAcknowledging = true;
    activities.incrementAndGet();
    transport.threads.pool().execute(() -> {
      Task timer = new Task();
      for (JsonObject body = nextAcknowledgement(); body != null; body = nextAcknowledgement()) {
        timer.await(report("ack", body), ACK_PATIENCE_MILLIS);
      }
      endActivity();
    });
  }

  /** Returns null if no job has finished since the last call. */
  private synchronized JsonObject nextAcknowledgement() {
    isAcknowledging = !unacknowledged.isEmpty();
    if (!isAcknowledging) return null;
    List<String> positions = unacknowledged.subList(0, Math.min(unacknowledged.size(), MAX_POSITIONS));
    JsonObject body = new JsonObject();
    body.add("positions", Fields.array(positions));
    positions.clear();
    return body;
  }

  private static JsonObject identify(Job job) {
    JsonObject body = new JsonObject();
    body.addProperty("position", job.getPosition());
    body.addProperty("attempt", job.getAttempt());
    return body;
  }

  /** Sends the result of a job. If that fails, the job comes back by itself. */
  private CompletableFuture<Void> report(String action, JsonObject body) {
    activities.incrementAndGet();
    return send(action, body, transport.deadline()).whenComplete((nothing, error) -> endActivity());
  }

  private CompletableFuture<Void> send(String action, JsonObject body, long deadline) {
    return send(action, body, deadline, response -> null);
  }

  /** It is no failure if the job is finished, or its attempt is over. */
  private CompletableFuture<Void> send(String action, JsonObject body, long deadline, Transport.Reader<Void> reader) {
    Query query = new Query(Query.Type.CALL, Collections.emptySet(), "groups", group, action);
    query.with("topic", filter).posting(body);
    // Not in the client's queue, where publishes could delay an extension.
    return transport.submit(transport.threads::start, task -> {
      try {
        return transport.new Retries(task, deadline).send(() -> query, reader);
      } catch (TidingsException e) {
        if (e.status == 409 || e.status == 404 && e.getKind() == TidingsException.Kind.INVALID_REQUEST) return null;
        Transport.LOG.warning(
            "The request '" + action + "' in the group '" + group + "' has failed. " + e.getMessage());
        throw e;
      }
    });
  }

  private void endActivity() {
    if (activities.decrementAndGet() > 0) return;
    keeper.cancel();
    if (failure == null) {
      finished.complete(null);
    } else {
      finished.completeExceptionally(failure);
    }
  }
}
