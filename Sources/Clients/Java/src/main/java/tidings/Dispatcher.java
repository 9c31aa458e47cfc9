package tidings;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.BooleanSupplier;
import java.util.logging.Level;

/**
 * Calls a listener on the application's executor, one call at a time. It needs a thread only while there is work, and
 * that is never the thread that reads the stream. So a listener may block, even for the result of another call.
 */
final class Dispatcher {
  interface Callback {
    void run() throws Exception;
  }

  private final Executor pool;
  private final Executor executor;
  private final BooleanSupplier step;
  private final Runnable close;
  private boolean hasWork;
  private boolean isRunning;

  /** The step makes one call if there is any, and returns whether it has. Close ends the listener's source. */
  Dispatcher(TidingsClient client, BooleanSupplier step, Runnable close) {
    pool = client.transport.threads.pool();
    executor = client.callbackExecutor;
    this.step = step;
    this.close = close;
  }

  /** Returns what the listener has thrown, or null. */
  static Throwable invoke(Callback call) {
    try {
      call.run();
      return null;
    } catch (Throwable e) {
      return e;
    }
  }

  /** For a call whose failure must not end anything. */
  static void invokeAndLog(Callback call) {
    Throwable error = invoke(call);
    if (error != null) Transport.LOG.log(Level.WARNING, "A listener has failed.", error);
  }

  synchronized void signal() {
    hasWork = true;
    if (!isRunning) pool.execute(this::drain);
    isRunning = true;
  }

  private synchronized boolean takeWork() {
    isRunning = hasWork;
    hasWork = false;
    return isRunning;
  }

  private void drain() {
    while (takeWork()) {
      CompletableFuture<Void> call;
      try {
        call = CompletableFuture.runAsync(() -> {
          if (step.getAsBoolean()) signal();
        }, executor);
      } catch (RejectedExecutionException e) {
        Transport.LOG.log(Level.SEVERE, "The callback executor refuses calls, so a listener gets no more.", e);
        close.run();
        return; // It stays marked as running, so nothing tries again.
      }
      if (!call.isDone()) {
        call.whenCompleteAsync((none, error) -> drain(), pool);
        return;
      }
    }
  }
}
