package tidings;

import static java.util.Objects.requireNonNull;

import com.google.gson.Gson;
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
import java.util.concurrent.ThreadLocalRandom;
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

  /** A job that waits or runs here. The worker's lock guards its fields. */
  private static final class Held {
    Job job;
    boolean isRunning;
    /** When to ask for more time, or never if the attempt is over. */
    long due;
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
  private boolean isStopping;
  private String streamId;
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
        Runnable pause = streams.open(this::join, this::read);
        // The node gives the jobs of a broken stream to other workers, unless they are extended now.
        reader.await(extendJobs(true), extensionMillis);
        checkNotStopping();
        pause.run();
      }
    } catch (CancellationException e) {
      // The worker was stopped, or its client was closed.
    } catch (RuntimeException e) {
      Transport.LOG.log(Level.SEVERE, "A worker of the group '" + group + "' has ended.", e);
      failure = e;
    } finally {
      left.complete(null);
      releaseWaitingJobs();
      endActivity();
    }
  }

  private synchronized boolean isStopping() {
    return isStopping;
  }

  private void checkNotStopping() {
    if (isStopping()) throw new CancellationException();
  }

  private synchronized Query join() {
    checkNotStopping();
    streamId = UUID.randomUUID().toString();
    Query query = new Query(Query.Type.STREAM, Collections.emptySet(), "events");
    query.with("limit", concurrency).with("ackWait", ackWaitSeconds).with("attempts", attempts);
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
        Fields message = event.message();
        if (message != null && message.has("attempt")) accept(new Job(message, gson));
      }
    } catch (IOException e) {
      transport.dropConnectionsAfter(e);
      if (expectsEnd || isStopping() || reader.isWoken()) return () -> reader.pause(Transport.random(250));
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
    if (isMember && isStopping) leave();
  }

  /** The node then ends the stream, after the jobs that it has sent. */
  private void leave() {
    JsonObject body = new JsonObject();
    body.addProperty("worker", streamId);
    send("leave", body, Transport.now() + LEAVE_MILLIS);
  }

  /** A job that is here already does not run again. It only takes over the number of the new attempt. */
  private synchronized void accept(Job job) {
    Held entry = held.computeIfAbsent(job.getPosition(), position -> new Held());
    entry.job = job;
    entry.due = Transport.now() + extensionMillis;
    startJobs();
  }

  private synchronized void startJobs() {
    for (Held entry : held.values()) {
      if (isStopping || running == concurrency || keeper.isCancelled()) return;
      if (entry.isRunning) continue;
      entry.isRunning = true;
      running++;
      activities.incrementAndGet();
      Job job = entry.job;
      transport.threads.pool().execute(() -> finish(entry, handle(job)));
    }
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
      body = new JsonObject();
      body.add("positions", Fields.array(Collections.singleton(job.getPosition())));
      report("ack", body);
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
    isStopping = true;
    for (Held entry : held.values()) {
      if (!entry.isRunning) report("release", identify(entry.job));
    }
    held.values().removeIf(entry -> !entry.isRunning);
  }

  private void keepJobs() {
    while (true) {
      keeper.sleep(millisUntilExtension());
      extendJobs(false);
    }
  }

  private synchronized long millisUntilExtension() {
    long now = Transport.now();
    return held.values().stream().mapToLong(entry -> entry.due).reduce(now + extensionMillis, Math::min) - now;
  }

  private synchronized CompletableFuture<Void> extendJobs(boolean all) {
    long now = Transport.now();
    List<CompletableFuture<?>> answers = new ArrayList<>();
    for (Held entry : new ArrayList<>(held.values())) {
      if (entry.due == Transport.FOREVER || entry.due > now && !all) continue;
      entry.due = now + extensionMillis;
      Job job = entry.job;
      JsonObject body = identify(job);
      body.addProperty("ackWait", ackWaitSeconds);
      answers.add(send("extend", body, entry.due).thenAccept(isOurs -> {
        if (!isOurs) lose(entry, job);
      }));
    }
    return CompletableFuture.allOf(answers.toArray(new CompletableFuture<?>[0]));
  }

  private synchronized void lose(Held entry, Job job) {
    if (entry.job != job) return; // It was delivered here again meanwhile.
    entry.due = Transport.FOREVER;
    if (!entry.isRunning) held.remove(job.getPosition(), entry);
  }

  private static JsonObject identify(Job job) {
    JsonObject body = new JsonObject();
    body.addProperty("position", job.getPosition());
    body.addProperty("attempt", job.getAttempt());
    return body;
  }

  /** Sends the result of a job. If that fails, the job comes back by itself. */
  private void report(String action, JsonObject body) {
    activities.incrementAndGet();
    send(action, body, transport.deadline()).whenComplete((isOurs, error) -> endActivity());
  }

  /** The result is false if the job is finished, or this attempt is over. */
  private CompletableFuture<Boolean> send(String action, JsonObject body, long deadline) {
    Query query = new Query(Query.Type.CALL, Collections.emptySet(), "groups", group, action);
    query.with("topic", filter).posting(body);
    // Not in the client's queue, where publishes could delay an extension.
    return transport.submit(transport.threads::start, task -> {
      try {
        return transport.new Retries(task, deadline).send(() -> query, response -> true);
      } catch (TidingsException e) {
        if (e.status == 409 || e.status == 404 && e.getKind() == TidingsException.Kind.INVALID_REQUEST) return false;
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
