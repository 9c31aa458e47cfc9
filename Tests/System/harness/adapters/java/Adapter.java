import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.reflect.TypeToken;
import java.io.BufferedReader;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Function;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import tidings.*;

/** Runs the commands of ../README.md with the Java library. */
public final class Adapter {
  static final List<String> FEATURES = List.of("catch-up", "own-ca", "message-cursors", "newest", "cancel", "members",
      "presence", "connection-check", "signing", "consumers", "workers", "moderation");
  static final Gson GSON = new GsonBuilder().serializeNulls().create();
  static final HexFormat HEX = HexFormat.of();
  static final OkHttpClient HTTP = new OkHttpClient.Builder().readTimeout(Duration.ofSeconds(120)).build();
  static final Logger LOG = Logger.getLogger("tidings");

  static final Map<String, TidingsClient> clients = new ConcurrentHashMap<>();
  static final Map<String, Inbox> inboxes = new ConcurrentHashMap<>();
  static final Map<String, Room> rooms = new ConcurrentHashMap<>();
  static final Map<String, Values> states = new ConcurrentHashMap<>();
  static final Map<String, Worker> workers = new ConcurrentHashMap<>();
  static final Map<String, List<CompletableFuture<PublishResult>>> queued = new ConcurrentHashMap<>();
  static final Map<String, List<String>> reports = new ConcurrentHashMap<>();

  static final class Command {
    long id;
    String op, name, client, tokenUrl, grantUrl, caFile, topic, text, hex, type, key, responseTopic, correlation, since;
    String cursor, consumer, before, upTo, member, position, ifMatch, secret, user, group, filter, url, edit;
    String[] urls, subscribe, manage;
    List<String> filters, added;
    Map<String, List<String>> properties;
    Map<String, String> data;
    JsonElement json, publish;
    Double retryFor, expiresIn, ackWait, retryDelay, timeLimit, ttl, interval;
    List<Command> messages;
    Boolean stored;
    Integer count, last, concurrency, attempts, size, index, maxBytes;
    boolean retain, close, retained, newest, deletions, continues, enter, server, expectsJson;
  }

  /** Holds each call of the listener until a `take` wants its item. */
  static final class Inbox implements SubscriptionListener {
    final Queue<Map<String, Object>> items = new ArrayDeque<>();
    final List<String> refused = new CopyOnWriteArrayList<>();
    Subscription subscription;
    final List<String> states = new CopyOnWriteArrayList<>(List.of("connecting"));
    Message newest;
    Throwable error;
    boolean hasEnded;
    int wanted;
    /** The subscription's cursor during the newest call, if that call's item has another. */
    String passedCursor;

    @Override
    public void onMessage(Message message) throws InterruptedException {
      offer(describe(message), message);
    }

    @Override
    public void onGap(Gap gap) throws InterruptedException {
      offer(object("gap", gap.getReason(), "topics", gap.getTopics(), "cursor", gap.getCursor()), newest);
    }

    @Override
    public void onConnectionState(ConnectionState state) {
      states.add(state.name().toLowerCase(Locale.ROOT).replace('_', '-'));
    }

    @Override
    public void onRefused(String filter, TidingsException refusal) {
      refused.add(filter);
    }

    @Override
    public synchronized void onError(Throwable failure) {
      error = failure;
      onClosed();
    }

    @Override
    public synchronized void onClosed() {
      hasEnded = true;
      notifyAll();
    }

    synchronized void offer(Map<String, Object> item, Message message) throws InterruptedException {
      while (items.size() >= wanted && !hasEnded) wait();
      items.add(item);
      newest = message;
      String cursor = subscription.getCursor();
      passedCursor = cursor == null || cursor.equals(item.get("cursor")) ? null : cursor;
      notifyAll();
    }

    synchronized List<Object> take(int count) throws InterruptedException {
      wanted = count;
      notifyAll();
      while (items.size() < count && !hasEnded) wait();
      wanted = 0;
      if (items.size() < count && error != null) throw new CompletionException(error);
      List<Object> taken = new ArrayList<>();
      while (taken.size() < count && !items.isEmpty()) taken.add(items.remove());
      return taken;
    }

