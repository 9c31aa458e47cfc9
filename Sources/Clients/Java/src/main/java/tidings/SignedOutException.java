package tidings;

/**
 * A {@link TokenProvider} throws this if the user is not logged in any more. The calls and subscriptions that wait for
 * the token then ask once more, and fail with {@link TidingsException.Kind#AUTHENTICATION}. Any other exception is
 * retried.
 */
public final class SignedOutException extends Exception {
  private static final long serialVersionUID = 1;

  /** Creates the exception. */
  public SignedOutException() {
    super("The user is signed out.");
  }
}
