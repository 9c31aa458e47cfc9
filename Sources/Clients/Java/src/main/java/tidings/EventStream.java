package tidings;

import com.google.gson.JsonParseException;
import java.io.EOFException;
import java.io.IOException;
import okhttp3.MediaType;
import okhttp3.Response;
import okio.BufferedSource;

/** Reads a response of Server-Sent Events. */
final class EventStream {
  /** One event. Each of its fields can be missing. */
  static final class Event {
    String id;
    String type = "";
    String data;

    Fields fields() {
      return new Fields(data == null ? "{}" : data);
    }

    /** The messages of an explained gap went with their topics, and the events of those deletions follow. */
    boolean isUnexplainedGap() {
      return type.equals("tidings.gap") && !fields().isTrue("explained");
    }

    /** Returns the message in it, or null for a notice, such as one that a newer node has added. */
    Fields message() {
      if (data == null) return null;
      if (!type.startsWith("tidings.")) return new Fields(data);
      Fields fields = new Fields(data.startsWith("{") ? data : "{}");
      return fields.has("topic") && fields.has("time") && fields.has("position") ? fields : null;
    }
  }

  final long began = Transport.now();
  private final BufferedSource source;
  private boolean hasEnded;
  /** The node chooses this delay at random, so that its clients do not reconnect together. */
  private long retryMillis = 500 + Transport.random(1_000);

  EventStream(Response response) {
    if (!isStream(response)) throw new JsonParseException("The response is not an event stream.");
    source = response.body().source();
  }

  static boolean isStream(Response response) {
    MediaType type = response.body().contentType();
    return type != null && type.type().equals("text") && type.subtype().equals("event-stream");
  }

  /** Whether the node has ended the stream. A stream that breaks has not ended. */
  boolean hasEnded() {
    return hasEnded;
  }

  /** How long to wait after the stream has ended. */
  long retryMillis() {
    return retryMillis;
  }

  /**
   * Returns the next complete event that has an ID or data.
   *
   * @throws EOFException at the end of the stream
   */
  Event next() throws IOException {
    Event event = new Event();
    while (true) {
      hasEnded = source.exhausted();
      // The strict variant does not take the rest of a stream that was cut for a line.
      String line = source.readUtf8LineStrict();
      if (line.isEmpty()) {
        if (event.id != null || event.data != null) return event;
        event = new Event();
      }
      int colon = line.indexOf(':');
      if (colon <= 0) continue;
      String value = line.substring(line.startsWith(" ", colon + 1) ? colon + 2 : colon + 1);
      switch (line.substring(0, colon)) {
        case "id":
          event.id = value;
          break;
        case "event":
          event.type = value;
          break;
        case "data":
          event.data = event.data == null ? value : event.data + "\n" + value;
          break;
        case "retry":
          if (value.matches("[0-9]{1,9}")) retryMillis = Long.parseLong(value);
          break;
        default:
          break;
      }
    }
  }
}
