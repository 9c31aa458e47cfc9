package tidings;

import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import tidings.Filter.State;
import tidings.TidingsException.Kind;

/**
 * The filters of one stream. It gets their grants while the stream runs, so a grant that fails or hangs holds up no
 * other filter. All methods but {@link #prove} expect that the caller holds the lock.
 */
final class Filters {
  /** What a node's refusal means for a filter. */
  enum Remedy {
    /** The request had no grant for it. */
    AWAIT_GRANT,
    /** Its credentials are discarded, and new ones get one attempt. */
    RENEW,
    BACK_OFF,
    NONE
  }

  private final Transport transport;
  private final Object lock;
  private final Runnable onReady;
  private final BiConsumer<Filter, TidingsException> onLost;
  private final Map<String, Filter> byName = new LinkedHashMap<>();

  /** The two functions are called with the lock. */
  Filters(Transport transport, Object lock, Runnable onReady, BiConsumer<Filter, TidingsException> onLost) {
    this.transport = transport;
    this.lock = lock;
    this.onReady = onReady;
    this.onLost = onLost;
  }

  Filter find(String name) {
    return byName.get(name);
  }

  Filter create(String name) {
    return byName.computeIfAbsent(name, Filter::new);
  }

  void remove(Filter filter) {
    byName.remove(filter.name, filter);
    filter.state = State.GONE;
  }

  int size() {
    return byName.size();
  }

  boolean any(Predicate<Filter> condition) {
    return byName.values().stream().anyMatch(condition);
  }

  List<Filter> select(Predicate<Filter> condition) {
    return byName.values().stream().filter(condition).collect(Collectors.toList());
  }

  /** Makes filters ready as soon as they have their grants. After a failure, it backs off first. */
  void prepare(List<Filter> filters, TidingsException failure) {
    if (filters.isEmpty()) return;
    int failures = 0;
    for (Filter filter : filters) {
      filter.state = State.WAITING;
      filter.lastFailure = failure;
      if (failure != null) failures = Math.max(failures, ++filter.failures);
    }
    if (failure == null) {
      fetchToken(filters);
      return;
    }
    long delay = transport.backoffMillis(failure, failures);
    transport.threads.pool().execute(() -> transport.reportRetry(failure, delay));
    later(delay, () -> fetchToken(waiting(filters)));
  }

  private void fetchToken(List<Filter> filters) {
    if (filters.isEmpty()) return;
    Credentials.Entry token = transport.token();
    whenDone(token, filters, waiting -> fetchGrants(waiting, token));
  }

  /** The filters of each call of the application's function continue on their own. */
  private void fetchGrants(List<Filter> filters, Credentials.Entry token) {
    Map<String, Credentials.Entry> grants = transport.grantsFor(Filter.names(filters), token);
    Map<CompletableFuture<Void>, List<Filter>> calls = new LinkedHashMap<>();
    for (Filter filter : filters)
      calls.computeIfAbsent(grants.get(filter.name).call, call -> new ArrayList<>()).add(filter);
    for (List<Filter> asked : calls.values()) {
      whenDone(grants.get(asked.get(0).name), asked, waiting -> makeReady(waiting, grants));
    }
  }

  private void makeReady(List<Filter> filters, Map<String, Credentials.Entry> grants) {
    for (Filter filter : filters) {
      filter.state = State.READY;
      filter.grant = grants.get(filter.name);
      filter.lastFailure = null;
    }
    onReady.run();
  }

  private void whenDone(Credentials.Entry entry, List<Filter> filters, Consumer<List<Filter>> next) {
    entry.call.thenRun(() -> later(0, () -> proceed(entry.failure(), waiting(filters), next)));
  }

  private void proceed(TidingsException failure, List<Filter> filters, Consumer<List<Filter>> next) {
    if (filters.isEmpty()) return;
    if (failure == null) {
      next.accept(filters);
    } else if (failure.getKind() == Kind.UNAVAILABLE) {
      prepare(filters, failure);
    } else {
      for (Filter filter : filters) onLost.accept(filter, failure);
    }
  }

  /** Runs the work with the lock, unless the client is closed. One thread serves all filters. */
  private void later(long millis, Runnable work) {
    transport.threads.schedule(millis, () -> runLocked(work));
  }

  private void runLocked(Runnable work) {
    synchronized (lock) {
      if (!transport.threads.isClosed()) work.run();
    }
  }

  private static List<Filter> waiting(List<Filter> filters) {
    return filters.stream().filter(filter -> filter.state == State.WAITING).collect(Collectors.toList());
  }

  /**
   * Returns the grants that the application provides in time, or else the last ones while they are valid. The node
   * refuses a filter without one, unless a rule allows it.
   */
  Proof prove(Collection<Filter> filters, Task task) {
    Proof fetched = transport.proveInTime(Filter.names(filters), task);
    Proof proof = new Proof(fetched.token);
    synchronized (lock) {
      for (Filter filter : filters) {
        filter.grant = fetched.grants.getOrDefault(filter.name, filter.grant);
        if (filter.grant != null && !filter.grant.hasExpired()) proof.grants.put(filter.name, filter.grant);
      }
    }
    return proof;
  }

  Remedy judge(Filter filter, TidingsException refusal, Proof proof) {
    if (refusal.getKind() == Kind.UNAVAILABLE) return Remedy.BACK_OFF;
    if (!refusal.isRefusal()) return Remedy.NONE;
    if (!proof.grants.containsKey(filter.name)) return Remedy.AWAIT_GRANT;
    if (filter.isRenewed) return Remedy.NONE;
    boolean canRenew = transport.renew(proof.forTopic(filter.name));
    filter.isRenewed = true;
    filter.grant = null;
    return canRenew ? Remedy.RENEW : Remedy.NONE;
  }

  /** A node has not refused these filters. */
  void accept(Collection<Filter> filters, Proof proof) {
    for (Filter filter : filters) {
      filter.isRenewed = false;
      filter.failures = 0;
      filter.grant = proof.grants.get(filter.name);
    }
  }
}
