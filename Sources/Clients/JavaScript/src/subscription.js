// A subscription as the application sees it: its filters, its handlers, its `load` and its stored cursor.

import { resumableCursor, Stay } from "./branch.js";
import { Cursor, parsePosition } from "./core/cursor.js";
import { hasWildcard, matches, maximumFiltersPerRequest } from "./core/filters.js";
import { closedType } from "./core/reader.js";
import { callHandler, copyOf, InvalidRequestError, RefusedError, UnavailableError } from "./errors.js";
import {
  abortError,
  backoff,
  callApplication,
  longestBackoff,
  onAbort,
  pause,
  reasonOf,
  Scope,
  throwIfAborted,
} from "./time.js";

const defaultLoadTimeout = 30_000;
/** The type of the notice that a database has lost transactions of a topic. */
const revertedType = "tidings.reverted";

/** @implements {Public.Subscription} */
export class Subscription {
  /** By filter. */
  stays = new Map();
  isRefused = false;
  /** Whether its filters come and go, so that it does not end with the last one. */
  isOpenEnded;
  /** Whether it waits for a slow loop. */
  isPaused = false;
  /** The latest notice that a topic is closed. */
  closing = null;
  lifetime = new Scope();
  #registry;
  #handler;
  #wildcardStays = new Set();
  #unstarted; // the first stays, until `onStart` is called
  #shared = new WeakSet(); // the notices and unstored messages that one of several branches has handed over
  #loading = null; // the scope of the latest `load`
  #loads = { attempt: -1, at: 0 };
  #isSavePlanned = false;
  #hasStorageFailed = false;

