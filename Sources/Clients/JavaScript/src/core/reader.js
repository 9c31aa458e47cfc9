// Where a cursor moves. Nothing outside this file changes the cursor of a subscription.

import { Cursor, cursorsWithin, isAmongCurrentValues } from "./cursor.js";
import { hasWildcard, matches } from "./filters.js";

/** The type of the notice that no message follows on a topic. */
export const closedType = "tidings.closed";

/** The type of the event that a topic was deleted. */
export const deletedType = "tidings.deleted";

/** Whether only those get this event who ask for deletions. Its topic has no current value afterwards. */
export function isDeletion({ type, properties }) {
  return type === deletedType || (type === "tidings.removed" && properties?.cleared === "true");
}

/** The events that wait for a slow `for await` loop, or for the older messages of their reader. */
export const maximumWaitingEvents = 1_000;

const noNotes = { text: "", filters: [] };

/**
 * Reads the log for one subscription, from one start. It takes the items of a stream that can begin before its cursor
 * and can have the topics of others, and hands each of its own messages to `output` once and in order.
 *
 * `output` has `onStart()`, `onEvent(event)`, `onGap(gap)`, `onEnd()`, `onMove()` and `onLive()`. Each of them may
 * stop the reader. With `keepsState`, it also gets deletions as events, or else `onStale(filters)`.
 */
export class Reader {
  /** Everything up to here has been handed over, or was reported as a gap. It is null until the start is confirmed. */
  cursor = null;
  /** The node's notes in its last cursor, as `{text, filters}`. They only keep it from repeating a gap. */
  notes = noNotes;
  /** Whether its stream has had a gap or `stale`. These move no cursor, so the next stream can have them again. */
  isAtGap = false;
  isStopped = false;
  /** Whether it has stopped because all its topics are closed. */
  hasEnded = false;
  #output;
  #exactFilters; // which can be thousands
  #wildcardFilters;
  #lastShard = 0; // of the start; a higher one may have begun after it
  #lastPosition = null; // of the last message, until a notice about it follows
  #joining = null; // `{target, events, hasEnded}`
  #cursorInFirstPage = () => null;

  /** `start` has the parameters of the first poll: `cursor`, `since`, `last`, `retained`, or none. */
  constructor(filters, start, output, { keepsState = false } = {}) {
    this.keepsState = keepsState;
    this.filters = filters;
    this.start = start;
    this.#output = output;
    this.#exactFilters = new Set(filters.filter((filter) => !hasWildcard(filter)));
    this.#wildcardFilters = filters.filter(hasWildcard);
  }

  get beginsNow() {
    return !this.cursor && Object.keys(this.start).length === 0;
  }

  /** The cursor after the last event that was handed over, also before the start is confirmed. It can be null. */
  get reached() {
    return this.cursor ?? this.#cursorInFirstPage();
  }

  /** Returns the node's notes, unless they were made without one of these filters. They could then hide a gap. */
  notesFor(filters) {
    const noted = new Set(this.notes.filters);
    return filters.every((filter) => noted.has(filter)) ? this.notes.text : "";
  }

  /** Hands over the answer to the poll with which it starts. The node has chosen these events, so none is skipped. */
  acceptFirstPage(page) {
    const cursorAfter = isAmongCurrentValues(page.cursor) ? () => null : cursorsWithin(page);
    for (const [index, event] of page.events.entries()) {
      if (this.isStopped) return;
      this.#cursorInFirstPage = () => cursorAfter(index);
      this.accept(event, null);
    }
  }

  /** The node has confirmed the start. `children` are the shards that splits have created. */
  begin(cursor, origins, children) {
    if (this.isStopped) return;
    this.cursor = new Cursor(cursor);
    this.#cursorInFirstPage = () => null; // It holds the whole page.
    this.notes = noNotes;
    this.#lastShard = Math.max(...this.cursor.places.keys(), ...Object.keys(origins).map(Number));
    for (const shard of children) this.addShard(shard);
    this.#output.onStart();
    this.#output.onMove();
  }

