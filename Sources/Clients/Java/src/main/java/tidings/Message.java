package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonParseException;
import java.lang.reflect.Type;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.Base64;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** A message of a subscription or a history. It is immutable. */
public class Message {
  private final Gson gson;
  private final String topic;
  private final String type;
  private final String contentType;
  private final String sender;
  private final String position;
  private final String cursor;
  private final String responseTopic;
  private final Instant time;
  private final boolean retained;
  private final byte[] payload;
  private final byte[] correlationData;
  private final Map<String, List<String>> properties = new LinkedHashMap<>();

  Message(Fields event, String cursor, Gson gson) {
    this.gson = gson;
    this.cursor = cursor;
    topic = event.string("topic");
    type = event.optionalString("type");
    contentType = event.optionalString("datacontenttype");
    sender = event.optionalString("sender");
    position = event.optionalString("position");
    responseTopic = event.optionalString("responseTopic");
    retained = event.isTrue("retained");
    Fields all = event.object("properties");
    for (String name : all.names()) properties.put(name, all.strings(name));
    try {
      time = Instant.parse(event.string("time"));
      String json = event.raw("data");
      boolean isJson = json != null && (isJson(contentType) || !json.startsWith("\""));
      payload = isJson ? json.getBytes(UTF_8) : bytes(event, "data", new byte[0]);
      correlationData = bytes(event, "correlationData", null);
    } catch (DateTimeException | IllegalArgumentException e) {
      throw new JsonParseException(e);
    }
  }

  private static byte[] bytes(Fields event, String name, byte[] fallback) {
    if (event.has(name + "_base64")) return Base64.getDecoder().decode(event.string(name + "_base64"));
    return event.has(name) ? event.string(name).getBytes(UTF_8) : fallback;
  }

  static boolean isJson(String contentType) {
    String name = contentType == null ? "" : contentType.split(";", -1)[0].trim().toLowerCase(Locale.ROOT);
    return name.equals("application/json") || name.endsWith("+json");
  }

  /** Returns the topic to which the message was published. */
  @NotNull
  public String getTopic() {
    return topic;
  }

  /** Returns the payload as UTF-8 text. It is empty for events such as {@code tidings.cleared}. */
  @NotNull
  public String getText() {
    return new String(payload, UTF_8);
  }

  /** Returns a copy of the payload. */
  public byte @NotNull[] getBytes() {
    return payload.clone();
  }

  /**
   * Parses the payload with the client's {@link Gson}.
   *
   * @throws JsonParseException if the payload is empty, null, or not JSON of this type
   */
  @NotNull
  public <T> T getJson(@NotNull Class<T> valueType) {
    return getJson((Type) valueType);
  }

  /** Like {@link #getJson(Class)}, for a generic type from Gson's {@code TypeToken}. */
  @NotNull
  public <T> T getJson(@NotNull Type valueType) {
    T value = gson.fromJson(getText(), valueType);
    if (value == null) throw new JsonParseException("The message on '" + topic + "' is empty or null.");
    return value;
  }

  /** Returns the event type, such as {@code created}. The node's own types begin with {@code tidings.} */
  @Nullable
  public String getType() {
    return type;
  }

  /** Returns the media type of the payload, such as {@code application/json}. */
  @Nullable
  public String getContentType() {
    return contentType;
  }

  /** Returns the user who has published the message, if the node has verified and stamped it. */
  @Nullable
  public String getSender() {
    return sender;
  }

  /** Returns when the cluster accepted the message. */
  @NotNull
  public Instant getTime() {
    return time;
  }

  /** Returns what identifies the message within its cluster, or null if the message is not stored. */
  @Nullable
  public String getPosition() {
    return position;
  }

  /**
   * Returns the cursor with which a new subscription continues after this message. It is null in a history, for a job,
   * and for the retained messages at a subscription's start.
   */
  @Nullable
  public String getCursor() {
    return cursor;
  }

  /** Returns whether this is one of the retained messages at a subscription's start. */
  public boolean isRetained() {
    return retained;
  }

  /** Returns the properties, such as a trace context. A name has several values if the publisher has repeated it. */
  @NotNull
  public Map<String, List<String>> getProperties() {
    return Collections.unmodifiableMap(properties);
  }

  /** Returns where the publisher expects an answer. */
  @Nullable
  public String getResponseTopic() {
    return responseTopic;
  }

  /** Returns what the publisher expects with an answer. */
  public byte @Nullable[] getCorrelationData() {
    return correlationData == null ? null : correlationData.clone();
  }

  @Override
  public String toString() {
    return "Message{topic=" + topic + ", position=" + position + ", type=" + type + ", bytes=" + payload.length + "}";
  }
}
