package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import java.lang.reflect.Type;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collections;
import java.util.Date;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import okhttp3.Headers;
import okio.Buffer;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** A message of a subscription or a history. It is immutable. */
public class Message {
  /** What a message counts in memory, besides its payload and topic. */
  static final int OVERHEAD_BYTES = 512;
  private static final Pattern ESCAPE = Pattern.compile("%([0-9A-Fa-f]{2})");

  private final Gson gson;
  private final String topic;
  private final String type;
  private final String contentType;
  private final String sender;
  private final String position;
  private final String responseTopic;
  private final Instant time;
  private final boolean retained;
  private final byte[] payload;
  private final byte[] correlationData;
  private final Map<String, List<String>> properties = new LinkedHashMap<>();
  /** The subscription sets it before the listener gets the message. */
  String cursor;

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

  /** Reads a current value, whose attributes are in the headers of the response. */
  Message(String topic, byte[] payload, Headers headers, Gson gson) {
    this.gson = gson;
    this.topic = topic;
    this.payload = payload;
    type = headers.get("Tidings-Event");
    contentType = headers.get("Content-Type");
    position = headers.get("Tidings-Position");
    cursor = headers.get("Tidings-Cursor");
    sender = unescapeText(headers.get("Tidings-Sender"));
    responseTopic = unescapeText(headers.get("Tidings-Response-Topic"));
    correlationData = unescape(headers.get("Tidings-Correlation-Data"));
    retained = true;
    // A proxy may have removed the header.
    Date modified = headers.getDate("Last-Modified");
    time = modified == null ? Instant.EPOCH : modified.toInstant();
    for (String list : headers.values("Tidings-Properties")) {
      for (String pair : list.split("&")) {
        String[] parts = pair.split("=", 2);
        properties.computeIfAbsent(unescapeText(parts[0]), name -> new ArrayList<>())
            .add(parts.length == 2 ? unescapeText(parts[1]) : "");
      }
    }
  }

  private static String unescapeText(String header) {
    return header == null ? null : new String(unescape(header), UTF_8);
  }

  /** Unlike URLDecoder, this leaves "+" alone, and keeps bytes that are not text. */
  private static byte[] unescape(String header) {
    if (header == null) return null;
    Buffer bytes = new Buffer();
    Matcher escape = ESCAPE.matcher(header);
    int end = 0;
    for (; escape.find(); end = escape.end()) {
      bytes.writeUtf8(header, end, escape.start()).writeByte(Integer.parseInt(escape.group(1), 16));
    }
    return bytes.writeUtf8(header, end, header.length()).readByteArray();
  }

  /** What the message counts towards a limit of memory. */
  long cost() {
    return payload.length + topic.length() + OVERHEAD_BYTES;
  }

  /** It also compares the payload, because a restored cluster can use a position again. */
  boolean isSameAs(Message other) {
    return other != null && Objects.equals(position, other.position) && time.equals(other.time)
        && Arrays.equals(payload, other.payload);
  }

  /**
   * Begins a message for the tests of your own listeners. It is not published.
   *
   * <pre>{@code
   * listener.onMessage(Message.builder("orders/42").json(new Order(2)).sender("ann").build());
   * }</pre>
   */
  @NotNull
  public static Builder builder(@NotNull String topic) {
    return new Builder(topic);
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
   * @throws TidingsException of the kind {@code INVALID_VALUE}, if the payload is empty, null, or not JSON of this type
   */
  @NotNull
  public <T> T getJson(@NotNull Class<T> valueType) {
    return getJson((Type) valueType);
  }

  /** Like {@link #getJson(Class)}, for a generic type from Gson's {@code TypeToken}. */
  @NotNull
  public <T> T getJson(@NotNull Type valueType) {
    try {
      T value = gson.fromJson(getText(), valueType);
      if (value == null) throw new JsonParseException("It is empty or null.");
      return value;
    } catch (JsonParseException e) {
      String text = "Cannot decode message " + position + " of '" + topic + "': " + e.getMessage();
      throw new TidingsException(TidingsException.Kind.INVALID_VALUE, text, e);
    }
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

  /** Creates a message for a test. By default, the message is empty and has the present time. */
  public static final class Builder {
    private final JsonObject event = new JsonObject();
    private final Gson gson = new Gson();
    private String cursor;

    private Builder(String topic) {
      set("topic", topic).time(Instant.now());
    }

    /** Sets the payload to text. */
    @NotNull
    public Builder text(@NotNull String text) {
      return payload(text.getBytes(UTF_8), "text/plain; charset=utf-8");
    }

    /** Sets the payload to the JSON of a value. */
    @NotNull
    public Builder json(@Nullable Object value) {
      return payload(gson.toJson(value).getBytes(UTF_8), "application/json");
    }

    /** Sets the payload and its media type. */
    @NotNull
    public Builder payload(byte @NotNull[] bytes, @NotNull String contentType) {
      return set("data_base64", Base64.getEncoder().encodeToString(bytes)).set("datacontenttype", contentType);
    }

    /** Sets the event type. */
    @NotNull
    public Builder type(@Nullable String type) {
      return set("type", type);
    }

    /** Sets the verified sender. */
    @NotNull
    public Builder sender(@Nullable String user) {
      return set("sender", user);
    }

    /** Sets when the cluster accepted the message. */
    @NotNull
    public Builder time(@NotNull Instant time) {
      return set("time", time.toString());
    }

    /** Sets the position. */
    @NotNull
    public Builder position(@Nullable String position) {
      return set("position", position);
    }

    /** Sets the cursor. */
    @NotNull
    public Builder cursor(@Nullable String cursor) {
      this.cursor = cursor;
      return this;
    }

    /** Sets the values of a property. */
    @NotNull
    public Builder property(@NotNull String name, @NotNull String... values) {
      if (!event.has("properties")) event.add("properties", new JsonObject());
      event.getAsJsonObject("properties").add(name, Fields.array(Arrays.asList(values)));
      return this;
    }

    /** Creates the message. */
    @NotNull
    public Message build() {
      return new Message(new Fields(event.toString()), cursor, gson);
    }

    private Builder set(String name, String value) {
      event.addProperty(name, value);
      return this;
    }
  }
}
