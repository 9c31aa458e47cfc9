import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import java.util.stream.Stream;
import okhttp3.Interceptor;
import okhttp3.OkHttpClient;
import okhttp3.Protocol;
import okhttp3.Response;
import okhttp3.ResponseBody;
import okio.Buffer;
import tidings.*;
import tidings.TidingsException.Kind;

/** The cases of conformance/test_java_client.py, which ends a case that hangs. Each has its own JVM and topic. */
public final class Checks {
  static String url;
  static String topic;

  /** Lists the texts of messages, and then how the subscription has ended. */
  static class Recorder implements SubscriptionListener {
    final BlockingQueue<Object> calls = new LinkedBlockingQueue<>();

    @Override
    public void onMessage(Message message) throws Exception {
      calls.add(message.getText());
    }

    @Override
    public void onError(Throwable error) {
      calls.add(error);
    }

    @Override
    public void onClosed() {
      calls.add("closed");
    }

    void expect(Object... expected) throws InterruptedException {
      for (Object call : expected) equal(calls.take(), call);
    }
  }

  /** A server whose streams break or end after their first event, and a client that lists its delays. */
  static class ShortStreams implements AutoCloseable {
    final BlockingQueue<Long> delays = new LinkedBlockingQueue<>();
    final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    final TidingsClient client;

    ShortStreams(boolean breaks, Supplier<String> cursors, String... moreAddresses) throws IOException {
      server.createContext("/", exchange -> {
        exchange.getRequestBody().readAllBytes();
        exchange.getResponseHeaders().add("Content-Type", "text/event-stream");
        exchange.sendResponseHeaders(200, 0);
        exchange.getResponseBody().write(("retry: 321\nid: " + cursors.get() + "\n\n").getBytes());
        exchange.getResponseBody().flush();
        if (breaks) throw new IOException("The server closes the connection without the last chunk.");
        exchange.close();
      });
      server.start();
      Stream<String> own = Stream.of("http://127.0.0.1:" + server.getAddress().getPort());
      String[] addresses = Stream.concat(own, Stream.of(moreAddresses)).toArray(String[] ::new);
      client = TidingsClient.builder(addresses).onRetry((error, delay) -> delays.add(delay.toMillis())).build();
    }

    @Override
    public void close() {
      client.close();
      server.stop(0);
    }
  }

