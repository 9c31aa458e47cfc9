package tidings;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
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
    Set<String> added;
    /** The filters that return if the change fails. The cursor has not passed any of their messages. */
    Set<String> removed;
  }

  private final Task task;
  private final List<Change> changes = new ArrayList<>();
  private Set<String> wanted;
  private volatile Snapshot state;
  /** The request whose further cursors change nothing else, which saves comparing the filters for each message. */
  private Snapshot settled;
  private Throwable endedWith;

  Filters(Collection<String> topics, String cursor, Set<String> added, Task task) {
    this.task = task;
    wanted = new LinkedHashSet<>(topics);
    update(cursor, cursor == null ? wanted : select(wanted, filter -> !added.contains(filter)));
  }

  Snapshot snapshot() {
    return state;
  }

  boolean hasAny() {
    return !state.topics.isEmpty();
  }

  CompletableFuture<String> change(Consumer<Set<String>> edit) {
    Change change = new Change();
    synchronized (this) {
      Set<String> before = wanted;
      Set<String> after = new LinkedHashSet<>(before);
      edit.accept(after);
      change.added = select(after, filter -> !before.contains(filter));
      change.removed = select(state.covered, filter -> !after.contains(filter));
      // A filter that this change would remove too does not return with an earlier one.
      for (Change earlier : changes) {
        Set<String> staying = new HashSet<>(earlier.removed);
        edit.accept(staying);
        earlier.removed.retainAll(staying);
      }
      changes.add(change);
      if (endedWith == null && !after.equals(before)) {
        wanted = after;
        update(state.cursor, state.covered);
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
      update(cursor, request.topics);
      settled = request;
      for (Change change : changes) change.removed.retainAll(request.topics);
      if (!state.topics.equals(request.topics)) task.wake();
    }
    completeChanges();
  }

  /** Removes filters. With an error, the changes that have added them fail, and give back what they have removed. */
  void drop(Set<String> refused, TidingsException error) {
    List<Change> failed;
    synchronized (this) {
      failed = takeChanges(change -> error != null && !Collections.disjoint(change.added, refused));
      wanted = select(wanted, filter -> !refused.contains(filter));
      Set<String> covered = new HashSet<>(state.covered);
      for (Change change : failed) {
        wanted.addAll(change.removed);
        covered.addAll(change.removed);
      }
      update(state.cursor, covered);
    }
    for (Change change : failed) change.future.completeExceptionally(error);
    completeChanges();
  }

  synchronized void forgetCursor() {
    update(null, wanted);
  }

  void end(Throwable reason) {
    synchronized (this) {
      endedWith = reason;
    }
    completeChanges();
  }

  /** Until there is a cursor, new filters wait. They would otherwise share the start, such as the earliest message. */
  private void update(String cursor, Set<String> madeFor) {
    settled = null;
    Set<String> covered = select(wanted, madeFor::contains);
    if (cursor == null) {
      Set<String> topics = covered.isEmpty() ? wanted : covered;
      state = new Snapshot(null, topics, topics, Collections.emptySet());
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
