package tidings;

import org.jetbrains.annotations.NotNull;

/** A {@link JobHandler} throws this for a job that can never succeed, to move it to the dead-letter queue. */
public class DeadLetterException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Creates an exception with the reason that the dead-letter queue shows. */
  public DeadLetterException(@NotNull String reason) {
    super(reason);
  }
}