  public static void main(String[] arguments) throws Exception {
    url = arguments[0];
    topic = arguments[1];
    Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
      error.printStackTrace();
      System.exit(1);
    });
    Checks.class.getDeclaredMethod(topic).invoke(null);
  }

  static void closingLeavesNoThreadOrSocket() throws Exception {
    TidingsClient client = TidingsClient.builder(url).build();
    TidingsClient offline = TidingsClient.builder("http://127.0.0.1:1").build();
    Recorder connected = new Recorder();
    Recorder waiting = new Recorder();
    client.subscribe(topic, connected).started().join();
    client.publish(topic, "one").join();
    connected.expect("one");
    offline.subscribe(topic, waiting).add("other");
    for (TidingsClient each : List.of(client, offline)) {
      each.state(topic, (name, value) -> {});
      each.presence(topic, new PresenceOptions(), presence -> {});
    }
    Worker worker = offline.work("group", topic, job -> {});
    List<CompletableFuture<?>> calls = List.of(offline.publish(topic, ""), offline.history(topic, 1));
    offline.checkConnection();
    equal(connections() > 0, true);

    client.close();
    offline.close();
    connected.expect("closed");
    waiting.expect("closed");
    worker.finished().join();
    for (CompletableFuture<?> call : calls) equal(failure(call).getMessage().contains("closed"), true);
    until(() -> Thread.getAllStackTraces().keySet().stream().noneMatch(each -> each.getName().startsWith("tidings")));
    until(() -> connections() == 0);
    equal(failure(client.publish(topic, "")).getKind(), Kind.NOT_SENT);
    fails(IllegalStateException.class, () -> client.history(topic, 1));
  }

  static void aSlowListenerNeedsNoMemory() throws Exception {
    String padding = "x".repeat(200_000);
    int count = (int) (Runtime.getRuntime().maxMemory() * 3 / 2 / padding.length());
    CountDownLatch published = new CountDownLatch(1);
    Recorder listener = new Recorder() {
      @Override
      public void onMessage(Message message) throws InterruptedException {
        published.await();
        calls.add(message.getText().replace(padding, ""));
      }
    };
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      client.subscribe(topic, listener).started().join();
      for (int i = 0; i < count; i++) client.publish(topic, i + padding).join();
      published.countDown();
      for (int i = 0; i < count; i++) listener.expect("" + i);
    }
  }

  static void aListenerThatThrowsSkipsNothing() throws Exception {
    // The library retries after this exception if its own code throws it.
    IOException thrown = new IOException("The database is down.");
    Recorder failing = new Recorder() {
      @Override
      public void onMessage(Message message) throws Exception {
        if (message.getText().equals("two")) throw thrown;
        super.onMessage(message);
      }
    };
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      for (String text : List.of("one", "two", "three")) client.publish(topic, text);
      Subscription first = client.subscribe(topic, new SubscribeOptions().from(Start.earliest()), failing);
      failing.expect("one", thrown);
      Recorder next = new Recorder();
      client.subscribe(topic, new SubscribeOptions().cursor(first.getCursor()), next);
      next.expect("two", "three");
    }
  }

  static void listenersRunOnTheExecutor() throws Exception {
    ExecutorService screen = Executors.newSingleThreadExecutor(work -> new Thread(work, "screen"));
    CompletableFuture<Subscription> subscription = new CompletableFuture<>();
    Recorder listener = new Recorder() {
      @Override
      public void onMessage(Message message) {
        subscription.join().close();
        calls.add(message.getText() + " on " + Thread.currentThread().getName());
      }
    };
    try (TidingsClient client = TidingsClient.builder(url).callbackExecutor(screen).build()) {
      client.publish(topic, "one");
      client.publish(topic, "two").join();
      subscription.complete(client.subscribe(topic, new SubscribeOptions().from(Start.earliest()), listener));
      listener.expect("one on screen", "closed");
      Recorder next = new Recorder();
      client.subscribe(topic, new SubscribeOptions().cursor(subscription.join().getCursor()), next).started().join();
      next.expect("two");
      client.close();
      next.expect("closed");
    }
    screen.shutdown();
  }

  static void closingEndsATokenFunctionThatHangs() throws Exception {
    AtomicInteger calls = new AtomicInteger();
    BlockingQueue<TidingsException> retries = new LinkedBlockingQueue<>();
    Error thrown = new NoClassDefFoundError("login");
    TokenProvider tokens = () -> {
      if (calls.incrementAndGet() == 1) throw thrown;
      return new LinkedBlockingQueue<String>().take();
    };
    CompletableFuture<?> publish;
    try (
        TidingsClient client = TidingsClient.builder(url).token(tokens).onRetry((e, delay) -> retries.add(e)).build()) {
      publish = client.publish(topic, "", new PublishOptions().key("mine"));
      equal(retries.take().getCause(), thrown);
      until(() -> calls.get() == 2);
    }
    equal(List.of(failure(publish).getOutcome(), failure(publish).getKey()),
        List.of(TidingsException.Outcome.REFUSED, "mine"));
  }

  static void aTokenFunctionCanSignTheUserOut() throws Exception {
    AtomicInteger calls = new AtomicInteger();
    TokenProvider tokens = () -> {
      calls.incrementAndGet();
      throw new SignedOutException();
    };
    try (TidingsClient client = TidingsClient.builder(url).token(tokens).build()) {
      equal(failure(client.publish(topic, "")).getKind(), Kind.AUTHENTICATION);
      equal(failure(client.subscribe(topic, new Recorder()).started()).getKind(), Kind.AUTHENTICATION);
      equal(calls.get(), 4);
    }
  }

  static void anApplicationsTestCanCreateAMessage() throws Exception {
    Message message = Message.builder(topic).json(List.of(1, 2)).sender("ann").property("to", "a", "b").build();
    equal(message.getJson(int[].class)[1], 2);
    equal(List.of(message.getTopic(), message.getSender(), message.getProperties().get("to")),
        List.of(topic, "ann", List.of("a", "b")));
  }

  static void aPresenceErrorHasTheKindOfItsCode() throws Exception {
    String notice = "event: tidings.presence\ndata: {\"topic\":\"a\",\"code\":\"%s\",\"detail\":\"No.\"}\n\n";
    BlockingQueue<Kind> kinds = new LinkedBlockingQueue<>();
    PresenceListener listener = new PresenceListener() {
      @Override
      public void onPresence(Presence presence) {}

      @Override
      public void onError(TidingsException error) {
        kinds.add(error.getKind());
      }
    };
    for (Map.Entry<String, Kind> code : Map.of("forbidden", Kind.FORBIDDEN, "presence-full", Kind.LIMIT).entrySet()) {
      try (ShortStreams streams = new ShortStreams(false, () -> "0\n\n" + notice.formatted(code.getKey()))) {
        kinds.clear();
        equal(failure(streams.client.presence("a", new PresenceOptions(), listener).started()).getKind(),
            code.getValue());
        until(() -> kinds.take() == code.getValue());
      }
    }
  }

  static void allRoomsShareOneStream() throws Exception {
    try (TidingsClient client = TidingsClient.builder(url).token(() -> System.getenv("TOKEN")).build()) {
      Room watched = client.presence(topic, new PresenceOptions(), presence -> {});
      equal(watched.started().join().getCount(), 0);
      equal(failure(client.presence("private", new PresenceOptions(), presence -> {}).started()).getKind(),
          Kind.FORBIDDEN);
      for (String room : List.of(topic, "messages/ann"))
        client.presence(room, new PresenceOptions().enter(), presence -> {}).started().join();
      until(() -> watched.getPresence().getCount() == 1);
      until(() -> connections() == 1);
    }
  }

  static void aServerCanAskWhoIsPresent() throws Exception {
    try (TidingsClient client = TidingsClient.builder(url).token(() -> System.getenv("TOKEN")).build()) {
      equal(client.members(topic).join().getCount(), 0);
      client.presence(topic, new PresenceOptions().enter().memberData(7), presence -> {});
      until(() -> client.members(topic).join().getCount() == 1);
      Member member = client.members(topic).join().getMembers().get(0);
      equal(List.of(member.getId(), member.getData(Integer.class)), List.of("ann", 7));
    }
  }

  static void theApplicationsHttpClientKeepsItsInterceptorsButNotItsTimeouts() throws Exception {
    AtomicInteger streams = new AtomicInteger();
    Duration brief = Duration.ofMillis(500);
    OkHttpClient.Builder builder = new OkHttpClient.Builder().callTimeout(brief).readTimeout(brief);
    builder.addInterceptor(chain -> {
      if (chain.request().url().encodedPath().equals("/v1/events")) streams.incrementAndGet();
      return chain.proceed(chain.request());
    });
    OkHttpClient http = builder.build();
    Recorder listener = new Recorder();
    try (TidingsClient client = TidingsClient.builder(url).httpClient(http).build()) {
      client.subscribe(topic, listener).started().join();
      Thread.sleep(brief.toMillis() * 3); // The time that is measured.
      client.publish(topic, "late").join();
      listener.expect("late");
      equal(streams.get(), 1);
    }
    equal(http.dispatcher().executorService().isShutdown(), false);
  }

  static void publishesKeepTheirOrderWithoutWaiting() throws Exception {
    AtomicInteger requests = new AtomicInteger();
    CountDownLatch queued = new CountDownLatch(1);
    OkHttpClient.Builder http = new OkHttpClient.Builder().addInterceptor(chain -> {
      requests.incrementAndGet();
      return chain.proceed(chain.request());
    });
    TokenProvider afterQueueing = () -> {
      queued.await();
      return null;
    };
    try (TidingsClient client = TidingsClient.builder(url).httpClient(http.build()).token(afterQueueing).build()) {
      CompletableFuture<?> conflict = null;
      for (int i = 0; i < 1_000; i++) {
        client.publish(topic, "" + i);
        if (i == 500) conflict = client.publish(topic, "refused", new PublishOptions().ifMatch("0"));
        if (i == 900) client.publish(topic, "cancelled").cancel(false);
      }
      // What is chained to a publish can wait for another.
      CompletableFuture<?> last = client.publish(topic, "1000").thenRun(() -> client.publish(topic, "1001").join());
      queued.countDown();
      last.join();
      equal(failure(conflict).getKind(), Kind.CONFLICT);
      equal(requests.get() < 10, true);
      List<Message> stored = client.history(topic, 2_000).join();
      equal(stored.size(), 1_002);
      for (int i = 0; i < stored.size(); i++) equal(stored.get(i).getText(), "" + i);
    }
  }

  static void aBatchAboveTheNodesLimitIsSplit() throws Exception {
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      List<CompletableFuture<?>> publishes = new ArrayList<>();
      for (int i = 0; i < 30; i++) publishes.add(client.publish(topic, "x".repeat(i == 15 ? 5_000 : 500)));
      equal(failure(publishes.remove(15)).getStatus(), 413);
      publishes.forEach(CompletableFuture::join);
    }
  }

  static void aPayloadKeepsItsBytes() throws Exception {
    String json = "{\"price\":1.10,\"id\":123456789012345678901,\"name\":\"\\u00e9\",\"data\":[[{}]]}";
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      client.publish(topic, json, new PublishOptions().contentType("application/json"));
      client.publishJson(topic, "text");
      client.publishJson(topic, null).join();
      List<Message> messages = client.history(topic, 3).join();
      equal(messages.stream().map(Message::getText).toList(), List.of(json, "\"text\"", "null"));
      equal(messages.get(1).getJson(String.class), "text");
      for (Message message : messages) fails(TidingsException.class, () -> message.getJson(int[].class));
    }
  }

  static void aListenerCanWaitForAnAddedFilter() throws Exception {
    CompletableFuture<Subscription> subscription = new CompletableFuture<>();
    Recorder listener = new Recorder() {
      @Override
      public void onMessage(Message message) throws Exception {
        if (message.getText().equals("join")) {
          equal(failure(subscription.join().add("private")).getTopics(), List.of("private"));
          subscription.join().add("joined/" + topic).join();
          subscription.join().remove(topic);
        }
        super.onMessage(message);
      }
    };
    try (TidingsClient client = TidingsClient.builder(url).token(() -> System.getenv("TOKEN")).build()) {
      client.publish(topic, "join");
      client.publish(topic, "arrives before the filter is removed").join();
      subscription.complete(client.subscribe(topic, new SubscribeOptions().from(Start.earliest()), listener));
      listener.expect("join");
      client.publish("joined/" + topic, "joined");
      listener.expect("joined");
      equal(subscription.join().getFilters(), Set.of("joined/" + topic));
    }
  }

  static void cancellingAnAddRemovesItsFilter() throws Exception {
    CountDownLatch isCancelled = new CountDownLatch(1);
    TokenProvider afterCancelling = () -> {
      isCancelled.await();
      return System.getenv("TOKEN");
    };
    try (TidingsClient client = TidingsClient.builder(url).token(afterCancelling).build()) {
      Subscription subscription = client.subscribe(List.of(), new SubscribeOptions(), new Recorder());
      subscription.add("messages/ann").cancel(false);
      isCancelled.countDown();
      subscription.add(topic).join();
      equal(subscription.getFilters(), Set.of(topic));
    }
  }

  static void aSlowStateListenerGetsTheNewestValueAndMayThrow() throws Exception {
    BlockingQueue<String> calls = new LinkedBlockingQueue<>();
    CountDownLatch isCurrent = new CountDownLatch(1);
    StateListener listener = (name, value) -> {
      calls.add(value.getText());
      isCurrent.await();
      value.getJson(int[].class);
    };
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      client.set(topic, "first", new PublishOptions().property("to", "a&b+é").correlationData(new byte[] {-1})).join();
      Message first = client.get(topic).join().getMessage();
      equal(List.of(first.getProperties(), first.getCorrelationData()[0]),
          List.of(Map.of("to", List.of("a&b+é")), (byte) -1));
      LiveState state = client.state(topic, listener);
      equal(calls.take(), "first");
      for (int i = 1; i <= 20; i++) client.set(topic, "" + i);
      until(() -> state.get(topic).getText().equals("20"));
      isCurrent.countDown();
      equal(calls.take(), "20");
    }
  }

  static void aChangeThatALimitRefusesKeepsTheFilters() throws Exception {
    Interceptor atLimit = chain -> {
      Buffer body = new Buffer();
      chain.request().body().writeTo(body);
      if (!body.readUtf8().contains("\"added\"")) return chain.proceed(chain.request());
      Response.Builder refusal = new Response.Builder().request(chain.request()).protocol(Protocol.HTTP_1_1);
      return refusal.code(429).message("").body(ResponseBody.create(null, "")).build();
    };
    OkHttpClient http = new OkHttpClient.Builder().addInterceptor(atLimit).build();
    Recorder listener = new Recorder();
    try (TidingsClient client = TidingsClient.builder(url).httpClient(http).build()) {
      Subscription subscription = client.subscribe(topic, listener);
      subscription.started().join();
      CompletableFuture<String> change = subscription.add("other");
      client.publish(topic, "kept");
      equal(failure(change).getKind(), Kind.LIMIT);
      listener.expect("kept");
    }
  }

  static void streamsThatBreakAreReportedAndBackOff() throws Exception {
    for (boolean isWorker : List.of(false, true)) {
      try (ShortStreams streams = new ShortStreams(true, () -> "same")) {
        if (isWorker) streams.client.work("group", topic, job -> {});
        if (!isWorker) streams.client.subscribe(topic, new Recorder());
        equal(streams.delays.take() < 250, true);
        until(() -> streams.delays.take() > 500);
      }
    }
  }

  static void aStreamThatMovesTheCursorResetsTheBackoff() throws Exception {
    AtomicInteger cursors = new AtomicInteger();
    try (ShortStreams streams = new ShortStreams(true, () -> "cursor" + cursors.incrementAndGet())) {
      streams.client.subscribe(topic, new Recorder());
      for (int i = 0; i < 6; i++) equal(streams.delays.take() < 250, true);
    }
  }

  static void aStreamThatEndsContinuesOnTheNextNodeAfterItsRetry() throws Exception {
    try (TidingsClient client = TidingsClient.builder(url).build()) {
      String cursor = client.subscribe(topic, new Recorder()).started().join();
      client.publish(topic, "from the next node").join();
      try (ShortStreams streams = new ShortStreams(false, () -> cursor, url)) {
        Recorder listener = new Recorder();
        streams.client.subscribe(topic, listener);
        listener.expect("from the next node");
        equal(List.copyOf(streams.delays), List.of(321L));
      }
    }
  }

  static void whatIsChainedToASubscriptionCanWaitForIt() throws Exception {
    // The first request waits, so that no future is complete before something is chained to it.
    CountDownLatch isChained = new CountDownLatch(1);
    TokenProvider afterChaining = () -> {
      isChained.await();
      return System.getenv("TOKEN");
    };
    try (TidingsClient client = TidingsClient.builder(url).token(afterChaining).build()) {
      Subscription subscription = client.subscribe(topic, new Recorder());
      Runnable waitForChange = () -> failure(subscription.add("private"));
      List<CompletableFuture<?>> chained = List.of(
          subscription.started().thenRun(waitForChange), subscription.add("messages/ann").thenRun(waitForChange));
      isChained.countDown();
      chained.forEach(CompletableFuture::join);
    }
  }

  static long connections() throws IOException {
    List<String> sockets = new ArrayList<>();
    try (Stream<Path> files = Files.list(Path.of("/proc/self/fd"))) {
      for (Path file : files.toList()) {
        try {
          sockets.add(Files.readSymbolicLink(file).toString());
        } catch (IOException closedMeanwhile) {
          // It is no connection any more.
        }
      }
    }
    List<String> table = new ArrayList<>(Files.readAllLines(Path.of("/proc/self/net/tcp")));
    if (Files.exists(Path.of("/proc/self/net/tcp6"))) table.addAll(Files.readAllLines(Path.of("/proc/self/net/tcp6")));
    return table.stream().filter(line -> sockets.contains("socket:[" + line.trim().split(" +")[9] + "]")).count();
  }

  static TidingsException failure(CompletableFuture<?> call) {
    Throwable error = call.handle((value, thrown) -> thrown).join();
    return (TidingsException) (error instanceof TidingsException ? error : error.getCause());
  }

  static void fails(Class<?> expected, Runnable action) {
    equal(expected.isInstance(CompletableFuture.runAsync(action).handle((value, e) -> e.getCause()).join()), true);
  }

  static void until(Callable<Boolean> condition) throws Exception {
    while (!condition.call()) Thread.sleep(10);
  }

  static void equal(Object actual, Object expected) {
    if (!expected.equals(actual)) throw new AssertionError("expected " + expected + ", but got " + actual);
  }
}
