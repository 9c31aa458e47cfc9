package tidings;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import org.jetbrains.annotations.NotNull;

/** Where a subscription, an added filter or a new consumer group starts. */
public final class Start {
  final String parameter;
  final JsonPrimitive value;

  private Start(String parameter, JsonPrimitive value) {
    this.parameter = parameter;
    this.value = value;
  }

  /** Starts with new messages. */
  @NotNull
  public static Start latest() {
    return new Start("since", new JsonPrimitive("latest"));
  }

  /** Starts with the oldest stored message. */
  @NotNull
  public static Start earliest() {
    return new Start("since", new JsonPrimitive("earliest"));
  }

  /** Starts with the first message at or after this time. */
  @NotNull
  public static Start since(@NotNull Instant time) {
    return new Start("since", new JsonPrimitive(time.truncatedTo(ChronoUnit.MILLIS).toString()));
  }

  /** Starts with this number of recent messages of each topic. */
  @NotNull
  public static Start last(int count) {
    return new Start("last", new JsonPrimitive(count));
  }

  /** Starts with the retained message (current value) of each topic. */
  @NotNull
  public static Start retained() {
    return new Start("retained", new JsonPrimitive(true));
  }

  /** For a filter that was set aside. */
  static Start after(String cursor) {
    return new Start("addedCursor", new JsonPrimitive(cursor));
  }

  boolean isSameAs(Start other) {
    return parameter.equals(other.parameter) && value.equals(other.value);
  }

  boolean suitsAddedFilter() {
    return !parameter.equals("since") || isSameAs(latest());
  }

  void addTo(JsonObject body) {
    body.add(parameter, value);
  }
}
