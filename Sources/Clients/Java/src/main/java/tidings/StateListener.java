package tidings;

import java.util.logging.Level;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/**
 * Receives the changes of a {@link LiveState}, one call at a time. A slow listener gets only the newest value of each
 * topic. If a call throws, for example for a value that is not the expected JSON, that is logged and the state goes on.
 */
@FunctionalInterface
public interface StateListener {
  /** Receives each value of the first load, and then each change. The value is null if the topic has none any more. */
  void onChange(@NotNull String topic, @Nullable Message value) throws Exception;

  /** Is called with true after the changes of a load, and with false when the state must load again or has ended. */
  default void onCompleteness(boolean isComplete) throws Exception {}

  /** Receives each state of the connection after {@link ConnectionState#CONNECTING}. */
  default void onConnectionState(@NotNull ConnectionState state) throws Exception {}

  /** Is the last call after a failure that a retry cannot mend. By default, it goes to the logger {@code tidings}. */
  default void onError(@NotNull Throwable error) throws Exception {
    Transport.LOG.log(Level.SEVERE, "A state has ended.", error);
  }
}
