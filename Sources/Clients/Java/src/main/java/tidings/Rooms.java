package tidings;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.stream.Collectors;
import tidings.EventStream.Event;
import tidings.Filter.State;
import tidings.Filters.Remedy;
import tidings.TidingsException.Kind;

/**
 * Lets all presence rooms of a client share one stream, so that one sign of life serves them all. Only a member with
 * another name or other data needs another stream. The lock of this object guards all streams.
 */
final class Rooms {
  /** Of one stream. */
  private static final int MAX_TOPICS = 256;

  private final TidingsClient client;
  private final List<Stream> streams = new ArrayList<>();

  Rooms(TidingsClient client) {
    this.client = client;
  }

  synchronized void add(Room room) {
    Stream stream = streams.stream().filter(each -> each.suits(room)).findFirst().orElse(null);
    if (stream == null) {
      stream = new Stream();
      streams.add(stream);
      client.transport.threads.start(stream.task, stream::run);
    }
    stream.add(room);
  }

  synchronized void remove(Room room) {
    for (Stream stream : new ArrayList<>(streams)) stream.remove(room);
  }

  private final class Stream implements Connection.Handler {
    final Task task = new Task();
    private final Connection connection = new Connection(client.transport, task, null);
    private final Filters filters = new Filters(client.transport, Rooms.this, this::reconsider, this::lose);
    private final List<Room> rooms = new ArrayList<>();
    private final Map<String, Presence> lists = new HashMap<>();

    // These describe the present request.
    private final List<Filter> requested = new ArrayList<>();
    private final List<TidingsException> refusals = new ArrayList<>();
    private Proof proof;
    private boolean isAccepted;
    private boolean isOutdated;

    boolean suits(Room room) {
      boolean isSameMember = room.member == null || member() == null || member().equals(room.member);
      return isSameMember && (filters.size() < MAX_TOPICS || filters.find(room.topic) != null);
    }

    private JsonObject member() {
      return rooms.stream().filter(room -> room.member != null).map(room -> room.member).findFirst().orElse(null);
    }

    private List<Room> roomsOf(String topic) {
      return rooms.stream().filter(room -> room.topic.equals(topic)).collect(Collectors.toList());
    }

    private boolean enters(String topic) {
      return rooms.stream().anyMatch(room -> room.member != null && room.topic.equals(topic));
    }

    void add(Room room) {
      boolean hasEntered = enters(room.topic);
      rooms.add(room);
      if (lists.containsKey(room.topic)) room.update(lists.get(room.topic));
      if (filters.find(room.topic) == null) {
        filters.prepare(Collections.singletonList(filters.create(room.topic)), null);
      } else if (room.member != null && !hasEntered) {
        isOutdated = true;
        reconsider();
      }
    }

    void remove(Room room) {
      if (!rooms.remove(room)) return;
      boolean isLast = roomsOf(room.topic).isEmpty();
      isOutdated |= isLast || room.member != null && !enters(room.topic);
      if (isLast) forget(filters.find(room.topic));
      reconsider();
    }

    private void forget(Filter filter) {
      filters.remove(filter);
      lists.remove(filter.name);
      requested.remove(filter);
      if (rooms.isEmpty()) {
        streams.remove(this);
        task.cancel();
      }
    }

    private void lose(Filter filter, TidingsException failure) {
      List<Room> affected = roomsOf(filter.name);
      rooms.removeAll(affected);
      for (Room room : affected) room.fail(failure);
      forget(filter);
    }

    /** A request that is under way finishes first, so that rooms which are entered in a loop share the next one. */
    private void reconsider() {
      if ((isAccepted || requested.isEmpty()) && (isOutdated || filters.any(Filter::isReady))) task.wake();
    }

    void run() {
      try {
        while (true) {
          try {
            connection.follow(this::query, this);
          } catch (TidingsException e) {
            handleFailure(e);
          }
        }
      } catch (CancellationException e) {
        synchronized (Rooms.this) {
          for (Room room : new ArrayList<>(rooms)) room.close();
        }
      } catch (RuntimeException | Error e) { // For example from an interceptor of the application.
        synchronized (Rooms.this) {
          TidingsException failure = new TidingsException(Kind.INVALID_REQUEST, "The HTTP client has failed: " + e, e);
          for (Filter filter : filters.select(each -> true)) lose(filter, failure);
        }
      }
    }

    private Query query() {
      synchronized (Rooms.this) {
        List<Filter> all = filters.select(Filter::isKept);
        all.addAll(filters.select(Filter::isReady));
        requested.clear();
        requested.addAll(all);
        refusals.clear();
        isAccepted = isOutdated = false;
        if (all.isEmpty()) throw new Connection.IdleException();

        List<String> topics = Filter.names(all);
        List<String> entered = topics.stream().filter(this::enters).collect(Collectors.toList());
        JsonObject body = entered.isEmpty() ? new JsonObject() : member().deepCopy();
        if (!entered.isEmpty()) body.add("enter", Fields.array(entered));
        body.add("presence", Fields.array(topics));
        body.addProperty("skipRefused", true);
        Query query = connection.query(body, topics, call -> proof = filters.prove(all, call), "ping");
        query.addsFilters = all.stream().anyMatch(Filter::isReady) && all.stream().anyMatch(Filter::isKept);
        return query;
      }
    }

    private void handleFailure(TidingsException failure) {
      synchronized (Rooms.this) {
        if (!failure.refusals().isEmpty()) {
          applyRefusals(failure.refusals());
          return;
        }
        // The rooms that have worked before are not to blame, unless they are alone in the request.
        List<Filter> blamed = requested.stream().filter(Filter::isReady).collect(Collectors.toList());
        for (Filter filter : blamed.isEmpty() ? new ArrayList<>(requested) : blamed) lose(filter, failure);
      }
    }

    private void applyRefusals(List<TidingsException> all) {
      List<Filter> atOnce = new ArrayList<>();
      List<Filter> later = new ArrayList<>();
      TidingsException delay = null;
      for (TidingsException refusal : all) {
        Filter filter = filters.find(refusal.topics[0]);
        if (!requested.remove(filter)) continue;
        Remedy remedy = filters.judge(filter, refusal, proof);
        if (remedy == Remedy.NONE) {
          lose(filter, refusal);
        } else if (remedy == Remedy.BACK_OFF) {
          later.add(filter);
          delay = refusal;
        } else {
          atOnce.add(filter);
        }
      }
      filters.prepare(atOnce, null);
      filters.prepare(later, delay);
    }

    @Override
    public boolean handle(Event event) {
      synchronized (Rooms.this) {
        if (event.type.equals("tidings.refused")) {
          refusals.add(TidingsException.ofRefusal(event.fields()));
          return true;
        }
        if (!isAccepted) {
          applyRefusals(refusals);
          filters.accept(requested, proof);
          for (Filter filter : requested) filter.state = State.KEPT;
          isAccepted = true;
          reconsider();
        }
        if (event.type.equals("tidings.presence")) receive(event.fields());
        return true;
      }
    }

    private void receive(Fields notice) {
      String topic = notice.string("topic");
      if (filters.find(topic) == null) return;
      if (notice.has("code")) {
        for (Room room : roomsOf(topic)) room.fail(TidingsException.ofNotice(notice));
        return;
      }
      lists.put(topic, new Presence(lists.get(topic), notice, client.gson));
      for (Room room : roomsOf(topic)) room.update(lists.get(topic));
    }

    @Override
    public boolean hasProgressed() {
      return false; // Every stream brings the lists, also one that breaks right after them.
    }
  }
}
