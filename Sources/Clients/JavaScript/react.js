// React hooks for the Tidings client. Each hook subscribes in an effect and undoes this in its cleanup, so StrictMode can run it twice.

import { useCallback, useEffect, useMemo, useRef, useState } from "react";

/**
 * What a hook returns, without what `useLive` adds.
 * @template {(...parameters: any[]) => any} Hook
 * @typedef {Omit<ReturnType<Hook>, "retry">} StateOf
 */

const defaultKeep = 1_000; // events that useSubscription returns by default
/** @type {{data?: any, error?: Public.TidingsError}} */
const noData = {};
/** @type {StateOf<typeof Hooks.useSubscription<any>>} */
const noEvents = { events: [], ended: false };
/** @type {StateOf<typeof Hooks.useLiveState<any>>} */
const noValues = { values: new Map(), isComplete: false };
/** @type {StateOf<typeof Hooks.usePresence<any>>} */
const noMembers = { members: [], count: 0 };
/** @type {StateOf<typeof Hooks.useHistory<any>>} */
const noHistory = { events: [], hasOlder: false, isLoading: false, loadOlder: async () => {} };
/** @type {Omit<StateOf<typeof Hooks.useRun>, "stop">} */
const noRun = { text: "", pieces: [], state: "running" };

/** If `token` or `grants` fails, the client tries again and tells its own `onError`, so that is no error of a hook. */
const ifRefused = (handler) => (error) => error.name !== "UnavailableError" && handler(error);

/**
 * Runs `start(update, signal)` for a client and a target, and returns the state that it builds. The state belongs to one start, so that no render
 * shows that of an earlier topic or user.
 * @template State
 * @param {State} initial
 * @param {(update: (change: Partial<State> | ((state: State) => Partial<State>)) => void, signal: AbortSignal) => void} start
 * @returns {State & Hooks.Live}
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

/**
 * Returns a reference to the latest options, because a new callback must not start a new subscription.
 * @template Options
 * @param {Options} options
 */
function useLatest(options) {
  const latest = useRef(options);
  useEffect(() => {
    latest.current = options;
  });
  return latest;
}

