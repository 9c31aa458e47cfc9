package tidings;

import static java.util.Objects.requireNonNull;

import com.google.gson.JsonObject;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import org.jetbrains.annotations.NotNull;
import org.jetbrains.annotations.Nullable;
import tidings.Dispatcher.Callback;
import tidings.TidingsException.Kind;

/**
 * Gives each message to its listener once and in order, through any number of disconnects, until you close it. It has
 * one connection, however many filters it has. All methods are thread-safe, and none blocks.
 */
public final class Subscription implements AutoCloseable {
  private final Transport transport;
  private final SubscriptionListener listener;
  private final String consumer;
  private final Dispatcher dispatcher;
  private final Feed feed;

  // The feed's lock guards these.
  /** Follows the items of the inbox. */
  private Callback lastCall;
  private boolean isEnding;
  private boolean hasEnded;

  Subscription(
      TidingsClient client, Collection<String> filters, SubscribeOptions options, SubscriptionListener listener) {
    if (options.consumer != null && (options.skipsRefused || filters.isEmpty())) {
      throw new IllegalArgumentException("The filters of a consumer are fixed. Pass all of them, and skip none.");
    }
    transport = client.transport;
    this.listener = listener;
    consumer = options.consumer;
    dispatcher = new Dispatcher(client, this::callListener, this::close);
    feed = new Feed(client, filters, options, dispatcher::signal);
  }

  void begin() {
    feed.begin(reason -> {
      boolean isNormal =
          reason instanceof TidingsException && ((TidingsException) reason).getKind() == Kind.TOPIC_CLOSED;
      if (transport.threads.isClosed()) {
        close();
      } else {
        endAfterInbox(isNormal ? listener::onClosed : () -> listener.onError(reason));
      }
    });
  }

  /**
   * Returns a future that completes when the subscription has started: it misses nothing that is published afterwards.
   * While no node can be reached, the future waits. Its value is the cursor for {@link TidingsClient#historyUpTo}.
   */
  @NotNull
  public CompletableFuture<String> started() {
    return transport.handOver(feed.started);
  }

  /**
   * Returns the cursor after the last message from which the listener has returned, or null if there is none yet. To
   * continue later, store it together with {@link #getFilters()}. Inside the listener, store {@link
   * Message#getCursor()}.
   */
  @Nullable
  public String getCursor() {
    return feed.inbox.cursor();
  }

  /** Returns the filters. An added filter appears once it has started. */
  @NotNull
  public Set<String> getFilters() {
    synchronized (feed) {
      return Collections.unmodifiableSet(
          new LinkedHashSet<>(Filter.names(feed.filters.select(filter -> filter.isKept() || filter.hasJoined()))));
    }
  }

  /** Returns whether messages arrive as they are published. See {@link SubscriptionListener#onConnectionState}. */
  @NotNull
  public ConnectionState getConnectionState() {
    return feed.connection.state();
  }

  /** Adds a filter that starts with new messages. See {@link #add(String, Start)}. */
  @NotNull
  public CompletableFuture<String> add(@NotNull String filter) {
    return add(filter, Start.latest());
  }

  /**
   * Adds a filter, for example to join a room. The other filters miss no stored message, but the subscription
   * reconnects, which can lose unstored ones. Calls that overlap and have the same start share a request.
   *
   * <p>Once you have called add or remove, the subscription continues when its topics are closed, and when the user
   * loses a filter. That loss goes to {@link SubscriptionListener#onRefused}.
   *
   * @param start {@link Start#latest()}, {@link Start#last} or {@link Start#retained()}
   * @return the cursor at which the filter's new messages begin, for {@link TidingsClient#historyUpTo}. If the future
   *     fails, the subscription is as it was before. Cancelling the future removes the filter
   */
  @NotNull
  public CompletableFuture<String> add(@NotNull String filter, @NotNull Start start) {
    CompletableFuture<String> result = new CompletableFuture<>();
    try {
      Filter added = feed.add(requireNonNull(filter, "filter"), start);
      result.whenComplete((cursor, error) -> {
        if (result.isCancelled()) feed.cancel(added);
      });
      added.joined.whenCompleteAsync(
          (cursor, error) -> settle(result, filter, cursor, error), transport.threads.pool());
    } catch (TidingsException e) {
      settle(result, filter, null, e);
    }
    return result;
  }

  private static void settle(CompletableFuture<String> result, String filter, String cursor, Throwable error) {
    if (error == null) {
      result.complete(cursor);
      return;
    }
    // One dependent is the subscription's own.
    if (!(error instanceof CancellationException) && result.getNumberOfDependents() <= 1) {
      Transport.LOG.warning("Cannot add the filter '" + filter + "': " + error);
    }
    result.completeExceptionally(error);
  }

  /**
   * Removes a filter at once, with its messages that the listener has not got yet. If the filter is still being added,
   * that future is cancelled. Without any filter, the subscription has no connection.
   *
   * @throws IllegalStateException for a consumer
   */
  public void remove(@NotNull String filter) {
    if (consumer != null) throw new IllegalStateException("The filters of a consumer are fixed.");
    synchronized (feed) {
      feed.leave(feed.filters.find(filter));
    }
  }

  /**
   * Acknowledges this message and all earlier ones, so that the consumer does not deliver them again.
   *
   * @throws IllegalStateException if the subscription has no {@linkplain SubscribeOptions#consumer consumer}
   */
  @NotNull
  public CompletableFuture<Void> acknowledge(@NotNull Message message) {
    if (consumer == null) throw new IllegalStateException("Only a subscription with a consumer can acknowledge.");
    if (message.getCursor() == null) return CompletableFuture.completedFuture(null);
    JsonObject body = new JsonObject();
    body.addProperty("cursor", message.getCursor());
    Query query =
        new Query(Query.Type.CALL, Filter.names(feed.selectAll()), "consumers", consumer, "ack").posting(body);
    return transport.call(query, response -> {
      Transport.json(response).required("cursor");
      return null;
    });
  }

  /** Ends the subscription. A call of the listener that is running finishes, and no message follows. */
  @Override
  public void close() {
    endNow(Transport.closed(), listener::onClosed);
  }

  private void endNow(Throwable reason, Callback call) {
    synchronized (feed) {
      feed.finish(reason);
      feed.inbox.clear();
      if (!isEnding) lastCall = call;
      isEnding = true;
    }
    dispatcher.signal();
  }

  private void endAfterInbox(Callback call) {
    synchronized (feed) {
      if (lastCall == null) lastCall = call;
    }
    dispatcher.signal();
  }

  /** Makes the next call of the listener, and returns whether there was one. */
  private boolean callListener() {
    ConnectionState state;
    Inbox.Item item;
    Callback last = null;
    synchronized (feed) {
      if (hasEnded) return false;
      if (transport.threads.isClosed() && !isEnding) close();
      state = feed.connection.takeChange();
      item = state == null ? feed.inbox.take() : null;
      if (item != null) feed.noteRoom();
      if (state == null && item == null) {
        last = lastCall;
        hasEnded = last != null;
        if (last == null) return false;
      }
    }
    if (last != null) {
      Dispatcher.invokeAndLog(last);
      return true;
    }
    Throwable error =
        Dispatcher.invoke(item == null ? () -> listener.onConnectionState(state) : () -> item.passTo(listener));
    if (error != null) {
      endNow(error, () -> listener.onError(error));
    } else if (item != null) {
      synchronized (feed) {
        feed.inbox.confirm();
      }
    }
    return true;
  }
}
