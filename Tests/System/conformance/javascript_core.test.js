// The core of tidings.js, without a network. test_javascript_core.py runs this file; SEED repeats one random course.

import assert from "node:assert/strict";
import test from "node:test";
import { Cursor, notesOf } from "../../../Sources/Clients/JavaScript/src/core/cursor.js";
import { Dispatcher, itemsOfPage } from "../../../Sources/Clients/JavaScript/src/core/dispatcher.js";
import { matches } from "../../../Sources/Clients/JavaScript/src/core/filters.js";
import { maximumWaitingEvents, Reader } from "../../../Sources/Clients/JavaScript/src/core/reader.js";
import { UnstoredTimes } from "../../../Sources/Clients/JavaScript/src/transports/longpoll.js";

const at = (...offsets) => `v1~c${offsets.map((offset, shard) => `~${shard}.${offset}`).join("")}`;
const message = (topic, position) => ({ topic, position });
const ignored = { onStart() {}, onEvent() {}, onGap() {}, onEnd() {}, onMove() {} };

/** Returns a reader that has started at `cursor`, and keeps what it hands over in `got`. */
function start(dispatcher, filters, cursor) {
  const got = [];
  const output = { ...ignored, onEvent: ({ position }) => got.push(position), onGap: () => got.push("gap") };
  const reader = Object.assign(new Reader(filters, {}, output), { got });
  dispatcher.add(reader);
  dispatcher.confirm({ cursor }, [reader]);
  return reader;
}

function receivePoll(dispatcher, readers, page) {
  const { filters } = dispatcher.requestFor(readers);
  for (const item of itemsOfPage({ events: [], ...page })) dispatcher.receive(item, readers, filters);
}

/** Returns the cursor that a handler finds at each event of a first page. */
function cursorsInFirstPage(page) {
  const dispatcher = new Dispatcher();
  const cursors = [];
  const onEvent = () => cursors.push(reader.reached && String(reader.reached));
  const reader = new Reader(["#"], { since: "earliest" }, { ...ignored, onEvent });
  dispatcher.add(reader);
  dispatcher.receivePage(page, reader);
  return cursors;
}

test("in the first page, a handler finds the cursor after its message", () => {
  const events = [message("a", "0.3"), message("b", "1.4"), message("a", "0.7")];
  assert.deepEqual(cursorsInFirstPage({ events, cursor: at(9, 5) }), [at(6, 3), at(6, 5), at(9, 5)]);
});

test("that cursor stays before the messages that a new shard has inherited", () => {
  const events = [message("a", "0.1"), message("b", "0.2"), message("b", "1.6")];
  const page = { events, cursor: at(5, 6), origins: { 1: "0.4" } };
  assert.deepEqual(cursorsInFirstPage(page), [at(1, 1), at(5, 5), at(5, 6)]);
});

test("there is no cursor before the last current value", () => {
  const values = ["0.8", "0.2"].map((position) => ({ ...message("a", position), retained: true }));
  const page = { events: [...values, message("a", "0.10")], cursor: at(10) };
  assert.deepEqual(cursorsInFirstPage(page), [null, at(9), at(10)]);
});

test("a gap that lies behind the events of a poll hides none of them", () => {
  const dispatcher = new Dispatcher();
  const readers = ["chat", "typing"].map((topic) => start(dispatcher, [topic], at(0)));
  const gap = { from: at(2), to: at(3), topics: ["typing"] };
  receivePoll(dispatcher, readers, { gap, events: [message("chat", "0.1"), message("chat", "0.2")], cursor: at(3) });
  assert.deepEqual([readers[0].got, readers[1].got], [["0.1", "0.2"], ["gap"]]);
});

test("a gap reaches a reader that is ahead of it, if it names one of the reader's filters", () => {
  const dispatcher = new Dispatcher();
  const readers = [start(dispatcher, ["a"], at(1)), start(dispatcher, ["b"], at(5))];
  receivePoll(dispatcher, readers, { gap: { from: at(1), to: at(1), topics: ["b"] }, cursor: at(2) });
  receivePoll(dispatcher, readers, { gap: { from: at(2), to: at(3), topics: ["a", "b"] }, cursor: at(3) });
  assert.deepEqual([readers[0].got, readers[1].got], [["gap"], ["gap", "gap"]]);
});

test("a cursor returns to a log that has become shorter", () => {
  const dispatcher = new Dispatcher();
  const reader = start(dispatcher, ["a"], at(9));
  const gap = { from: at(9), to: at(2), topics: ["a"] };
  receivePoll(dispatcher, [reader], { gap, events: [message("a", "0.3")], cursor: at(3) });
  assert.deepEqual([reader.got, String(reader.cursor)], [["gap", "0.3"], at(3)]);
});

