package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import com.google.gson.Gson;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.BiConsumer;
import java.util.function.Function;
import okhttp3.HttpUrl;
import okhttp3.OkHttpClient;
import okhttp3.Response;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;
import tidings.TidingsException.Kind;

/**
 * A client of one Tidings cluster. It retries, changes to another node, and resumes subscriptions by itself. Create one
 * and share it: all methods are thread-safe, and none blocks, so Android's main thread can call them.
 *
 * <pre>{@code
 * TidingsClient client = TidingsClient.builder("http://127.0.0.1:8080").build();
 * client.subscribe("orders/+", message -> System.out.println(message.getText())).started().join();
 * client.publish("orders/42", "two cups").join();
 * }</pre>
 *
 * <p>Futures fail with a {@link TidingsException}. Cancelling one stops its retries.
 */
public final class TidingsClient implements AutoCloseable {
  final Transport transport;
  final Gson gson;
  final Executor callbackExecutor;
  final Rooms rooms;
  private final Publisher publisher;

  private TidingsClient(Builder builder) {
    transport = new Transport(builder);
    gson = builder.gson == null ? new Gson() : builder.gson;
    callbackExecutor = builder.callbackExecutor;
    publisher = new Publisher(transport);
    rooms = new Rooms(this);
  }

  /**
   * Begins a client for these nodes of one cluster. It uses the first address until that fails, and then the next.
   *
   * @throws TidingsException if an address is not like {@code http://127.0.0.1:8080}
   */
  @NotNull
  public static Builder builder(@NotNull String... addresses) {
    return new Builder(addresses);
  }

  /** Publishes text with the default options. */
  @NotNull
  public CompletableFuture<PublishResult> publish(@NotNull String topic, @NotNull String text) {
    return publish(topic, text, new PublishOptions());
  }

  /**
   * Publishes text. The future completes when the message is on disk. All attempts use one idempotency key, so the
   * message is stored once. After a failure, {@link TidingsException#getOutcome()} says whether it may be stored
   * anyway.
   *
   * <p>The messages of one topic are stored in the order of the calls, whether or not you wait for them. Messages that
   * wait share requests. If 32 MiB are waiting, the future fails with {@link Kind#QUEUE_FULL}.
   */
  @NotNull
  public CompletableFuture<PublishResult> publish(
      @NotNull String topic, @NotNull String text, @NotNull PublishOptions options) {
    // The text is JSON already, for example from another library than Gson. The node would quote it.
    JsonElement type = options.event.get("datacontenttype");
    if (type != null && Message.isJson(type.getAsString())) return publish(topic, text.getBytes(UTF_8), options);
    return publish(topic, "data", new JsonPrimitive(text), "text/plain; charset=utf-8", options);
  }

  /** Publishes bytes with the default options. */
  @NotNull
  public CompletableFuture<PublishResult> publish(@NotNull String topic, byte @NotNull[] bytes) {
    return publish(topic, bytes, new PublishOptions());
  }

  /** Publishes bytes, like {@linkplain #publish(String, String, PublishOptions) text}. */
  @NotNull
  public CompletableFuture<PublishResult> publish(
      @NotNull String topic, byte @NotNull[] bytes, @NotNull PublishOptions options) {
    JsonElement encoded = new JsonPrimitive(Base64.getEncoder().encodeToString(bytes));
    return publish(topic, "data_base64", encoded, "application/octet-stream", options);
  }

  /** Publishes a value as JSON with the default options. */
  @NotNull
  public CompletableFuture<PublishResult> publishJson(@NotNull String topic, @Nullable Object value) {
    return publishJson(topic, value, new PublishOptions());
  }

  /** Publishes a value as JSON, like {@linkplain #publish(String, String, PublishOptions) text}. */
  @NotNull
  public CompletableFuture<PublishResult> publishJson(
      @NotNull String topic, @Nullable Object value, @NotNull PublishOptions options) {
    return publish(topic, "data", gson.toJsonTree(value), "application/json", options);
  }

  /** The message travels as an event in JSON, because OkHttp would change a topic such as ".." in a path. */
  private CompletableFuture<PublishResult> publish(
      String topic, String field, JsonElement payload, String contentType, PublishOptions options) {
    JsonObject event = options.event.deepCopy();
    if (!event.has("datacontenttype")) event.addProperty("datacontenttype", contentType);
    event.add(field, payload);
    return publisher.publish(requireNonNull(topic, "topic"), event);
  }

  /** Subscribes to the new messages of a topic, or of a filter with the wildcards {@code +} and {@code #}. */
  @NotNull
  public Subscription subscribe(@NotNull String filter, @NotNull SubscriptionListener listener) {
    return subscribe(filter, new SubscribeOptions(), listener);
  }

