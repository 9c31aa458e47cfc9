package tidings;

import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Future;
import tidings.TidingsException.Kind;

/**
 * Keeps the application's grants, or its one token, until they are about to expire or a node refuses them. Requests
 * that need new ones at the same time share one call to the application.
 */
final class Credentials {
  private static final long TIMEOUT_MILLIS = 10_000;
  /** How long a call waits for more topics, such as those of the other rows in a list. */
  private static final long COLLECTING_MILLIS = 10;
  /** In one call. Web frameworks accept bodies of about 100 kB. */
  private static final int MAX_TOPICS = 500;
  /** With this many, the client forgets them all, and asks again for those that it needs. */
  private static final int MAX_ENTRIES = 100_000;

  private static final class Entry {
    /** It is empty if the application has none for the topic. */
    final CompletableFuture<String> value = new CompletableFuture<>();
    volatile long renewalTime = Long.MAX_VALUE;
  }

  private final String name;
  private final GrantProvider provider;
  private final Threads threads;
  private final Map<String, Entry> entries = new HashMap<>();
  /** The entries of the call that has not begun yet. */
  private Map<String, Entry> nextCall;

  Credentials(String name, GrantProvider provider, Threads threads) {
    this.name = name;
    this.provider = provider;
    this.threads = threads;
  }

  Map<String, String> get(Collection<String> topics, Task task) {
    Map<String, String> values = new LinkedHashMap<>();
    lookUp(topics).forEach((topic, entry) -> {
      task.await(entry.value, Long.MAX_VALUE);
      try {
        values.put(topic, entry.value.join());
      } catch (CompletionException e) {
        // Each request gets an exception of its own, because it adds its outcome.
        throw new TidingsException(Kind.UNAVAILABLE, e.getCause().getMessage(), e.getCause().getCause());
      }
    });
    return values;
  }

  /** Forgets these values, except for those that another request has replaced already. */
  synchronized void discard(Map<String, String> refused) {
    refused.forEach((topic, value) -> {
      Entry entry = entries.get(topic);
      if (entry != null && !entry.value.isCompletedExceptionally() && value.equals(entry.value.getNow(null))) {
        entries.remove(topic);
      }
    });
  }

  private synchronized Map<String, Entry> lookUp(Collection<String> topics) {
    if (entries.size() >= MAX_ENTRIES) entries.clear();
    Map<String, Entry> found = new LinkedHashMap<>();
    for (String topic : topics) {
      Entry entry = entries.get(topic);
      if (entry == null || entry.value.isCompletedExceptionally() || System.currentTimeMillis() >= entry.renewalTime) {
        entry = new Entry();
        entries.put(topic, entry);
        addToCall(topic, entry);
      }
      found.put(topic, entry);
    }
    return found;
  }

  private void addToCall(String topic, Entry entry) {
    if (nextCall == null || nextCall.size() == MAX_TOPICS) {
      Map<String, Entry> call = nextCall = new LinkedHashMap<>();
      Task task = new Task();
      threads.start(task, () -> fetch(call, task));
    }
    nextCall.put(topic, entry);
  }

  private synchronized List<String> seal(Map<String, Entry> call) {
    if (nextCall == call) nextCall = null;
    return new ArrayList<>(call.keySet());
  }

  private void fetch(Map<String, Entry> call, Task task) {
    try {
      task.sleep(COLLECTING_MILLIS);
      Map<String, String> answer = ask(seal(call), task);
      call.forEach((topic, entry) -> {
        String value = answer.getOrDefault(topic, "");
        entry.renewalTime = new Claims(value).renewalTime(System.currentTimeMillis());
        entry.value.complete(value);
      });
    } catch (TidingsException e) {
      for (Entry entry : call.values()) entry.value.completeExceptionally(e);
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
      throw new TidingsException(
          Kind.UNAVAILABLE, "The " + name + " function has failed: " + e.getCause() + ".", e.getCause());
    } finally {
      if (!answer.isDone()) thread.cancel(true);
    }
  }
}
