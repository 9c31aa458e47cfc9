package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.gson.JsonElement;
import com.google.gson.JsonParseException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.SocketTimeoutException;
import java.net.UnknownServiceException;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLPeerUnverifiedException;
import okhttp3.Call;
import okhttp3.ConnectionPool;
import okhttp3.HttpUrl;
import okhttp3.MediaType;
import okhttp3.OkHttpClient;
import okhttp3.Protocol;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import okio.AsyncTimeout;
import tidings.TidingsException.Kind;
import tidings.TidingsException.Outcome;

/** Sends a request until it succeeds, or until it is clear that it cannot. It uses one node until that fails. */
final class Transport {
  static final Logger LOG = Logger.getLogger("tidings");
  /** A node forgets an idempotency key after ten minutes. */
  static final Duration LONGEST_RETRY = Duration.ofSeconds(540);
  static final long FOREVER = Long.MAX_VALUE;
  /** The limit of the random delay doubles each time that all nodes have failed. */
  private static final long FIRST_BACKOFF_MILLIS = 250;
  private static final long LONGEST_BACKOFF_MILLIS = 10_000;
  /** The silence after which a node counts as failed. A stream has a heartbeat every 25 s. */
  private static final int REQUEST_TIMEOUT_SECONDS = 10;
  private static final int STREAM_TIMEOUT_SECONDS = 45;
  /** A node may still count the stream that a subscription has just closed. */
  private static final int RETRIES_AT_LIMIT = 2;
  private static final long MAX_ERROR_BYTES = 1 << 20;
  private static final Pattern NOT_TLS = Pattern.compile("nrecognized SSL|parse TLS packet|WRONG_VERSION_NUMBER");
  private static final List<Protocol> HTTP_1_1 = Collections.singletonList(Protocol.HTTP_1_1);
  private static final MediaType JSON = MediaType.parse("application/json");
  /** The token is kept like the grant of a topic that cannot exist. */
  private static final Set<String> TOKEN = Collections.singleton("");

  /** Turns a successful response into a result. Its exceptions are handled like those of the request. */
  interface Reader<T> {
    T read(Response response) throws IOException;
  }

  final Threads threads = new Threads();
  private final List<HttpUrl> nodes;
  private final Credentials tokens;
  private final Credentials grants;
  private final Duration retryFor;
  private final BiConsumer<TidingsException, Duration> onRetry;
  private final AtomicInteger currentNode = new AtomicInteger();
  private volatile OkHttpClient http;
  private volatile boolean hasReachedNode;
  private volatile boolean closed;

  Transport(TidingsClient.Builder options) {
    nodes = options.nodes;
    TokenProvider provider = options.tokens;
    GrantProvider asGrant = topics -> Collections.singletonMap("", provider.fetchToken());
    tokens = provider == null ? null : new Credentials("token", asGrant, threads);
    grants = options.grants == null ? null : new Credentials("grants", options.grants, threads);
    retryFor = options.retryFor;
    onRetry = options.onRetry;
    OkHttpClient.Builder builder = options.http == null ? new OkHttpClient.Builder() : options.http.newBuilder();
    builder.connectionPool(new ConnectionPool()).cache(null).followRedirects(false);
    builder.callTimeout(0, MILLISECONDS).readTimeout(REQUEST_TIMEOUT_SECONDS, SECONDS);
    builder.addNetworkInterceptor(chain -> {
      Attempt attempt = chain.request().tag(Attempt.class);
      if (attempt != null) attempt.transmissions++;
      return chain.proceed(chain.request());
    });
    http = builder.build();
  }

  /** Returns the time until which a call that begins now is retried. */
  long deadline() {
    return now() + retryFor.toMillis();
  }

  static long now() {
    return System.nanoTime() / 1_000_000;
  }

  /** The requests of one call. */
  final class Retries {
    private final Task task;
    private final long deadline;
    private final Set<Integer> wrongAddresses = new HashSet<>();
    private int failures;
    private int refusalsAtLimit;
    private Attempt attempt;
    private boolean mayRenew = true;
    private Outcome outcome = Outcome.REFUSED;
    /** By the wall clock, which also runs while a phone sleeps. */
    private final long began = System.currentTimeMillis();

    Retries(Task task, long deadline) {
      this.task = task;
      this.deadline = deadline;
    }

    /** Whether any attempt so far may have had its effect. */
    Outcome outcome() {
      return outcome;
    }

    /** Makes the first refusal final, because the credentials are new. */
    Retries withoutRenewal() {
      mayRenew = false;
      return this;
    }