  /** Subscribes to one filter. */
  @NotNull
  public Subscription subscribe(
      @NotNull String filter, @NotNull SubscribeOptions options, @NotNull SubscriptionListener listener) {
    return subscribe(Collections.singleton(requireNonNull(filter, "filter")), options, listener);
  }

  /**
   * Subscribes to up to 1,024 filters on one connection, or to none yet: see {@link Subscription#add}. It returns at
   * once, and connects in the background for as long as that takes; see {@link Subscription#started()}.
   */
  @NotNull
  public Subscription subscribe(
      @NotNull Collection<String> filters, @NotNull SubscribeOptions options, @NotNull SubscriptionListener listener) {
    transport.threads.checkOpen();
    Subscription subscription = new Subscription(this, filters, options, requireNonNull(listener, "listener"));
    subscription.begin();
    return subscription;
  }

  /** Follows the current values of a filter, with the default options. */
  @NotNull
  public LiveState state(@NotNull String filter, @NotNull StateListener listener) {
    return state(filter, new StateOptions(), listener);
  }

  /**
   * Loads the current values of all topics that match a filter, and keeps them current. It returns at once, and
   * connects in the background for as long as that takes; see {@link LiveState#loaded()}.
   */
  @NotNull
  public LiveState state(@NotNull String filter, @NotNull StateOptions options, @NotNull StateListener listener) {
    transport.threads.checkOpen();
    LiveState state =
        new LiveState(this, requireNonNull(filter, "filter"), options, requireNonNull(listener, "listener"));
    state.begin();
    return state;
  }

  /**
   * Reads the current value of a topic, and its version. It does not wait for publishes that are not complete.
   *
   * @throws IllegalArgumentException for the topics "." and "..", which OkHttp cannot put into a path
   */
  @NotNull
  public CompletableFuture<CurrentValue> get(@NotNull String topic) {
    if (topic.matches("\\.{0,2}"))
      throw new IllegalArgumentException("Cannot get the topic '" + topic + "'. Use values.");
    Query query = new Query(Query.Type.CALL, topic, "topics", topic).acceptingNotFound();
    return transport.call(query, response -> new CurrentValue(topic, response, gson));
  }

  /** Reads the current values of a filter once, with the default options. */
  @NotNull
  public CompletableFuture<Map<String, Message>> values(@NotNull String filter) {
    return values(filter, new StateOptions());
  }

  /** Reads the current values of all topics that match a filter once. Like {@link #get}, it gives up in an outage. */
  @NotNull
  public CompletableFuture<Map<String, Message>> values(@NotNull String filter, @NotNull StateOptions options) {
    long deadline = transport.deadline();
    LiveState state = state(filter, options, (topic, value) -> {});
    return transport.submit(transport.threads::start, task -> state.readOnce(task, deadline));
  }

  /**
   * Changes the current value of a topic without overwriting another writer's change. It calls {@code change} with the
   * value, or with null if the topic has none, and writes the result only if the topic is still the same. The result
   * is null if there was nothing to write. If {@code change} throws, the future fails with that exception.
   *
   * <p>After a conflict, {@code change} is called again, so it should have no side effects. It runs on a thread of the
   * client. If the conflicts last for {@link Builder#retryFor}, the future fails with {@link Kind#CONFLICT}.
   */
  @NotNull
  public CompletableFuture<@Nullable PublishResult> update(
      @NotNull String topic, @NotNull Function<@Nullable Message, @NotNull Edit> change) {
    Update update = new Update(this, topic, change);
    update.read();
    return update.result;
  }

  /** Makes text the current value of a topic, with the default options. */
  @NotNull
  public CompletableFuture<PublishResult> set(@NotNull String topic, @NotNull String text) {
    return set(topic, text, new PublishOptions());
  }

  /**
   * Makes text the current value of a topic. It is a publish with {@link PublishOptions#retain()}. With {@link
   * PublishOptions#ifMatch}, it fails with {@link Kind#CONFLICT} if another writer was faster.
   */
  @NotNull
  public CompletableFuture<PublishResult> set(
      @NotNull String topic, @NotNull String text, @NotNull PublishOptions options) {
    return publish(topic, text, options.copy().retain());
  }

  /** Makes bytes the current value of a topic, like {@linkplain #set(String, String, PublishOptions) text}. */
  @NotNull
  public CompletableFuture<PublishResult> set(
      @NotNull String topic, byte @NotNull[] bytes, @NotNull PublishOptions options) {
    return publish(topic, bytes, options.copy().retain());
  }