/** @type {typeof Hooks.useSubscription} */
export function useSubscription(client, filters, options = {}) {
  const { cursor, since, last, retained } = options;
  const latest = useLatest(options);
  return useLive(client, filters && [filters, cursor, since, last, retained], noEvents, (update, signal) => {
    client.subscribe(
      filters,
      (/** @type {Public.TidingsEvent<any>} */ event) => {
        const { keep = defaultKeep, onEvent } = latest.current;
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

/** @type {typeof Hooks.useLiveState} */
export function useLiveState(client, filter, options = {}) {
  const { maxBytes } = options;
  const latest = useLatest(options);
  return useLive(client, filter && [filter, maxBytes], noValues, (update, signal) => {
    const show = (state) => update({ values: viewOf(state.values), isComplete: state.isComplete, error: state.error });
    const decode = (data, event) => (latest.current.decode ? latest.current.decode(data, event) : data);
    client.state(filter, show, { decode, maxBytes, signal });
  });
}

/**
 * Returns the same map under a new identity, without copying it. `useMemo`, `memo` and the React Compiler compare
 * identities, and would otherwise keep showing the old values.
 */
function viewOf(map) {
  const isMethod = (name) => name !== "constructor" && typeof map[name] === "function";
  return new Proxy(map, { get: (_, name) => (isMethod(name) ? map[name].bind(map) : map[name]) });
}

/** @type {typeof Hooks.useLoaded} */
export function useLoaded(client, filters, options) {
  const latest = useLatest(options);
  return useLive(client, filters && [filters, options.key], noData, (update, signal) => {
    const apply = (event) => update(({ data }) => ({ data: latest.current.apply(data, event) }));
    client.subscribe(filters, apply, {
      signal,
      loadTimeout: options.loadTimeout,
      load: async (context) => {
        const { data, cursor } = await latest.current.load(context);
        // A call that has taken too long must not overwrite the data of the next one.
        if (!context.signal.aborted) update({ data, error: undefined });
        return cursor;
      },
      onError: (error) => update({ error }),
    });
  });
}

/** @type {typeof Hooks.useHistory} */
export function useHistory(client, topic, { pageSize = 50 } = {}) {
  return useLive(client, topic && [topic, pageSize], noHistory, (update, signal) => {
    const history = new History((options) => client.history(topic, { ...options, signal }), pageSize, update);
    update({ loadOlder: () => history.loadOlder() });
    client.subscribe(topic, (event) => history.add(event), {
      last: pageSize,
      deletions: true,
      signal,
      onGap: () => history.reload(),
      onError: ifRefused((error) => update({ error })),
    });
  });
}

/** The offsets of one topic grow, also when its shard splits. */
const offsetOf = ({ position }) => BigInt(position.split(".")[1]);

/** The events that `useHistory` shows: the newest part of one topic, without a hole. */
class History {
  #read;
  #pageSize;
  #update;
  #events = [];
  #oldest = null; // the first stored event, even if it has been removed since
  #loadingOlder = null;
  #arrivals = null; // during a reload, the events that have come since its gap
  #reloadedUpTo = -1n; // The subscription can still be behind a reload, and bring its events again.

  constructor(read, pageSize, update) {
    this.#read = read;
    this.#pageSize = pageSize;
    this.#update = update;
  }

  add(event) {
    if (this.#wasReloaded(event)) return;
    if (event.type === "tidings.deleted") return this.#empty();
    // This notice is for copies of current values, and no part of the history.
    if (event.type === "tidings.removed" && event.properties?.cleared) return;
    this.#arrivals?.push(event);
    this.#show([...this.#events, event]);
    if (this.#oldest || !event.position) return;
    this.#oldest = event;
    this.loadOlder(0);
  }

  #empty() {
    this.#oldest = null;
    this.#show([], { hasOlder: false });
    // A page that is on its way can still have the deleted messages.
    if (this.#arrivals) this.reload();
  }

  /** Each page ends exactly before the oldest event, so it fits whatever arrives meanwhile. */
  async loadOlder(count = this.#pageSize) {
    if (!this.#oldest) return;
    this.#loadingOlder ??= this.#loadBefore(this.#oldest, count).finally(() => {
      this.#loadingOlder = null;
    });
    await this.#loadingOlder;
  }

  /** After a gap, replaces the list by what is stored. It stays until then, because a gap need not mean a loss. */
  async reload() {
    const arrivals = [];
    const isLatest = () => this.#arrivals === arrivals;
    this.#arrivals = arrivals;
    // The log may be another one now, with lower offsets.
    this.#reloadedUpTo = -1n;
    while (isLatest()) {
      try {
        const { events, hasOlder } = await this.#readBackTo(this.#oldest);
        if (!isLatest()) return;
        if (events.length > 0) this.#reloadedUpTo = offsetOf(events.at(-1));
        const all = [...events, ...arrivals.filter((event) => !this.#wasReloaded(event))];
        this.#oldest = all.find(({ position }) => position) ?? null;
        this.#arrivals = null;
        this.#show(all, { hasOlder, loadError: undefined });
      } catch (loadError) {
        this.#update({ loadError });
        // The client has already waited between its attempts. It tries again until the topic is read.
        if (loadError.name !== "UnavailableError" && isLatest()) this.#arrivals = null;
      }
    }
  }

  /** Returns the stored events from the place of `oldest` on, and at least a page if there are that many. */
  async #readBackTo(oldest) {
    const isShown = (event) => oldest !== null && offsetOf(event) >= offsetOf(oldest);
    // One more event says whether there are older ones.
    const limit = Math.max(this.#pageSize, this.#events.length) + 1;
    let page = await this.#read({ limit });
    let found = page;
    while (page.length === limit && isShown(found[0])) {
      page = await this.#read({ before: found[0].position, limit }).catch((error) =>
        error.name === "PositionGoneError" ? [] : Promise.reject(error),
      );
      found = [...page, ...found];
    }
    const count = Math.max(this.#pageSize, found.filter(isShown).length);
    return { events: found.slice(-count), hasOlder: found.length > count };
  }

  async #loadBefore(oldest, count) {
    this.#update({ isLoading: true });
    try {
      const found = await this.#read({ before: oldest.position, limit: count + 1 });
      if (this.#oldest !== oldest) return;
      const page = found.length > count ? found.slice(1) : found;
      this.#oldest = page[0] ?? oldest;
      this.#show([...page, ...this.#events], { hasOlder: found.length > count, loadError: undefined });
    } catch (loadError) {
      if (this.#oldest === oldest) this.#update({ hasOlder: loadError.name !== "PositionGoneError", loadError });
    } finally {
      this.#update({ isLoading: false });
    }
  }

  #wasReloaded(event) {
    return event.position !== undefined && offsetOf(event) <= this.#reloadedUpTo;
  }

  /** The notices of removals stay in the list, because a page that is on its way can still have their messages. */
  #show(events, more = {}) {
    const removed = new Set(
      events.flatMap(({ type, properties }) => (type === "tidings.removed" && properties?.removed) || []),
    );
    this.#events = events.filter(({ position }) => !removed.has(position));
    this.#update({ events: this.#events, ...more });
  }
}

// A client watches a topic only once, so components share the room. Its users are `{update, enter}`.
const usersOfRoom = new WeakMap();

/** @type {typeof Hooks.usePresence} */
export function usePresence(client, topic, { enter = false } = {}) {
  return useLive(client, topic && [topic, enter], noMembers, (update, signal) => {
    const list = (room) => ({ members: [...room.members.values()], count: room.count });
    // The rooms of a client are not public.
    let room = /** @type {any} */ (client).rooms.get(topic);
    if (!usersOfRoom.has(room)) {
      const tellAll = (change) => usersOfRoom.get(room).forEach((user) => user.update(change));
      room = client.presence(topic, () => tellAll(list(room)), {
        enter,
        onError: ifRefused((error) => tellAll({ ...noMembers, error })),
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

/** @type {typeof Hooks.useRun} */
export function useRun(client, topic, { timeout, startWithin } = {}) {
  const run = useLive(client, topic && [topic, String(timeout), String(startWithin)], noRun, async (update, signal) => {
    try {
      for await (const each of client.readRun(topic, { timeout, startWithin, signal })) update(each);
    } catch (error) {
      update({ state: "failed", reason: error.message, error });
    }
  });
  const stop = useCallback(async () => void (topic && (await client?.stop(topic))), [client, topic]);
  return { ...run, stop };
}
