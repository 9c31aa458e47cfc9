// The parts of a subscription. Each filter has its own start and its own fate, and those that start together share a
// reader.

import { Cursor, isAmongCurrentValues, Snapshot } from "./core/cursor.js";
import { Reader } from "./core/reader.js";
import { defaultMaxBytes, sizeOf } from "./encoding.js";
import { tooLargeError } from "./errors.js";
import { Scope } from "./time.js";

/** One filter of a subscription, from when it is added until it is removed. */
export class Stay {
  /** It has none while it waits for a grant, for `load`, or for a slow loop. */
  branch = null;
  /** The `Cursor` after its start, once that is complete. */
  began = null;
  /** The `Cursor` at which its last branch has stopped. */
  stoppedAt = null;
  /** The cluster in which it has started without a cursor. What happened to the log before is no gap for it. */
  firstCluster = null;
  /** Whether it comes from a call of `add` that has no result yet. */
  isPending = false;
  /** `{promise, resolve, reject}` while a call of `add` waits for its start. */
  outcome = null;
  isClosed = false;
  /** Whether the application has removed it. The messages that wait for a slow loop are then left out. */
  isRemoved = false;
  /** How often a node has refused it since it was last live. */
  refusals = 0;
  hasNewCredentials = false;
  #wait = null;

  /** `start` is where its next branch begins. */
  constructor(subscription, filter, start) {
    this.subscription = subscription;
    this.filter = filter;
    this.start = start;
  }

  /** Returns a signal that is aborted when the stay no longer waits for what it waits for now. */
  beginWait() {
    this.endWait();
    this.#wait = new Scope();
    return this.#wait.signal;
  }

  endWait() {
    this.#wait?.end();
    this.#wait = null;
  }

  /** Whether its start lies after this cursor in some shard. */
  beganAfter(cursor) {
    const { cluster, places } = new Cursor(cursor);
    return (
      this.began?.cluster === cluster && [...places].some(([shard, offset]) => this.began.places.get(shard) > offset)
    );
  }

  /** Whether the message at this position was one of its live messages. */
  hasPassed(cluster, [shard, offset]) {
    const reached = this.branch?.reader.cursor ?? this.stoppedAt;
    if (!this.began || reached?.cluster !== cluster) return false;
    const first = this.began.cluster === cluster ? (this.began.places.get(shard) ?? 0n) : 0n;
    return first < offset && offset <= reached.places.get(shard);
  }
}

/** A reader for stays with the same start. A stay that must change gets a new branch, which no late answer can reach. */
export class Branch {
  #subscription;
  #start;
  #snapshot;
  #held = null; // `{actions, bytes}`. An added filter gets its start whole, or not at all.

  constructor(stays) {
    const [{ subscription, start }] = stays;
    this.stays = stays;
    this.#subscription = subscription;
    this.#start = start;
    this.#snapshot = Snapshot.of(start.cursor);
    if (stays.some((stay) => stay.isPending)) this.#held = { actions: [], bytes: 0 };
    this.reader = new Reader(
      stays.map(({ filter }) => filter),
      start,
      {
        onStart: () => this.#finishStart(),
        onEvent: (event) => this.#receive(event),
        onGap: (gap) => this.#whenStarted(() => subscription.receiveGap(gap, this)),
        onStale: (topics) => this.#whenStarted(() => subscription.receiveStale(topics, this)),
        onLive: () => subscription.noteLive(this),
        onEnd: () => subscription.closeTopics(this),
        onMove: () => subscription.planSave(),
      },
      { keepsState: subscription.keepsState },
    );
    for (const stay of stays) stay.branch = this;
  }

  /** The stays that have not been removed since. */
  get remaining() {
    return this.stays.filter((stay) => stay.branch === this);
  }

  /** @returns {string | null} */
  get cursor() {
    const { reached } = this.reader;
    if (reached) return `${reached}${this.#snapshot?.text ?? ""}`;
    return resumableCursor(this.#start);
  }

  /** Returns the stays. Their next branch continues where this one is. */
  dissolve() {
    const { reader, remaining } = this;
    // Without the node's notes, it would report gaps that lie before the start.
    const reached = reader.reached && { cursor: this.cursor + reader.notesFor(reader.filters) };
    for (const stay of remaining) {
      stay.branch = null;
      stay.start = this.#held ? this.#start : (reached ?? reader.start);
      stay.stoppedAt = reader.cursor ?? stay.stoppedAt;
    }
    return remaining;
  }

  #receive(event) {
    if (this.#snapshot?.has(event)) return;
    if (!this.#held) return this.#subscription.receive(event, this);
    this.#held.bytes += sizeOf(event);
    this.#held.actions.push(() => this.#subscription.receive(event, this));
    if (this.#held.bytes <= defaultMaxBytes) return;
    const error = tooLargeError(this.reader.filters, defaultMaxBytes);
    for (const stay of this.remaining) this.#subscription.drop(stay, error);
  }

  #whenStarted(action) {
    if (this.#held) this.#held.actions.push(action);
    else action();
  }

  #finishStart() {
    const { cursor } = this.reader;
    const actions = this.#held?.actions ?? [];
    this.#held = null;
    for (const action of actions) action();
    for (const stay of this.remaining) {
      if (!stay.began && !this.#start.cursor) stay.firstCluster = cursor.cluster;
      stay.began ??= new Cursor(String(cursor));
      stay.hasNewCredentials = false;
    }
    this.#subscription.noteStart(this.remaining, this.cursor);
  }
}

/** Returns the cursor of a start, if an application can resume from it. */
export function resumableCursor({ cursor }) {
  return cursor && !isAmongCurrentValues(cursor) ? cursor : null;
}