  /** @param {Public.SubscribeOptions & {onLive?(): void, onStale?(): void, onSetAside?(): void, onRetry?(error: Error): void}} options */
  constructor(registry, filters, handler, options) {
    this.#registry = registry;
    this.#handler = handler;
    this.options = options;
    const cursor = this.#withStorage((storage) => storage.getItem(options.storage)) || options.cursor;
    const added = new Set(cursor && cursor === options.cursor ? [options.added ?? []].flat() : []);
    const start = cursor ? { cursor } : startOf(options);
    for (const filter of filters) this.#createStay(filter, added.has(filter) ? {} : start);
    this.isOpenEnded = filters.length === 0;
    this.#unstarted = new Set(this.stays.values());
    if (filters.length === 0) queueMicrotask(() => this.#reportStart());
  }

  get filters() {
    return this.startedStays.map(({ filter }) => filter);
  }

  /** With several branches, it is the oldest of their cursors, so a stored cursor can repeat messages but loses none. */
  get cursor() {
    const stays = this.startedStays;
    const open = stays.filter(({ isClosed }) => !isClosed);
    const owners = new Set((open.length > 0 ? open : stays).map((stay) => stay.branch ?? stay.start));
    const cursors = [...owners].map((owner) => (owner.reader ? owner.cursor : resumableCursor(owner)));
    if (cursors.length === 0 || cursors.includes(null)) return null;
    if (cursors.every((cursor) => cursor === cursors[0])) return cursors[0];
    // After a restore, only a cursor of the earlier cluster brings the gap.
    const parsed = cursors.map((cursor) => new Cursor(cursor));
    const { cluster } = parsed.find((each) => each.cluster !== this.#registry.dispatcher.cluster) ?? parsed[0];
    return String(Cursor.smallest(parsed.filter((each) => each.cluster === cluster)));
  }

  get ended() {
    return this.isRefused || (!this.isOpenEnded && [...this.stays.values()].every(({ isClosed }) => isClosed));
  }

  /**
   * @param {Public.AddOptions} options
   * @returns {Promise<string>}
   */
  async add(filter, options = {}) {
    throwIfAborted(options.signal);
    if (this.lifetime.hasEnded) throw new InvalidRequestError({ detail: "The subscription has ended." });
    this.isOpenEnded = true;
    const stay = this.stays.get(filter) ?? this.#beginAdding(filter, startOf(options));
    if (stay.began || stay.isClosed) return stay.branch?.cursor ?? stay.start.cursor;
    const detach = onAbort(options.signal, () => this.drop(stay, reasonOf(options.signal)));
    return (stay.outcome ?? this.#awaitStart(stay)).promise.finally(detach);
  }

  remove(filter) {
    this.isOpenEnded = true;
    const stay = this.stays.get(filter);
    if (!stay) return;
    stay.isRemoved = true;
    this.drop(stay, abortError(`'${filter}' was removed.`));
  }

  unsubscribe() {
    this.#registry.removeSubscription(this);
  }

  // -- For the registry and the branches

  /** All but those whose `add` has no result yet. */
  get startedStays() {
    return [...this.stays.values()].filter(({ isPending }) => !isPending);
  }

  get hasStarted() {
    return this.#unstarted === null;
  }

  /** Whether it must hear of deletions, also in closed topics. */
  get keepsState() {
    return Boolean(this.options.deletions);
  }

  staysFor(topic) {
    const stays = this.stays.has(topic) ? [this.stays.get(topic)] : [];
    for (const stay of this.#wildcardStays) if (matches(stay.filter, topic)) stays.push(stay);
    return stays;
  }

  /** Takes a filter out. If a call of `add` waits for it, that call fails with `error`. */
  drop(stay, error) {
    if (this.stays.get(stay.filter) !== stay) return;
    this.stays.delete(stay.filter);
    this.#wildcardStays.delete(stay);
    this.#registry.removeStay(stay);
    stay.outcome?.reject(error);
    if (this.#unstarted?.delete(stay) && this.#unstarted.size === 0) queueMicrotask(() => this.#reportStart());
  }

  /** A node has refused these stays for good. `errors` has the error of each. */
  lose(errors) {
    for (const [stay, error] of errors) if (stay.isPending) this.drop(stay, error);
    const lost = [...errors.keys()].filter(({ isPending }) => !isPending);
    if (lost.length === 0) return;
    const [error, topics] = [errors.get(lost[0]), lost.map(({ filter }) => filter)];
    const isLast = [...this.stays.values()].every((stay) => errors.has(stay) || stay.isClosed);
    if (isLast && !this.isOpenEnded) return this.endRefused(error, topics);
    for (const stay of lost) this.drop(stay, error);
    this.#registry.report(copyOf(error, { topics }), this);
  }

  endRefused(error, topics = this.filters) {
    this.unsubscribe();
    this.isRefused = true;
    this.#registry.report(copyOf(error, { topics }), this);
  }

  /** Calls `load` until it has returned a cursor, and returns that. `now(signal)` returns the present cursor. */
  async load(now) {
    const { load, loadTimeout = defaultLoadTimeout } = this.options;
    const call = async (callSignal) => checkedCursor(await load({ now: () => now(callSignal), signal: callSignal }));
    this.#loading?.end();
    this.#loading = new Scope(this.lifetime.signal);
    const { signal } = this.#loading;
    // A gap right after each load would otherwise cause an endless row of requests.
    if (Date.now() - this.#loads.at > longestBackoff) this.#loads.attempt = -1;
    for (;;) {
      // Handlers run only after `subscribe` has returned.
      await (this.#loads.attempt >= 0 ? pause(backoff(this.#loads.attempt), signal) : null);
      if (signal.aborted) return null;
      this.#loads.attempt += 1;
      try {
        const cursor = await callApplication("load", call, loadTimeout, signal);
        this.#loads.at = Date.now();
        return signal.aborted ? null : cursor;
      } catch (error) {
        if (signal.aborted) return null;
        if (error.cause instanceof RefusedError) this.endRefused(error.cause);
        else this.#registry.report(error, this);
      }
    }
  }

  /** The handler runs at once: the same packet can have messages, and they would move the cursor. */
  noteStart(stays, cursor) {
    for (const stay of stays) {
      stay.outcome?.resolve(cursor);
      Object.assign(stay, { outcome: null, isPending: false });
      this.#unstarted?.delete(stay);
    }
    if (this.#unstarted?.size === 0) this.#reportStart();
  }

  noteLive(branch) {
    for (const stay of branch.remaining) stay.refusals = 0;
    this.options.onLive?.();
  }

  receive(event, branch) {
    const stays = this.staysFor(event.topic);
    const own = stays.filter((stay) => stay.branch === branch);
    if (own.length === 0) return;
    const isRepeat = own.length < stays.length && own.every(({ began }) => began) && this.#isRepeat(event, stays, own);
    if (event.type === closedType) {
      this.closing = event;
      if (!this.keepsState) this.#close(event.topic, branch, { isRepeat });
      else if (!isRepeat) callHandler(this.options.onClose, event.topic, this);
    } else if (event.type === revertedType && this.options.load) {
      this.#registry.reload(this);
    } else if (!isRepeat) {
      callHandler(this.#handler, event, this);
    }
  }

  receiveGap(gap, branch) {
    const stays = branch.remaining.filter(({ filter }) => gap.topics?.includes(filter) ?? true);
    // A node cannot tell from a cursor that it has not made itself whether its reader has come after the restore.
    const cluster = gap.reason === "restored" && new Cursor(gap.to).cluster;
    if (stays.every(({ firstCluster }) => firstCluster === cluster)) return;
    // The gap may be one of a reader that is further behind on the same stream. A read from its own cursor decides.
    if (branch.reader.isAtGap && stays.every((stay) => stay.beganAfter(gap.from)))
      return this.#registry.restart(branch);
    callHandler(this.options.onGap, { ...gap, topics: stays.map(({ filter }) => filter) }, this);
    if (this.options.load) this.#registry.reload(this);
  }

  /**
   * A topic may have been deleted, and the node no longer knows its name. A filter without wildcards is that name, so
   * its deletion still comes as an event. `load` is not called: it may return the same cursor, and so never end.
   */
  receiveStale(topics, { cursor }) {
    if (this.options.onStale) return this.options.onStale();
    if (topics.some(hasWildcard))
      callHandler(this.options.onGap, { reason: "stale", from: cursor, to: cursor, topics }, this);
  }

  /** The node says that nothing follows on the topics of this branch. */
  closeTopics(branch) {
    for (const { filter, isClosed } of branch.remaining) if (!isClosed) this.#close(filter, branch);
    this.#registry.endBranch(branch);
  }

  /** Stores the cursor once for each frame or page, before any other code of the application runs. */
  planSave() {
    if (!this.options.storage || this.#isSavePlanned) return;
    this.#isSavePlanned = true;
    queueMicrotask(() => {
      this.#isSavePlanned = false;
      const { cursor } = this;
      if (cursor) this.#withStorage((storage) => storage.setItem(this.options.storage, cursor));
    });
  }

  #createStay(filter, start) {
    if (this.stays.has(filter)) return this.stays.get(filter);
    const stay = new Stay(this, filter, start);
    this.stays.set(filter, stay);
    if (hasWildcard(filter)) this.#wildcardStays.add(stay);
    return stay;
  }

  #beginAdding(filter, start) {
    if (typeof filter !== "string") throw new TypeError("The filter must be a string, such as 'rooms/7'.");
    if (this.stays.size >= maximumFiltersPerRequest) {
      const detail = `Cannot add '${filter}': a subscription can have ${maximumFiltersPerRequest} filters. Use another subscription.`;
      throw new InvalidRequestError({ detail });
    }
    const stay = this.#createStay(filter, start);
    stay.isPending = true;
    this.#registry.addStay(stay);
    return stay;
  }

  #awaitStart(stay) {
    const scope = new Scope(this.lifetime.signal);
    const outcome = {};
    const promise = new Promise((resolve, reject) => Object.assign(outcome, { resolve, reject }));
    outcome.promise = promise.finally(() => scope.release());
    if (stay.isPending)
      scope.after(this.#registry.retryFor, () => this.drop(stay, this.#registry.lateError(stay.filter)));
    onAbort(scope.signal, () => outcome.reject(abortError("The subscription has ended.")));
    stay.outcome = outcome;
    return outcome;
  }

  #reportStart() {
    if (!this.#unstarted || this.lifetime.hasEnded) return;
    this.#unstarted = null;
    callHandler(this.options.onStart, this);
  }

  /** Filters of several branches match this message. The branch that gets it first hands it over. */
  #isRepeat(event, stays, own) {
    if (event.stored === false || event.type === closedType) return this.#wasShared(event);
    const position = parsePosition(event.position);
    return stays.some((stay) => !own.includes(stay) && stay.hasPassed(this.#registry.dispatcher.cluster, position));
  }

  #wasShared(item) {
    const wasShared = this.#shared.has(item);
    this.#shared.add(item);
    return wasShared;
  }

  /** No message follows on this topic. A branch ends with its last topic, and most subscriptions do too. */
  #close(topic, branch, { isRepeat = false } = {}) {
    const stay = this.stays.get(topic);
    if (stay?.branch === branch) stay.isClosed = true;
    if (branch.remaining.every(({ isClosed }) => isClosed)) {
      const stays = branch.remaining;
      this.#registry.endBranch(branch);
      if (this.ended) this.unsubscribe();
      // The notice can be a part of the start, and the reader stops with it.
      else this.noteStart(stays, branch.cursor);
    }
    if (!isRepeat) callHandler(this.options.onClose, topic, this);
  }

  /** A storage that is missing, forbidden or full is reported once, and ends nothing. */
  #withStorage(use) {
    if (!this.options.storage) return undefined;
    try {
      if (!globalThis.localStorage) throw new Error("this platform has none");
      return use(globalThis.localStorage);
    } catch (cause) {
      const detail = `The cursor '${this.options.storage}' cannot be kept in localStorage: ${cause.message}`;
      const error = new UnavailableError(detail, { cause });
      if (!this.#hasStorageFailed) queueMicrotask(() => this.#registry.report(error, this));
      this.#hasStorageFailed = true;
      return undefined;
    }
  }
}

/** @param {Public.Start} options */
function startOf({ retained, last, since }) {
  if (retained) return { retained };
  if (last !== undefined) return { last };
  return since ? { since } : {};
}

function checkedCursor(cursor) {
  if (typeof cursor !== "string") {
    throw new TypeError(
      "it must return a cursor, either from tidings.cursor() in SQL, or from calling now() before loading the data",
    );
  }
  new Cursor(cursor);
  return cursor;
}