  /** Makes JSON the current value of a topic, with the default options. */
  @NotNull
  public CompletableFuture<PublishResult> setJson(@NotNull String topic, @Nullable Object value) {
    return setJson(topic, value, new PublishOptions());
  }

  /** Makes JSON the current value of a topic, like {@linkplain #set(String, String, PublishOptions) text}. */
  @NotNull
  public CompletableFuture<PublishResult> setJson(
      @NotNull String topic, @Nullable Object value, @NotNull PublishOptions options) {
    return publishJson(topic, value, options.copy().retain());
  }

  /** Removes the current value of a topic. */
  @NotNull
  public CompletableFuture<PublishResult> clear(@NotNull String topic) {
    return clear(topic, new PublishOptions());
  }

  /** Removes the current value of a topic. Of the options, {@code ifMatch} and {@code key} apply. */
  @NotNull
  public CompletableFuture<PublishResult> clear(@NotNull String topic, @NotNull PublishOptions options) {
    JsonObject event = new JsonObject();
    event.addProperty("type", LiveState.CLEARED);
    for (String name : new String[] {"ifMatch", "key"}) {
      if (options.event.has(name)) event.add(name, options.event.get(name));
    }
    return publisher.publish(requireNonNull(topic, "topic"), event);
  }

  /**
   * Follows who is present in a topic, and enters it if the options say so. It returns at once. All rooms of a client
   * share one connection, unless the user enters them with different names or data.
   */
  @NotNull
  public Room presence(@NotNull String topic, @NotNull PresenceOptions options, @NotNull PresenceListener listener) {
    transport.threads.checkOpen();
    if (Claims.hasWildcard(topic)) throw new IllegalArgumentException("Pass one topic, and not a filter: " + topic);
    Room room = new Room(this, topic, options, requireNonNull(listener, "listener"));
    rooms.add(room);
    return room;
  }

  /** Returns the newest messages of a topic, oldest first. Fewer than {@code limit} are all that are stored. */
  @NotNull
  public CompletableFuture<List<Message>> history(@NotNull String topic, int limit) {
    return history(topic, "before", null, limit);
  }

  /** Like {@link #history}, but scrolls back from the {@linkplain Message#getPosition() position} of a message. */
  @NotNull
  public CompletableFuture<List<Message>> historyBefore(@NotNull String topic, @NotNull String position, int limit) {
    return history(topic, "before", requireNonNull(position, "position"), limit);
  }

  /**
   * Like {@link #history}, but ends exactly where a subscription begins. Pass the result of {@link
   * Subscription#started()} or {@link Subscription#add}.
   */
  @NotNull
  public CompletableFuture<List<Message>> historyUpTo(@NotNull String topic, @Nullable String cursor, int limit) {
    return history(topic, "upTo", cursor, limit);
  }

  private CompletableFuture<List<Message>> history(String topic, String parameter, String end, int limit) {
    transport.threads.checkOpen();
    requireNonNull(topic, "topic");
    if (limit < 0) throw new IllegalArgumentException("The limit must not be negative, but it is " + limit + ".");
    long deadline = transport.deadline();
    return transport.submit(transport.threads::enqueue, task -> {
      List<Message> messages = new ArrayList<>();
      Query query = new Query(Query.Type.CALL, topic, "history").with("topic", topic).with(parameter, end);
      // A page can end before the limit, because it has a maximum size.
      while (messages.size() < limit) {
        query.with("limit", Math.min(limit - messages.size(), 1_000));
        String before;
        try {
          before = transport.new Retries(task, deadline).send(() -> query, page -> addPage(page, messages));
        } catch (TidingsException e) {
          // Retention can pass between two pages.
          if (e.getKind() == Kind.POSITION_GONE && !messages.isEmpty()) break;
          throw e;
        }
        if (before == null) break;
        query.with("before", before).parameters.remove("upTo");
      }
      Collections.reverse(messages);
      return messages;
    });
  }

  /** Returns where the next page ends, or null. */
  private String addPage(Response response, List<Message> messages) throws IOException {
    Fields page = Transport.json(response);
    page.required("events");
    List<Message> older = new ArrayList<>();
    for (Fields event : page.objects("events")) older.add(new Message(event, null, gson));
    older.removeIf(message -> "tidings.closed".equals(message.getType()));
    String before = page.optionalString("before");
    messages.addAll(older);
    return before;
  }

  /** Returns who is present in a topic, without subscribing: the number of members, and the first 1,000 of them. */
  @NotNull
  public CompletableFuture<Presence> members(@NotNull String topic) {
    if (Claims.hasWildcard(topic)) throw new IllegalArgumentException("Pass one topic, and not a filter: " + topic);
    Query query = new Query(Query.Type.CALL, topic, "presence").with("topic", topic).with("limit", 1_000);
    return transport.call(query, response -> new Presence(null, Transport.json(response), gson));
  }

