package tidings;

import com.google.gson.Gson;

/** A message that a consumer group has given to this worker. */
public final class Job extends Message {
  private final int attempt;

  /** How often workers have released this attempt. A release names that number, so that it is safe to repeat. */
  final int releases;

  Job(Fields event, Gson gson) {
    super(event, null, gson);
    attempt = (int) event.number("attempt", 1);
    releases = (int) event.number("releases", 0);
  }

  /** Returns 1 for the first delivery, 2 for the second, and so on. */
  public int getAttempt() {
    return attempt;
  }
}
