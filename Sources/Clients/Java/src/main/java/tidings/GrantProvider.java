package tidings;

import java.util.List;
import java.util.Map;
import org.jetbrains.annotations.NotNull;

/** Gets the user's grants for single topics, such as chat rooms, from your application. */
@FunctionalInterface
public interface GrantProvider {
  /**
   * Returns the grants by topic, and leaves out the topics that the user may not open. The client calls this like a
   * {@link TokenProvider}, with up to 500 topics that the token does not allow.
   *
   * @throws Exception if there are no grants at the moment. The client then tries again with backoff
   */
  @NotNull Map<String, String> fetchGrants(@NotNull List<String> topics) throws Exception;
}
