package tidings;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import tidings.EventStream.Event;
import tidings.Filter.State;
import tidings.Filters.Remedy;
import tidings.Inbox.Item;
import tidings.TidingsException.Kind;

/**
 * Fills the inbox of a {@link Subscription} from one stream after another, while filters come and go. Its lock guards
 * the filters and the inbox.
 */
final class Feed {
  private static final int MAX_FILTERS = 1_024;
  /** For this time, a full inbox keeps its connection although the listener takes nothing. */
  private static final long STALL_MILLIS = 2_000;

  /**
   * One request. The kept filters catch up first. Then the node sends the start of the added ones, which is held back
   * until it is complete. So a stream can break anywhere, and nothing must be undone.
   */
  private final class Plan {
    final List<Filter> kept = new ArrayList<>();
    final List<Filter> added = new ArrayList<>();
    final String from = cursor;
    /** The inbox is full, so the kept filters are not in the request. */
    final boolean isAlone = isStalled;
    boolean addsFilters;
    /** The stream has a filter that the application has removed. */
    boolean isOutdated;
    Proof proof;

    final List<TidingsException> refusals = new ArrayList<>();
    /** All refusals have arrived. */
    boolean isAccepted;
    /** Null unless events are held back. */
    List<Item> held;
    long heldBytes;

    List<Filter> all() {
      List<Filter> all = new ArrayList<>(kept);
      all.addAll(added);
      return all;
    }

    boolean withdraw(Filter filter) {
      return kept.remove(filter) || added.remove(filter);
    }
  }

  final Task task = new Task();
  final Connection connection;
  final Inbox inbox;
  final Filters filters;
  final CompletableFuture<String> started = new CompletableFuture<>();
  private final Transport transport;
  private final Gson gson;
  private final Runnable onItem;
  private final Start start;
  private final String consumer;
  private final boolean newest;
  private final boolean deletions;
  private final boolean skipsRefused;

  private Plan plan;
  /** Of the kept filters, after the last event in the inbox. */
  private String cursor;
  /** While a filter is set aside, this stays behind: a subscription from the cursor would lose that one's messages. */
  private String visibleCursor;
  /** Orders the joining and the setting aside of filters. */
  private int clock;
  /** The filters that have joined until this time have their start at or before the cursor. */
  private int cursorAt;
  /** The application adds and removes filters, so the subscription outlives them. */
  private boolean isOpenEnded;
  /** The inbox was full, and is not empty yet. */
  private boolean isStalled;
  private boolean areTopicsClosed;
  private Throwable endedWith;
  /** Ends the wait for room in the inbox. */
  private volatile boolean hasNews;

  Feed(TidingsClient client, Collection<String> names, SubscribeOptions options, Runnable onItem) {
    transport = client.transport;
    gson = client.gson;
    this.onItem = onItem;
    start = options.start;
    consumer = options.consumer;
    newest = options.newest;
    deletions = options.deletions;
    skipsRefused = options.skipsRefused;
    cursor = visibleCursor = options.cursor;
    isOpenEnded = names.isEmpty();
    connection = new Connection(transport, task, onItem);
    inbox = new Inbox(consumer == null ? cursor : null);
    filters = new Filters(transport, this, this::reconsider, this::lose);
    for (String name : names) {
      Filter filter = filters.create(Objects.requireNonNull(name, "filter"));
      filter.isInitial = true;
      boolean isAdded = cursor != null && consumer == null && options.added.contains(name);
      filter.state = isAdded ? State.WAITING : State.KEPT;
    }
  }

  /** Starts the thread. Its last act is to pass the reason of the end to the function. */
  synchronized void begin(Consumer<Throwable> onEnd) {
    filters.prepare(filters.select(filter -> !filter.isKept()), null);
    if (isOpenEnded) connection.enter(ConnectionState.LIVE);
    checkStarted();
    transport.threads.start(task, () -> {
      try {
        if (consumer != null) createConsumer();
        while (true) follow();
      } catch (CancellationException e) {
        finish(Transport.closed());
      } catch (Throwable e) {
        finish(e);
      }
      onEnd.accept(endedWith);
    });
  }

  /** Ends the streams. Only the first reason counts. */
  synchronized void finish(Throwable reason) {
    if (endedWith != null) return;
    endedWith = reason;
    task.cancel();
    started.completeExceptionally(reason);
    for (Filter filter : filters.select(each -> true)) {
      filter.joined.completeExceptionally(reason);
      filter.state = State.GONE;
    }
    connection.enter(ConnectionState.CLOSED);
  }