test("each reader starts again with its own cursor when another cluster answers", () => {
  const restarted = [];
  const dispatcher = new Dispatcher((reader) => {
    dispatcher.remove(reader);
    restarted.push(String(reader.cursor));
  });
  const cursors = ["v1~old~0.1", "v1~old~0.9"];
  const readers = cursors.map((cursor) => start(dispatcher, ["a"], cursor));
  const gap = { from: cursors[0], to: at(2), topics: ["a"] };
  receivePoll(dispatcher, readers, { gap, events: [message("a", "0.3")], cursor: at(3) });
  assert.deepEqual([restarted, readers.flatMap((reader) => reader.got)], [cursors, []]);
});

test("the node gets its notes back, unless a reader or a filter has come since", () => {
  const dispatcher = new Dispatcher();
  const readers = [start(dispatcher, ["a"], at(0))];
  const cursor = `${at(1)}~known:0.7~filters:c~any:thing`;
  receivePoll(dispatcher, readers, { cursor });
  assert.equal(dispatcher.requestFor(readers).cursor, cursor);
  assert.equal(dispatcher.requestFor([...readers, start(dispatcher, ["a"], at(4))]).cursor, at(1));
  assert.equal(String(new Cursor(`${at(1)}~db-1-2-3~known:0.7`)), at(1));
});

test("what does not fit into the buffer of a joining reader is left to its polls", () => {
  const dispatcher = new Dispatcher();
  const reader = start(dispatcher, ["a"], at(0));
  reader.startJoining();
  reader.joinAt(at(0));
  for (let offset = 1; offset <= maximumWaitingEvents + 1; offset++) {
    assert.equal(reader.isBehindStream, false);
    dispatcher.receive({ op: "event", event: message("a", `0.${offset}`) }, [reader]);
  }
  assert.deepEqual([reader.isBehindStream, reader.got], [true, []]);
});

test("a long-poll does not repeat the unstored messages of an earlier one, unless a clock was set back", () => {
  const times = new UnstoredTimes();
  const poll = (...list) => {
    const events = list.map((data) => ({ topic: "a", stored: false, time: new Date(data).toISOString(), data }));
    return times.withoutRepeats(events).map(({ data }) => data);
  };
  assert.deepEqual(
    [poll(9_000, 9_000, 9_010), poll(9_000, 9_010, 9_020), poll(1)],
    [[9_000, 9_000, 9_010], [9_020], [1]],
  );
});

// -- Random courses

const topics = ["a/0", "a/1", "a/2", "b/0", "b/1"];
const possibleFilters = [...topics, "a/+", "+/1", "#"];
const shards = [0, 1];

function randomSource(seed) {
  let state = seed;
  const below = (bound) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * bound);
  };
  return { below, oneOf: (values) => values[below(values.length)] };
}

/** A log that loses messages. It trusts the notes in a cursor, whatever the filters. */
class Log {
  records = [];
  ends = shards.map(() => 0);
  losses = 0;

  publish(topic) {
    const shard = topics.indexOf(topic) % shards.length;
    this.ends[shard] += 1;
    const offset = this.ends[shard];
    this.records.push({ topic, shard, offset, position: `${shard}.${offset}`, loss: 0 });
  }

  lose(record) {
    this.losses += 1;
    record.loss ||= this.losses;
  }

  /** With `gapComesLate`, the gap's `to` is after the events. */
  read({ filters, cursor }, limit, gapComesLate) {
    const start = new Cursor(cursor);
    const known = Number(notesOf(cursor).split("~")[2] ?? 0);
    const ahead = this.records.filter((record) => isAfter(record, start) && isWanted(record, filters));
    const unreported = ahead.filter(({ loss }) => loss > known);
    const kept = ahead.filter(({ loss }) => !loss);
    const events = kept.slice(0, limit);
    const end = new Cursor(kept.length > limit ? cursor : at(...this.ends));
    for (const { shard, offset } of events) end.advance(shard, BigInt(offset));
    const named = filters.filter((filter) => unreported.some(({ topic }) => matches(filter, topic)));
    const gap = { from: String(start), to: String(gapComesLate ? end : start), topics: named };
    return { gap: named.length > 0 ? gap : undefined, events, cursor: `${end}~known:${this.losses}` };
  }
}

const isAfter = ({ shard, offset }, cursor) => !cursor.has(shard, BigInt(offset));
const isWanted = ({ topic }, filters) => filters.some((filter) => matches(filter, topic));

/** A client with some subscriptions, and a stream on which items are under way. */
class Course {
  log = new Log();
  dispatcher = new Dispatcher();
  subscriptions = [];
  stream = null;

  constructor(seed) {
    this.random = randomSource(seed);
  }

  steps = [
    () => this.log.publish(this.random.oneOf(topics)),
    () => this.log.publish(this.random.oneOf(topics)),
    () => this.log.records.length > 0 && this.log.lose(this.random.oneOf(this.log.records)),
    () => this.subscriptions.length < 4 && this.subscribe(),
    () => this.random.below(3) === 0 && this.reconnect(),
    () => this.advanceStream(),
    () => this.advanceStream(),
    () => this.advanceStream(),
    () => this.subscriptions.length > 0 && this.advanceAlone(this.random.oneOf(this.subscriptions)),
  ];

