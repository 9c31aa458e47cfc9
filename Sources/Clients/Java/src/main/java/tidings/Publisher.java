package tidings;

import com.google.gson.JsonObject;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import tidings.Batch.Action;
import tidings.Batch.Verdict;
import tidings.TidingsException.Kind;
import tidings.TidingsException.Outcome;
import tidings.TopicQueue.State;

/**
 * Keeps the messages of each topic in the order of their calls, although callers need not wait, and lets the messages
 * of all topics share requests. Every change happens inside {@link #update}.
 */
final class Publisher {
  private static final int MAX_PUBLISH_REQUESTS = 4;
  /** Of those, so that a shard that is down leaves room for the others. */
  private static final int MAX_RETRY_REQUESTS = 2;
  /** After this time, the next request does not wait for the one under way. */
  private static final long SLOW_REQUEST_MILLIS = 100;
  private static final long MAX_QUEUE_BYTES = 32 << 20;
  private static final long MAX_UNSTORED_WAIT_MILLIS = 1_000;
  private static final long UNSTORED_PAUSE_MILLIS = 250;

  private final Transport transport;
  private final Map<String, TopicQueue> topics = new HashMap<>();
  /** The topics that are ready, by the result of their last attempt. */
  private final Queue<TopicQueue> fresh = new ArrayDeque<>();
  private final Queue<TopicQueue> failed = new ArrayDeque<>();
  /** By the call of the application's function. */
  private final Map<CompletableFuture<Void>, List<TopicQueue>> awaitingGrant = new IdentityHashMap<>();
  private final Set<Integer> wrongAddresses = new HashSet<>();
  private long bytes;
  private boolean isClosed;

  private int requests;
  private int retryRequests;
  /** The newest request, until it is slow or any request ends. */
  private Batch blocker;
  /** A request waits for the token, and will take the topics that are ready then. */
  private boolean isSigningIn;
  /** Shrinks if a node has a lower limit. */
  private long batchBytes = Batch.MAX_BATCH_BYTES;
  /** These call the application, which must not happen under the lock. */
  private List<Runnable> reports = new ArrayList<>();

  Publisher(Transport transport) {
    this.transport = transport;
  }

  CompletableFuture<PublishResult> publish(String topic, JsonObject event) {
    Outgoing message = new Outgoing(topic, event, transport.deadline());
    TidingsException refusal;
    synchronized (this) {
      boolean isFull = bytes > 0 && bytes + message.cost() > MAX_QUEUE_BYTES;
      refusal = isClosed ? closedBeforeSending() : isFull ? queueFull() : null;
      if (refusal == null) update(() -> admit(message));
    }
    if (refusal != null) message.complete(message.isStored ? null : PublishResult.DROPPED, refusal);
    message.future.whenComplete((result, error) -> {
      if (message.future.isCancelled()) update(() -> cancel(message));
    });
    return message.future;
  }

  /** Ends all pauses, because the network has changed. */
  void retryNow() {
    update(() -> new ArrayList<>(topics.values()).stream().filter(TopicQueue::isHeld).forEach(this::resume));
  }

  void close() {
    update(() -> {
      isClosed = true;
      for (TopicQueue topic : new ArrayList<>(topics.values())) {
        for (Outgoing message : topic.all()) {
          message.isUncertain = message.mayBeStored();
          giveUp(message, message.isUncertain ? Transport.closed() : closedBeforeSending());
        }
      }
    });
  }

  /** Makes a change under the lock, and then starts whatever the change has made possible. */
  private synchronized void update(Runnable change) {
    change.run();
    startRequest();
    if (reports.isEmpty()) return;
    List<Runnable> due = reports;
    reports = new ArrayList<>();
    // What the application has chained to a future may block, for example for another publish.
    transport.threads.pool().execute(() -> due.forEach(Runnable::run));
  }

  private Future<?> after(long millis, Runnable change) {
    return transport.threads.schedule(millis, () -> update(change));
  }