  /** Gets the filter's grant while the present stream runs, and gives up after the client's time for a call. */
  synchronized Filter add(String name, Start from) {
    if (consumer != null) throw invalid("The filters of a consumer cannot change. Use a consumer with another name.");
    if (endedWith != null) throw invalid("The subscription has ended. Subscribe again.");
    if (!from.suitsAddedFilter()) throw invalid("The start of an added filter must be latest, last or retained.");
    isOpenEnded = true;
    if (filters.find(name) != null) return filters.find(name);
    if (filters.size() >= MAX_FILTERS) {
      throw invalid("A subscription can have " + MAX_FILTERS + " filters. Remove one, or use a wildcard.");
    }
    Filter filter = filters.create(name);
    filter.start = from;
    filters.prepare(Collections.singletonList(filter), null);
    Future<?> timer = transport.threads.schedule(transport.deadline() - Transport.now(), () -> giveUp(filter));
    filter.joined.whenComplete((joinedAt, error) -> timer.cancel(false));
    return filter;
  }

  private static TidingsException invalid(String message) {
    return new TidingsException(Kind.INVALID_REQUEST, message);
  }

  private synchronized void giveUp(Filter filter) {
    if (filter.joined.isDone()) return;
    TidingsException cause = filter.lastFailure == null ? connection.lastFailure() : filter.lastFailure;
    if (cause == null) cause = new TidingsException(Kind.UNAVAILABLE, "'" + filter.name + "' has not started.");
    lose(filter, transport.reasonToGiveUp(cause, Integer.MAX_VALUE, Transport.now()));
  }

  /** The application no longer waits for a filter. One that has started meanwhile is removed too. */
  synchronized void cancel(Filter filter) {
    if (filter.state != State.GONE) leave(filter);
  }

  /** Removes a filter at the application's request, with its messages in the inbox. The filter can be null. */
  synchronized void leave(Filter filter) {
    isOpenEnded = true;
    if (filter == null) return;
    filter.joined.cancel(false);
    remove(filter);
    inbox.narrowTo(filters.select(Filter::hasJoined));
    noteRoom();
  }

  /** Is called with the lock when the inbox has become smaller. */
  void noteRoom() {
    if (isStalled && inbox.isEmpty()) reconsider();
    hasNews = true;
    task.signal();
  }

  /** Gives up a filter for good. */
  private void lose(Filter filter, TidingsException cause) {
    if (filter.state == State.GONE) return;
    TidingsException failure = cause.copy();
    failure.topics = new String[] {filter.name};
    if (!filter.hasJoined() && !filter.isInitial) {
      filter.joined.completeExceptionally(failure);
    } else if (isOpenEnded || skipsRefused && filters.size() > 1) {
      Item item = new Item();
      item.refusal = failure;
      inbox.put(item.at(visibleCursor));
      onItem.run();
      filter.joined.completeExceptionally(failure);
    } else {
      finish(failure);
    }
    remove(filter);
  }

  private void remove(Filter filter) {
    filters.remove(filter);
    areTopicsClosed = false;
    if (plan != null && plan.withdraw(filter)) plan.isOutdated = true;
    checkStarted();
    reconsider();
  }

  /** Makes filters a part of the cursor. */
  private void keep(List<Filter> joining, String at) {
    clock++;
    for (Filter filter : joining) {
      filter.state = State.KEPT;
      if (!filter.hasJoined()) filter.joinedAt = clock;
      filter.joined.complete(at);
    }
    checkStarted();
  }

  /** Lets the other filters go on without this one, which can later continue at the cursor. */
  private void setAside(Filter filter, String at) {
    boolean wasKept = filter.isKept();
    keep(Collections.singletonList(filter), at);
    filter.state = State.READY;
    filter.start = Start.after(at);
    // The cursor of a kept filter is before the filters that have joined while the inbox was full.
    filter.asideAt = wasKept ? Math.max(cursorAt, filter.joinedAt) : clock;
  }

  private void checkStarted() {
    if (!started.isDone() && !filters.any(filter -> filter.isInitial && !filter.hasJoined())) started.complete(cursor);
  }

  private void moveTo(String next) {
    cursor = next;
    if (!filters.any(Filter::isSetAside)) visibleCursor = next;
  }

  /**
   * Ends a stream that no longer has the right filters. One that is adding filters finishes that first, or frequent
   * calls of add would keep each other from succeeding.
   */
  private void reconsider() {
    hasNews = true;
    task.signal();
    if (plan == null || plan.added.isEmpty() && (plan.isOutdated || plan.isAlone || !nextAdded().isEmpty()))
      task.wake();
  }

