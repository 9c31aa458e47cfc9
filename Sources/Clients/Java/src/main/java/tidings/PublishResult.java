package tidings;

import org.jetbrains.annotations.Nullable;

/** A message is on disk. If it is {@linkplain PublishOptions#unstored() unstored}, it has only been sent. */
public final class PublishResult {
  static final PublishResult DROPPED = new PublishResult(new Fields("{\"stored\":false}"));

  private final String position;
  private final String cursor;
  private final boolean duplicate;

  PublishResult(Fields result) {
    position = "false".equals(result.raw("stored")) ? null : result.string("position");
    cursor = result.optionalString("cursor");
    duplicate = result.isTrue("duplicate");
  }

  /** Returns what identifies the message within its cluster, or null if it is unstored. */
  @Nullable
  public String getPosition() {
    return position;
  }

  /** Returns the cursor with which a subscription starts after this message, or null if it is unstored. */
  @Nullable
  public String getCursor() {
    return cursor;
  }

  /** Returns whether a request with the same key had stored the message. That can be an attempt of the same call. */
  public boolean isDuplicate() {
    return duplicate;
  }

  /** Returns whether an unstored message was not sent, or not confirmed, for example at a rate limit. */
  public boolean isDropped() {
    return this == DROPPED;
  }

  @Override
  public String toString() {
    return "PublishResult{position=" + position + ", duplicate=" + duplicate + ", dropped=" + isDropped() + "}";
  }
}
