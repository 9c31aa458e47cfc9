package tidings;

import org.jetbrains.annotations.NotNull;

/** The settings of a {@link LiveState}, which copies them. */
public final class StateOptions {
  static final long MAX_STATE_BYTES = 64 << 20;

  long maxBytes = MAX_STATE_BYTES;

  /** Creates the default options. */
  public StateOptions() {}

  /**
   * Limits the memory for the values, to 64 MiB by default. Each value counts as its payload, its topic and 512 bytes.
   * Beyond the limit, the state ends with {@link TidingsException.Kind#TOO_LARGE}.
   */
  @NotNull
  public StateOptions maxBytes(long limit) {
    if (limit <= 0) throw new IllegalArgumentException("maxBytes must be positive, but it is " + limit + ".");
    maxBytes = limit;
    return this;
  }
}