  /** Returns the first filter that is ready, and all others with the same start. */
  private List<Filter> nextAdded() {
    // A request has only one start, and the filters of subscribe still need theirs.
    if (cursor == null && filters.any(Filter::isKept)) return Collections.emptyList();
    List<Filter> ready = filters.select(isStalled ? Filter::isAwaited : Filter::isReady);
    if (ready.isEmpty()) return ready;
    Start first = ready.get(0).start;
    ready.removeIf(filter -> !filter.start.isSameAs(first));
    return ready;
  }

  /** The stream of a consumer does not say when the consumer has its place. The response to a poll does. */
  private void createConsumer() {
    List<String> topics = Filter.names(selectAll());
    JsonObject body = new JsonObject();
    body.add("topics", Fields.array(topics));
    body.addProperty("limit", 1);
    addConsumer(body);
    if (newest) body.addProperty("newest", true);
    if (cursor == null) start.addTo(body);
    if (cursor != null) body.addProperty("cursor", cursor);
    Query poll = new Query(Query.Type.CALL, topics, "events").posting(body);
    transport.new Retries(task, Transport.FOREVER).send(() -> poll, Transport::json);
    synchronized (this) {
      cursor = visibleCursor = null;
    }
  }

  synchronized List<Filter> selectAll() {
    return filters.select(filter -> true);
  }

  private void addConsumer(JsonObject body) {
    body.addProperty("consumer", consumer);
    body.addProperty("ack", "explicit");
  }

  private void follow() {
    try {
      connection.follow(this::makePlan, new Connection.Handler() {
        @Override
        public void begin() {
          if (consumer != null) acceptConsumer();
        }

        @Override
        public boolean handle(Event event) {
          return receive(event) && awaitRoom();
        }

        @Override
        public void onAllClosed() {
          closeTopics();
        }

        @Override
        public boolean hasProgressed() {
          return hasMoved();
        }
      });
    } catch (TidingsException e) {
      TidingsException repeat = handleFailure(e);
      if (repeat != null && repeat.getKind() == Kind.UNAVAILABLE) connection.backOff(repeat);
    }
  }

  private synchronized Query makePlan() {
    isStalled = isStalled ? !inbox.isEmpty() : inbox.isFull() && filters.any(Filter::isAwaited);
    plan = new Plan();
    plan.added.addAll(nextAdded());
    if (isStalled) {
      connection.enter(ConnectionState.CATCHING_UP);
    } else if (filters.any(Filter::isKept)) {
      plan.kept.addAll(filters.select(Filter::isKept));
    } else if (!plan.added.isEmpty() && plan.added.get(0).isSetAside()) {
      // Without other filters, theirs can be the subscription's cursor.
      keep(plan.added, null);
      moveTo(plan.added.get(0).start.value.getAsString());
      cursorAt = plan.added.get(0).asideAt;
      plan.kept.addAll(plan.added);
      plan.added.clear();
      areTopicsClosed = false;
    }
    if (plan.added.isEmpty() && (plan.kept.isEmpty() || areTopicsClosed)) {
      plan = null;
      boolean isMissing = filters.any(filter -> filter.isSetAside() || filter.isInitial && !filter.isKept());
      if (!isStalled) connection.enter(isMissing ? ConnectionState.CONNECTING : ConnectionState.LIVE);
      throw new Connection.IdleException();
    }
    areTopicsClosed = false;
    plan.addsFilters = !plan.added.isEmpty();

    Plan own = plan;
    List<Filter> all = plan.all();
    List<String> topics = Filter.names(all);
    boolean canSetAside = consumer == null && (cursor != null || plan.addsFilters);
    Query query = connection.query(body(topics), topics,
        call
        -> own.proof = canSetAside ? filters.prove(all, call) : transport.prove(topics, call),
        deletions ? new String[] {"stale"} : new String[0]);
    query.addsFilters = plan.added.stream().anyMatch(filter -> !filter.isInitial);
    return query;
  }

  private JsonObject body(List<String> topics) {
    JsonObject body = new JsonObject();
    body.add("topics", Fields.array(topics));
    if (newest) body.addProperty("newest", true);
    if (consumer == null) body.addProperty("skipRefused", true);
    if (cursor != null && !plan.kept.isEmpty()) body.addProperty("cursor", cursor);
    if (plan.addsFilters) {
      body.add("added", Fields.array(Filter.names(plan.added)));
      if (!plan.added.get(0).start.isSameAs(Start.latest())) plan.added.get(0).start.addTo(body);
    } else if (cursor == null && consumer != null) {
      // Once there is a cursor, it replaces the consumer, which would begin at its last acknowledgement again.
      addConsumer(body);
    } else if (cursor == null) {
      start.addTo(body);
      // A stream that breaks before its first cursor sends all retained messages again.
      plan.held = new ArrayList<>();
    }
    return body;
  }