    /** Asks for the query before each attempt, because the cursor and the filters can change in between. */
    <T> T send(Supplier<Query> queries, Reader<T> reader) {
      while (true) {
        task.prepare();
        attempt = new Attempt(queries.get(), task);
        try {
          T result = attempt.run(reader);
          hasReachedNode = true;
          return result;
        } catch (TidingsException failure) {
          // OkHttp repeats a request by itself if an old connection breaks.
          if (failure.outcome == Outcome.UNKNOWN || attempt.transmissions > 1) outcome = Outcome.UNKNOWN;
          failure.outcome = outcome;
          task.check();
          recover(failure);
        }
      }
    }

    /** Prepares the next attempt, or throws if there should be none. */
    private void recover(TidingsException failure) {
      if (failure.isRefusal()) {
        if (!mayRenew || !attempt.discardCredentials()) throw failure;
        mayRenew = false;
        return;
      }
      if (failure.getKind() == Kind.ADDRESS) {
        wrongAddresses.add(attempt.index);
        // Once a node has answered, this is more likely a proxy that has no node at the moment.
        if (wrongAddresses.size() == nodes.size() && !hasReachedNode) throw failure;
      } else if (failure.getKind() != Kind.UNAVAILABLE) {
        hasReachedNode = true;
        throw failure;
      }
      long left = deadline == FOREVER ? FOREVER : deadline - now();
      boolean hasNoRoom = attempt.query.addsFilters && failure.status == 429 && ++refusalsAtLimit > RETRIES_AT_LIMIT;
      if (hasNoRoom || failure.retryAfter != null && failure.retryAfter.toMillis() > left) {
        throw failure.as(Kind.LIMIT, failure.getMessage());
      }
      mayRenew = true;
      if (!task.isWoken()) {
        attempt.failOver();
        if (++failures >= nodes.size() && left <= 0) {
          throw giveUp(failure, "after " + retryFor.toMillis() / 1000.0 + " s. Check the address and the cluster.");
        }
        backOff(task, failure, failures, Math.max(0, left));
      }
      if (task.isWoken()) failures = 0;
      boolean isLate = System.currentTimeMillis() - began > LONGEST_RETRY.toMillis();
      if (isLate && attempt.query.type == Query.Type.PUBLISH && outcome == Outcome.UNKNOWN) {
        throw giveUp(failure, "because a retry this late could store the message twice.");
      }
    }

    private TidingsException giveUp(TidingsException failure, String why) {
      return failure.as(Kind.UNAVAILABLE, failure.getMessage() + " Gave up " + why);
    }
  }

  /** Opens the streams of one subscription or worker, and backs off while they break without doing any good. */
  final class Streams {
    private final Task task;
    private Retries retries;
    private int failures;

    Streams(Task task) {
      this.task = task;
    }

    <T> T open(Supplier<Query> queries, Reader<T> reader) {
      retries = new Retries(task, FOREVER);
      return retries.send(queries, reader);
    }

    void resetBackoff() {
      failures = 0;
    }

    /** Moves to the next node at once. The result reports why, and waits until the next stream is due. */
    Runnable recover(EventStream stream, Exception cause) {
      retries.attempt.failOver();
      if (now() - stream.began > LONGEST_BACKOFF_MILLIS) resetBackoff();
      String text = "The stream from " + retries.attempt.node;
      if (stream.hasEnded()) {
        TidingsException end = new TidingsException(Kind.UNAVAILABLE, text + " has ended.");
        return () -> pause(task, end, stream.retryMillis());
      }
      text += cause instanceof JsonParseException ? " has a malformed event. Check the proxies in front of the node."
                                                  : " has broken: " + cause + ".";
      TidingsException failure = new TidingsException(Kind.UNAVAILABLE, text, cause);
      return () -> backOff(task, failure, ++failures, FOREVER);
    }
  }

  /** Reports a failure, and waits for a random time, so that clients that fail together do not retry together. */
  private void backOff(Task task, TidingsException failure, int failures, long atMost) {
    long advised = failure.retryAfter == null ? failure.advisedMillis : failure.retryAfter.toMillis();
    long limit = Math.min(LONGEST_BACKOFF_MILLIS, FIRST_BACKOFF_MILLIS << Math.min((failures - 1) / nodes.size(), 16));
    // Retry-After says nothing about the other nodes, so they are tried first.
    boolean obeys = advised > 0 && failures % nodes.size() == 0;
    pause(task, failure, Math.min(atMost, obeys ? advised + random(advised) : random(limit)));
  }