  /** A split has created this shard. At offset 0, a node continues it where the cursor is in its parent. */
  addShard(shard) {
    if (shard <= this.#lastShard) return;
    for (const cursor of [this.cursor, this.#joining?.target]) {
      if (cursor && !cursor.places.has(shard)) cursor.places.set(shard, 0n);
    }
  }

  /** Hands over an event that matches and is new. An unstored message has no position, and moves no cursor. */
  accept(event, position) {
    if (this.isStopped) return;
    if (position && this.cursor) {
      // The notice that a topic is closed has the position of the last message.
      const isNotice = event.type === closedType && this.#lastPosition === event.position;
      if (this.cursor.has(...position) && !isNotice) return;
      // This comes first, so that the handler finds the cursor after its message.
      this.cursor.advance(...position);
      this.#lastPosition = event.type === closedType ? null : event.position;
      this.#output.onMove();
    }
    if (this.wants(event.topic) && (this.keepsState || !isDeletion(event))) this.#output.onEvent(event);
  }

  /** The node has sent everything up to these places, even if no message matched. */
  advance(places, notes) {
    if (this.isStopped) return;
    for (const [shard, offset] of places) this.cursor.advance(shard, offset);
    this.notes = notes;
    this.#output.onMove();
  }

  /** The log has become shorter, so it will use these offsets again. */
  rewind(places) {
    for (const [shard, offset] of places) {
      if (!(this.cursor.places.get(shard) > offset)) continue;
      this.cursor.places.set(shard, offset);
      this.notes = noNotes;
      this.#output.onMove();
    }
  }

  /** Reports a gap wherever the cursor is: the lost messages can lie after the gap's `to`. */
  reportGap({ explained, ...gap }) {
    // The lost messages went with their topics, and the events of those deletions follow.
    if (!this.isStopped && !(explained && this.keepsState)) this.#output.onGap(gap);
  }

  /** A current value of these filters has changed in a way that no event shows. */
  reportStale(filters) {
    if (!this.keepsState || this.isStopped || filters.length === 0) return;
    const own = this.filters.filter((each) => filters.includes(each));
    if (own.length > 0) this.#output.onStale(own);
  }

  /** It has everything up to the end of the log. */
  reportLive() {
    if (!this.isStopped) this.#output.onLive();
  }

  /** The node says that nothing follows on any of its topics. */
  end() {
    if (!this.isStopped) this.#output.onEnd();
  }

  wants(topic) {
    return this.#exactFilters.has(topic) || this.#wildcardFilters.some((filter) => matches(filter, topic));
  }

  // -- Joining a stream that is ahead. Polls read up to where the stream has begun, and its events wait for them.

  get isJoining() {
    return this.#joining !== null;
  }

  /** Whether the items of the stream continue exactly where the cursor is, or before. */
  get isFollowing() {
    return this.cursor !== null && !this.isJoining;
  }

  get isBehindStream() {
    return [...this.#joining.target.places].some(([shard, offset]) => !this.cursor.has(shard, offset));
  }

  startJoining() {
    this.#joining = { target: null, events: [], hasEnded: false };
  }

  /** The stream has all its messages after this cursor. */
  joinAt(cursor) {
    this.#joining.target = new Cursor(cursor);
  }

  /** Takes an event of the stream, which has each shard in order. */
  receive(event, position) {
    if (this.isFollowing) return this.accept(event, position);
    if (!this.#joining?.target || !this.wants(event.topic)) return;
    const { target, events } = this.#joining;
    if (events.length >= maximumWaitingEvents) {
      // The log has what does not fit, so the polls continue up to there.
      for (const [, dropped] of events.splice(0)) if (dropped) target.advance(...dropped);
    }
    events.push([event, position]);
  }

  /** Takes the end of the stream. */
  receiveEnd() {
    if (this.isJoining) this.#joining.hasEnded = true;
    else this.end();
  }

  /** The polls have reached the stream, so the events that have waited follow. */
  finishJoining() {
    const { events, hasEnded } = this.#joining;
    this.#joining = null;
    for (const [event, position] of events) this.accept(event, position);
    if (hasEnded) this.end();
  }

  /** The stream has broken. The next one has the waiting events again. */
  cancelJoining() {
    this.#joining = null;
  }
}
