package tidings;

import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Deque;
import java.util.List;
import java.util.stream.Collectors;

/** Holds what a subscription has received until its listener takes it. The subscription's lock guards it. */
final class Inbox {
  /** With this much, the subscription stops reading. The node's log keeps the rest. */
  private static final int MAX_ITEMS = 1_000;
  private static final long MAX_BYTES = 4 << 20;

  /** A message, a gap, or the loss of a filter. */
  static final class Item {
    Message message;
    Gap gap;
    TidingsException refusal;
    int size;
    /** Of the subscription, once the listener has returned from this item. */
    String cursor;

    Item at(String next) {
      cursor = next;
      if (message != null) message.cursor = next;
      if (gap != null) gap.cursor = next;
      return this;
    }

    /** Leaves only these filters in a gap, and returns whether the item concerns any of them. */
    boolean narrowTo(Collection<Filter> filters) {
      if (message != null) return Filter.anyMatches(filters, message.getTopic());
      if (gap == null) return true;
      List<String> names = Filter.names(filters);
      gap.topics = gap.topics.stream().filter(names::contains).collect(Collectors.toList());
      return !gap.topics.isEmpty();
    }

    void passTo(SubscriptionListener listener) throws Exception {
      if (message != null) listener.onMessage(message);
      if (gap != null) listener.onGap(gap);
      if (refusal != null) listener.onRefused(refusal.topics[0], refusal);
    }
  }

  private Deque<Item> items = new ArrayDeque<>();
  private long bytes;
  /** The listener has this item at the moment. */
  private Item taken;
  private volatile String cursor;

  Inbox(String cursor) {
    this.cursor = cursor;
  }

  /** Any thread may call this. */
  String cursor() {
    return cursor;
  }

  boolean isFull() {
    return items.size() >= MAX_ITEMS || bytes >= MAX_BYTES;
  }

  boolean isEmpty() {
    return items.isEmpty();
  }

  void put(Item item) {
    items.add(item);
    bytes += item.size;
  }

  /** Moves the cursor that follows everything in the inbox. */
  void advance(String next) {
    Item last = items.isEmpty() ? taken : items.getLast();
    if (last == null) {
      cursor = next;
    } else {
      last.cursor = next;
    }
  }

  /** Returns null if the inbox is empty. */
  Item take() {
    taken = items.poll();
    if (taken != null) bytes -= taken.size;
    return taken;
  }

  /** The listener has returned from the item that was taken last. */
  void confirm() {
    cursor = taken.cursor;
    taken = null;
  }

  /** Discards what concerns none of these filters, as if the listener had taken it. */
  void narrowTo(Collection<Filter> filters) {
    Deque<Item> all = items;
    clear();
    for (Item item : all) {
      if (item.narrowTo(filters)) {
        put(item);
      } else {
        advance(item.cursor);
      }
    }
  }

  /** The cursor stays before the discarded items. */
  void clear() {
    items = new ArrayDeque<>();
    bytes = 0;
  }
}
