package tidings;

import org.jetbrains.annotations.Nullable;

/** Gets the user's token from your application. */
@FunctionalInterface
public interface TokenProvider {
  /**
   * Returns a new token, or null to stay anonymous. The client calls this on a background thread, so it may block:
   * before the first request, before the token expires, and once after a refusal.
   *
   * @throws SignedOutException if the user is not logged in any more
   * @throws Exception if there is no token at the moment. The client then tries again with backoff, and also if the
   *     call takes more than 10 seconds
   */
  @Nullable String fetchToken() throws Exception;
}