  private void pause(Task task, TidingsException failure, long delay) {
    LOG.log(Level.FINE, "{0} Retrying in {1} ms.", new Object[] {failure.getMessage(), delay});
    try {
      onRetry.accept(failure, Duration.ofMillis(delay));
    } catch (RuntimeException e) {
      LOG.log(Level.WARNING, "The onRetry function has failed.", e);
    }
    task.pause(delay);
  }

  static long random(long limit) {
    return ThreadLocalRandom.current().nextLong(limit);
  }

  /** One request to one node. */
  private final class Attempt {
    final Query query;
    final int index = currentNode.get();
    int transmissions;
    private final Task task;
    private final HttpUrl node = nodes.get(index);
    private Map<String, String> token = Collections.singletonMap("", "");
    private Map<String, String> proofs = Collections.emptyMap();

    Attempt(Query query, Task task) {
      this.query = query;
      this.task = task;
    }

    <T> T run(Reader<T> reader) {
      Request request = request();
      OkHttpClient client = http;
      boolean isStream = query.type == Query.Type.STREAM || query.type == Query.Type.CATCH_UP;
      try (Response response = isStream ? openStream(client, request) : execute(client, request)) {
        if (!response.isSuccessful()) throw refusal(response);
        if (EventStream.isStream(response)) hasReachedNode = true;
        return reader.read(response);
      } catch (IOException e) {
        dropConnectionsAfter(e);
        throw explain(e);
      } catch (JsonParseException e) {
        TidingsException failure = TidingsException.notANode(node.toString(), e);
        failure.outcome = Outcome.UNKNOWN;
        throw failure;
      } finally {
        if (closed || client != http) client.connectionPool().evictAll();
      }
    }

    /** Makes the next node the current one, unless another request has done so. */
    void failOver() {
      currentNode.compareAndSet(index, (index + 1) % nodes.size());
    }

    private Response execute(OkHttpClient client, Request request) throws IOException {
      Call call = client.newCall(request);
      task.begin(call);
      return call.execute();
    }

    /** The head of a stream is due as soon as any other answer. Only its body may be quiet for longer. */
    private Response openStream(OkHttpClient client, Request request) throws IOException {
      // With HTTP/2, the unread messages of a slow listener would use up the window of all requests on its connection.
      OkHttpClient patient =
          client.newBuilder().protocols(HTTP_1_1).readTimeout(STREAM_TIMEOUT_SECONDS, SECONDS).build();
      AsyncTimeout head = task.watchdog(REQUEST_TIMEOUT_SECONDS);
      head.enter();
      try {
        return execute(patient, request);
      } catch (IOException e) {
        throw head.exit() ? new SocketTimeoutException("timeout") : e;
      } finally {
        head.exit();
      }
    }

    /** Returns whether a new attempt can have other credentials. */
    boolean discardCredentials() {
      if (tokens != null) tokens.discard(token);
      if (grants != null) grants.discard(proofs);
      return tokens != null || !proofs.isEmpty();
    }

    private Request request() {
      HttpUrl.Builder url = node.newBuilder().addPathSegment("v1");
      for (String segment : query.path) url.addPathSegment(segment);
      query.parameters.forEach(url::addQueryParameter);
      Request.Builder request = new Request.Builder().url(url.build()).tag(Attempt.class, this);
      request.header("Accept", query.type.accept);

      if (tokens != null) token = tokens.get(TOKEN, task);
      String bearer = token.get("");
      // OkHttp checks this too, but its exception would contain the token.
      if (!isPrintable(bearer)) {
        throw new TidingsException(Kind.AUTHENTICATION, "The token has a character that no HTTP header can have.");
      }
      if (!bearer.isEmpty()) request.header("Authorization", "Bearer " + bearer);

      List<String> presented = grants == null ? Collections.emptyList() : fetchGrants(new Claims(bearer));
      JsonElement body = query.body;
      if (!presented.isEmpty() && query.path[0].equals("events")) {
        // A header has no room for many.
        body.getAsJsonObject().add("grants", Fields.array(presented));
      } else if (!presented.isEmpty()) {
        request.header("Tidings-Grant", String.join(",", presented));
      }
      if (body != null) request.post(RequestBody.create(JSON, body.toString().getBytes(UTF_8)));
      return request.build();
    }

    private List<String> fetchGrants(Claims claims) {
      List<String> topics = new ArrayList<>(query.topics);
      topics.removeIf(topic -> !claims.needsGrant(topic, query.type == Query.Type.PUBLISH));
      proofs = grants.get(topics, task);
      if (!proofs.values().stream().allMatch(Transport::isPrintable)) {
        throw new TidingsException(Kind.FORBIDDEN, "The grants function has returned something that is not a grant.");
      }
      return proofs.values().stream().filter(grant -> !grant.isEmpty()).collect(Collectors.toList());
    }

