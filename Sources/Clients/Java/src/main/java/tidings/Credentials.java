package tidings;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import tidings.TidingsException.Kind;

/**
 * Keeps the application's grants, or its one token, until they are about to expire or a node refuses them. Requests
 * that need new ones at the same time share one call to the application.
 */
final class Credentials {
  /** The token is kept like the grant of a topic that cannot exist. */
  static final String TOKEN = "";
  /** Stands for the token of an anonymous client, and for a grant that is not needed. */
  static final Entry NONE = new Entry(CompletableFuture.completedFuture(null));

  private static final long TIMEOUT_MILLIS = 10_000;
  /** How long a call waits for more topics, such as those of the other rows in a list. */
  private static final long COLLECTING_MILLIS = 10;
  /** In one call. Web frameworks accept bodies of about 100 kB. */
  private static final int MAX_TOPICS = 500;
  /** With this many, the client forgets them all, and asks again for those that it needs. */
  private static final int MAX_ENTRIES = 100_000;
  private static final int CALLS_AFTER_FAILURE = 8;

  /** A token or a grant. Its fields are set when the call is done. */
  static final class Entry {
    /** Is shared by all entries of one call, and never fails. */
    final CompletableFuture<Void> call;
    /** It is empty if the application has none for the topic. */
    String value = "";
    Claims claims = new Claims("");
    private TidingsException failure;
    private long renewalTime = Long.MAX_VALUE;

    private Entry(CompletableFuture<Void> call) {
      this.call = call;
    }

    boolean isUsable() {
      return call.isDone() && failure == null;
    }

    /** Returns null, or an exception that belongs to the caller. */
    TidingsException failure() {
      return call.isDone() && failure != null ? failure.copy() : null;
    }

    Entry await(Task task) {
      task.await(call, Transport.FOREVER);
      if (failure != null) throw failure();
      return this;
    }

    /** If this device's clock is wrong, only the node can tell. */
    boolean hasExpired() {
      return renewalTime != Long.MAX_VALUE && System.currentTimeMillis() >= claims.expiry();
    }

    private boolean isStale() {
      return call.isDone() && (failure != null || System.currentTimeMillis() >= renewalTime);
    }
  }

  private static final class Call {
    final CompletableFuture<Void> done = new CompletableFuture<>();
    final Map<String, Entry> entries = new LinkedHashMap<>();
  }

  private final String name;
  /** Null if the application has no such function. */
  private final GrantProvider provider;
  private final Threads threads;
  private final Map<String, Entry> entries = new HashMap<>();
  /**
   * These calls have not begun, so more topics can join them. The first is for new topics. Topics whose last call has
   * failed are spread over the others, so that one that makes the function fail or hang is soon alone.
   */
  private final Call[] nextCalls = new Call[1 + CALLS_AFTER_FAILURE];
  /** The places in nextCalls for the next of those topics. */
  private final List<Integer> spread = new ArrayList<>();

  Credentials(String name, GrantProvider provider, Threads threads) {
    this.name = name;
    this.provider = provider;
    this.threads = threads;
  }

  /** Returns at once. If the entry's call is not done, the application is being asked. */
  synchronized Entry lookUp(String topic) {
    if (provider == null) return NONE;
    Entry known = entries.get(topic);
    if (known != null && !known.isStale()) return known;
    if (entries.size() >= MAX_ENTRIES) entries.clear();
    Call call = callAt(known == null || known.failure == null ? 0 : nextPlace());
    Entry entry = call.entries.computeIfAbsent(topic, key -> new Entry(call.done));
    entries.put(topic, entry);
    return entry;
  }

  /** Forgets a refused entry, unless it is replaced already. Returns whether there is a function to ask again. */
  synchronized boolean discard(String topic, Entry refused) {
    entries.remove(topic, refused);
    return refused != NONE;
  }

  /** Returns false once an entry has been discarded or replaced. */
  synchronized boolean isCurrent(String topic, Entry entry) {
    return entry == NONE || entries.get(topic) == entry;
  }

  private int nextPlace() {
    if (spread.isEmpty()) {
      for (int place = 1; place <= CALLS_AFTER_FAILURE; place++) spread.add(place);
      Collections.shuffle(spread);
    }
    return spread.remove(spread.size() - 1);
  }

  private Call callAt(int place) {
    if (nextCalls[place] == null || nextCalls[place].entries.size() == MAX_TOPICS) {
      Call call = nextCalls[place] = new Call();
      Task task = new Task();
      threads.start(task, () -> fetch(call, place, task));
    }
    return nextCalls[place];
  }

  private synchronized List<String> seal(Call call, int place) {
    if (nextCalls[place] == call) nextCalls[place] = null;
    return new ArrayList<>(call.entries.keySet());
  }

  private void fetch(Call call, int place, Task task) {
    try {
      task.sleep(COLLECTING_MILLIS);
      Map<String, String> values = ask(seal(call, place), task);
      call.entries.forEach((topic, entry) -> accept(topic, entry, values.getOrDefault(topic, "")));
    } catch (TidingsException | CancellationException e) {
      seal(call, place);
      TidingsException failure = e instanceof TidingsException ? (TidingsException) e : Transport.closed();
      for (Entry entry : call.entries.values()) entry.failure = failure;
    }
    call.done.complete(null);
  }

  /** No request can carry a grant that is not printable, so the node refuses its topic like one without a grant. */
  private static void accept(String topic, Entry entry, String value) {
    // OkHttp checks this too, but its exception would contain the token.
    if (value.chars().allMatch(c -> c >= ' ' && c <= '~')) {
      entry.value = value;
      entry.claims = new Claims(value);
      entry.renewalTime = entry.claims.renewalTime(System.currentTimeMillis());
    } else if (topic.equals(TOKEN)) {
      entry.failure =
          new TidingsException(Kind.AUTHENTICATION, "The token has a character that no HTTP header can have.");
    }
  }

  /** Calls the application on yet another thread, so that a call that hangs stops nothing for good. */
  private Map<String, String> ask(List<String> topics, Task task) {
    CompletableFuture<Map<String, String>> answer = new CompletableFuture<>();
    Future<?> thread = threads.pool().submit(() -> {
      try {
        Map<String, String> values = new HashMap<>();
        provider.fetchGrants(topics).forEach((topic, value) -> values.put(topic, value == null ? "" : value.trim()));
        answer.complete(values);
      } catch (Throwable e) {
        answer.completeExceptionally(new CompletionException(e));
      }
    });
    try {
      if (task.await(answer, TIMEOUT_MILLIS)) return answer.join();
      throw new TidingsException(Kind.UNAVAILABLE, "The " + name + " function has not returned within 10 s.");
    } catch (CompletionException e) {
      Kind kind = e.getCause() instanceof SignedOutException ? Kind.AUTHENTICATION : Kind.UNAVAILABLE;
      throw new TidingsException(kind, "The " + name + " function has failed: " + e.getCause() + ".", e.getCause());
    } finally {
      if (!answer.isDone()) thread.cancel(true);
    }
  }
}
