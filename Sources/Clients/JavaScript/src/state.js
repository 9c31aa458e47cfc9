// The current values of a filter, kept equal to those of the node.

import { isDeletion } from "./core/reader.js";
import { clearedType, decodedValue, defaultMaxBytes, sizeOf } from "./encoding.js";
import { callHandler, RefusedError, tooLargeError } from "./errors.js";
import { abortError, backgroundTimer, backoff, clocks, onAbort, reasonOf, Scope } from "./time.js";

const shortestReloadPause = 250; // Notices of stale values can come in rows.
const reportInterval = 16; // one frame of a screen
const sleepCheckInterval = 5_000;
const shortestNoticedSleep = 2_000;

/** The values of one load, with all that has changed since. An entry is `{event, value, error, bytes, timer}`. */
class Table {
  entries = new Map(); // by topic
  bytes = 0;

  /** Sets or deletes an entry, and returns the earlier one. */
  replace(topic, entry) {
    const earlier = this.entries.get(topic);
    clearTimeout(earlier?.timer);
    this.bytes += (entry?.bytes ?? 0) - (earlier?.bytes ?? 0);
    if (entry) this.entries.set(topic, entry);
    else this.entries.delete(topic);
    return earlier;
  }

  stopTimers() {
    for (const { timer } of this.entries.values()) clearTimeout(timer);
  }
}

/** @implements {Public.State<any>} */
export class State {
  values = new Map();
  isComplete = false;
  error = undefined;
  #client;
  #handler;
  #options;
  #lifetime = new Scope();
  #subscription = null;
  #shown = new Table();
  #loading = null; // the table that replaces the shown one when it is complete
  #isOutdated = false; // Something has happened that no event shows.
  #failedLoads = 0; // in a row
  #unreported = null; // by topic, whether it had an entry at the last report
  #reportedAt = -Infinity;
  #waiters = [];
  #closingReason;
  #clockOffset = null; // while values with a time to live are watched

  /** @param {Public.StateOptions<any> & {onRetry?(error: Error): void}} options */
  constructor(client, filter, handler, options) {
    if (typeof filter !== "string") throw new TypeError("Pass one filter, such as 'lots/+'.");
    this.filter = filter;
    this.#client = client;
    this.#handler = handler;
    this.#options = options;
    if (!options.signal?.aborted) this.#load();
    onAbort(
      this.#lifetime.signal,
      onAbort(options.signal, () => this.#end(reasonOf(options.signal))),
    );
  }

  /** @returns {Promise<this>} */
  whenComplete() {
    if (this.#lifetime.hasEnded) return Promise.reject(this.#closingReason);
    if (this.isComplete) return Promise.resolve(this);
    return new Promise((resolve, reject) => this.#waiters.push({ resolve, reject }));
  }

  close() {
    this.#end(abortError("The state was closed."));
  }

  // -- Loading

  /** The earlier subscription ends in the same tick, so the connection stays. */
  #load() {
    const earlier = this.#subscription;
    this.#loading = new Table();
    this.#isOutdated = false;
    const subscription = this.#client.subscribe(this.filter, (event) => this.#apply(event), {
      retained: true,
      deletions: true,
      onLive: () => this.#catchUp(),
      onGap: () => this.#outdate(),
      onStale: () => this.#outdate(),
      onRetry: this.#options.onRetry,
      onSetAside: () => this.#setComplete(false),
      onError: (error) => (error instanceof RefusedError ? this.#fail(error) : this.#tell(error, { isFinal: false })),
    });
    this.#subscription = subscription;
    earlier?.unsubscribe();
    // The client can be closed. A refusal ends the subscription too, and its error follows at once.
    onAbort(subscription.lifetime.signal, () => {
      queueMicrotask(() => {
        if (this.#subscription !== subscription || this.#lifetime.hasEnded) return;
        const { isComplete: wasComplete } = this;
        this.close();
        if (wasComplete) callHandler(this.#handler, this, { changed: [], removed: [], invalid: [] });
      });
    });
  }

  /** All values have arrived, and so have the changes that were made meanwhile. */
  #catchUp() {
    if (this.#loading) {
      this.#show(this.#loading);
      this.#loading = null;
      this.#failedLoads = this.#isOutdated ? this.#failedLoads + 1 : 0;
      if (this.#isOutdated) this.#planLoad();
    }
    this.#setComplete(!this.#isOutdated);
  }

  /** A load that is under way is finished first. Otherwise a row of notices would keep all changes from the page. */
  #outdate() {
    if (this.#isOutdated) return;
    this.#isOutdated = true;
    this.#setComplete(false);
    if (!this.#loading) this.#planLoad();
  }

  #planLoad() {
    this.#lifetime.after(shortestReloadPause + backoff(this.#failedLoads), () => this.#load());
  }

  #show(table) {
    const earlier = this.#shown;
    earlier.stopTimers();
    this.#shown = table;
    for (const [topic, entry] of earlier.entries) if (!table.entries.has(topic)) this.#change(topic, entry);
    for (const [topic, entry] of table.entries) {
      const before = earlier.entries.get(topic);
      if (!before || !isSameMessage(before.event, entry.event)) this.#change(topic, before);
    }
    this.#planReport();
  }

  // -- Changes

  #apply(event) {
    const table = this.#loading ?? this.#shown;
    if (event.type === clearedType || isDeletion(event)) this.#replace(table, event.topic, null);
    else if (event.retain) this.#replace(table, event.topic, this.#entryFor(event, table));
    const { maxBytes = defaultMaxBytes } = this.#options;
    if (table.bytes > maxBytes) this.#fail(tooLargeError([this.filter], maxBytes));
  }

  #replace(table, topic, entry) {
    const earlier = table.replace(topic, entry);
    if (table === this.#shown && (earlier || entry)) this.#change(topic, earlier);
  }

  #entryFor(event, table) {
    const entry = { event, bytes: sizeOf(event) };
    try {
      entry.value = decodedValue(event, this.#options.decode);
    } catch (error) {
      entry.error = error;
    }
    if (event.ttl) this.#expireAt(clocks().awake + Number.parseInt(event.ttl, 10), table, entry);
    return entry;
  }

  #expireAt(deadline, table, entry) {
    this.#watchForSleep();
    entry.timer = backgroundTimer(deadline - clocks().awake, () => {
      if (clocks().awake < deadline) this.#expireAt(deadline, table, entry);
      else this.#replace(table, entry.event.topic, null);
    });
  }