    private TidingsException refusal(Response response) throws IOException {
      // Only a consumer or a job can be gone. The other paths exist on every node.
      if (response.code() == 404 && query.path.length == 1) return TidingsException.notANode(node.toString(), null);
      String body = response.peekBody(MAX_ERROR_BYTES).string();
      TidingsException failure = TidingsException.of(response.code(), body, node.toString(), Kind.CONFLICT);
      String seconds = response.header("Retry-After", "");
      if (seconds.matches("[0-9]{1,5}")) failure.advisedMillis = Long.parseLong(seconds) * 1_000;
      return failure;
    }

    private TidingsException explain(IOException e) {
      if (transmissions > 0) {
        TidingsException failure = new TidingsException(Kind.UNAVAILABLE, "No answer from " + node + ": " + e + ".", e);
        failure.outcome = Outcome.UNKNOWN;
        return failure;
      }
      if (!isMisconfigured(e))
        return new TidingsException(Kind.UNAVAILABLE, "Cannot reach " + node + ": " + e + ".", e);
      String advice = "Check the address, and that this device trusts the node's certificate.";
      return new TidingsException(Kind.ADDRESS, "No secure connection to " + node + ": " + e + ". " + advice, e);
    }
  }

  /** A handshake also fails when the network breaks, and that is worth a retry. */
  private static boolean isMisconfigured(IOException e) {
    // Android refuses http:// with this exception, unless the app allows it.
    if (e instanceof UnknownServiceException || e instanceof SSLPeerUnverifiedException) return true;
    if (e.getCause() instanceof CertificateException) return true;
    // The server does not speak TLS. Only the text says so, and the JDK and Android each have their own.
    return e instanceof SSLException && NOT_TLS.matcher(String.valueOf(e.getMessage())).find();
  }

  private static boolean isPrintable(String text) {
    return text.chars().allMatch(c -> c >= ' ' && c <= '~');
  }

  static Fields json(Response response) throws IOException {
    MediaType type = response.body().contentType();
    if (type == null || !type.subtype().equals("json")) throw new JsonParseException("The response is not JSON.");
    return new Fields(response.body().string());
  }

  /** Runs a call in the background. Cancelling the future ends its request. */
  <T> CompletableFuture<T> submit(BiConsumer<Task, Runnable> runner, Function<Task, T> call) {
    Task task = new Task();
    CompletableFuture<T> future = new CompletableFuture<>();
    future.whenComplete((value, error) -> task.cancel());
    runner.accept(task, () -> {
      try {
        T value = call.apply(task);
        threads.pool().execute(() -> future.complete(value));
      } catch (Throwable e) {
        threads.pool().execute(() -> future.completeExceptionally(e instanceof CancellationException ? closed() : e));
      }
    });
    return future;
  }

  /**
   * Returns a copy for the application, which may cancel it. The copy completes on a thread that nothing waits for, so
   * the code that is chained to it may block.
   */
  <T> CompletableFuture<T> handOver(CompletableFuture<T> future) {
    CompletableFuture<T> copy = new CompletableFuture<>();
    Executor executor = future.isDone() ? Runnable::run : threads.pool();
    future.handleAsync(
        (value, error) -> error == null ? copy.complete(value) : copy.completeExceptionally(error), executor);
    return copy;
  }

  static TidingsException closed() {
    return new TidingsException(Kind.UNAVAILABLE, "The call was cancelled by close(). Wait for its result first.");
  }

  /** With HTTP/2, a connection that has gone silent would stay in the pool, and get the next request too. */
  void dropConnectionsAfter(IOException e) {
    if (e instanceof InterruptedIOException) dropConnections();
  }

  /** Makes the next requests open new connections. Those in use are closed when their requests end. */
  private synchronized void dropConnections() {
    ConnectionPool old = http.connectionPool();
    http = http.newBuilder().connectionPool(new ConnectionPool()).build();
    old.evictAll();
  }

  void checkConnection() {
    List<Runnable> wakeUps = threads.tasks().stream().map(Task::wakeLater).collect(Collectors.toList());
    Task timer = new Task();
    threads.start(timer, () -> {
      dropConnections();
      // On a healthy network, a request is answered meanwhile. The random part spreads devices that wake together.
      timer.sleep(500 + random(1_000));
      wakeUps.forEach(Runnable::run);
    });
  }

  void close() {
    closed = true;
    threads.close();
    // Closing a TLS connection writes to it, which Android forbids on the main thread.
    threads.pool().execute(this::dropConnections);
  }
}