  subscribe() {
    const filters = [...new Set([this.random.oneOf(possibleFilters), this.random.oneOf(possibleFilters)])];
    const cursor = at(...this.log.ends.map((end) => this.random.below(end + 1)));
    const subscription = { filters, start: new Cursor(cursor), got: [], lossesAtLastGap: 0 };
    this.subscriptions.push(subscription);
    this.restart(subscription, cursor);
  }

  /** Gives a subscription a new reader, as a page does that is loaded again with a stored cursor. */
  restart(subscription, cursor) {
    const sometimesRestart = () => {
      if (!reader.cursor || this.random.below(8) > 0) return;
      this.dispatcher.remove(reader);
      this.restart(subscription, String(reader.cursor));
    };
    const reader = new Reader(
      subscription.filters,
      { cursor },
      {
        ...ignored,
        onEvent: (event) => {
          subscription.got.push(event);
          this.check(subscription);
          sometimesRestart();
        },
        onGap: () => {
          subscription.lossesAtLastGap = this.log.losses;
          sometimesRestart();
        },
      },
    );
    subscription.reader = reader;
    this.dispatcher.add(reader);
  }

  read(request) {
    return this.log.read(request, 1 + this.random.below(4), this.random.below(2) === 0);
  }

  /** The items that were under way are lost. */
  reconnect() {
    const readers = [...this.dispatcher.readers].filter((reader) => reader.cursor);
    for (const reader of readers) reader.cancelJoining();
    this.stream = readers.length > 0 ? { readers, items: [], ...this.dispatcher.requestFor(readers) } : null;
  }

  advanceStream() {
    const { stream } = this;
    if (!stream) return;
    if (stream.items.length === 0) {
      const page = this.read(stream);
      Object.assign(stream, { items: itemsOfPage(page), cursor: page.cursor });
    }
    // A WebSocket, which readers can join, has no notes.
    this.dispatcher.receive(stream.items.shift(), stream.readers, stream.wasJoined ? [] : stream.filters);
  }

  /** Starts a reader, lets it join the stream, or polls for it until it has reached that. */
  advanceAlone({ reader }) {
    const { stream, dispatcher } = this;
    if (!reader.cursor) {
      dispatcher.receivePage(this.read({ filters: reader.filters, ...reader.start }), reader);
    } else if (stream?.items.length === 0 && !stream.readers.includes(reader)) {
      reader.startJoining();
      reader.joinAt(stream.cursor);
      stream.readers.push(reader);
      stream.filters = [...new Set([...stream.filters, ...reader.filters])];
      Object.assign(stream, { cursor: String(new Cursor(stream.cursor)), wasJoined: true });
    } else if (reader.isJoining && reader.isBehindStream) {
      dispatcher.receivePage(this.read(dispatcher.requestFor([reader])), reader);
    } else if (reader.isJoining) {
      reader.finishJoining();
    }
  }

  check({ filters, start, reader, got, lossesAtLastGap }) {
    const wanted = this.log.records.filter((record) => isAfter(record, start) && isWanted(record, filters));
    for (const shard of shards) {
      const inShard = (records) => records.filter((record) => record.shard === shard).map(({ offset }) => offset);
      const handedOver = wanted.filter((record) => got.includes(record));
      assert.deepEqual(inShard(got), inShard(handedOver), "only its own messages, once and in order");
    }
    const cursor = reader.cursor ?? new Cursor(reader.start.cursor);
    for (const record of wanted.filter((each) => !isAfter(each, cursor) && !got.includes(each))) {
      assert.ok(record.loss > 0, `the cursor has passed the stored message ${record.position}`);
      assert.ok(
        record.loss <= lossesAtLastGap,
        `the cursor has passed the lost message ${record.position} without a gap`,
      );
    }
  }

  run() {
    for (let step = 0; step < 150; step++) {
      this.random.oneOf(this.steps)();
      for (const subscription of this.subscriptions) this.check(subscription);
    }
    const isDone = ({ reader }) => String(reader.cursor) === at(...this.log.ends);
    for (let round = 0; !this.subscriptions.every(isDone); round++) {
      assert.ok(round < 1_000, "the readers do not reach the end of the log");
      for (const each of this.subscriptions) if (!each.reader.cursor) this.advanceAlone(each);
      this.reconnect();
      for (let item = 0; item < 10; item++) this.advanceStream();
    }
    for (const subscription of this.subscriptions) this.check(subscription);
  }
}

test("in any order of events, gaps and reconnects, a reader gets each stored message once, and is told of a loss first", () => {
  const first = Number(process.env.SEED ?? process.env.FIRST_SEED ?? 1);
  const courses = process.env.SEED ? 1 : Number(process.env.COURSES ?? 100);
  for (let seed = first; seed < first + courses; seed++) {
    try {
      new Course(seed).run();
    } catch (error) {
      throw new Error(`SEED=${seed}: ${error.message}`, { cause: error });
    }
  }
});
