package tidings;

import java.util.logging.Level;
import org.jetbrains.annotations.NotNull;

/**
 * Receives what happens in a {@link Subscription}, one call at a time. A slow listener loses no stored
 * message: the subscription holds about 1,000 messages or 4 MiB, and the rest waits in the cluster. If a call throws,
 * the subscription ends with
 * {@link #onError}, and its cursor stays before that message.
 *
 * <p>By default, gaps, refusals and errors go to the logger {@code tidings} of {@code java.util.logging}.
 */
@FunctionalInterface
public interface SubscriptionListener {
  /** Receives each message, once and in order. */
  void onMessage(@NotNull Message message) throws Exception;

  /** Is called before the messages that follow missing ones. */
  default void onGap(@NotNull Gap gap) throws Exception {
    Transport.LOG.warning("A subscription has missed messages: " + gap);
  }

  /** Receives each state of the connection after {@link ConnectionState#CONNECTING}, ahead of waiting messages. */
  default void onConnectionState(@NotNull ConnectionState state) throws Exception {}

  /** Is called when the subscription continues without a filter that the user may not read. */
  default void onRefused(@NotNull String filter, @NotNull TidingsException error) throws Exception {
    Transport.LOG.warning("A subscription continues without '" + filter + "'. " + error.getMessage());
  }

  /** Is the last call after a failure that a retry cannot mend: a {@link TidingsException}, or what you have thrown. */
  default void onError(@NotNull Throwable error) {
    Transport.LOG.log(Level.SEVERE, "A subscription has ended.", error);
  }

  /** Is the last call when all topics are closed, or when you have closed the subscription or the client. */
  default void onClosed() {}
}