  private synchronized boolean hasMoved() {
    return !Objects.equals(cursor, plan.from);
  }

  /** The stream of a consumer may stay silent. */
  private synchronized void acceptConsumer() {
    keep(plan.kept, null);
  }

  private synchronized void closeTopics() {
    filters.accept(plan.kept, plan.proof);
    keep(plan.kept, cursor);
    areTopicsClosed = true;
    if (!isOpenEnded && plan.kept.size() == filters.size()) {
      finish(new TidingsException(Kind.TOPIC_CLOSED, "The subscription has ended with its topics."));
    }
  }

  /** Returns why the request must be repeated, or null. */
  private synchronized TidingsException handleFailure(TidingsException failure) {
    if (!failure.refusals().isEmpty()) return applyRefusals(failure.refusals());
    if (plan.addsFilters && (failure.getKind() == Kind.LIMIT || failure.getKind() == Kind.INVALID_REQUEST)) {
      // The kept filters have worked without the added ones.
      List<Filter> returning = new ArrayList<>();
      for (Filter filter : new ArrayList<>(plan.added)) {
        if (filter.isSetAside() && failure.getKind() == Kind.LIMIT) {
          returning.add(filter);
        } else {
          lose(filter, failure);
        }
      }
      filters.prepare(returning, failure);
    } else {
      finish(failure);
    }
    return null;
  }

  /** Decides about each filter that a node has left out. Returns why the request must be repeated, or null. */
  private TidingsException applyRefusals(List<TidingsException> refusals) {
    List<Filter> atOnce = new ArrayList<>();
    List<Filter> later = new ArrayList<>();
    TidingsException delay = null;
    TidingsException repeat = null;
    for (TidingsException refusal : refusals) {
      Filter filter = filters.find(refusal.topics[0]);
      if (filter == null || !plan.withdraw(filter)) continue;
      Remedy remedy = filters.judge(filter, refusal, plan.proof);
      if (remedy == Remedy.NONE) {
        lose(filter, refusal);
      } else if (filter.isKept() && (cursor == null || remedy == Remedy.RENEW && !filter.hasJoined())) {
        // The filters of subscribe begin together, and a refusal is the result of that call.
        if (repeat == null || remedy == Remedy.BACK_OFF) repeat = refusal;
      } else if (filter.state != State.GONE) {
        if (filter.isKept()) setAside(filter, cursor);
        (remedy == Remedy.BACK_OFF ? later : atOnce).add(filter);
        if (remedy == Remedy.BACK_OFF) delay = refusal;
      }
    }
    filters.prepare(atOnce, null);
    filters.prepare(later, delay);
    return repeat;
  }

  /** Returns false if the listener takes nothing from a full inbox, or may be waiting for an added filter. */
  private boolean awaitRoom() {
    long deadline = Transport.now() + STALL_MILLIS;
    while (!task.isWoken()) {
      synchronized (this) {
        boolean isStarting = plan.held != null && plan.added.stream().noneMatch(Filter::isSetAside);
        if (isStarting || plan.isAlone || !inbox.isFull()) return true;
        isStalled = Transport.now() >= deadline || filters.any(Filter::isAwaited);
        if (isStalled) return false;
        hasNews = false;
      }
      task.waitUntil(() -> hasNews || task.isWoken(), deadline - Transport.now());
    }
    return false;
  }

  private boolean receive(Event event) {
    Item item = interpret(event);
    synchronized (this) {
      if (event.type.equals("tidings.refused")) {
        plan.refusals.add(TidingsException.ofRefusal(event.fields()));
        return true;
      }
      if (task.isWoken() || !plan.isAccepted && !accept() || task.isWoken()) return false;
      if (event.type.equals("tidings.starting")) {
        plan.held = new ArrayList<>();
      } else if (event.type.equals("tidings.checkpoint")) {
        passCheckpoint(event.fields().string("addedCursor"));
      } else if (event.type.equals("tidings.started")) {
        completeAdded(event.fields().string("cursor"));
      } else if (plan.held != null && (plan.addsFilters || event.id == null)) {
        return item == null || hold(item);
      } else if (plan.held != null) {
        completeStart(item, event.id);
      } else if (!plan.isAlone) {
        deliver(item, event.id);
      }
      if (event.type.equals("tidings.closed") && !deletions
          && !filters.any(filter -> Claims.hasWildcard(filter.name))) {
        connection.expectEnd();
      }
      return true;
    }
  }

