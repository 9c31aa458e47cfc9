package tidings;

import static java.util.Objects.requireNonNull;

import com.google.gson.JsonObject;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.jetbrains.annotations.NotNull;

/** Removes messages and users from topics. The client's token needs the permission {@code manage} for the topics. */
public final class Moderation {
  /** The result of {@link #disconnect}. */
  public static final class Disconnected {
    private final int count;
    private final List<String> missingNodes;

    Disconnected(Fields response) {
      response.required("disconnected");
      count = (int) response.number("disconnected", 0);
      missingNodes = response.strings("missing");
    }

    /** Returns the number of connections that were closed. */
    public int getCount() {
      return count;
    }

    /** Returns the nodes that did not respond. The user may still be connected to them. */
    @NotNull
    public List<String> getMissingNodes() {
      return missingNodes;
    }
  }

  private final Transport transport;

  Moderation(Transport transport) {
    this.transport = transport;
  }

  /**
   * Removes one message for all readers. Subscribers get an event of the type {@code tidings.removed}.
   *
   * @return false if the topic has no such message. That is also the result of a retry whose first response was lost
   */
  @NotNull
  public CompletableFuture<Boolean> removeMessage(@NotNull String topic, @NotNull String position) {
    Query query = query("history").deleting().acceptingNotFound();
    query.with("topic", requireNonNull(topic, "topic")).with("position", requireNonNull(position, "position"));
    return transport.call(query, response -> response.code() != 404);
  }

  /**
   * Revokes the grants that a user has for a topic, on all nodes. With {@code rooms/7/#}, it also revokes those for the
   * topics below. Make your application refuse new grants first, because the user's clients will ask for one. The token
   * also needs {@code server}.
   */
  @NotNull
  public CompletableFuture<Void> removeFromRoom(@NotNull String user, @NotNull String topic) {
    // Without a topic, the same request would ban the user from everything.
    if (topic.isEmpty()) throw new IllegalArgumentException("Pass the topic of the room, such as 'rooms/7'.");
    JsonObject body = new JsonObject();
    body.addProperty("user", requireNonNull(user, "user"));
    body.addProperty("topic", topic);
    return transport.call(query("revocations").posting(body), response -> {
      Transport.json(response).required("user");
      return null;
    });
  }

  /**
   * Closes a user's connections on all nodes, if they use topics that this client may manage. The user can connect
   * again. The token also needs {@code server}.
   */
  @NotNull
  public CompletableFuture<Disconnected> disconnect(@NotNull String user) {
    Query query = query("clients").deleting().with("user", requireNonNull(user, "user"));
    return transport.call(query, response -> new Disconnected(Transport.json(response)));
  }

  private static Query query(String path) {
    return new Query(Query.Type.CALL, Collections.emptySet(), path);
  }
}
