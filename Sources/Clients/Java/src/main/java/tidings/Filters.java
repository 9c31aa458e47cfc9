package tidings;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/**
 * The filters of a subscription, and its cursor. The cursor is opaque, so only the node can extend it to a new filter.
 * A filter counts as added until a request with it has returned a cursor.
 */
final class Filters {
  /** What a request asks for. Its sets never change. */
  static final class Snapshot {
    final String cursor;
    final Set<String> topics;
    final Set<String> covered;
    final Set<String> added;

    Snapshot(String cursor, Set<String> topics, Set<String> covered, Set<String> added) {
      this.cursor = cursor;
      this.topics = topics;
      this.covered = covered;
      this.added = added;
    }
  }

  /** There is no filter to ask for. */
  static final class NoneException extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  /** A change that is not in effect yet. */
  private static final class Change {
    final CompletableFuture<String> future = new CompletableFuture<>();
    final Predicate<String> keeps;
    final Set<String> adds;

    Change(Predicate<String> keeps, Collection<String> adds) {
      this.keeps = keeps;
      this.adds = new LinkedHashSet<>(adds);
    }

    Set<String> applyTo(Set<String> before) {
      Set<String> after = select(before, filter -> keeps.test(filter) || adds.contains(filter));
      after.addAll(adds);
      return after;
    }
  }

  private final Task task;
  private final List<Change> changes = new ArrayList<>();
  /** The filters before the first of the changes. */
  private Set<String> unchanged;
  /** The filters after all changes. */
  private Set<String> wanted;
  /** The filters that the cursor is for. A removed one stays until its change is in effect, because that can fail. */
  private Set<String> madeFor;
  private volatile Snapshot state;
  /** The request whose further cursors change nothing else, which saves comparing the filters for each message. */
  private Snapshot settled;
  private Throwable endedWith;

  Filters(Collection<String> topics, String cursor, Set<String> added, Task task) {
    this.task = task;
    wanted = new LinkedHashSet<>(topics);
    madeFor = cursor == null ? wanted : select(wanted, filter -> !added.contains(filter));
    update(cursor);
  }

  Snapshot snapshot() {
    return state;
  }

  boolean hasAny() {
    return !state.topics.isEmpty();
  }

  /** Removes the filters that are not to be kept, and then adds some. */
  CompletableFuture<String> change(Predicate<String> keeps, Collection<String> adds) {
    Change change = new Change(keeps, adds);
    synchronized (this) {
      if (changes.isEmpty()) unchanged = wanted;
      changes.add(change);
      Set<String> after = change.applyTo(wanted);
      if (endedWith == null && !after.equals(wanted)) {
        wanted = after;
        update(state.cursor);
        // Retained messages would come again if the first stream ended before its cursor.
        if (state.cursor != null) task.wake();
        task.signal();
      }
    }
    completeChanges();
    return change.future;
  }

  /** Takes a cursor from the stream of this request. */
  void advance(String cursor, Snapshot request) {
    synchronized (this) {
      if (request == settled) {
        state = new Snapshot(cursor, state.topics, state.covered, state.added);
        return;
      }
      madeFor = request.topics;
      update(cursor);
      settled = request;
      if (!state.topics.equals(request.topics)) task.wake();
    }
    completeChanges();
  }

  /** Removes filters. With an error, each change that asks for one of them fails, as if it had never been made. */
  void drop(Set<String> refused, TidingsException error) {
    List<Change> failed;
    synchronized (this) {
      madeFor = select(madeFor, filter -> !refused.contains(filter));
      unchanged = select(changes.isEmpty() ? wanted : unchanged, filter -> !refused.contains(filter));
      failed = takeChanges(change -> error != null && !Collections.disjoint(change.adds, refused));
      wanted = unchanged;
      for (Change change : changes) {
        change.adds.removeAll(refused);
        wanted = change.applyTo(wanted);
      }
      update(state.cursor);
    }
    for (Change change : failed) change.future.completeExceptionally(error);
    completeChanges();
  }

  synchronized void forgetCursor() {
    madeFor = wanted;
    update(null);
  }

  void end(Throwable reason) {
    synchronized (this) {
      endedWith = reason;
    }
    completeChanges();
  }

  /** Until there is a cursor, new filters wait. They would otherwise share the start, such as the earliest message. */
  private void update(String cursor) {
    settled = null;
    Set<String> covered = select(wanted, madeFor::contains);
    if (cursor == null) {
      madeFor = covered.isEmpty() ? wanted : covered;
      state = new Snapshot(null, madeFor, madeFor, Collections.emptySet());
    } else {
      state = new Snapshot(cursor, wanted, covered, select(wanted, filter -> !covered.contains(filter)));
    }
  }

  private void completeChanges() {
    List<Change> done;
    String cursor;
    Throwable error;
    synchronized (this) {
      cursor = state.cursor;
      error = endedWith;
      boolean isInEffect = wanted.isEmpty() || cursor != null && state.added.isEmpty();
      if (isInEffect) madeFor = state.covered;
      done = takeChanges(change -> isInEffect || error != null);
    }
    for (Change change : done) {
      if (error == null) {
        change.future.complete(cursor);
      } else {
        change.future.completeExceptionally(error);
      }
    }
  }

  private List<Change> takeChanges(Predicate<Change> condition) {
    List<Change> taken = changes.stream().filter(condition).collect(Collectors.toList());
    changes.removeAll(taken);
    return taken;
  }

  private static Set<String> select(Set<String> filters, Predicate<String> condition) {
    return filters.stream().filter(condition).collect(Collectors.toCollection(LinkedHashSet::new));
  }
}
