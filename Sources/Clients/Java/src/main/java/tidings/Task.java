package tidings;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import okhttp3.Call;
import okio.AsyncTimeout;

/**
 * Lets other threads end what one thread of the client waits for: an HTTP call, a pause or a future. Unlike an
 * interrupt, this also ends a read from a socket, and never disturbs the application's code on that thread.
 */
final class Task {
  private Call call;
  private boolean cancelled;
  private boolean woken;
  /** Numbers the calls, so that a late wake-up does not hit the next one. */
  private long step;

  /** Ends the present wait and all later ones. */
  synchronized void cancel() {
    cancelled = true;
    wake();
  }

  synchronized boolean isCancelled() {
    return cancelled;
  }

  /** Ends the present call, and skips the pause before the next one. */
  synchronized void wake() {
    woken = true;
    if (call != null) call.cancel();
    notifyAll();
  }

  synchronized boolean isWoken() {
    return woken;
  }

  /** Returns an action that wakes the task, unless it has begun another call by then. */
  synchronized Runnable wakeLater() {
    long present = step;
    return () -> wakeIfStillAt(present);
  }

  private synchronized void wakeIfStillAt(long earlierStep) {
    if (step == earlierStep) wake();
  }

  /** Is called before a request is put together. A wake-up from then on ends that request. */
  synchronized void prepare() {
    check();
    woken = false;
  }

  synchronized void begin(Call next) {
    check();
    step++;
    call = next;
    if (woken) next.cancel();
  }

  /** Closes the connection of the present call. */
  synchronized void hangUp() {
    if (call != null) call.cancel();
  }

  /** Returns a timer that hangs up if this time passes between its enter and its exit. It needs no thread of ours. */
  AsyncTimeout watchdog(int seconds) {
    AsyncTimeout timer = new AsyncTimeout() {
      @Override
      protected void timedOut() {
        hangUp();
      }
    };
    timer.timeout(seconds, TimeUnit.SECONDS);
    return timer;
  }

  /** Waits for this time, or until the task is woken. */
  void pause(long millis) {
    waitUntil(() -> woken, millis);
  }

  /** Waits for this time, even if the task is woken. */
  void sleep(long millis) {
    waitUntil(() -> false, millis);
  }

  /** Returns whether the future is done, which it may not be after this time. */
  boolean await(CompletableFuture<?> future, long millis) {
    if (!future.isDone()) future.whenComplete((value, error) -> signal());
    return waitUntil(future::isDone, millis);
  }

  /** Makes {@link #waitUntil} check its condition again. */
  synchronized void signal() {
    notifyAll();
  }

  synchronized boolean waitUntil(BooleanSupplier condition, long millis) {
    long began = System.nanoTime();
    while (true) {
      check();
      if (condition.getAsBoolean()) return true;
      long left = TimeUnit.MILLISECONDS.toNanos(millis) - (System.nanoTime() - began);
      if (left <= 0) return false;
      try {
        TimeUnit.NANOSECONDS.timedWait(this, left);
      } catch (InterruptedException e) {
        // The thread is the client's own. A listener has left its flag set, which is no reason to stop.
      }
    }
  }

  synchronized void check() {
    if (cancelled) throw new CancellationException();
  }
}
