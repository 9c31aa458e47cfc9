package tidings;

/**
 * Whether a {@link Subscription} or a {@link LiveState} is up to date. A reconnect that the library makes on purpose,
 * for example to add a filter, stays {@link #LIVE}, so a banner that shows the state does not flicker.
 */
public enum ConnectionState {
  /** No node is connected. */
  CONNECTING,
  /** Older messages are being read, or wait until the listener takes them. */
  CATCHING_UP,
  /** New messages arrive as they are published. */
  LIVE,
  /** It has ended for good. */
  CLOSED
}
