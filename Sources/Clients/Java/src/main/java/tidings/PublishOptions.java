package tidings;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.time.Duration;
import java.util.Base64;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** The attributes of a message, and the conditions under which it is published. A publish copies them. */
public final class PublishOptions {
  final JsonObject event = new JsonObject();

  /** Creates the options of an ordinary, stored message. */
  public PublishOptions() {}

  /** Sets the event type, such as {@code created}. */
  @NotNull
  public PublishOptions type(@Nullable String type) {
    return set("type", type);
  }

  /** Sets the media type. By default it is text, JSON or bytes, according to the method that publishes. */
  @NotNull
  public PublishOptions contentType(@Nullable String contentType) {
    return set("datacontenttype", contentType);
  }

  /** Sets the idempotency key, which is random by default. Set it if your program may repeat the call. */
  @NotNull
  public PublishOptions key(@Nullable String key) {
    return set("key", key);
  }

  /** Sets the time after which the message is no longer delivered. */
  @NotNull
  public PublishOptions timeToLive(@NotNull Duration time) {
    return set("ttl", time.plusNanos(999_999).toMillis() + "ms");
  }

  /**
   * Publishes only if the topic still has this {@linkplain CurrentValue#getVersion() version}, or if its newest message
   * has this position. {@code "0"} requires an empty topic.
   */
  @NotNull
  public PublishOptions ifMatch(@Nullable String position) {
    return set("ifMatch", position);
  }

  /** Makes the message the retained message (current value) of its topic. */
  @NotNull
  public PublishOptions retain() {
    event.addProperty("retain", true);
    return this;
  }

  /** Makes the message the last one of its topic. With empty text and no type, it only closes the topic. */
  @NotNull
  public PublishOptions closeTopic() {
    event.addProperty("close", true);
    return this;
  }

  /**
   * Sends the message only to those who are connected now. It is never retried, and is {@linkplain
   * PublishResult#isDropped() dropped} if it cannot be sent within a second.
   */
  @NotNull
  public PublishOptions unstored() {
    event.addProperty("stored", false);
    return this;
  }

  /** Adds a property, such as {@code traceparent}. A name can be repeated. */
  @NotNull
  public PublishOptions property(@NotNull String name, @NotNull String value) {
    if (!event.has("properties")) event.add("properties", new JsonObject());
    JsonObject properties = event.getAsJsonObject("properties");
    if (!properties.has(name)) properties.add(name, new JsonArray());
    properties.getAsJsonArray(name).add(value);
    return this;
  }

  /** Sets where the receiver should publish its answer. */
  @NotNull
  public PublishOptions responseTopic(@Nullable String topic) {
    return set("responseTopic", topic);
  }

  /** Sets what the receiver should send with its answer. */
  @NotNull
  public PublishOptions correlationData(byte @Nullable[] data) {
    return set("correlationData_base64", data == null ? null : Base64.getEncoder().encodeToString(data));
  }

  PublishOptions copy() {
    PublishOptions copy = new PublishOptions();
    event.entrySet().forEach(field -> copy.event.add(field.getKey(), field.getValue().deepCopy()));
    return copy;
  }

  private PublishOptions set(String name, String value) {
    event.remove(name);
    if (value != null) event.addProperty(name, value);
    return this;
  }
}