    /** The cursor moves when the listener has returned, which can be a moment after `take` has. */
    synchronized String cursor() throws InterruptedException {
      while (passedCursor != null && passedCursor.equals(subscription.getCursor())) wait(1);
      return subscription.getCursor();
    }

    void close() {
      subscription.close();
      onClosed();
    }
  }

  /** A state, and a copy of it that is built from its changes alone. */
  static final class Values implements StateListener {
    final Map<String, Message> copy = new ConcurrentHashMap<>();
    final boolean expectsJson;
    final LiveState state;
    volatile Throwable error;

    Values(Command c, TidingsClient client) {
      expectsJson = c.expectsJson;
      state = client.state(
          c.filter, c.maxBytes == null ? new StateOptions() : new StateOptions().maxBytes(c.maxBytes), this);
    }

    @Override
    public void onChange(String topic, Message value) {
      copy.compute(topic, (key, old) -> value);
    }

    @Override
    public void onError(Throwable failure) {
      error = failure;
    }

    Map<String, Object> describe() {
      if (error != null) throw new CompletionException(error);
      return object("complete", state.isComplete(), "values", payloads(state.snapshot()), "copy", payloads(copy));
    }

    Map<String, Object> payloads(Map<String, Message> messages) {
      Map<String, Object> payloads = new HashMap<>();
      messages.forEach((topic, message) -> {
        try {
          payloads.put(topic, expectsJson ? message.getJson(JsonObject.class) : message.getText());
        } catch (TidingsException e) {
          if (e.getKind() != TidingsException.Kind.INVALID_VALUE) throw e;
          payloads.put(topic, "InvalidValueError");
        }
      });
      return payloads;
    }
  }

  public static void main(String[] arguments) throws IOException {
    LOG.setLevel(Level.OFF); // Many cases cause failures on purpose.
    PrintStream output = new PrintStream(System.out, true, UTF_8);
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    ExecutorService threads = Executors.newCachedThreadPool();
    for (String line; (line = input.readLine()) != null;) {
      Command command = GSON.fromJson(line, Command.class);
      threads.execute(() -> output.println(GSON.toJson(answer(command))));
    }
    System.exit(0);
  }

  static Map<String, Object> answer(Command command) {
    Map<String, Object> reply = outcome(() -> run(command));
    reply.put("id", command.id);
    return reply;
  }

  static Map<String, Object> outcome(Callable<Object> call) {
    try {
      return object("value", call.call());
    } catch (CancellationException e) {
      return object("error", object("kind", "Cancelled", "message", ""));
    } catch (Throwable thrown) {
      Throwable cause = thrown instanceof CompletionException ? thrown.getCause() : thrown;
      Map<String, Object> error = object("kind", "InvalidRequestError", "message", cause.getMessage());
      if (cause instanceof TidingsException failure) {
        StringBuilder kind = new StringBuilder();
        for (String word : failure.getKind().name().split("_")) {
          kind.append(word.charAt(0)).append(word.substring(1).toLowerCase(Locale.ROOT));
        }
        String outcome = failure.getOutcome().name().toLowerCase(Locale.ROOT);
        error.putAll(object("kind", kind + "Error", "outcome", outcome, "key", failure.getKey()));
      } else if (cause.getClass() != IllegalArgumentException.class) {
        cause.printStackTrace();
        System.exit(1);
      }
      return object("error", error);
    }
  }

  static Object update(Command c, TidingsClient client) {
    int[] calls = {0};
    Function<Message, Edit> change = current -> {
      calls[0]++;
      if (c.edit.equals("throw")) throw new TidingsException(TidingsException.Kind.CONFLICT, "from the function");
      if (!c.edit.equals("add")) return c.edit.equals("clear") ? Edit.clear() : Edit.keep();
      int count = current == null ? 0 : current.getJson(JsonObject.class).getAsJsonArray("n").get(0).getAsInt();
      return Edit.setJson(Map.of("n", List.of(count + 1)), options(c));
    };
    return object("changed", client.update(c.topic, change).join() != null, "calls", calls[0]);
  }