  private void admit(Outgoing message) {
    TopicQueue topic = topics.computeIfAbsent(message.topic, TopicQueue::new);
    topic.messages.add(message);
    message.queue = topic;
    bytes += message.cost();
    if (!message.isStored) {
      message.timer = after(MAX_UNSTORED_WAIT_MILLIS, () -> {
        if (!message.isInFlight) drop(message);
      });
    }
    if (topic.is(State.IDLE) || topic.is(State.PAUSED) && message.isStored) {
      resume(topic);
    } else if (topic.isHeld() && !message.isStored) {
      keepNewestUnstored(topic);
    }
  }

  /** A message that may be stored stays in the queue, or a later one could overtake it. */
  private void cancel(Outgoing message) {
    if (!message.isInFlight && !message.isUncertain) remove(message);
  }

  /** Makes a topic ready for the next request, or forgets it if it has no messages. */
  private void resume(TopicQueue topic) {
    if (topic.messages.isEmpty()) {
      topic.enter(State.IDLE);
      topics.remove(topic.name, topic);
    } else {
      topic.enter(State.READY);
      (topic.failures > 0 ? failed : fresh).add(topic);
    }
  }

  /** Keeps topics out of requests for a time. One timer resumes them all, so that they share a request again. */
  private void hold(Collection<TopicQueue> held, State state, long millis) {
    Map<TopicQueue, Integer> changes = new LinkedHashMap<>();
    for (TopicQueue topic : held) {
      topic.enter(state);
      keepNewestUnstored(topic);
      changes.put(topic, topic.changes());
    }
    after(millis, () -> changes.forEach((topic, count) -> {
      if (topic.changes() == count) resume(topic);
    }));
  }

  private void keepNewestUnstored(TopicQueue topic) {
    Outgoing older = null;
    for (Outgoing message : topic.all()) {
      if (message.isStored) continue;
      if (older != null) drop(older);
      older = message;
    }
  }

  /** Sends at once if no request is under way. Otherwise, messages gather until one ends or is slow. */
  private void startRequest() {
    if (blocker != null || isSigningIn || requests == MAX_PUBLISH_REQUESTS) return;
    TopicQueue first = firstReady(fresh);
    TopicQueue firstFailed = retryRequests == MAX_RETRY_REQUESTS ? null : firstReady(failed);
    if (first == null && firstFailed == null) return;
    Batch batch = new Batch(firstFailed != null && (first == null || firstFailed.hasWaitedLongerThan(first)));
    blocker = batch;
    isSigningIn = true;
    requests++;
    if (batch.isRetry) retryRequests++;
    Future<?> timer = after(SLOW_REQUEST_MILLIS, () -> {
      if (blocker == batch) blocker = null;
    });
    Task task = new Task();
    transport.threads.start(task, () -> {
      Runnable settle = send(batch, task);
      timer.cancel(false);
      update(() -> {
        requests--;
        if (batch.isRetry) retryRequests--;
        blocker = null;
        if (!isClosed && !batch.messages.isEmpty()) settle.run();
      });
    });
  }

  /** Skips the topics that have lost all their messages since they became ready. */
  private static TopicQueue firstReady(Queue<TopicQueue> ready) {
    while (!ready.isEmpty() && !ready.peek().is(State.READY)) ready.remove();
    return ready.peek();
  }

  /**
   * Runs without the lock, and returns what to do about the response. It chooses its messages only when it has the
   * token, so that none gets stale meanwhile.
   */
  private Runnable send(Batch batch, Task task) {
    Transport.Attempt attempt = null;
    TidingsException failure;
    try {
      try {
        batch.proof = transport.prove(Collections.emptySet(), task);
      } finally {
        update(() -> fill(batch));
      }
      if (batch.messages.isEmpty()) return () -> {};
      task.prepare();
      Transport.Attempt sent = attempt = transport.new Attempt(batch.query(), task);
      Map<Outgoing, Verdict> verdicts = sent.run(batch.proof, response -> batch.read(Transport.json(response)));
      return () -> settleAnswers(batch, verdicts, sent);
    } catch (TidingsException e) {
      failure = e;
    } catch (CancellationException e) {
      return () -> {}; // The client is closed, and its messages have their outcomes.
    } catch (RuntimeException | Error e) { // For example from an interceptor of the application.
      failure = new TidingsException(Kind.INVALID_REQUEST, "The HTTP client has failed: " + e + ".", e);
      failure.outcome = Outcome.UNKNOWN;
    }
    TidingsException cause = failure;
    Transport.Attempt sent = attempt;
    return () -> settleFailure(batch, cause, sent, task.isWoken());
  }

