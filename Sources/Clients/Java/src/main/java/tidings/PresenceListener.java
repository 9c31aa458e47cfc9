package tidings;

import org.jetbrains.annotations.NotNull;

/** Receives the members of a {@link Room}, one call at a time. If a call throws, that is logged. */
@FunctionalInterface
public interface PresenceListener {
  /** Receives the members at first, and after each change. A slow listener gets only the newest list. */
  void onPresence(@NotNull Presence presence) throws Exception;

  /** Is called if the client cannot enter or watch the room, for example a full or a forbidden one. */
  default void onError(@NotNull TidingsException error) throws Exception {
    Transport.LOG.warning("There is no presence in " + error.getTopics() + ". " + error.getMessage());
  }
}