  static Object run(Command c) throws Exception {
    TidingsClient client = c.client == null ? null : clients.get(c.client);
    Inbox inbox = c.name == null ? null : inboxes.get(c.name);
    switch (c.op) {
      case "features":
        return FEATURES;
      case "reset":
        clients.values().forEach(TidingsClient::close);
        inboxes.values().forEach(Inbox::close);
        inboxes.clear();
        List.of(queued, rooms, states).forEach(Map::clear);
        return null;
      case "connect":
        clients.put(c.name, connect(c));
        return null;
      case "reported":
        return inbox == null ? reports.get(c.name) : inbox.refused;
      case "publish":
        return describe(publish(c, client).join());
      case "enqueue":
        List<CompletableFuture<PublishResult>> calls = new ArrayList<>();
        for (Command each : c.messages) {
          calls.add(publish(each, client));
          if (c.interval != null) Thread.sleep(seconds(c.interval).toMillis());
        }
        queued.put(c.name, calls);
        return null;
      case "outcomes":
        return queued.get(c.name).stream().map(call -> outcome(() -> describe(call.join()))).toList();
      case "cancel":
        queued.get(c.name).get(c.index).cancel(false);
        return null;
      case "close":
        client.close();
        return null;
      case "subscribe":
        return subscribe(c, client);
      case "take":
        return inbox.take(c.count);
      case "cursor":
        return inbox.cursor();
      case "add":
        Start start = c.last != null ? Start.last(c.last) : c.retained ? Start.retained() : Start.latest();
        return inbox.subscription.add(c.filter, start).join();
      case "remove":
        inbox.subscription.remove(c.filter);
        return null;
      case "connectionStates":
        return inbox.states;
      case "get":
        CurrentValue current = client.get(c.topic).join();
        return object("version", current.getVersion(), "value",
            current.getMessage() == null ? null : describe(current.getMessage()));
      case "set":
        return describe(
            (c.text == null ? client.setJson(c.topic, c.json, options(c)) : client.set(c.topic, c.text, options(c)))
                .join());
      case "clear":
        return describe(client.clear(c.topic, options(c)).join());
      case "update":
        return update(c, client);
      case "readValues":
        Map<String, String> texts = new HashMap<>();
        client.values(c.filter, c.maxBytes == null ? new StateOptions() : new StateOptions().maxBytes(c.maxBytes))
            .join()
            .forEach((topic, message) -> texts.put(topic, message.getText()));
        return texts;
      case "state":
        states.put(c.name, new Values(c, client));
        states.get(c.name).state.loaded().join();
        return null;
      case "values":
        return states.get(c.name).describe();
      case "acknowledge":
        return inbox.subscription.acknowledge(inbox.newest).join();
      case "unsubscribe":
        if (inbox != null) inbox.close();
        if (rooms.containsKey(c.name)) rooms.get(c.name).close();
        if (states.containsKey(c.name)) states.get(c.name).state.close();
        return null;
      case "history":
        return history(c, client);
      case "presence":
        return watch(c, client);
      case "members":
        return describe(rooms.get(c.name).getPresence());
      case "queryMembers":
        Presence presence = client.members(c.topic).join();
        return object("count", presence.getCount(), "members", describe(presence));
      case "checkConnection":
        client.checkConnection();
        return null;
      case "removeMessage":
        return client.moderation().removeMessage(c.topic, c.position).join();
      case "removeFromRoom":
        return client.moderation().removeFromRoom(c.user, c.topic).join();
      case "disconnect":
        return client.moderation().disconnect(c.user).join().getCount();
      case "signToken":
        return signToken(c);
      case "signGrant":
        TokenSigner.GrantBuilder grant = new TokenSigner(c.secret).grant(c.user, c.topic);
        if (c.expiresIn != null) grant.expiresIn(seconds(c.expiresIn));
        return (isGiven(c.publish) && c.publish.getAsBoolean() ? grant.publish() : grant).sign();
      case "work":
        workers.put(c.name, work(c, client));
        return null;
      case "stopWork":
        return workers.get(c.name).stop().join();
      case "awaitWork":
        return workers.get(c.name).finished().join();
      default:
        throw new UnsupportedOperationException(c.op);
    }
  }

