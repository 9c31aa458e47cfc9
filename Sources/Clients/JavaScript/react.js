// React hooks for the Tidings client. Each hook subscribes in an effect and undoes this in its cleanup, so StrictMode can run it twice.

import { useCallback, useEffect, useMemo, useRef, useState } from "react";

const KEEP = 1_000; // events that useSubscription returns by default
const NO_EVENTS = { events: [], ended: false };
const NO_MEMBERS = { members: [], count: 0 };
const NO_HISTORY = { events: [], hasOlder: false, isLoading: false, loadOlder: async () => {} };
const NO_RUN = { text: "", pieces: [], state: "running" };

/** If `token` or `grants` fails, the client tries again and tells its own `onError`, so that is no error of a hook. */
const ifRefused = (handler) => (error) => error.name !== "UnavailableError" && handler(error);

/**
 * Runs `start(update, signal)` for a client and a target, and returns the state that it builds. The state belongs to one start, so that no render
 * shows that of an earlier topic or user.
 */
function useLive(client, target, initial, start) {
  const [attempt, setAttempt] = useState(0);
  const key = useMemo(() => ({}), [client, JSON.stringify(target), attempt]);
  const [live, setLive] = useState(null);
  useEffect(() => {
    if (!client || !target) return undefined;
    const control = new AbortController();
    let state = initial;
    const update = (change) => {
      if (control.signal.aborted) return;
      state = { ...state, ...(typeof change === "function" ? change(state) : change) };
      setLive({ key, state });
    };
    start(update, control.signal);
    return () => control.abort();
  }, [key]);
  const retry = useCallback(() => setAttempt((count) => count + 1), []);
  return { ...(live?.key === key ? live.state : initial), retry };
}

export function useSubscription(client, filters, options = {}) {
  const { cursor, since, last, retained } = options;
  // A new callback must not start a new subscription.
  const latest = useRef(options);
  useEffect(() => void (latest.current = options));
  return useLive(client, filters && [filters, cursor, since, last, retained], NO_EVENTS, (update, signal) => {
    client.subscribe(
      filters,
      (event) => {
        const { keep = KEEP, onEvent } = latest.current;
        if (keep > 0) update(({ events }) => ({ events: [...events, event].slice(-keep) }));
        onEvent?.(event);
      },
      {
        cursor,
        since,
        last,
        retained,
        signal,
        onGap: (gap) => latest.current.onGap?.(gap),
        onClose: (_, { ended }) => update({ ended }),
        onError: ifRefused((error) => update({ error })),
      },
    );
  });
}

export function useLoaded(client, filters, options) {
  const latest = useRef(options);
  useEffect(() => void (latest.current = options));
  return useLive(client, filters && [filters, options.key], {}, (update, signal) => {
    client.subscribe(filters, (event) => update(({ data }) => ({ data: latest.current.apply(data, event) })), {
      signal,
      load: async ({ now }) => {
        const { data, cursor } = await latest.current.load({ now, signal });
        update({ data, error: undefined });
        return cursor;
      },
      onError: (error) => update({ error }),
    });
  });
}

/** The notices stay in the list, because a page that is on its way can still have their messages. */
function withoutRemoved(events) {
  const removed = new Set(
    events.flatMap(({ type, properties }) => (type === "tidings.removed" && properties?.removed) || []),
  );
  return events.filter(({ position }) => !removed.has(position));
}

export function useHistory(client, topic, { pageSize = 50 } = {}) {
  return useLive(client, topic && [topic, pageSize], NO_HISTORY, (update, signal) => {
    let oldest = null; // the position of the first event
    let loading = null;
    // Each page ends exactly before the oldest event, so it fits whatever arrives meanwhile.
    const load = async (count) => {
      const before = oldest;
      update({ isLoading: true });
      try {
        // One more event says whether there are older ones.
        const found = await client.history(topic, { before, limit: count + 1, signal });
        if (oldest !== before) return;
        const page = found.length > count ? found.slice(1) : found;
        oldest = page[0]?.position ?? before;
        update(({ events }) => ({
          events: withoutRemoved([...page, ...events]),
          hasOlder: found.length > count,
          loadError: undefined,
        }));
      } catch (loadError) {
        update({ hasOlder: loadError.name !== "PositionGoneError", loadError });
      } finally {
        update({ isLoading: false });
      }
    };
    const loadOnce = (count) => (loading ??= load(count).finally(() => (loading = null)));
    update({ loadOlder: async () => void (oldest && (await loadOnce(pageSize))) });
    client.subscribe(
      topic,
      (event) => {
        update(({ events }) => ({ events: withoutRemoved([...events, event]) }));
        if (oldest || !event.position) return;
        oldest = event.position;
        loadOnce(0);
      },
      {
        last: pageSize,
        signal,
        // The list must have no hole, and what was before a gap is gone.
        onGap: () => {
          oldest = null;
          update({ events: [], hasOlder: false });
        },
        onError: ifRefused((error) => update({ error })),
      },
    );
  });
}

// A client watches a topic only once, so components share the room. Its users are `{update, enter}`.
const usersOfRoom = new WeakMap();

export function usePresence(client, topic, { enter = false } = {}) {
  return useLive(client, topic && [topic, enter], NO_MEMBERS, (update, signal) => {
    const list = (room) => ({ members: [...room.members.values()], count: room.count });
    let room = client.rooms.get(topic);
    if (!usersOfRoom.has(room)) {
      const tellAll = (change) => usersOfRoom.get(room).forEach((user) => user.update(change));
      room = client.presence(topic, () => tellAll(list(room)), {
        enter,
        onError: ifRefused((error) => tellAll({ ...NO_MEMBERS, error })),
      });
      usersOfRoom.set(room, new Set());
    } else {
      if (enter && !room.isEntered) room.enter();
      update(list(room));
    }
    const users = usersOfRoom.get(room);
    const user = { update, enter };
    users.add(user);
    signal.addEventListener("abort", () => {
      users.delete(user);
      // React runs all cleanups and effects together. If one of them needs the room again, other clients should see no leave.
      queueMicrotask(() => {
        if (users.size === 0) room.close();
        else if (room.isEntered && ![...users].some((other) => other.enter)) room.leave();
      });
    });
  });
}

export function useRun(client, topic, { timeout, startWithin } = {}) {
  const run = useLive(
    client,
    topic && [topic, String(timeout), String(startWithin)],
    NO_RUN,
    async (update, signal) => {
      try {
        for await (const each of client.readRun(topic, { timeout, startWithin, signal })) update(each);
      } catch (error) {
        update({ state: "failed", reason: error.message, error });
      }
    },
  );
  const stop = useCallback(async () => void (topic && (await client?.stop(topic))), [client, topic]);
  return { ...run, stop };
}
