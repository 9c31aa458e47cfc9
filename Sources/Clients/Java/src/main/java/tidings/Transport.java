package tidings;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.google.gson.JsonParseException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.net.UnknownServiceException;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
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
  /** After this time, the other filters of a stream continue without the one whose grant is missing. */
  private static final long MAX_GRANT_WAIT_MILLIS = 1_000;
  private static final long MAX_ERROR_BYTES = 1 << 20;
  private static final Pattern NOT_TLS = Pattern.compile("nrecognized SSL|parse TLS packet|WRONG_VERSION_NUMBER");
  private static final List<Protocol> HTTP_1_1 = Collections.singletonList(Protocol.HTTP_1_1);
  private static final MediaType JSON = MediaType.parse("application/json");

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
    GrantProvider asGrant = topics -> Collections.singletonMap(Credentials.TOKEN, provider.fetchToken());
    tokens = new Credentials("token", provider == null ? null : asGrant, threads);
    grants = new Credentials("grants", options.grants, threads);
    retryFor = options.retryFor;
    onRetry = options.onRetry;
    OkHttpClient.Builder builder = options.http == null ? new OkHttpClient.Builder() : options.http.newBuilder();
    builder.connectionPool(new ConnectionPool()).cache(null).followRedirects(false);
    builder.callTimeout(0, MILLISECONDS).readTimeout(REQUEST_TIMEOUT_SECONDS, SECONDS);
    builder.addNetworkInterceptor(chain -> {
      Attempt attempt = chain.request().tag(Attempt.class);
      if (attempt != null && ++attempt.transmissions > 1 && attempt.query.type == Query.Type.PUBLISH) {
        // OkHttp repeats a request by itself if an old connection breaks, which would repeat unstored messages too.
        throw new ProtocolException("the connection broke");
      }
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

  /** Waits for the token, and for the grants to read those topics that the token does not allow. */
  Proof prove(Collection<String> topics, Task task) {
    Proof proof = new Proof(token().await(task));
    proof.grants.putAll(grantsFor(topics, proof.token));
    for (Credentials.Entry grant : proof.grants.values()) grant.await(task);
    return proof;
  }

  /** Like {@link #prove}, but leaves out the grants that fail or take too long. */
  Proof proveInTime(Collection<String> topics, Task task) {
    Proof proof = new Proof(token().await(task));
    proof.grants.putAll(grantsFor(topics, proof.token));
    long deadline = now() + MAX_GRANT_WAIT_MILLIS;
    for (Credentials.Entry grant : proof.grants.values()) task.await(grant.call, deadline - now());
    proof.grants.values().removeIf(grant -> !grant.isUsable());
    return proof;
  }

  /** Returns at once, while the application may still be fetching the token. */
  Credentials.Entry token() {
    return tokens.lookUp(Credentials.TOKEN);
  }

  boolean isCurrent(Credentials.Entry token) {
    return tokens.isCurrent(Credentials.TOKEN, token);
  }

  /** Returns at once, while the application may still be fetching the grant. */
  Credentials.Entry grantFor(String topic, Credentials.Entry token, boolean toPublish) {
    return token.claims.needsGrant(topic, toPublish) ? grants.lookUp(topic) : Credentials.NONE;
  }

  /** Like {@link #grantFor}, for reading. No call of the application's function begins before it has all the topics. */
  Map<String, Credentials.Entry> grantsFor(Collection<String> topics, Credentials.Entry token) {
    Map<String, Credentials.Entry> found = new LinkedHashMap<>();
    synchronized (grants) {
      for (String topic : topics) found.put(topic, grantFor(topic, token, false));
    }
    return found;
  }

  /** Discards credentials that a node has refused, and returns whether the next request can have others. */
  boolean renew(Proof refused) {
    boolean canRenew = tokens.discard(Credentials.TOKEN, refused.token);
    for (String topic : refused.grants.keySet()) canRenew |= grants.discard(topic, refused.grants.get(topic));
    return canRenew;
  }

  /** Once a node has answered, a wrong address is more likely a proxy that has no node at the moment. */
  boolean isMisaddressed(Set<Integer> wrongAddresses) {
    return wrongAddresses.size() == nodes.size() && !hasReachedNode;
  }

  /** Returns null if a call has time for another attempt. Each call gets at least one attempt on each node. */
  TidingsException reasonToGiveUp(TidingsException failure, int failures, long deadline) {
    long left = deadline == FOREVER ? FOREVER : deadline - now();
    if (failure.retryAfter != null && failure.retryAfter.toMillis() > left) {
      return failure.as(Kind.LIMIT, failure.getMessage());
    }
    if (left > 0 || failures < nodes.size()) return null;
    String advice = " Gave up after " + retryFor.toMillis() / 1000.0 + " s. Check the address and the cluster.";
    return failure.as(Kind.UNAVAILABLE, failure.getMessage() + advice);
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
    private Consumer<TidingsException> onFailure = failure -> {};

    Retries(Task task, long deadline) {
      this.task = task;
      this.deadline = deadline;
    }

    /** Asks for the query before each attempt, because the cursor and the filters can change in between. */
    <T> T send(Supplier<Query> queries, Reader<T> reader) {
      while (true) {
        task.prepare();
        attempt = new Attempt(queries.get(), task);
        Proof proof = null;
        try {
          proof = attempt.query.prover == null ? prove(attempt.query.topics, task) : attempt.query.prover.apply(task);
          return attempt.run(proof, reader);
        } catch (TidingsException failure) {
          task.check();
          recover(failure, proof);
        }
      }
    }

    /** Prepares the next attempt, or throws if there should be none. The proof is null if the application has none. */
    private void recover(TidingsException failure, Proof proof) {
      // Each filter has its own reason.
      if (!failure.refusals().isEmpty()) throw failure;
      if (failure.isRefusal()) {
        if (!mayRenew || proof != null && !renew(proof)) throw failure;
        mayRenew = false;
        return;
      }
      if (failure.getKind() == Kind.ADDRESS) {
        wrongAddresses.add(attempt.index);
        if (isMisaddressed(wrongAddresses)) throw failure;
      } else if (failure.getKind() != Kind.UNAVAILABLE) {
        hasReachedNode = true;
        throw failure;
      }
      if (attempt.query.addsFilters && failure.status == 429 && ++refusalsAtLimit > RETRIES_AT_LIMIT) {
        throw failure.as(Kind.LIMIT, failure.getMessage());
      }
      mayRenew = true;
      if (!task.isWoken()) {
        attempt.failOver();
        TidingsException end = reasonToGiveUp(failure, ++failures, deadline);
        if (end != null) throw end;
        onFailure.accept(failure);
        backOff(task, failure, failures, deadline == FOREVER ? FOREVER : Math.max(0, deadline - now()));
      }
      if (task.isWoken()) failures = 0;
    }
  }

  /** Opens the streams of one subscription or worker, and backs off while they break without doing any good. */
  final class Streams {
    private final Task task;
    /** Is told each failure before its backoff. */
    Consumer<TidingsException> onFailure = failure -> {};
    private Retries retries;
    private int failures;

    Streams(Task task) {
      this.task = task;
    }

    <T> T open(Supplier<Query> queries, Reader<T> reader) {
      retries = new Retries(task, FOREVER);
      retries.onFailure = onFailure;
      return retries.send(queries, reader);
    }

    void backOffAfter(TidingsException failure) {
      onFailure.accept(failure);
      backOff(task, failure, ++failures, FOREVER);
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
        onFailure.accept(end);
        return () -> pause(task, end, stream.retryMillis());
      }
      text += cause instanceof JsonParseException ? " has a malformed event. Check the proxies in front of the node."
                                                  : " has broken: " + cause + ".";
      TidingsException failure = new TidingsException(Kind.UNAVAILABLE, text, cause);
      onFailure.accept(failure);
      return () -> backOff(task, failure, ++failures, FOREVER);
    }
  }

  private void backOff(Task task, TidingsException failure, int failures, long atMost) {
    pause(task, failure, Math.min(atMost, backoffMillis(failure, failures)));
  }

  /** Returns a random time, so that clients that fail together do not retry together. */
  long backoffMillis(TidingsException failure, int failures) {
    long advised = failure.waitMillis();
    long limit = Math.min(LONGEST_BACKOFF_MILLIS, FIRST_BACKOFF_MILLIS << Math.min((failures - 1) / nodes.size(), 16));
    // Retry-After says nothing about the other nodes, so they are tried first.
    return advised > 0 && failures % nodes.size() == 0 ? advised + random(advised) : random(limit);
  }

  private void pause(Task task, TidingsException failure, long delay) {
    reportRetry(failure, delay);
    task.pause(delay);
  }

  void reportRetry(TidingsException failure, long delay) {
    try {
      onRetry.accept(failure, Duration.ofMillis(delay));
    } catch (RuntimeException e) {
      LOG.log(Level.WARNING, "The onRetry function has failed.", e);
    }
  }

  static long random(long limit) {
    return ThreadLocalRandom.current().nextLong(limit);
  }

  /** One request to one node. */
  final class Attempt {
    final Query query;
    final int index = currentNode.get();
    int transmissions;
    private final Task task;
    private final HttpUrl node = nodes.get(index);

    Attempt(Query query, Task task) {
      this.query = query;
      this.task = task;
    }

    <T> T run(Proof proof, Reader<T> reader) {
      Request request = request(proof);
      OkHttpClient client = http;
      boolean isStream = query.type == Query.Type.STREAM || query.type == Query.Type.CATCH_UP;
      try (Response response = isStream ? openStream(client, request) : execute(client, request)) {
        boolean isAbsent = query.acceptsNotFound && response.code() == 404 && hasType(response, "problem+json");
        if (!response.isSuccessful() && !isAbsent) throw refusal(response);
        if (EventStream.isStream(response)) hasReachedNode = true;
        T result = reader.read(response);
        hasReachedNode = true;
        return result;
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

    private Request request(Proof proof) {
      HttpUrl.Builder url = node.newBuilder().addPathSegment("v1");
      for (String segment : query.path) url.addPathSegment(segment);
      query.parameters.forEach(url::addQueryParameter);
      Request.Builder request = new Request.Builder().url(url.build()).tag(Attempt.class, this);
      request.header("Accept", query.type.accept);
      if (!proof.token.value.isEmpty()) request.header("Authorization", "Bearer " + proof.token.value);

      List<String> presented = proof.grantValues();
      if (!presented.isEmpty() && query.path[0].equals("events")) {
        // A header has no room for many.
        query.body.getAsJsonObject().add("grants", Fields.array(presented));
      } else if (!presented.isEmpty()) {
        request.header("Tidings-Grant", String.join(",", presented));
      }
      byte[] body = query.body == null ? query.encodedBody : query.body.toString().getBytes(UTF_8);
      return request.method(query.method, body == null ? null : RequestBody.create(JSON, body)).build();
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

  static Fields json(Response response) throws IOException {
    if (!hasType(response, "json")) throw new JsonParseException("The response is not JSON.");
    return new Fields(response.body().string());
  }

  private static boolean hasType(Response response, String subtype) {
    MediaType type = response.body().contentType();
    return type != null && type.subtype().equals(subtype);
  }

  /** Sends one query in the background, and retries it until the client's time for a call is over. */
  <T> CompletableFuture<T> call(Query query, Reader<T> reader) {
    threads.checkOpen();
    long deadline = deadline();
    return submit(threads::enqueue, task -> new Retries(task, deadline).send(() -> query, reader));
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
    return new TidingsException(Kind.UNAVAILABLE, "The client was closed during the call. Wait for the result first.");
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

  void checkConnection(Runnable alsoWake) {
    List<Runnable> wakeUps = threads.tasks().stream().map(Task::wakeLater).collect(Collectors.toList());
    Task timer = new Task();
    threads.start(timer, () -> {
      dropConnections();
      // On a healthy network, a request is answered meanwhile. The random part spreads devices that wake together.
      timer.sleep(500 + random(1_000));
      wakeUps.forEach(Runnable::run);
      alsoWake.run();
    });
  }

  void close() {
    closed = true;
    threads.close();
    // Closing a TLS connection writes to it, which Android forbids on the main thread.
    threads.pool().execute(this::dropConnections);
  }
}
