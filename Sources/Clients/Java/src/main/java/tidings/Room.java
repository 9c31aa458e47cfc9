package tidings;

import com.google.gson.JsonObject;
import java.util.concurrent.CompletableFuture;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;

/** Follows who is present in one topic, until you close it. All methods are thread-safe, and none blocks. */
public final class Room implements AutoCloseable {
  final String topic;
  /** The fields member and memberData of the request, or null if the user only watches. */
  final JsonObject member;
  private final TidingsClient client;
  private final PresenceListener listener;
  private final Dispatcher dispatcher;
  private final CompletableFuture<Presence> started = new CompletableFuture<>();

  /** Guards the fields below. */
  private final Object lock = new Object();
  private Presence presence;
  private Presence reported;
  private TidingsException unreportedError;
  private boolean isClosed;

  Room(TidingsClient client, String topic, PresenceOptions options, PresenceListener listener) {
    this.client = client;
    this.topic = topic;
    this.listener = listener;
    dispatcher = new Dispatcher(client, this::callListener, this::close);
    member = options.enters ? new JsonObject() : null;
    if (options.enters && options.member != null) member.addProperty("member", options.member);
    if (options.enters && options.memberData != null)
      member.add("memberData", client.gson.toJsonTree(options.memberData));
  }

  /** Returns a future with the first list of members. While no node can be reached, the future waits. */
  @NotNull
  public CompletableFuture<Presence> started() {
    return client.transport.handOver(started);
  }

  /** Returns who is present, or null before the first list. */
  @Nullable
  public Presence getPresence() {
    synchronized (lock) {
      return presence;
    }
  }

  /** Stops watching. If the user has entered, the others see it leave after the node's grace period of 10 s. */
  @Override
  public void close() {
    synchronized (lock) {
      isClosed = true;
    }
    client.rooms.remove(this);
    started.completeExceptionally(Transport.closed());
  }

  void update(Presence next) {
    synchronized (lock) {
      presence = next;
    }
    started.complete(next);
    dispatcher.signal();
  }

  void fail(TidingsException cause) {
    TidingsException error = cause.copy();
    error.topics = new String[] {topic};
    synchronized (lock) {
      unreportedError = error;
    }
    started.completeExceptionally(error);
    dispatcher.signal();
  }

  private boolean callListener() {
    Presence news;
    TidingsException error;
    synchronized (lock) {
      if (isClosed) return false;
      news = presence == null || presence.isSameAs(reported) ? null : presence;
      reported = presence;
      error = unreportedError;
      unreportedError = null;
    }
    if (news != null) Dispatcher.invokeAndLog(() -> listener.onPresence(news));
    if (error != null) Dispatcher.invokeAndLog(() -> listener.onError(error));
    return false;
  }
}
