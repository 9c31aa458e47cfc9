// Gives the items of the log to the readers. It knows no network and no clock.
//
// Every transport produces the same items, which are spelt like the messages of the WebSocket protocol:
//
//   {op: "event", event}     a message
//   {op: "gap", gap}         some messages after the cursor may be gone
//   {op: "stale", topics}    a current value has changed in a way that no event shows
//   {op: "cursor", cursor}   everything up to here has been sent
//   {op: "closed"}           nothing follows, because all topics are closed

import { Cursor, isAmongCurrentValues, notesOf, parsePosition } from "./cursor.js";
import { filtersOf, withAnyFilter } from "./filters.js";

/** Returns the items of a poll's answer, in the order of a stream. */
export function itemsOfPage({ gap, stale = [], events, cursor, closed, live }) {
  return [
    ...(gap ? [{ op: "gap", gap }] : []),
    ...(stale.length > 0 ? [{ op: "stale", topics: stale }] : []),
    ...events.map((event) => ({ op: "event", event })),
    { op: "cursor", cursor },
    ...(live ? [{ op: "live" }] : []),
    ...(closed ? [{ op: "closed" }] : []),
  ];
}

export class Dispatcher {
  readers = new Set();
  /** That of the latest cursor. */
  cluster = null;
  #startShards = new Set(); // those in the cursors with which readers have started
  #children = new Set(); // the shards that splits have created
  #restart;

  /** `restart(reader)` must remove the reader, and add a new one that starts at its cursor. */
  constructor(restart) {
    this.#restart = restart;
  }

  add(reader) {
    this.readers.add(reader);
  }

  remove(reader) {
    reader.isStopped = true;
    this.readers.delete(reader);
  }

  /** Returns the filters and the cursor of one request for these readers. Without readers, there is no cursor. */
  requestFor(readers) {
    const filters = filtersOf(readers);
    if (readers.length === 0) return { filters };
    // Notes that were made before one of the readers came could hide a gap.
    const notes = readers.every((reader) => reader.notes === readers[0].notes) ? readers[0].notesFor(filters) : "";
    return { filters, cursor: `${Cursor.smallest(readers.map((reader) => reader.cursor))}${notes}` };
  }

  /** Takes an item of a stream that has these readers, and was requested with these filters. */
  receive(item, readers, filters = []) {
    switch (item.op) {
      case "event": {
        const position = this.#positionOf(item.event);
        // The others move first, so that a handler finds the cursor after its message in all readers of its subscription.
        const receivers = [];
        for (const reader of readers) {
          if (reader.wants(item.event.topic)) receivers.push(reader);
          else reader.receive(item.event, position);
        }
        for (const reader of receivers) reader.receive(item.event, position);
        break;
      }
      case "stale":
        for (const reader of [...readers]) {
          reader.isAtGap ||= reader.isFollowing;
          reader.reportStale(item.topics);
        }
        break;
      case "gap":
        this.#receiveGap(item.gap, [...readers]);
        break;
      case "cursor": {
        const following = [...readers].filter((reader) => reader.isFollowing);
        this.#advance(following, item.cursor, filters);
        break;
      }
      case "closed":
        for (const reader of [...readers]) reader.receiveEnd();
        break;
    }
  }

  /** Takes the answer to a poll for one reader, which starts or joins a stream. */
  receivePage(page, reader) {
    this.#noteCluster(page.cursor);
    if (page.gap && reader.cursor) this.#returnToLog(page.gap, [reader]);
    if (page.gap) reader.reportGap(page.gap);
    reader.reportStale(page.stale ?? []);
    if (reader.cursor) for (const event of page.events) reader.accept(event, this.#positionOf(event));
    else reader.acceptFirstPage(page);
    if (isAmongCurrentValues(page.cursor)) {
      reader.start = { cursor: page.cursor };
      return;
    }
    this.confirm(page, reader.cursor ? [] : [reader]);
    this.#advance([reader], page.cursor, reader.filters);
    if (page.live) reader.reportLive();
    if (page.closed) reader.end();
  }

  /** Takes a cursor that names all shards of its filters, and starts these readers there. */
  confirm({ cursor, origins = {} }, readers) {
    this.#noteCluster(cursor);
    for (const shard of Object.keys(origins)) this.#addChild(Number(shard));
    for (const shard of new Cursor(cursor).places.keys()) this.#startShards.add(shard);
    for (const reader of readers) reader.begin(cursor, origins, this.#children);
  }

  #advance(readers, cursor, filters) {
    const { places } = new Cursor(cursor);
    for (const shard of places.keys()) this.#noteShard(shard);
    const notes = { text: notesOf(cursor), filters };
    for (const reader of readers) reader.advance(places, notes);
  }

  /** A gap moves no cursor forward. In a poll's answer, its `to` can lie after events that are yet to be handed over. */
  #receiveGap(gap, readers) {
    this.#noteCluster(gap.to);
    const started = readers.filter((reader) => reader.cursor && !reader.isStopped);
    const following = started.filter((reader) => reader.isFollowing);
    this.#returnToLog(gap, following);
    for (const reader of following) reader.isAtGap = true;
    for (const reader of withAnyFilter(started, gap.topics)) reader.reportGap(gap);
  }

  /** Moves back the cursors that are beyond the end of the log. */
  #returnToLog(gap, readers) {
    const from = new Cursor(gap.from);
    const shortened = [...new Cursor(gap.to).places].filter(([shard, offset]) => from.places.get(shard) > offset);
    for (const reader of readers) reader.rewind(shortened);
  }

  /**
   * Restarts all readers if another cluster answers, as after a restore. Only a node knows what an old cursor means
   * there, and a shared stream has told it only the lowest one. Each reader gets its gap when it starts.
   */
  #noteCluster(cursor) {
    const cluster = cursor.split("~")[1];
    if (cluster === this.cluster) return;
    this.cluster = cluster;
    for (const reader of [...this.readers]) if (reader.cursor) this.#restart(reader);
  }

  #positionOf(event) {
    if (event.stored === false) return null;
    const position = parsePosition(event.position);
    this.#noteShard(position[0]);
    return position;
  }

  /** A stream names a shard. If no reader has started with it, it is new. */
  #noteShard(shard) {
    if (!this.#startShards.has(shard)) this.#addChild(shard);
  }

  #addChild(shard) {
    if (this.#children.has(shard)) return;
    this.#children.add(shard);
    for (const reader of this.readers) reader.addShard(shard);
  }
}