  /** Takes the ready topics in turn. */
  private void fill(Batch batch) {
    isSigningIn = false;
    // Another request may have been refused with this token meanwhile. Its messages must get a new one.
    if (batch.proof != null && !transport.isCurrent(batch.proof.token)) return;
    Queue<TopicQueue> ready = batch.isRetry ? failed : fresh;
    for (TopicQueue topic = firstReady(ready); topic != null; topic = firstReady(ready)) {
      Outgoing front = topic.front();
      if (front.isUncertain && System.currentTimeMillis() - front.began > Transport.LONGEST_RETRY.toMillis()) {
        fail(front,
            new TidingsException(
                Kind.UNAVAILABLE, "Gave up after 540 s: a later retry could store the message twice."));
        continue;
      }
      Credentials.Entry grant =
          batch.proof == null ? Credentials.NONE : transport.grantFor(topic.name, batch.proof.token, true);
      if (!grant.isUsable()) {
        awaitGrant(topic, grant);
      } else if (batch.add(topic, grant, batchBytes)) {
        topic.enter(State.SENDING);
      } else {
        return;
      }
      ready.remove();
    }
  }

  /** Sets a topic aside. All topics of one call of the application's function return together. */
  private void awaitGrant(TopicQueue topic, Credentials.Entry grant) {
    topic.enter(State.AWAITING_GRANT);
    if (!awaitingGrant.containsKey(grant.call)) {
      awaitingGrant.put(grant.call, new ArrayList<>());
      grant.call.thenRunAsync(() -> update(() -> receiveGrants(grant)), transport.threads.pool());
    }
    awaitingGrant.get(grant.call).add(topic);
  }

  private void receiveGrants(Credentials.Entry grant) {
    Map<TopicQueue, TidingsException> failures = new LinkedHashMap<>();
    TidingsException failure = grant.failure();
    for (TopicQueue topic : awaitingGrant.remove(grant.call)) {
      if (!topic.is(State.AWAITING_GRANT)) continue;
      if (failure == null) {
        resume(topic);
      } else if (failure.getKind() == Kind.UNAVAILABLE) {
        failures.put(topic, failure);
      } else {
        for (Outgoing message : topic.all()) fail(message, failure);
      }
    }
    backOff(failures);
  }

  /** Handles a request that has failed as a whole. The attempt is null if there was no token for it. */
  private void settleFailure(Batch batch, TidingsException failure, Transport.Attempt attempt, boolean isWoken) {
    if (failure.getKind() == Kind.ADDRESS) wrongAddresses.add(attempt.index);
    boolean isTemporary = failure.getKind() == Kind.UNAVAILABLE
        || failure.getKind() == Kind.ADDRESS && !transport.isMisaddressed(wrongAddresses);
    boolean isShared = batch.messages.size() > 1;
    boolean isTooLarge = isShared && failure.status == 413;
    boolean hasBadMessage = isShared && failure.status == 400 && failure.getKind() == Kind.INVALID_REQUEST;
    boolean hasBadGrant = failure.status == 403 && batch.parts.size() > 1 && !batch.proof.grantValues().isEmpty();
    if (isTooLarge) batchBytes = Math.min(batchBytes, batch.size() / 2);
    if (hasBadGrant) transport.renew(batch.proof);

    Map<Outgoing, Verdict> verdicts = new IdentityHashMap<>();
    for (Outgoing message : batch.messages) {
      boolean isSuspect = hasBadMessage || hasBadGrant && (message.isRenewed || !message.isStored);
      message.travelsAlone |= isSuspect;
      // A message that is too large alone was too large in each earlier attempt.
      if (!isShared && failure.status == 413) message.isUncertain = false;
      if (isTooLarge || isSuspect || isTemporary && isWoken) {
        verdicts.put(message, new Verdict(Action.SEND_AGAIN, failure));
      } else {
        verdicts.put(
            message, isTemporary ? new Verdict(Action.RETRY_LATER, failure) : refusal(batch, message, failure));
      }
    }
    Map<TopicQueue, TidingsException> failures = settle(batch, verdicts, attempt);
    if (isTemporary && !isWoken) {
      // A topic that has not had its turn would fail for the same reason.
      int attempts = batch.parts.keySet().iterator().next().failures + 1;
      for (TopicQueue topic : new ArrayList<>(topics.values())) {
        if (topic.is(State.READY)) expire(topic, failure, attempts);
      }
    }
    backOff(failures);
  }

