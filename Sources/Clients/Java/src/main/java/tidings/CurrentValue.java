package tidings;

import com.google.gson.Gson;
import com.google.gson.JsonParseException;
import java.io.IOException;
import okhttp3.Response;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;
import tidings.TidingsException.Kind;

/** The result of {@link TidingsClient#get}. */
public final class CurrentValue {
  private final String version;
  private final Message message;

  CurrentValue(String topic, Response response, Gson gson) throws IOException {
    if ("true".equals(response.header("Tidings-Behind"))) {
      throw new TidingsException(Kind.UNAVAILABLE, "The node is behind the cluster, so its value may be old.");
    }
    version = response.header("Tidings-Head");
    if (version == null) throw new JsonParseException("The response has no version.");
    message = response.code() == 404 ? null : new Message(topic, response.body().bytes(), response.headers(), gson);
  }

  /** Returns the topic's current value (retained message), or null if the topic has none. */
  @Nullable
  public Message getMessage() {
    return message;
  }

  /** Returns what {@link PublishOptions#ifMatch} needs, so that a write fails if the topic has changed meanwhile. */
  @NotNull
  public String getVersion() {
    return version;
  }

  @Override
  public String toString() {
    return "CurrentValue{version=" + version + ", message=" + message + "}";
  }
}
