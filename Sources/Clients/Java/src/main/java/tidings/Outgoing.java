package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.JsonObject;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import tidings.TidingsException.Outcome;

/** A call of publish that has no outcome yet. The lock of the {@link Publisher} guards its fields. */
final class Outgoing {
  final CompletableFuture<PublishResult> future = new CompletableFuture<>();
  final String topic;
  final String key;
  final boolean isStored;
  /** In JSON, without ifStored. */
  final byte[] event;
  final long deadline;
  /** By the wall clock, which also runs while a phone sleeps. */
  final long began = System.currentTimeMillis();

  /** Null unless the message is in the queue. */
  TopicQueue queue;
  /** Drops an unstored message that waits too long. */
  Future<?> timer;
  boolean isInFlight;
  /** An attempt may have stored the message. */
  boolean isUncertain;
  /** A node has refused its credentials once. */
  boolean isRenewed;
  /** A node has refused a whole request, and this message may be the reason. */
  boolean travelsAlone;

  Outgoing(String topic, JsonObject fields, long deadline) {
    fields.addProperty("topic", topic);
    if (!fields.has("key")) fields.addProperty("key", UUID.randomUUID().toString());
    this.topic = topic;
    this.deadline = deadline;
    key = fields.get("key").getAsString();
    isStored = !fields.has("stored");
    event = fields.toString().getBytes(UTF_8);
  }

  int cost() {
    return event.length + Message.OVERHEAD_BYTES;
  }

  boolean mayBeStored() {
    return isStored && (isInFlight || isUncertain);
  }

  /** Gives the application the result, or else the failure. Call it without the lock, when the message has left. */
  void complete(PublishResult result, TidingsException cause) {
    if (result != null) {
      future.complete(result);
      return;
    }
    TidingsException failure = cause.copy();
    failure.outcome = isUncertain ? Outcome.UNKNOWN : Outcome.REFUSED;
    failure.key = key;
    // One dependent is the publisher's own.
    if (!future.isDone() && future.getNumberOfDependents() <= 1) {
      Transport.LOG.warning("A publish to '" + topic + "' has failed: " + failure);
    }
    future.completeExceptionally(failure);
  }
}