  private void settleAnswers(Batch batch, Map<Outgoing, Verdict> verdicts, Transport.Attempt attempt) {
    verdicts.replaceAll((message, verdict) -> {
      if (verdict.action != Action.REFUSE) return verdict;
      // An earlier attempt has got the same response, or this one would be a duplicate.
      if (Arrays.asList(400, 409, 412, 413).contains(verdict.failure.status)) message.isUncertain = false;
      return refusal(batch, message, verdict.failure);
    });
    backOff(settle(batch, verdicts, attempt));
  }

  /** Gives a message one more attempt if new credentials may allow it. */
  private Verdict refusal(Batch batch, Outgoing message, TidingsException failure) {
    boolean canRenew = failure.isRefusal() && !message.isRenewed
        && (batch.proof == null || transport.renew(batch.proof.forTopic(message.topic)));
    if (canRenew && message.isStored) {
      message.isRenewed = true;
      return new Verdict(Action.SEND_AGAIN, failure);
    }
    return new Verdict(Action.REFUSE, failure);
  }

  /** Applies the verdict on each message of a request, and returns the topics that must back off. */
  private Map<TopicQueue, TidingsException> settle(
      Batch batch, Map<Outgoing, Verdict> verdicts, Transport.Attempt attempt) {
    verdicts.forEach((message, verdict) -> {
      message.isInFlight = false;
      message.isUncertain |= message.isStored && verdict.isUncertain();
      if (verdict.action == Action.RETRY_LATER && attempt != null) attempt.failOver();
    });
    Map<TopicQueue, TidingsException> failures = new LinkedHashMap<>();
    batch.parts.forEach((topic, messages) -> {
      TidingsException cause = settleTopic(topic, messages, verdicts);
      if (cause != null) failures.put(topic, cause);
    });
    return failures;
  }

  /** Returns why the topic must back off, or null if it has moved on. */
  private TidingsException settleTopic(TopicQueue topic, List<Outgoing> messages, Map<Outgoing, Verdict> verdicts) {
    int lastStored = -1;
    // The successes come first, because a failure can end the rest of the topic.
    for (int i = 0; i < messages.size(); i++) {
      PublishResult result = verdicts.get(messages.get(i)).result;
      if (result == null) continue;
      topic.failures = 0;
      if (messages.get(i).isStored && !result.isDuplicate()) lastStored = i;
      finish(messages.get(i), result, null);
    }
    TidingsException cause = null;
    long pause = 0;
    for (int i = 0; i < messages.size(); i++) {
      Outgoing message = messages.get(i);
      Verdict verdict = verdicts.get(message);
      if (message.queue == null) continue;
      boolean isOvertaken = i < lastStored && message.isStored && !message.isUncertain;
      if (verdict.action == Action.REFUSE || isOvertaken) {
        fail(message, verdict.failure);
      } else if (!message.isStored) {
        if (verdict.action == Action.RETRY_LATER) {
          // A node rounds the time up to seconds.
          pause = Math.max(UNSTORED_PAUSE_MILLIS, verdict.failure.waitMillis() - 1_000);
        }
        drop(message);
      } else if (verdict.action == Action.RETRY_LATER) {
        message.isRenewed = false;
        if (cause == null) cause = verdict.failure;
      }
    }
    if (cause != null) return cause;
    if (pause > 0 && topic.messages.stream().noneMatch(message -> message.isStored)) {
      topic.failures = Math.max(topic.failures, 1);
      hold(Collections.singleton(topic), State.PAUSED, pause);
    } else {
      resume(topic);
    }
    return null;
  }