  /** Timers stand still while a device sleeps. The time of day does not, but a user can change it. So this asks the node. */
  #watchForSleep() {
    if (this.#clockOffset !== null) return;
    const offsetOf = ({ wall, awake }) => wall - awake;
    this.#clockOffset = offsetOf(clocks());
    const timer = backgroundTimer(sleepCheckInterval, () => {
      detach();
      const slept = offsetOf(clocks()) - this.#clockOffset;
      this.#clockOffset = null;
      const entries = [...this.#shown.entries.values(), ...(this.#loading?.entries.values() ?? [])];
      if (!entries.some(({ event }) => event.ttl)) return;
      if (slept > shortestNoticedSleep) this.#outdate();
      this.#watchForSleep();
    });
    const detach = onAbort(this.#lifetime.signal, () => clearTimeout(timer));
  }

  /** The shown table has another entry for this topic than `earlier`. */
  #change(topic, earlier) {
    const value = this.#shown.entries.get(topic)?.value;
    if (value) this.values.set(topic, value);
    else this.values.delete(topic);
    this.#planReport();
    if (!this.#unreported.has(topic)) this.#unreported.set(topic, Boolean(earlier));
  }

  #setComplete(isComplete) {
    if (this.isComplete === isComplete || this.#lifetime.hasEnded) return;
    this.isComplete = isComplete;
    this.#reportNow();
    if (isComplete) for (const { resolve } of this.#waiters.splice(0)) resolve(this);
  }

  // -- Reports

  /**
   * A WebSocket hands over each message in a task of its own, so only a timer can collect a burst. The pause after a
   * report keeps a handler that draws everything from taking all the time while changes keep coming.
   */
  #planReport() {
    if (this.#unreported) return;
    const planned = new Map();
    this.#unreported = planned;
    this.#lifetime.after(Math.max(0, this.#reportedAt + reportInterval - clocks().awake), () => this.#report(planned));
  }

  /** The handler runs before the code that awaits `whenComplete`. */
  #reportNow() {
    this.#unreported ??= new Map();
    const planned = this.#unreported;
    queueMicrotask(() => this.#report(planned));
  }

  #report(planned) {
    if (this.#unreported !== planned) return;
    this.#unreported = null;
    if (this.#lifetime.hasEnded && !this.error) return;
    const changes = { changed: [], removed: [], invalid: [] };
    for (const [topic, hadEntry] of planned) {
      const { value, error } = this.#shown.entries.get(topic) ?? {};
      if (value) changes.changed.push(value);
      else if (hadEntry) changes.removed.push(topic);
      if (error) changes.invalid.push(error);
    }
    callHandler(this.#handler, this, changes);
    for (const error of changes.invalid) this.#tell(error, { isFinal: true });
    this.#reportedAt = clocks().awake;
  }

  /** The client's own handler already knows of a failure that is retried. */
  #tell(error, { isFinal }) {
    if (this.#options.onError) callHandler(this.#options.onError, error, this);
    else if (isFinal) this.#client.warn(error);
  }

  #fail(error) {
    if (this.#lifetime.hasEnded) return;
    const isAwaited = this.#waiters.length > 0;
    this.error = error;
    this.#end(error);
    this.#reportNow();
    this.#tell(error, { isFinal: !isAwaited });
  }

  #end(reason) {
    if (this.#lifetime.hasEnded) return;
    this.#closingReason = reason;
    this.#lifetime.end();
    this.isComplete = false;
    this.#subscription?.unsubscribe();
    this.#shown.stopTimers();
    this.#loading?.stopTimers();
    this.#loading = null;
    for (const { reject } of this.#waiters.splice(0)) reject(reason);
  }
}

/** After a restore, another message can have the same position. */
function isSameMessage(one, other) {
  const summary = ({ position, time, data }) => JSON.stringify([position, time, data]);
  return summary(one) === summary(other);
}