  static TidingsClient connect(Command c) throws Exception {
    List<String> retries = new CopyOnWriteArrayList<>();
    reports.put(c.name, retries);
    TidingsClient.Builder builder = TidingsClient.builder(c.urls).retryFor(seconds(c.retryFor));
    builder.onRetry((error, delay) -> retries.add(error.getMessage()));
    if (c.tokenUrl != null) builder.token(() -> fetch(c.tokenUrl, null));
    if (c.grantUrl != null) {
      builder.grants(topics -> GSON.fromJson(fetch(c.grantUrl, topics), new TypeToken<Map<String, String>>() {}));
    }
    if (c.caFile != null) builder.httpClient(trusting(c.caFile));
    return builder.build();
  }

  static OkHttpClient trusting(String file) throws Exception {
    KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null);
    try (FileInputStream pem = new FileInputStream(file)) {
      store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(pem));
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    SSLContext tls = SSLContext.getInstance("TLS");
    tls.init(null, trust.getTrustManagers(), null);
    X509TrustManager manager = (X509TrustManager) trust.getTrustManagers()[0];
    return new OkHttpClient.Builder().sslSocketFactory(tls.getSocketFactory(), manager).build();
  }

  static String fetch(String url, Object json) throws IOException {
    Request.Builder request = new Request.Builder().url(url);
    if (json != null) request.post(RequestBody.create(null, GSON.toJson(json).getBytes(UTF_8)));
    try (Response response = HTTP.newCall(request.build()).execute()) {
      String body = response.body().string();
      if (response.code() == 422) throw new DeadLetterException(body);
      if (response.code() != 200) throw new IOException("status " + response.code() + ": " + body);
      return body;
    }
  }

  static PublishOptions options(Command c) {
    PublishOptions options = new PublishOptions().type(c.type).key(c.key).responseTopic(c.responseTopic);
    options.ifMatch(c.ifMatch);
    if (c.ttl != null) options.timeToLive(seconds(c.ttl));
    if (Boolean.FALSE.equals(c.stored)) options.unstored();
    if (c.retain) options.retain();
    if (c.close) options.closeTopic();
    if (c.correlation != null) options.correlationData(HEX.parseHex(c.correlation));
    if (c.properties != null) c.properties.forEach((name, all) -> all.forEach(value -> options.property(name, value)));
    return options;
  }

  static CompletableFuture<PublishResult> publish(Command c, TidingsClient client) {
    PublishOptions options = options(c);
    if (c.size != null) return client.publish(c.topic, "x".repeat(c.size), options);
    if (c.text != null) return client.publish(c.topic, c.text, options);
    if (c.hex != null) return client.publish(c.topic, HEX.parseHex(c.hex), options);
    return client.publishJson(c.topic, c.json, options);
  }

  static Void subscribe(Command c, TidingsClient client) {
    SubscribeOptions options = new SubscribeOptions().cursor(c.cursor).consumer(c.consumer);
    if (c.since != null) options.from(start(c.since));
    if (c.last != null) options.from(Start.last(c.last));
    if (c.retained) options.from(Start.retained());
    if (c.added != null) options.added(c.added);
    if (c.newest) options.newest();
    if (c.deletions) options.deletions();
    if (c.continues) options.skipRefused();
    Inbox inbox = new Inbox();
    synchronized (inbox) {
      inbox.subscription = client.subscribe(c.filters, options, inbox);
    }
    inboxes.put(c.name, inbox);
    inbox.subscription.started().join();
    return null;
  }

  static Void watch(Command c, TidingsClient client) {
    PresenceOptions options = new PresenceOptions();
    if (c.enter) options.enter().memberId(c.member).memberData(c.data);
    Room room = client.presence(c.topic, options, presence -> {});
    rooms.put(c.name, room);
    room.started().join();
    return null;
  }

  static List<Object> history(Command c, TidingsClient client) {
    CompletableFuture<List<Message>> page = c.before == null ? client.historyUpTo(c.topic, c.upTo, c.count)
                                                             : client.historyBefore(c.topic, c.before, c.count);
    List<Object> items = new ArrayList<>();
    for (Message message : page.join()) {
      Map<String, Object> item = describe(message);
      item.put("position", message.getPosition());
      items.add(item);
    }
    return items;
  }

  static String signToken(Command c) {
    TokenSigner.TokenBuilder token = new TokenSigner(c.secret).token(c.user);
    if (c.expiresIn != null) token.expiresIn(seconds(c.expiresIn));
    if (isGiven(c.publish)) token.publish(GSON.fromJson(c.publish, String[].class));
    if (c.subscribe != null) token.subscribe(c.subscribe);
    if (c.manage != null) token.manage(c.manage);
    return (c.server ? token.server() : token).sign();
  }

  static Worker work(Command c, TidingsClient client) {
    WorkerOptions options = new WorkerOptions();
    if (c.concurrency != null) options.concurrency(c.concurrency);
    if (c.ackWait != null) options.ackWait(seconds(c.ackWait));
    if (c.attempts != null) options.attempts(c.attempts);
    if (c.retryDelay != null) options.retryDelay(seconds(c.retryDelay));
    if (c.timeLimit != null) options.timeLimit(seconds(c.timeLimit));
    if (c.since != null) options.from(start(c.since));
    return client.work(c.group, c.filter, options, job -> {
      Map<String, Object> body = object("topic", job.getTopic(), "position", job.getPosition());
      body.putAll(object("attempt", job.getAttempt(), "text", job.getText()));
      if (fetch(c.url, body).equals("hang")) Thread.sleep(Long.MAX_VALUE);
    });
  }

  static List<Map<String, Object>> describe(Presence presence) {
    return presence.getMembers()
        .stream()
        .map(each -> object("id", each.getId(), "data", each.getData(Map.class)))
        .toList();
  }

  static Map<String, Object> describe(PublishResult result) {
    return object("duplicate", result.isDuplicate(), "dropped", result.isDropped(), "position", result.getPosition());
  }

  static Map<String, Object> describe(Message message) {
    Map<String, Object> item = object("topic", message.getTopic(), "type", message.getType());
    item.putAll(object("sender", message.getSender(), "cursor", message.getCursor()));
    if (!message.getProperties().isEmpty()) {
      item.putAll(object("properties", message.getProperties(), "responseTopic", message.getResponseTopic()));
      item.put(
          "correlation", message.getCorrelationData() == null ? null : HEX.formatHex(message.getCorrelationData()));
    }
    if ("application/json".equals(message.getContentType())) {
      item.put("json", message.getJson(JsonObject.class));
    } else if ("application/octet-stream".equals(message.getContentType())) {
      item.put("hex", HEX.formatHex(message.getBytes()));
    } else {
      item.put("text", message.getText());
    }
    return item;
  }

  static Start start(String since) {
    return Map.of("earliest", Start.earliest(), "latest", Start.latest()).get(since);
  }

  static boolean isGiven(JsonElement value) {
    return value != null && !value.isJsonNull();
  }

  static Duration seconds(double seconds) {
    return Duration.ofMillis(Math.round(seconds * 1_000));
  }

  static Map<String, Object> object(Object... namesAndValues) {
    Map<String, Object> object = new HashMap<>();
    for (int i = 0; i < namesAndValues.length; i += 2) object.put((String) namesAndValues[i], namesAndValues[i + 1]);
    return object;
  }
}