  /** Draws one delay for topics that have failed together. */
  private void backOff(Map<TopicQueue, TidingsException> failures) {
    List<TopicQueue> held = new ArrayList<>();
    TidingsException mildest = null;
    int attempts = 0;
    long longest = Transport.FOREVER;
    for (Map.Entry<TopicQueue, TidingsException> failure : failures.entrySet()) {
      TopicQueue topic = failure.getKey();
      topic.enter(State.BACKING_OFF);
      expire(topic, failure.getValue(), ++topic.failures);
      if (topic.messages.isEmpty()) {
        resume(topic);
        continue;
      }
      held.add(topic);
      attempts = Math.max(attempts, topic.failures);
      longest = Math.min(longest, Math.max(0, topic.front().deadline - Transport.now()));
      if (mildest == null || failure.getValue().waitMillis() < mildest.waitMillis()) mildest = failure.getValue();
    }
    if (held.isEmpty()) return;
    TidingsException cause = mildest;
    long delay = Math.min(longest, transport.backoffMillis(cause, attempts));
    reports.add(() -> transport.reportRetry(cause, delay));
    hold(held, State.BACKING_OFF, delay);
  }

  /** Ends the messages that have no time for another attempt. */
  private void expire(TopicQueue topic, TidingsException cause, int attempts) {
    while (!topic.messages.isEmpty()) {
      Outgoing message = topic.front();
      if (message.isStored) {
        TidingsException end = transport.reasonToGiveUp(cause, attempts, message.deadline);
        if (end == null) return;
        fail(message, end);
      } else if (topic.messages.size() > 1) {
        drop(message); // It must not keep those behind it from their end.
      } else {
        return;
      }
    }
  }

  /**
   * Ends a message with an error. If the message may still arrive at its shard, a later one could be stored before it,
   * so the rest of its topic fails too.
   */
  private void fail(Outgoing message, TidingsException cause) {
    if (message.queue == null) return;
    for (Outgoing each : message.isUncertain ? message.queue.all() : Collections.singletonList(message)) {
      if (each == message || each.isUncertain) {
        finish(each, null, cause);
      } else {
        String text = "An earlier message of '" + message.topic + "' has an unknown outcome: " + cause.getMessage();
        giveUp(each, new TidingsException(Kind.NOT_SENT, text));
      }
    }
  }

  /** Ends a message for a reason that is not its own fault. For an unstored message, that is no error. */
  private void giveUp(Outgoing message, TidingsException failure) {
    finish(message, message.isStored ? null : PublishResult.DROPPED, failure);
  }

  private void drop(Outgoing message) {
    finish(message, PublishResult.DROPPED, null);
  }

  private void finish(Outgoing message, PublishResult result, TidingsException failure) {
    if (remove(message)) reports.add(() -> message.complete(result, failure));
  }

  /** Returns whether the message was still in the queue. */
  private boolean remove(Outgoing message) {
    TopicQueue topic = message.queue;
    if (topic == null) return false;
    message.queue = null;
    topic.messages.remove(message);
    bytes -= message.cost();
    if (message.timer != null) message.timer.cancel(false);
    if (topic.messages.isEmpty() && !topic.is(State.SENDING) && !topic.is(State.PAUSED)) resume(topic);
    return true;
  }

  private static TidingsException closedBeforeSending() {
    return new TidingsException(
        Kind.NOT_SENT, "The client was closed before the message was sent. Wait for your publishes first.");
  }

  private static TidingsException queueFull() {
    return new TidingsException(Kind.QUEUE_FULL,
        (MAX_QUEUE_BYTES >> 20)
            + " MiB of messages are waiting to be sent. Wait for earlier publishes, or publish less.");
  }
}
