package tidings;

import java.util.Collection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;

/**
 * One stay in a room, from the call that adds it to the call that removes it. A filter that has joined, and is not
 * kept, is set aside. Its start is then the cursor at which it has stopped.
 */
final class Filter {
  enum State {
    /** For its grant, or for the end of a backoff. */
    WAITING,
    /** To join with the next request. */
    READY,
    /** The stream's cursor is for this filter. */
    KEPT,
    GONE
  }

  final String name;
  /** Has the cursor at which the filter has joined. */
  final CompletableFuture<String> joined = new CompletableFuture<>();
  State state = State.WAITING;
  Start start = Start.latest();
  /** It is an argument of subscribe, and not of add. */
  boolean isInitial;
  /** On the subscription's clock, or 0. */
  int joinedAt;
  int asideAt;

  /** The last one that the application has returned, or null. */
  Credentials.Entry grant;
  /** A node has refused the filter once, and has not accepted it since. */
  boolean isRenewed;
  int failures;
  TidingsException lastFailure;

  Filter(String name) {
    this.name = name;
  }

  boolean isKept() {
    return state == State.KEPT;
  }

  boolean isReady() {
    return state == State.READY;
  }

  boolean hasJoined() {
    return joinedAt > 0;
  }

  boolean isSetAside() {
    return hasJoined() && !isKept();
  }

  /** The application may be waiting for it, instead of taking messages. */
  boolean isAwaited() {
    return isReady() && !hasJoined();
  }

  static List<String> names(Collection<Filter> filters) {
    return filters.stream().map(filter -> filter.name).collect(Collectors.toList());
  }

  static boolean anyMatches(Collection<Filter> filters, String topic) {
    return filters.stream().anyMatch(filter -> Claims.matches(filter.name, topic));
  }
}
