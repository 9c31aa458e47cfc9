package tidings;

import com.google.gson.Gson;
import java.util.Objects;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** Somebody who is present in a topic, with one or several connections. */
public final class Member {
  private final String id;
  private final String data;
  private final Gson gson;

  Member(Fields member, Gson gson) {
    id = member.string("id");
    data = member.raw("data");
    this.gson = gson;
  }

  /** Returns the member's name. With access control, that is the name of its user. */
  @NotNull
  public String getId() {
    return id;
  }

  /**
   * Parses the member's data with the client's {@link Gson}, or returns null if it has none. Nobody has verified it.
   *
   * @throws com.google.gson.JsonParseException if the data is not of this type
   */
  @Nullable
  public <T> T getData(@NotNull Class<T> valueType) {
    return gson.fromJson(data, valueType);
  }

  boolean isSameAs(Member other) {
    return other != null && id.equals(other.id) && Objects.equals(data, other.data);
  }

  @Override
  public String toString() {
    return id;
  }
}
