package tidings;

import com.google.gson.Gson;

/** A message that a consumer group has given to this worker. */
public final class Job extends Message {
  private final int attempt;

  Job(Fields event, Gson gson) {
    super(event, null, gson);
    attempt = (int) event.number("attempt", 1);
  }

  /** Returns 1 for the first delivery, 2 for the second, and so on. A failover can reset the number. */
  public int getAttempt() {
    return attempt;
  }
}
