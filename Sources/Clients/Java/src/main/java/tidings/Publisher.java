package tidings;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import okhttp3.Response;
import tidings.TidingsException.Kind;
import tidings.TidingsException.Outcome;

/**
 * Keeps the messages of a topic in the order of their calls, although callers need not wait: a topic has one request at
 * a time, and the messages that arrive meanwhile share the next one.
 */
final class Publisher {
  /** Of JSON in a request with several messages. That is far below a node's default limit of 1 MiB. */
  private static final int BATCH_CHARACTERS = 64 << 10;

  private final class Pending {
    final JsonObject event;
    final int size;
    final long deadline = transport.deadline();
    final CompletableFuture<PublishResult> future = new CompletableFuture<>();
    PublishResult result;
    Throwable failure;

    Pending(JsonObject event) {
      this.event = event;
      size = event.toString().length();
    }

    boolean isOpen() {
      return result == null && failure == null && !future.isDone();
    }

    void fail(TidingsException cause, Outcome outcome) {
      TidingsException own = cause.as(cause.getKind(), cause.getMessage());
      if (outcome == Outcome.UNKNOWN) own.outcome = outcome;
      own.key = event.get("key").getAsString();
      failure = own;
    }

    void complete() {
      if (failure == null) {
        future.complete(result);
        return;
      }
      if (future.getNumberOfDependents() == 0) {
        Transport.LOG.warning("A publish to '" + event.get("topic").getAsString() + "' has failed: " + failure);
      }
      future.completeExceptionally(failure);
    }
  }

  private final Transport transport;
  /** Has the topics with a request. */
  private final Map<String, Queue<Pending>> waiting = new HashMap<>();

  Publisher(Transport transport) {
    this.transport = transport;
  }

  CompletableFuture<PublishResult> publish(String topic, JsonObject event) {
    event.addProperty("topic", topic);
    if (!event.has("key")) event.addProperty("key", UUID.randomUUID().toString());
    Pending message = new Pending(event);
    synchronized (this) {
      boolean isIdle = !waiting.containsKey(topic);
      waiting.computeIfAbsent(topic, key -> new ArrayDeque<>()).add(message);
      if (isIdle) sendNext(topic);
    }
    return message.future;
  }

  private synchronized void sendNext(String topic) {
    if (waiting.get(topic).isEmpty()) {
      waiting.remove(topic);
      return;
    }
    Task task = new Task();
    transport.threads.enqueue(task, () -> {
      List<Pending> batch = takeBatch(topic);
      try {
        send(topic, batch, task);
      } catch (Throwable e) { // For example from an interceptor of the application.
        for (Pending message : open(batch)) message.failure = e;
      }
      sendNext(topic);
      // What the application has chained to a future may block, for example for another publish.
      transport.threads.pool().execute(() -> batch.forEach(Pending::complete));
    });
  }

  private synchronized List<Pending> takeBatch(String topic) {
    Queue<Pending> queue = waiting.get(topic);
    List<Pending> batch = new ArrayList<>();
    int size = 0;
    do {
      size += queue.element().size;
      batch.add(queue.remove());
    } while (!queue.isEmpty() && size + queue.element().size <= BATCH_CHARACTERS);
    return batch;
  }

  private void send(String topic, List<Pending> batch, Task task) {
    Transport.Retries retries = transport.new Retries(task, batch.get(batch.size() - 1).deadline);
    List<Pending> sent = new ArrayList<>();
    try {
      retries.send(() -> query(topic, batch, sent), response -> read(response, sent, retries.outcome()));
    } catch (CancellationException e) {
      for (Pending message : open(batch)) message.fail(Transport.closed(), retries.outcome());
    } catch (TidingsException e) {
      // The node's limit for a request can be lower than ours.
      boolean splits = e.status == 413 && sent.size() > 1 && e.outcome == Outcome.REFUSED;
      for (Pending message : open(batch)) {
        if (splits) {
          send(topic, Collections.singletonList(message), task);
        } else {
          message.fail(e, e.outcome);
        }
      }
    }
  }

  private static List<Pending> open(List<Pending> batch) {
    return batch.stream().filter(Pending::isOpen).collect(Collectors.toList());
  }

  /** Leaves out the messages that are stored, refused for good, or cancelled. Lists the others in {@code sent}. */
  private static Query query(String topic, List<Pending> batch, List<Pending> sent) {
    sent.clear();
    sent.addAll(open(batch));
    if (sent.isEmpty()) throw new CancellationException();
    JsonArray events = new JsonArray();
    for (Pending message : sent) events.add(message.event);
    return new Query(Query.Type.PUBLISH, topic, "publish").posting(events);
  }

  /** Throws if some of the messages need another attempt. */
  private static Void read(Response response, List<Pending> sent, Outcome soFar) throws IOException {
    List<Fields> results = Transport.json(response).objects("results");
    if (results.size() != sent.size()) throw new JsonParseException("The response lacks results.");
    TidingsException retry = null;
    for (int i = 0; i < sent.size(); i++) {
      Fields result = results.get(i);
      if (!result.has("error")) {
        sent.get(i).result = new PublishResult(result);
        continue;
      }
      int status = (int) result.object("error").number("status", 0);
      TidingsException error = TidingsException.of(status, result.raw("error"), "The node", Kind.TOPIC_CLOSED);
      if (!error.isRefusal() && error.getKind() != Kind.UNAVAILABLE) {
        sent.get(i).fail(error, soFar);
      } else if (retry == null || retry.isRefusal() || error.outcome == Outcome.UNKNOWN) {
        retry = error;
      }
    }
    if (retry != null) throw retry;
    return null;
  }
}
