// A subscription as the application sees it: its handlers, its `load` and its stored cursor.

import { Cursor, Snapshot } from "./core/cursor.js";
import { closedType, Reader } from "./core/reader.js";
import { callHandler, RefusedError, UnavailableError } from "./errors.js";
import { backoff, callApplication, longestBackoff, pause, Scope } from "./time.js";

const defaultLoadTimeout = 30_000;
/** The type of the notice that a database has lost transactions of a topic. */
const revertedType = "tidings.reverted";

/**
 * It has a reader while it is part of the connection. It has none while it waits for its `load` or its grants, and gets
 * a new one after that, so an answer for an earlier start cannot reach it.
 * @implements {Public.Subscription}
 */
export class Subscription {
  reader = null;
  isRefused = false;
  /** The latest notice that a topic is closed. */
  closing = null;
  lifetime = new Scope();
  #registry;
  #handler;
  /** @type {Public.Start} */
  #start; // of the next reader
  #snapshot;
  #hasStarted = false;
  #closedTopics = new Set();
  #loads = { attempt: -1, at: 0 };
  #isSavePlanned = false;
  #hasStorageFailed = false;

  /** @param {Public.SubscribeOptions} options */
  constructor(registry, filters, handler, options) {
    this.#registry = registry;
    this.#handler = handler;
    this.filters = filters;
    this.options = options;
    const { since, last, retained } = options;
    const cursor = this.#withStorage((storage) => storage.getItem(options.storage)) || options.cursor;
    if (cursor) this.#startAt(cursor, cursor === options.cursor ? options.added : undefined);
    else if (retained) this.#start = { retained };
    else if (last !== undefined) this.#start = { last };
    else this.#start = since ? { since } : {};
  }

  /** @returns {string | null} */
  get cursor() {
    const reached = this.reader?.reached;
    return reached ? `${reached}${this.#snapshot?.text ?? ""}` : (this.#start.cursor ?? null);
  }

  get ended() {
    return this.isRefused || this.filters.every((filter) => this.#closedTopics.has(filter));
  }

  unsubscribe() {
    this.#registry.removeSubscription(this);
  }

  createReader() {
    // A filter may have been refused meanwhile.
    const added = [this.#start.added ?? []].flat().filter((filter) => this.filters.includes(filter));
    const start = this.#start.cursor ? { cursor: this.#start.cursor, ...(added.length > 0 && { added }) } : this.#start;
    this.reader = new Reader(this.filters, start, {
      onStart: () => this.#reportStart(),
      onEvent: (event) => this.#deliver(event),
      onGap: (gap) => this.#reportGap(gap),
      onEnd: () => this.filters.filter((each) => !this.#closedTopics.has(each)).forEach((each) => this.#close(each)),
      onMove: () => this.#planSave(),
    });
    return this.reader;
  }

  /** The next reader continues where this one is. */
  dropReader() {
    if (this.reader.reached) this.#start = { cursor: this.cursor };
    this.reader = null;
  }

  /** Calls `load` until it has returned a cursor, or `signal` is aborted. `now(signal)` returns the present cursor. */
  async load(now, signal) {
    const { load, loadTimeout = defaultLoadTimeout } = this.options;
    const call = async (callSignal) => checkedCursor(await load({ now: () => now(callSignal), signal: callSignal }));
    // A gap right after each load would otherwise cause an endless row of requests.
    if (Date.now() - this.#loads.at > longestBackoff) this.#loads.attempt = -1;
    for (;;) {
      // Handlers run only after `subscribe` has returned.
      await (this.#loads.attempt >= 0 ? pause(backoff(this.#loads.attempt), signal) : null);
      if (signal.aborted) return;
      this.#loads.attempt += 1;
      try {
        this.#startAt(await callApplication("load", call, loadTimeout, signal));
        this.#loads.at = Date.now();
        return;
      } catch (error) {
        if (signal.aborted) return;
        if (error.cause instanceof RefusedError) return this.#registry.endRefused(this, error.cause);
        this.#registry.report(error, this);
      }
    }
  }

  #startAt(cursor, added) {
    this.#start = { cursor, added };
    this.#snapshot = Snapshot.of(cursor);
  }

  /** The handler runs at once: the same packet can have messages, and they would move the cursor. */
  #reportStart() {
    if (this.#hasStarted) return;
    this.#hasStarted = true;
    callHandler(this.options.onStart, this);
  }

  #deliver(event) {
    if (event.type === closedType) {
      this.closing = event;
      this.#close(event.topic);
    } else if (event.type === revertedType && this.options.load) {
      this.#registry.reload(this);
    } else if (!this.#snapshot?.has(event)) {
      callHandler(this.#handler, event, this);
    }
  }

  #reportGap(gap) {
    callHandler(this.options.onGap, gap, this);
    if (this.options.load) this.#registry.reload(this);
  }

  /** No message follows on this topic. The subscription ends with its last topic. */
  #close(topic) {
    if (this.filters.includes(topic)) this.#closedTopics.add(topic);
    if (this.ended && this.reader) {
      this.reader.hasEnded = true;
      this.unsubscribe();
    }
    callHandler(this.options.onClose, topic, this);
  }

  /** Stores the cursor once for each frame or page, before any other code of the application runs. */
  #planSave() {
    if (!this.options.storage || this.#isSavePlanned) return;
    this.#isSavePlanned = true;
    queueMicrotask(() => {
      this.#isSavePlanned = false;
      this.#withStorage((storage) => storage.setItem(this.options.storage, this.cursor));
    });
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

function checkedCursor(cursor) {
  if (typeof cursor !== "string") {
    throw new TypeError(
      "it must return a cursor, either from tidings.cursor() in SQL, or from calling now() before loading the data",
    );
  }
  new Cursor(cursor);
  return cursor;
}
