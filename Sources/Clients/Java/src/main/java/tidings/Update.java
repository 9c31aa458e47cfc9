package tidings;

import static java.util.Objects.requireNonNull;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import tidings.TidingsException.Kind;

/** One call of {@link TidingsClient#update}: read, write, pause after a conflict, and read again. */
final class Update {
  // A conflict means that the node works, so these pauses are much shorter than those after a failure.
  private static final long FIRST_PAUSE_MILLIS = 10;
  private static final long LONGEST_PAUSE_MILLIS = 1_000;

  final CompletableFuture<PublishResult> result = new CompletableFuture<>();
  private final TidingsClient client;
  private final Transport transport;
  private final String topic;
  private final Function<Message, Edit> change;
  private final long deadline;
  private long pause = FIRST_PAUSE_MILLIS;

  Update(TidingsClient client, String topic, Function<Message, Edit> change) {
    this.client = client;
    this.topic = topic;
    this.change = requireNonNull(change, "change");
    transport = client.transport;
    deadline = transport.deadline();
  }

  void read() {
    after(client.get(topic), this::write, result::completeExceptionally);
  }

  /** The queue resends the write with its key. So a lost response is no conflict, and causes no second change. */
  private void write(CurrentValue current) {
    Edit edit = requireNonNull(change.apply(current.getMessage()), "Return Edit.keep() or Edit.clear(), not null.");
    if (!result.isDone()) after(edit.applyTo(current, client, topic), result::complete, this::recover);
  }

  private void recover(Throwable error) {
    if (!(error instanceof TidingsException) || ((TidingsException) error).getKind() != Kind.CONFLICT) {
      result.completeExceptionally(error);
    } else if (Transport.now() >= deadline) {
      String message = "Could not update '" + topic + "' within retryFor: other writers changed it first. "
          + "Try again, or spread the writes over more topics.";
      result.completeExceptionally(((TidingsException) error).as(Kind.CONFLICT, message));
    } else {
      long end = Transport.now() + Transport.random(pause);
      pause = Math.min(2 * pause, LONGEST_PAUSE_MILLIS);
      // Unlike a timer, a task also ends when the client is closed.
      CompletableFuture<Object> paused = transport.submit(transport.threads::enqueue, task -> {
        task.sleep(end - Transport.now());
        return null;
      });
      after(paused, nothing -> read(), result::completeExceptionally);
    }
  }

  /** Continues on a thread that nothing waits for, so the application's function may block. */
  private <T> void after(CompletableFuture<T> step, Consumer<T> onSuccess, Consumer<Throwable> onFailure) {
    result.whenComplete((value, error) -> step.cancel(false));
    step.whenCompleteAsync((value, error) -> {
      try {
        if (result.isDone()) return;
        if (error == null) onSuccess.accept(value);
        if (error != null) onFailure.accept(error);
      } catch (Throwable e) {
        result.completeExceptionally(e);
      }
    }, transport.threads.pool());
  }
}
