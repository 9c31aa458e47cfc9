package tidings;

import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/** The messages of one topic in the order of their calls. A topic is in at most one request at a time. */
final class TopicQueue {
  enum State {
    /** The queue is new, or the publisher has forgotten it. */
    IDLE,
    /** It is in a list of topics for the next request. */
    READY,
    SENDING,
    AWAITING_GRANT,
    /** It waits to retry a stored message. */
    BACKING_OFF,
    /** It has lost an unstored message, and has no stored one. */
    PAUSED
  }

  final String name;
  final Set<Outgoing> messages = new LinkedHashSet<>();
  /** The attempts since the last success. */
  int failures;
  private State state = State.IDLE;
  private int changes;
  private long since;

  TopicQueue(String name) {
    this.name = name;
  }

  void enter(State next) {
    state = next;
    since = System.nanoTime();
    changes++;
  }

  boolean is(State other) {
    return state == other;
  }

  boolean isHeld() {
    return state == State.BACKING_OFF || state == State.PAUSED;
  }

  /** Counts the changes of the state, so that a timer can tell that its wait is over already. */
  int changes() {
    return changes;
  }

  boolean hasWaitedLongerThan(TopicQueue other) {
    return since - other.since < 0;
  }

  Outgoing front() {
    return messages.iterator().next();
  }

  /** Returns a copy, so that the caller can remove messages. */
  List<Outgoing> all() {
    return new ArrayList<>(messages);
  }
}
