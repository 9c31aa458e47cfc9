package tidings;

import java.time.Duration;
import org.jetbrains.annotations.NotNull;

/** How a {@link Worker} takes and retries its jobs. A value out of range throws {@link IllegalArgumentException}. */
public final class WorkerOptions {
  /** A node's limit for ackWait and for a delay. */
  static final int LONGEST_SECONDS = 43_200;

  int concurrency = 1;
  long ackWaitSeconds = 30;
  int attempts = 10;
  long retryMillis = 1_000;
  /** 0 means no limit. */
  long timeLimitMillis;
  Start start = Start.earliest();

  /** Creates the default options. */
  public WorkerOptions() {}

  /** Sets how many jobs run at a time, each on its own thread: 1 by default, and at most 256. */
  @NotNull
  public WorkerOptions concurrency(int jobs) {
    check(jobs >= 1 && jobs <= 256, "concurrency must be 1 to 256.");
    concurrency = jobs;
    return this;
  }

  /**
   * Sets after how long the jobs of a dead worker go to another: 30 s by default. It does not limit a job's duration.
   */
  @NotNull
  public WorkerOptions ackWait(@NotNull Duration time) {
    long seconds = time.getSeconds();
    check(seconds >= 1 && seconds <= LONGEST_SECONDS && time.getNano() == 0,
        "ackWait must be 1 to 43,200 whole seconds.");
    ackWaitSeconds = seconds;
    return this;
  }

  /** Sets after how many failed attempts a job goes to the dead-letter queue: 10 by default, or 0 for no limit. */
  @NotNull
  public WorkerOptions attempts(int limit) {
    check(limit >= 0 && limit <= 1_000, "attempts must be 0 to 1,000.");
    attempts = limit;
    return this;
  }

  /** Sets the delay after a job's first failure: 1 s by default. It doubles with each failure, up to five minutes. */
  @NotNull
  public WorkerOptions retryDelay(@NotNull Duration time) {
    check(!time.isNegative() && time.getSeconds() <= LONGEST_SECONDS, "retryDelay must be 0 to 43,200 seconds.");
    retryMillis = time.toMillis();
    return this;
  }

  /**
   * Sets after how long an attempt has failed, and the handler's thread is interrupted. By default, there is no limit.
   * A handler that goes on uses one of the {@link #concurrency} places until it returns.
   */
  @NotNull
  public WorkerOptions timeLimit(@NotNull Duration time) {
    check(time.toMillis() >= 1, "timeLimit must be at least 1 ms.");
    timeLimitMillis = time.toMillis();
    return this;
  }

  /** Sets where the group starts if it does not exist yet: by default, at the earliest message. */
  @NotNull
  public WorkerOptions from(@NotNull Start place) {
    check(place.parameter.equals("since"), "A group starts at the earliest message, at the latest, or at a time.");
    start = place;
    return this;
  }

  private static void check(boolean isValid, String rule) {
    if (!isValid) throw new IllegalArgumentException(rule);
  }
}
