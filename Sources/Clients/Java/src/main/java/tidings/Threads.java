package tidings;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** The threads of one client. They are not daemons, so a program runs for as long as its client has work. */
final class Threads {
  /** Further histories and acknowledgements wait in a queue. */
  private static final int MAX_REQUESTS = 64;
  private static final int IDLE_SECONDS = 3;
  private static final AtomicInteger NUMBERS = new AtomicInteger();

  private final ThreadPoolExecutor pool = new ThreadPoolExecutor(
      0, Integer.MAX_VALUE, IDLE_SECONDS, TimeUnit.SECONDS, new SynchronousQueue<>(), Threads::newThread);
  private final ScheduledThreadPoolExecutor timers = new ScheduledThreadPoolExecutor(1, Threads::newThread);
  private final Set<Task> tasks = ConcurrentHashMap.newKeySet();
  private final Queue<Runnable> requests = new ArrayDeque<>();
  private int runningRequests;
  private volatile boolean closed;

  Threads() {
    timers.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
    timers.allowCoreThreadTimeOut(true);
    timers.setRemoveOnCancelPolicy(true);
    timers.setRejectedExecutionHandler(new ThreadPoolExecutor.DiscardPolicy());
  }

  private static Thread newThread(Runnable work) {
    Thread thread = new Thread(work, "tidings-" + NUMBERS.incrementAndGet());
    thread.setDaemon(false);
    return thread;
  }

  /** For short work, and for calls to the application. It also works after {@link #close}, to report the end. */
  ExecutorService pool() {
    return pool;
  }

  /** Runs short work later, unless the client is closed first. The work must not call the application. */
  Future<?> schedule(long millis, Runnable work) {
    return timers.schedule(work, millis, TimeUnit.MILLISECONDS);
  }

  /** Runs the work on a thread of its own. Closing the client cancels its task. */
  void start(Task task, Runnable work) {
    pool.execute(() -> run(task, work));
  }

  /** Like {@link #start}, but only a limited number of these run at a time. */
  synchronized void enqueue(Task task, Runnable work) {
    requests.add(() -> run(task, work));
    if (runningRequests == MAX_REQUESTS) return;
    runningRequests++;
    pool.execute(() -> {
      for (Runnable request = nextRequest(); request != null; request = nextRequest()) request.run();
    });
  }

  private synchronized Runnable nextRequest() {
    if (requests.isEmpty()) runningRequests--;
    return requests.poll();
  }

  /** Runs the work on the calling thread. */
  void run(Task task, Runnable work) {
    tasks.add(task);
    if (closed) task.cancel();
    try {
      work.run();
    } catch (CancellationException e) {
      // This is how a cancelled task ends.
    } finally {
      tasks.remove(task);
    }
  }

  Set<Task> tasks() {
    return tasks;
  }

  boolean isClosed() {
    return closed;
  }

  void checkOpen() {
    if (closed) throw new IllegalStateException("The client is closed.");
  }

  void close() {
    closed = true;
    tasks.forEach(Task::cancel);
    timers.shutdownNow();
    pool.setKeepAliveTime(0, TimeUnit.SECONDS);
  }
}