  /** Is called at the first event after the refusals. Returns whether the stream may continue. */
  private boolean accept() {
    plan.isAccepted = true;
    TidingsException repeat = applyRefusals(plan.refusals);
    filters.accept(plan.all(), plan.proof);
    if (repeat != null && repeat.getKind() == Kind.UNAVAILABLE) throw repeat;
    if (repeat != null || endedWith != null) return false;
    if (cursor != null) keep(plan.kept, cursor);
    reconsider();
    return true;
  }

  private void deliver(Item item, String id) {
    if (id != null) moveTo(id);
    if (item != null && (!plan.isOutdated || item.narrowTo(plan.kept))) {
      inbox.put(item.at(visibleCursor));
      onItem.run();
    } else {
      inbox.advance(visibleCursor);
    }
  }

  /** The first cursor has arrived, after the retained messages. */
  private void completeStart(Item item, String id) {
    plan.held.forEach(inbox::put);
    plan.held = null;
    deliver(item, id);
    keep(plan.kept, id);
    onItem.run();
    reconsider();
  }

  /** Keeps a part of a start. If that of added filters is too large, the filter with the most bytes fails. */
  private boolean hold(Item item) {
    plan.held.add(item);
    if (item.message != null) plan.heldBytes += item.message.cost();
    if (plan.heldBytes <= StateOptions.MAX_STATE_BYTES) return true;
    if (!plan.isOutdated) {
      Filter largest =
          Collections.max(plan.addsFilters ? plan.added : plan.all(), Comparator.comparingLong(this::heldBytes));
      lose(largest, LiveState.tooLarge(largest.name, StateOptions.MAX_STATE_BYTES));
    }
    return false;
  }

  private long heldBytes(Filter filter) {
    return plan.held.stream()
        .filter(item -> item.message != null && Claims.matches(filter.name, item.message.getTopic()))
        .mapToLong(item -> item.message.cost())
        .sum();
  }

  /** Delivers what has arrived of the start of the added filters. */
  private void deliverHeld() {
    // A filter that was set aside must not repeat what an overlapping filter has delivered meanwhile.
    int asideAt = plan.added.stream().mapToInt(filter -> filter.asideAt).max().orElse(0);
    List<Filter> overlapping = filters.select(filter -> filter.isKept() && filter.joinedAt <= asideAt);
    for (Item item : plan.held == null ? Collections.<Item>emptyList() : plan.held) {
      boolean isRepeat = item.message != null && Filter.anyMatches(overlapping, item.message.getTopic());
      if (item.narrowTo(plan.added) && !isRepeat) inbox.put(item.at(visibleCursor));
    }
    plan.held = new ArrayList<>();
    plan.heldBytes = 0;
  }

  /** Delivers a part of what returning filters have missed. A later request continues after that part. */
  private void passCheckpoint(String next) {
    deliverHeld();
    for (Filter filter : plan.added) filter.start = Start.after(next);
    onItem.run();
  }

  /** Delivers the rest of the start of the added filters. The new cursor counts only after its last item. */
  private void completeAdded(String next) {
    deliverHeld();
    if (plan.isAlone) {
      for (Filter filter : plan.added) setAside(filter, next);
    } else {
      // The cursor moves first, because a caller that waits for the filters may read it.
      for (Filter filter : plan.added) filter.state = State.KEPT;
      deliver(null, next);
      keep(plan.added, next);
      cursorAt = clock;
    }
    plan.kept.addAll(plan.added);
    plan.added.clear();
    plan.held = null;
    onItem.run();
    reconsider();
  }

  /** Returns null for an event that the listener does not see. */
  private Item interpret(Event event) {
    if (event.data == null || event.type.equals("tidings.closed")) return null;
    Item item = new Item();
    item.size = event.data.length();
    if (event.isUnexplainedGap()) {
      item.gap = new Gap(event.fields().string("reason"), event.fields().strings("topics"));
      return item;
    }
    if (event.type.equals("tidings.stale")) {
      item.gap = new Gap("stale", event.fields().strings("topics"));
      // The deletion of a filter without wildcards always comes as an event.
      return item.gap.topics.stream().anyMatch(Claims::hasWildcard) ? item : null;
    }
    Fields fields = event.message();
    if (fields == null) return null;
    item.message = new Message(fields, null, gson);
    return item;
  }
}
