package tidings;

import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** Whether and how the user is present in a {@link Room}, which copies them. */
public final class PresenceOptions {
  boolean enters;
  String member;
  Object memberData;

  /** Creates the options of somebody who only watches. */
  public PresenceOptions() {}

  /** Makes the user present. */
  @NotNull
  public PresenceOptions enter() {
    enters = true;
    return this;
  }

  /** Sets the name under which the user {@linkplain #enter() enters}. With access control, leave it out. */
  @NotNull
  public PresenceOptions memberId(@Nullable String id) {
    member = id;
    return this;
  }

  /** Sets what others see of the member, as up to 1,024 bytes of JSON. */
  @NotNull
  public PresenceOptions memberData(@Nullable Object data) {
    memberData = data;
    return this;
  }
}
