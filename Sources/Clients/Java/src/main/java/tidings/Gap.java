package tidings;

import java.util.Collections;
import java.util.List;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** Messages may be missing, so reload what you have built from them. The subscription continues. A gap can repeat. */
public final class Gap {
  private final String reason;
  // The subscription sets these before the listener gets the gap.
  List<String> topics;
  String cursor;

  Gap(String reason, List<String> topics) {
    this.reason = reason;
    this.topics = topics;
  }

  /**
   * Returns why: {@code expired}, {@code deleted}, {@code restored}, {@code truncated}, {@code foreign}, {@code
   * future} or, with {@link SubscribeOptions#deletions}, {@code stale}. A newer node can have further reasons.
   */
  @NotNull
  public String getReason() {
    return reason;
  }

  /** Returns the filters that may have lost messages. */
  @NotNull
  public List<String> getTopics() {
    return Collections.unmodifiableList(topics);
  }

  /** Returns the cursor with which a new subscription continues after this gap. */
  @Nullable
  public String getCursor() {
    return cursor;
  }

  @Override
  public String toString() {
    return "Gap{reason=" + reason + ", topics=" + topics + "}";
  }
}
