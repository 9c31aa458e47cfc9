package tidings;

import org.jetbrains.annotations.NotNull;

/** Does the jobs of a {@link Worker}. */
@FunctionalInterface
public interface JobHandler {
  /**
   * Does one job, for as long as that takes. Returning acknowledges the job. A job can come twice after a failure.
   *
   * @throws DeadLetterException to move the job to the dead-letter queue at once
   * @throws Exception to get the job again after a delay
   */
  void handle(@NotNull Job job) throws Exception;
}