  /** Returns the calls with which a server removes messages and users. */
  @NotNull
  public Moderation moderation() {
    return new Moderation(transport);
  }

  /** Starts a worker with the default options. */
  @NotNull
  public Worker work(@NotNull String group, @NotNull String filter, @NotNull JobHandler handler) {
    return work(group, filter, new WorkerOptions(), handler);
  }

  /** Starts a worker of a consumer group. Workers with the same user, group and filter share the messages. */
  @NotNull
  public Worker work(
      @NotNull String group, @NotNull String filter, @NotNull WorkerOptions options, @NotNull JobHandler handler) {
    transport.threads.checkOpen();
    Worker worker = new Worker(this, group, filter, options, handler);
    worker.begin();
    return worker;
  }

  /**
   * Reports that the network has changed, or that the app is in the foreground again. A connection can then be dead
   * without any sign of it. Within 1.5 s, the client replaces all its connections, and repeats the requests that still
   * wait.
   */
  public void checkConnection() {
    transport.checkConnection(publisher::retryNow);
  }

  /**
   * Ends all subscriptions, states, rooms and workers at once, and with them the client's connections and threads.
   * Publishes that are not complete fail, so wait for them first. Later publishes fail too, and other calls throw
   * {@link IllegalStateException}.
   */
  @Override
  public void close() {
    publisher.close();
    transport.close();
  }

  /** The settings of a client. */
  public static final class Builder {
    final List<HttpUrl> nodes = new ArrayList<>();
    TokenProvider tokens;
    GrantProvider grants;
    Duration retryFor = Duration.ofSeconds(60);
    BiConsumer<TidingsException, Duration> onRetry =
        (error, delay) -> Transport.LOG.warning(error.getMessage() + " Retrying in " + delay.toMillis() + " ms.");
    OkHttpClient http;
    private Gson gson;
    private Executor callbackExecutor = Runnable::run;

    private Builder(String... addresses) {
      for (String address : addresses) {
        HttpUrl url = HttpUrl.parse(address);
        if (url != null && !address.matches(".*[@?#].*")) nodes.add(url);
      }
      if (nodes.isEmpty() || nodes.size() < addresses.length) {
        // The message does not repeat the address, which may contain a password.
        throw new TidingsException(
            Kind.ADDRESS, "An address is missing or not valid. Write it like http://127.0.0.1:8080.");
      }
    }

    /** Signs in with the tokens of this function. Without it, the client is anonymous. */
    @NotNull
    public Builder token(@NotNull TokenProvider provider) {
      tokens = requireNonNull(provider, "provider");
      return this;
    }

    /** Asks this function for the grants of topics that the token does not allow. */
    @NotNull
    public Builder grants(@NotNull GrantProvider provider) {
      grants = requireNonNull(provider, "provider");
      return this;
    }

    /** Sets how long a call is retried: 60 s by default, and at most 540 s. Subscriptions and workers never give up. */
    @NotNull
    public Builder retryFor(@NotNull Duration time) {
      if (time.isNegative() || time.compareTo(Transport.LONGEST_RETRY) > 0) {
        throw new IllegalArgumentException("retryFor must be 0 to 540 s. A later retry could store a message twice.");
      }
      retryFor = time;
      return this;
    }

    /** Tells this function each retry and its delay, on a background thread. By default, retries are logged. */
    @NotNull
    public Builder onRetry(@NotNull BiConsumer<TidingsException, Duration> function) {
      onRetry = requireNonNull(function, "function");
      return this;
    }

    /**
     * Uses the interceptors, certificates, proxy and DNS of your HTTP client. Tidings has its own connection pool, read
     * timeout and call timeout, and does not change or close your client.
     */
    @NotNull
    public Builder httpClient(@NotNull OkHttpClient client) {
      http = requireNonNull(client, "client");
      return this;
    }

    /** Converts payloads and the data of members with this Gson. */
    @NotNull
    public Builder gson(@NotNull Gson converter) {
      gson = requireNonNull(converter, "converter");
      return this;
    }

    /**
     * Calls all listeners on this executor, such as Android's main thread. By default, they run on threads of the
     * client, and may block.
     */
    @NotNull
    public Builder callbackExecutor(@NotNull Executor executor) {
      callbackExecutor = requireNonNull(executor, "executor");
      return this;
    }

    /** Creates the client. It connects when it is first used. */
    @NotNull
    public TidingsClient build() {
      return new TidingsClient(this);
    }
  }
}
