// Tidings client for browsers and Node.js: publish, and subscribe to topics without gaps or duplicates.
//
//   import { connect } from "/tidings.js";
//   const client = connect();                            // the server that this page was loaded from
//   const orders = client.subscribe("orders/+", (event) => console.log(event.topic, event.data));
//   await client.publish("orders/42", { cups: 2 });
//   orders.unsubscribe();
//   for await (const { data } of client.events("runs/7", { since: "earliest" })) console.log(data);
//   const room = client.presence("room/1", (room, { joined, left }) => console.log(room.count, [...room.members.keys()]));
//
// How it works: a subscription consists of filters, a handler and a cursor, which contains the offset up to which the
// handler has received everything, for each shard. A client uses a single stream for all its subscriptions, over the
// best available transport (WebSocket, then Server-Sent Events, then long-polling). The stream starts at the lowest of
// their cursors. Each subscription skips messages that it has already received, by their position. After a disconnect,
// a change of transport or a repeated message, each handler therefore still receives each message once and in order.
// An open WebSocket stays when subscriptions come and go: a new one polls for its older messages, and then joins the stream.
// On the other transports, a stream with more topics than one request can have consists of several parts.

const TRANSPORTS = ["websocket", "sse", "longpoll"];
const OPENING = 8_000; // ms to wait for the first message of a transport before trying the next one
const LISTENING = 28_000; // ms between checks of a stream; the server sends a heartbeat every 25 s
const SETTLING = { first: 60_000, most: 600_000 }; // ms on a fallback transport before a better one is tried again
const BACKOFF = { first: 500, most: 15_000 }; // maximum ms between attempts; it doubles, and the actual delay is random
const WAITING = 25; // s that a long-poll waits, which is less than the timeout of common proxies
const ASKING = 5; // s that a long-poll waits if presence has to be queried after each one
const RETRYING = 60_000; // ms for which a publish or a request for history is repeated
const RENEWING = 30_000; // ms before its expiry at which a token is replaced
const BUFFERING = 1_000; // events that wait for a slow `for await` loop, or for the older messages of their subscription
const CHANGING = 100; // unanswered requests to subscribe or unsubscribe; the node closes a WebSocket on which 256 wait
const MOST_FILTERS = 1_024; // of one request
const MOST_ROOMS = 256; // whose presence one request can have
const GRANTING = 500; // topics in one call of the function `grants`; web frameworks accept bodies of about 100 kB
const ADMITTING = 1_000; // ms without a further grant after which new subscriptions no longer wait for the others
const LONGEST_GRANT = 86_400; // s that a node accepts a grant
const UNUSED_GRANTS = 1_000; // that the client keeps for topics that it has only read or published to
const FEW = 8; // grants that fit into a header; suspects that are examined one by one
// The HTTP status for WebSocket error codes. All others count as 400.
const STATUS = {
  unauthorized: 401,
  forbidden: 403,
  "grant-refused": 403,
  overloaded: 429,
  "too-many-connections": 429,
  "disk-full": 507,
  "memory-full": 507,
  "user-full": 507,
  unavailable: 503,
};
const CLOSED = "tidings.closed"; // the type of the notice that no message follows on a topic
const REVERTED = "tidings.reverted"; // the type of the notice that a database has lost transactions of a topic
const JOINED = ["text", "reasoning"]; // the types whose consecutive pieces are one text
const FIRST_EVENT = "first-event"; // a property of the end of a complete run: the type of the message with which it has begun
const STARTING = 5_000; // ms after which a run that is not stored counts as expired
const CHECKING = 30_000; // ms between the checks that a run is still stored
const LONGEST_TIMER = 2 ** 31 - 1; // ms; `setTimeout` fires immediately for more
const NOT_A_NODE = "answers, but it is not a Tidings node";
const LONGEST_URL = 1_800; // characters; longer requests use POST

/**
 * Creates a client for the server at `url`, by default the one that this page was loaded from. See `Client` for the
 * options.
 */
export function connect(url, options) {
  return new Client(url, options);
}

/**
 * Returns whether `filter` matches `topic`. `+` matches one level, `#` at the end all remaining levels. A wildcard at
 * the first level does not match topics that begin with `$`.
 */
export function matches(filter, topic) {
  const wanted = filter.split("/");
  const levels = topic.split("/");
  if (topic.startsWith("$") && (wanted[0] === "+" || wanted[0] === "#")) return false;
  for (const [index, level] of wanted.entries()) {
    if (level === "#") return true;
    if (index >= levels.length || (level !== "+" && level !== levels[index])) return false;
  }
  return wanted.length === levels.length;
}

/** The base of all errors of this module. Each has a `name` of its own, because minifiers rename classes. */
export class TidingsError extends Error {
  name = "TidingsError";
}

/** The node or the token is not available now. A later attempt can succeed. */
export class UnavailableError extends TidingsError {
  name = "UnavailableError";
}

/** `events` has waited too long for the next event. */
export class TimeoutError extends TidingsError {
  name = "TimeoutError";
}

/** The server rejected a request, and would reject it again. `problem` contains the reason. */
export class RefusedError extends TidingsError {
  name = "RefusedError";

  constructor(problem) {
    super(problem.detail ?? problem.title ?? `rejected with status ${problem.status}`);
    this.problem = problem;
  }
}

export class AddressError extends RefusedError {
  name = "AddressError";
}
export class AuthenticationError extends RefusedError {
  name = "AuthenticationError";
}
export class ForbiddenError extends RefusedError {
  name = "ForbiddenError";
}
export class InvalidRequestError extends RefusedError {
  name = "InvalidRequestError";
}
export class PositionGoneError extends RefusedError {
  name = "PositionGoneError";
}
export class TopicClosedError extends RefusedError {
  name = "TopicClosedError";
}

/**
 * The offsets in all shards, written as `v1~CLUSTER~SHARD.OFFSET~…`. Offsets have 64 bits, which is more than a
 * JavaScript number can represent.
 */
export class Cursor {
  constructor(text) {
    const [version, cluster, ...places] = text.split("~known")[0].split("~"); // Only the next poll needs the rest.
    if (version !== "v1" || !cluster) throw new TypeError(`not a valid cursor: ${text}`);
    this.cluster = cluster;
    const pairs = places
      .filter((place) => !place.startsWith("db-"))
      .flatMap((place) => (place.includes(".") ? [place.split(".")] : Cursor.#unpack(place)));
    this.places = new Map(pairs.map(([shard, offset]) => [Number(shard), BigInt(offset)]));
  }

  toString() {
    const places = [...this.places].sort(([a], [b]) => a - b);
    const plain = places.map(([shard, offset]) => `~${shard}.${offset}`).join("");
    const packed = places.length >= 5 ? this.#pack(places[0][0], places.at(-1)[0]) : plain;
    return `v1~${this.cluster}${packed.length < plain.length ? packed : plain}`;
  }

  // Many offsets are one part: `FIRST-WIDTH`, then WIDTH digits for each shard. They are its offset plus one, or 0 if it is missing.
  static #digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

  static #unpack(part) {
    const [, first, width, digits] = /^(\d+)-([1-9])([\w-]+)$/.exec(part) ?? [];
    if (!digits || digits.length % width) throw new TypeError(`not a valid part of a cursor: ${part}`);
    return digits
      .match(new RegExp(`.{${width}}`, "g"))
      .map((number, index) => [
        Number(first) + index,
        [...number].reduce((sum, digit) => sum * 64n + BigInt(Cursor.#digits.indexOf(digit)), 0n) - 1n,
      ])
      .filter(([, offset]) => offset >= 0n);
  }

  #pack(first, last) {
    const numbers = [];
    for (let shard = first; shard <= last; shard++) {
      let text = "";
      for (let rest = (this.places.get(shard) ?? -1n) + 1n; rest > 0n; rest /= 64n)
        text = Cursor.#digits[rest % 64n] + text;
      numbers.push(text);
    }
    const width = Math.max(...numbers.map((number) => number.length));
    return `~${first}-${width}${numbers.map((number) => number.padStart(width, "A")).join("")}`;
  }

  /** Returns whether everything in the shard up to `offset` has been received. A missing shard contains no matching topics. */
  has(shard, offset) {
    const known = this.places.get(shard);
    return known === undefined || known >= offset;
  }

  advance(shard, offset) {
    if (!this.has(shard, offset)) this.places.set(shard, offset);
  }

  /** Returns the lowest offset in each shard that any of these cursors contains. */
  static smallest(cursors) {
    const smallest = new Cursor(cursors[0].toString());
    for (const [shard, offset] of cursors.flatMap((cursor) => [...cursor.places])) {
      if (!(smallest.places.get(shard) <= offset)) smallest.places.set(shard, offset);
    }
    return smallest;
  }
}

/** The transactions that an application had seen when it selected `tidings.cursor()`. Subscriptions share a stream, so each skips its own. */
class Snapshot {
  static of(cursor) {
    const text = /~db(-\d+){3,}/.exec(cursor)?.[0];
    return text ? new Snapshot(text) : null;
  }

  constructor(text) {
    const [source, lastRow, end, ...open] = text.split("-").slice(1).map(BigInt);
    Object.assign(this, { text, source, lastRow, end, open });
  }

  has({ properties }) {
    const [source, transaction, row] = properties?.["tidings-commit"]?.split("-").map(BigInt) ?? [];
    return (
      source === this.source &&
      row <= this.lastRow &&
      transaction > 0n &&
      transaction < this.end &&
      !this.open.includes(this.end - transaction)
    );
  }
}

/** Filters, a handler, and the cursor up to which the handler has received everything. */
class Subscription {
  received = null; // known when the server has sent the start cursor
  lastShard = 0; // a higher one may have begun after that cursor
  wire = null; // the subscription ID on the WebSocket; several subscriptions can share one
  joining = null; // `{target, events, isClosed}` while it catches up with an open WebSocket
  latest = null; // the position of the last message, until a notice about it follows
  closing = null; // the latest notice that a topic is closed
  isRefused = false;
  loading = null; // `{at, attempt}` of the last call of `load`
  #closed = new Set(); // topics without further messages
  #saving = false;
  #hasStarted = false;
  #exact; // the filters without wildcards, which can be thousands
  #wildcards;

  constructor(client, filters, handler, options) {
    Object.assign(this, { client, handler, options });
    this.setFilters(filters);
    const stored = options.storage && globalThis.localStorage?.getItem(options.storage);
    const cursor = stored || options.cursor;
    const { since, last, retained } = options;
    // The first of these options that is set. Without any, the subscription starts with new messages.
    this.start = cursor ? { cursor } : retained ? { retained } : last !== undefined ? { last } : since ? { since } : {};
    this.seen = Snapshot.of(cursor);
  }

  /** The current cursor. Pass it as `cursor` to resume from here, on any page, any node and any transport. */
  get cursor() {
    return this.received ? `${this.received}${this.seen?.text ?? ""}` : (this.start.cursor ?? null);
  }

  get beginsNow() {
    return Object.keys(this.start).length === 0;
  }

  unsubscribe() {
    this.client.forget(this);
  }

  setFilters(filters) {
    this.filters = filters;
    this.#exact = new Set(filters.filter((filter) => !hasWildcard(filter)));
    this.#wildcards = filters.filter(hasWildcard);
  }

  wants(topic) {
    return this.#exact.has(topic) || this.#wildcards.some((filter) => matches(filter, topic));
  }

  moveTo(cursor, origins = {}) {
    if (!this.#hasStarted) queueMicrotask(() => this.options.onStart?.(this));
    this.#hasStarted = true;
    this.received = cursor;
    this.lastShard = Math.max(...cursor.places.keys(), ...Object.keys(origins));
    for (const shard of this.client.children) this.expect(shard);
    this.keep();
  }

  /** A split has created this shard. At offset 0, a node continues it where the cursor is in its parent. */
  expect(shard) {
    if (shard <= this.lastShard) return;
    for (const cursor of [this.received, this.joining?.target])
      if (cursor && !cursor.places.has(shard)) cursor.places.set(shard, 0n);
  }

  /** Handles an event of the client's stream, which contains each shard in order. */
  receive(event, position) {
    if (!this.joining) return this.accept(event, position);
    const { target, events } = this.joining;
    if (!target || !this.wants(event.topic)) return;
    // The log has what does not fit, so the polls continue up to there.
    if (events.length >= BUFFERING) for (const [, dropped] of events.splice(0)) if (dropped) target.advance(...dropped);
    events.push([event, position]);
  }

  /** The polls have reached the WebSocket, so the events that have waited follow. */
  finishJoining() {
    const { events, isClosed } = this.joining;
    this.joining = null;
    for (const [event, position] of events) {
      this.accept(event, position);
      // The handler may unsubscribe, and then continue from the cursor.
      if (!this.client.subscriptions.has(this)) return;
    }
    if (isClosed) this.endAll();
  }

  /** Calls the handler if the event matches and is new. An unstored message has no position, and moves no cursor. */
  accept(event, position) {
    if (!this.received) return;
    if (position) {
      // The notice that a topic is closed has the position of the last message.
      const isNotice = event.type === CLOSED && this.latest === event.position;
      if (this.received.has(...position) && !isNotice) return;
      this.received.advance(...position);
      this.latest = event.type === CLOSED ? null : event.position;
      this.keep();
    }
    if (this.wants(event.topic)) this.notify(event);
  }

  notify(event) {
    if (event.type === CLOSED) {
      this.closing = event;
      return this.#end(event.topic);
    }
    if (event.type === REVERTED && this.options.load) this.client.reload(this);
    else if (!this.seen?.has(event)) callSafely(this.handler, event, this);
  }

  tellGap(gap) {
    this.options.onGap?.(gap, this);
    if (this.options.load) this.client.reload(this);
  }

  /** Whether nothing follows, because all topics are closed or refused. */
  get ended() {
    return this.isRefused || this.filters.every((filter) => this.#closed.has(filter));
  }

  /** No message follows on this topic. The subscription ends with its last topic. */
  #end(topic) {
    if (this.filters.includes(topic)) this.#closed.add(topic);
    if (this.ended) this.client.remove(this);
    callSafely(this.options.onClose, topic, this);
    if (this.ended) this.client.finish();
  }

  /** The server says that nothing follows, for example because the subscription has begun after the end. */
  endAll() {
    for (const filter of this.filters) if (!this.#closed.has(filter)) this.#end(filter);
  }

  /** Stores the cursor once per received frame, before any other code of the page runs. */
  keep() {
    if (!this.options.storage || this.#saving) return;
    this.#saving = true;
    queueMicrotask(() => {
      this.#saving = false;
      globalThis.localStorage?.setItem(this.options.storage, this.cursor);
    });
  }
}

/** The members of one topic. `members` contains them by ID, as far as the server lists them; `count` is always the total. */
class Room {
  members = new Map();
  count = 0;
  wire = null; // the ID of the latest request on the WebSocket
  awaitsGrant = false; // and is no part of a stream meanwhile
  #isPartial = false;

  constructor(client, topic, handler, options) {
    Object.assign(this, { client, topic, handler, options, isEntered: options.enter ?? false });
  }

  /** Enters the topic as the client's `member`. */
  enter() {
    this.isEntered = true;
    this.client.changed(this);
  }

  leave() {
    this.isEntered = false;
    this.client.changed(this);
  }

  /** Leaves the topic and stops the notifications. */
  close() {
    this.client.closeRoom(this);
  }

  /** Applies a full list, or changes: members in `joined` are new or have new data. */
  take({ count, members, partial, truncated, joined = members, left = [] }) {
    // While a node or a leader is new, the list is partial: those who are missing may still be reconnecting. A complete list follows.
    if (members && !partial) {
      const ids = new Set(members.map(({ id }) => id));
      // The list does not say whether those after its end are still there.
      if (truncated)
        for (const id of this.members.keys()) if (!ids.has(id) && id > members.at(-1).id) this.members.delete(id);
      left = [...this.members.values()].filter(({ id }) => !ids.has(id));
    }
    joined = joined.filter(
      ({ id, data }) => !this.members.has(id) || JSON.stringify(this.members.get(id).data) !== JSON.stringify(data),
    );
    for (const { id } of left) this.members.delete(id);
    for (const member of joined) this.members.set(member.id, member);
    if (members) this.#isPartial = partial;
    this.count = this.#isPartial ? Math.max(count, this.members.size) : count;
    callSafely(this.handler, this, { joined, left });
  }
}

/** The client's token, which is empty if it has none. Requests that need a new token at the same time share one. */
class Token {
  current = "";
  #renewAt = 0;
  #pending = null;
  #allowed = {}; // its claim `tidings`

  constructor(source, onChange, onFailure) {
    Object.assign(this, { source, onChange, onFailure });
  }

  async get() {
    if (!this.#pending && Date.now() < this.#renewAt) return this.current;
    // While the application does not answer, the old token may still be valid.
    return this.renew().catch((error) => this.current || Promise.reject(error));
  }

  async renew() {
    this.#pending ??= this.#load()
      .catch((cause) => {
        this.onFailure(failureOf("token", cause));
        throw cause;
      })
      .finally(() => (this.#pending = null));
    // Each caller gets an error of its own, because a publish adds its key.
    return this.#pending.catch((cause) => Promise.reject(failureOf("token", cause)));
  }

  /** Whether the token itself lets its user "subscribe" or "publish" to a topic. Only the node knows what its rules allow. */
  allows(action, topic) {
    const lists = [this.#allowed[action], action === "publish" && this.#allowed.manage];
    return lists
      .filter(Array.isArray)
      .flat()
      .some((filter) => matches(String(filter), topic));
  }

  /** Returns a newer token than the refused one. Another request may have fetched it already. */
  replace(refused) {
    return this.current === refused ? this.renew() : this.current;
  }

  async #load() {
    const { source } = this;
    const token = typeof source === "function" ? await abortable(source(), AbortSignal.timeout(OPENING)) : source;
    this.current = String(token ?? "").trim();
    const { exp, tidings } = claimsOf(this.current);
    this.#allowed = tidings ?? {};
    const left = exp * 1000 - Date.now();
    // If the expiry is unknown or this clock is wrong, the node's refusal causes the renewal.
    this.#renewAt = left > 0 ? Date.now() + Math.max(left / 2, left - RENEWING) : Infinity;
    this.onChange();
    return this.current;
  }
}

/** The grants for single topics, which `source(topics)` gets from the application. An `action` is "subscribe" or "publish". */
class Grants {
  changes = 0;
  #known = new Map(); // by topic, `{token, staleAt, dueAt}`; the token is empty if there is no grant
  #loading = new Map(); // promises by topic
  #next = null; // the call of `source` that still collects topics, as `{topics, done}`
  #room = UNUSED_GRANTS;

  constructor(source, userToken, topicsInUse, onFailure) {
    Object.assign(this, { source, userToken, topicsInUse, onFailure });
  }

  /** A filter with wildcards has no grant, and a topic that the user's token allows needs none. */
  #needing(filters, action = "subscribe") {
    return this.source
      ? filters.filter((filter) => !hasWildcard(filter) && !this.userToken.allows(action, filter))
      : [];
  }

  tokens(topics, action) {
    return this.#needing([...new Set(topics)], action)
      .map((topic) => this.#known.get(topic)?.token)
      .filter(Boolean);
  }

  /** When the first of these grants must be renewed. */
  dueAt(topics) {
    return this.#needing(topics).reduce(
      (first, topic) => Math.min(first, this.#known.get(topic)?.dueAt ?? Infinity),
      Infinity,
    );
  }

  /** The topics about which the application must be asked. */
  missing(filters, { limit = "dueAt", action } = {}) {
    return this.#needing(filters, action).filter((topic) => !(Date.now() < this.#known.get(topic)?.[limit]));
  }

  /** Asks about these topics. Those that are requested together, such as the rooms of a sidebar, share one call. */
  async load(topics, action) {
    if (topics.length === 0) return;
    await this.userToken.get();
    const withoutGrant = new Set();
    let cause;
    await Promise.all(
      this.#needing(topics, action).map((topic) =>
        (this.#loading.get(topic) ?? this.#enqueue(topic)).catch((error) => {
          cause = error;
          withoutGrant.add(topic);
        }),
      ),
    );
    if (withoutGrant.size > 0) throw Object.assign(failureOf("grants", cause), { withoutGrant });
  }

  forget(topics) {
    for (const topic of topics) this.#known.delete(topic);
  }

  /** Asks again after a refusal, and returns whether a grant has changed. */
  async replace(filters, action) {
    const before = this.tokens(filters, action).join();
    await this.load(this.#needing(filters, action), action);
    return this.tokens(filters, action).join() !== before;
  }

  #enqueue(topic) {
    if (!this.#next || this.#next.topics.length >= GRANTING) {
      const call = { topics: [] };
      const stopCollecting = () => this.#next === call && (this.#next = null);
      // A call that follows a full one waits for it and fails with it. Otherwise an application that is down would get them all.
      call.done = Promise.resolve(this.#next?.done)
        .finally(stopCollecting)
        .then(() => this.#ask(call.topics))
        .finally(() => call.topics.forEach((each) => this.#loading.delete(each)));
      this.#next = call;
    }
    this.#next.topics.push(topic);
    this.#loading.set(topic, this.#next.done);
    return this.#next.done;
  }

  async #ask(topics) {
    const { source } = this;
    try {
      const answer = (await abortable(source([...topics]), AbortSignal.timeout(OPENING))) ?? {};
      const tokens = topics.map((topic) => String((Object.hasOwn(answer, topic) && answer[topic]) || "").trim());
      const isValid =
        Object.prototype.toString.call(answer) === "[object Object]" &&
        tokens.every((token) => /^[\w.-]*$/.test(token));
      if (!isValid) throw new TypeError('it must return an object such as {"rooms/7": GRANT}, or null');
      if (this.#known.size >= this.#room) this.#forgetUnused();
      topics.forEach((topic, index) => this.#keep(topic, tokens[index]));
    } catch (cause) {
      this.onFailure(Object.assign(failureOf("grants", cause), { topics }));
      throw cause;
    }
  }

  #keep(topic, token) {
    // The clock of this device may be wrong, so only the length of the grant's life counts.
    const { iat, exp } = claimsOf(token);
    const life = token ? 1000 * Math.max(1, Math.min(LONGEST_GRANT, exp - iat || LONGEST_GRANT)) : Infinity;
    if (token !== (this.#known.get(topic)?.token ?? "")) this.changes += 1;
    this.#known.set(topic, { token, staleAt: Date.now() + life * 0.5, dueAt: Date.now() + life * 0.75 });
  }

  #forgetUnused() {
    const used = new Set(this.topicsInUse());
    // The newest ones may be for requests that are about to be sent.
    for (const topic of [...this.#known.keys()].filter((each) => !used.has(each)).slice(0, -UNUSED_GRANTS / 2))
      this.#known.delete(topic);
    this.#room = this.#known.size + UNUSED_GRANTS / 2;
  }
}

/** The state of one connection: whether it was established, when it last received something, and how it ends. */
class Stream {
  opened = false;
  delay = null; // ms to wait before reconnecting, if the server has sent a delay
  replaced = false; // closed by the client in order to open a different stream
  suspects = null; // the subscriptions of a refused request, if these are not all
  renewalAt = Infinity; // of the grants
  keepsGrants = true; // after a refusal, which does not say whose grant is to blame
  parts = new Set(); // its requests, unless it is a WebSocket
  changing = Promise.resolve(); // the latest change of the parts
  #abort = new AbortController();
  #timers = [];
  #quiet = 0; // checks since the last received data

  constructor(index, transport) {
    Object.assign(this, { index, transport });
    this.#awaitOpening();
    this.after(LISTENING, () => this.#look());
  }

  /** Many subscriptions can need long to find their starts, so only the time without any answer counts. */
  #awaitOpening() {
    this.isStarting = false;
    this.afterTimeout(
      OPENING,
      () => this.opened || (this.isStarting ? this.#awaitOpening() : this.end("the server did not respond")),
    );
  }

  /** This counts checks instead of time: after a page was suspended, the elapsed time says nothing about the server. */
  #look() {
    if (this.#quiet > 1) return this.end("the server stopped responding");
    if (this.#quiet > 0) this.ping?.();
    this.#quiet += 1;
    this.after(LISTENING, () => this.#look());
  }

  get signal() {
    return this.#abort.signal;
  }

  after(milliseconds, action) {
    this.#timers.push(setTimeout(action, milliseconds));
    return this.#timers.at(-1);
  }

  /**
   * Waits in two halves: after the page was busy or suspended, a single timer would come before the answer that has
   * arrived meanwhile. Returns a function that cancels it.
   */
  afterTimeout(milliseconds, action) {
    let timer = this.after(milliseconds / 2, () => (timer = this.after(milliseconds / 2, action)));
    return () => clearTimeout(timer);
  }

  hear() {
    this.#quiet = 0;
  }

  end(reason) {
    this.#timers.forEach(clearTimeout);
    this.#abort.abort(reason instanceof Error ? reason : new UnavailableError(reason));
    for (const part of this.parts) part.end(this.signal.reason);
  }
}

/** One event stream or one series of long-polls, and the subscriptions and rooms that use it. */
class Part extends Stream {
  constructor(users) {
    super();
    this.users = users;
    this.rooms = users.filter((each) => each instanceof Room);
  }
}

/**
 * Options: `transports` selects the transports and their order. `onStatus({state, transport, node, cluster, retryIn,
 * error})` reports the state: connecting, connected, waiting or closed. `onError(error, subscription)` reports requests
 * that the server rejects, and each failure of `token` and `grants`. `member: {id, data}` is the member that this
 * client enters topics as; without `id`, it has the name of its user. `token` is the token to sign in with, or a
 * function that returns one; it is called again before the token expires and after a refusal. `grants(topics)` returns
 * the user's grants by topic; it is called when the client first uses topics that the token does not allow, and again
 * like `token`. `retryFor` is the time in ms for which a publish is repeated. With `newest`, the client gets only the
 * newest message of each topic while it is behind; its subscriptions share one stream, so this applies to all of them.
 * `WebSocket` replaces the global class of that name.
 */
export class Client {
  subscriptions = new Set();
  rooms = new Map();
  status = { state: "closed" };
  children = new Set(); // the shards that splits have created
  #startShards = new Set(); // those in the cursors with which subscriptions have started
  #stream = null;
  #socket = null; // open, and the welcome message has arrived
  #running = false;
  #changed = false;
  #failures = 0;
  #wake = null; // ends the delay between two attempts
  #isAway = false; // the page is in the back/forward cache
  #lesser = { index: 0, until: 0, settling: SETTLING.first };
  #token;
  #grants;
  #waiting = new Map(); // new subscriptions, and whether they have their grants
  #admission = null; // the timer after which those that have them start
  #grantRetry = null; // the pause after which all that wait for grants ask again
  #socketGrants = new Map(); // what was sent on the WebSocket, by topic, as `{token, id, error}`
  #wires = new Map(); // the subscriptions of the WebSocket by ID, as `{filters, successor}`
  #changes = []; // requests to subscribe or unsubscribe that wait for their turn
  #unanswered = new Set(); // the IDs of those that were sent
  #socketToken = ""; // the token that was last sent on the WebSocket
  #published = new Map(); // publishes without a result on the WebSocket, by reference
  #counter = 0;
  #hasReachedNode = false;

  constructor(url = globalThis.location?.href, options = {}) {
    this.base = baseOf(url);
    this.options = options;
    this.WebSocket = options.WebSocket ?? globalThis.WebSocket;
    this.transports = options.transports ?? TRANSPORTS.filter((name) => name !== "websocket" || this.WebSocket);
    const onFailure = (error) => this.#reportFailure(error);
    this.#token = new Token(options.token, () => this.#sendToken(), onFailure);
    this.#grants = new Grants(options.grants, this.#token, () => this.#users.flatMap(topicsOf), onFailure);
  }

  /** Listens only while the client runs, so that an unused client holds no resources. */
  #watchPage(signal) {
    this.#isAway = false;
    globalThis.addEventListener?.("online", () => this.#wake?.(), { signal });
    // The browser can keep a page that the user has left, and show it again later. Meanwhile it does not receive
    // messages and is not present.
    globalThis.addEventListener?.(
      "pagehide",
      ({ persisted }) => {
        this.#isAway = persisted;
        if (persisted) this.#stream?.end("away");
      },
      { signal },
    );
    globalThis.addEventListener?.(
      "pageshow",
      ({ persisted }) => {
        this.#isAway = false;
        if (persisted) this.#wake?.();
      },
      { signal },
    );
  }

  /**
   * Subscribes to one filter, or to an array of filters. The options determine the start: `cursor`, `since`
   * ("earliest", "5m" or a time), `last` (the number of messages per topic) or `retained` (the current values first).
   * By default it starts with new messages. `storage` is a localStorage key under which the cursor is stored between
   * visits. `onGap(gap, subscription)` reports messages that have been permanently removed. `onClose(topic, subscription)`
   * reports that a topic is closed. If all are, `subscription.ended` is true, and nothing follows. `onError(error,
   * subscription)` reports that the server has refused `error.topics`, and the subscription continues with its other
   * filters; by default, the client's `onError` does. It also reports when `token` or `grants` fails, and is tried again.
   * `signal` unsubscribes when it is aborted. `load({now})` shows the application's state, and returns the cursor after it. It is
   * called instead of any other start, again after a gap, and until it succeeds. `now()` resolves to the present cursor.
   */
  subscribe(filters, handler, options = {}) {
    const subscription = new Subscription(this, [filters].flat(), handler, options);
    if (options.signal?.aborted) return subscription;
    subscription.detach = onAbort(options.signal, () => subscription.unsubscribe());
    if (options.load) this.reload(subscription);
    else this.#admit(subscription);
    return subscription;
  }

  /** Keeps a subscription out of the stream until its `load` has returned a cursor. */
  async reload(subscription) {
    const before = subscription.loading;
    // A gap right after a load would otherwise cause an endless row of requests.
    const loading = (subscription.loading = {
      attempt: before && Date.now() - before.at < BACKOFF.most ? before.attempt + 1 : 0,
      at: Date.now(),
    });
    const wasActive = this.subscriptions.has(subscription);
    if (before && !wasActive) return; // `onGap` has unsubscribed.
    this.#suspend(subscription);
    this.#waiting.set(subscription, false);
    if (wasActive) queueMicrotask(() => (this.#socket || this.#isSpread ? this.#scheduleChanges() : this.#replace()));
    const now = async () => (await this.#retry((signal) => this.ask(subscription.filters, {}, { signal }))).cursor;
    for (; ; loading.attempt += 1) {
      await (loading.attempt > 0 ? pause(backoff(loading.attempt - 1)) : null);
      if (!this.#waiting.has(subscription)) return;
      try {
        const cursor = await subscription.options.load({ now });
        if (typeof cursor !== "string")
          throw new TypeError(
            "'load' must return a cursor: that of tidings.cursor(), or that of now() before it loads",
          );
        new Cursor(cursor);
        Object.assign(subscription, { start: { cursor }, seen: Snapshot.of(cursor) });
        break;
      } catch (error) {
        if (!this.#waiting.has(subscription)) return;
        if (error instanceof RefusedError) return this.#endRefused(subscription, error);
        const failure = Object.assign(
          new UnavailableError(`'load' has failed, and is tried again: ${error?.message}`),
          { cause: error },
        );
        callSafely(subscription.options.onError ?? this.options.onError ?? logError, failure, subscription);
      }
    }
    loading.at = Date.now();
    if (this.#waiting.delete(subscription)) this.#admit(subscription);
  }

  /**
   * Returns the events of a subscription for `for await`. The loop ends when all topics are closed, and fails if the
   * server refuses one of them, `signal` is aborted, or no event arrives for `timeout` ms.
   * The other options are the same as for `subscribe`.
   */
  async *events(filters, { signal, timeout = Infinity, ...options } = {}) {
    const waiting = [];
    let wake = () => {};
    let failure, timer;
    let isPaused = false;
    const fail = (error) => ((failure = error), wake());
    const subscribe = (start) =>
      this.subscribe(
        filters,
        (event, each) => {
          waiting.push(event);
          wake();
          // The log keeps the rest for a slow loop. There is no cursor before the first response is complete.
          if (waiting.length < BUFFERING || !each.received) return;
          isPaused = true;
          each.unsubscribe();
        },
        {
          ...options,
          ...start,
          signal,
          onClose: (topic, each) => (options.onClose?.(topic, each), wake()),
          onError: (error) => error instanceof RefusedError && fail(error),
        },
      );
    let subscription = subscribe();
    const detach = onAbort(signal, () => wake());
    try {
      for (;;) {
        signal?.throwIfAborted();
        if (waiting.length > 0) yield waiting.shift();
        else if (failure) throw failure;
        else if (subscription.ended) return;
        else if (isPaused) [subscription, isPaused] = [subscribe({ cursor: subscription.cursor }), false];
        else {
          if (timeout <= LONGEST_TIMER)
            timer = setTimeout(
              () => fail(new TimeoutError(`No message has arrived on '${filters}' for ${timeout} ms.`)),
              timeout,
            );
          await new Promise((resolve) => (wake = resolve));
          clearTimeout(timer);
        }
      }
    } finally {
      detach();
      subscription.unsubscribe();
    }
  }

  /**
   * Reads a run from its beginning, and yields `{state, text, pieces, reason}` after each message. The last value has the
   * ending: "complete", "stopped", "failed" or "expired". A run that is not stored after `startWithin` ms has expired.
   * `signal` and `timeout` are the same as for `events`.
   */
  async *readRun(topic, { startWithin = STARTING, signal, timeout } = {}) {
    const control = new AbortController();
    const detach = onAbort(signal, () => control.abort(signal.reason));
    const expired = Symbol("expired");
    this.#whileStored(topic, startWithin, control.signal).then(
      () => control.abort(expired),
      (error) => control.abort(error),
    );
    let run = null;
    let hasStarted = false;
    let needsStart = false;
    const onClose = (_, { closing }) => (needsStart = closing?.properties?.[FIRST_EVENT] === "started");
    try {
      for await (const event of this.events(topic, {
        since: "earliest",
        timeout,
        signal: control.signal,
        onClose,
        onGap: () => control.abort(expired),
      })) {
        hasStarted ||= event.type === "started";
        run = withEvent(run ?? NO_RUN, event);
        yield run;
        if (run.state !== "running") return;
      }
      // A relay begins with a message, so a topic that is closed and empty has lost them.
      if (!run || (needsStart && !hasStarted)) throw expired;
      yield { ...run, state: "complete" };
    } catch (error) {
      if (error !== expired) throw error;
      yield { ...(run ?? NO_RUN), state: "expired", reason: "The run has expired, was deleted, or has never started." };
    } finally {
      detach();
      control.abort();
    }
  }

  /** Returns when the topic is found not to be stored. */
  async #whileStored(topic, firstDelay, signal) {
    for (let delay = firstDelay; ; delay = CHECKING) {
      await pause(Math.min(delay, LONGEST_TIMER), signal);
      const { events, isBehind } = await this.#retry(
        (each) => this.#callOnce("GET", "v1/history", { topic, limit: 1 }, "events", each),
        signal,
        Infinity,
      );
      if (events.length === 0 && !isBehind) return;
    }
  }

  /**
   * Returns the newest `limit` events of a topic, or those before the event at the position `before`, oldest first.
   * There are fewer only at the beginning of what is stored. If that event has been removed, it throws `PositionGoneError`.
   */
  async history(topic, { before, limit = 50, signal } = {}) {
    const found = [];
    // A response can end before the limit: it has a maximum size, and the end of a topic counts as a message.
    while (found.length < limit) {
      const parameters = { topic, limit: limit - found.length, ...(before !== undefined && { before }) };
      const page = await this.call("GET", "v1/history", parameters, "events", signal).catch((error) => {
        // Retention has passed between two responses.
        if (error instanceof PositionGoneError && found.length > 0) return { events: [] };
        throw error;
      });
      found.push(...page.events.filter(({ type }) => type !== CLOSED).map(readable));
      if (!page.before) break;
      before = page.before;
    }
    return found.reverse();
  }

  /**
   * Returns the JSON of a response that has this field. With `isBehind`, its shard has no leader, and may lack the newest messages.
   * Without a field, the request deletes something: it expects 204, and the node can answer 404.
   */
  async #callOnce(method, path, parameters, field, signal) {
    const url = new URL(path, this.base);
    const init = { method, signal, cache: "no-store" };
    if (method === "POST") Object.assign(init, { json: parameters, headers: { "Content-Type": "application/json" } });
    else
      url.search = Object.entries(parameters)
        .map(([name, value]) => `${name}=${encodeURIComponent(value)}`)
        .join("&");
    const response = await this.#fetch(url, init, method === "GET" ? [parameters.topic] : [], { mayBeMissing: !field });
    if (!field && response.status === 204) return {};
    return { ...(await this.#read(response, field)), isBehind: response.headers.has("Tidings-Behind") };
  }

  /** Sends a request that is safe to repeat, until a node answers or `retryFor` has passed. */
  call(method, path, parameters, field, signal) {
    return this.#retry((each) => this.#callOnce(method, path, parameters, field, each), signal);
  }

  /** Repeats a request that can succeed later, for `retryFor` ms. Each attempt gets a signal that limits its time. */
  async #retry(read, signal, retryFor = this.options.retryFor ?? RETRYING) {
    const deadline = Date.now() + retryFor;
    for (let attempt = 0; ; attempt += 1) {
      signal?.throwIfAborted();
      const control = new AbortController();
      const timer = setTimeout(() => control.abort(new Error("no response in time")), LISTENING);
      const detach = onAbort(signal, () => control.abort());
      let error;
      try {
        return await read(control.signal);
      } catch (problem) {
        signal?.throwIfAborted();
        error = this.#typed(problem);
      } finally {
        clearTimeout(timer);
        detach();
      }
      if (error instanceof RefusedError || Date.now() >= deadline) throw error;
      await pause(error.delay ?? backoff(attempt), signal);
    }
  }

  /** Subscriptions that are created or ended together are handled together. */
  #scheduleChanges() {
    if (this.#changed) return;
    this.#changed = true;
    queueMicrotask(() => {
      this.#changed = false;
      if (this.#socket) return this.#changeSocket();
      if (this.#isSpread) return this.#changeParts(this.#stream);
      if (![...this.subscriptions].some((subscription) => !subscription.received)) return;
      // A WebSocket that is opening takes the new subscriptions when it is open.
      if (this.#stream?.transport === "websocket" && !this.#stream.signal.aborted) return;
      // The filters of the other transports are part of their request.
      if (this.#running) this.#replace();
      else this.#run();
    });
  }

  /** Returns whether the subscription was active. */
  remove(subscription) {
    subscription.detach?.();
    if (this.#waiting.delete(subscription)) this.finish();
    if (this.#socket || this.#isSpread) this.#scheduleChanges();
    return this.subscriptions.delete(subscription);
  }

  forget(subscription) {
    if (!this.remove(subscription)) return;
    if (this.#socket || this.#isSpread) this.finish();
    else this.#replace();
  }

  /** A subscription or a room has ended. Without any, the client needs no connection, unless the same task opens the next one. */
  finish() {
    queueMicrotask(() => this.#isIdle && this.#waiting.size === 0 && this.rooms.size === 0 && this.#replace());
  }

  close() {
    for (const room of this.rooms.values()) this.#leaveOnSocket(room);
    for (const each of this.#users) each.detach();
    this.#waiting.clear();
    this.subscriptions.clear();
    this.rooms.clear();
    this.#replace();
  }

  /**
   * Watches the members of a topic. `handler(room, {joined, left})` receives the full list first, then each change.
   * With `enter` the client's `member` also enters the topic, and is present while the client is connected.
   * `signal` and `onError` are the same as for `subscribe`.
   */
  presence(topic, handler, options = {}) {
    const room = new Room(this, topic, handler, options);
    if (options.signal?.aborted) return room;
    if (this.rooms.has(topic)) throw new TypeError(`the presence of '${topic}' is already watched`);
    this.rooms.set(topic, room);
    room.detach = onAbort(options.signal, () => room.close());
    if (this.#grants.missing([topic]).length > 0) this.#admitRoom(room);
    else this.changed(room);
    return room;
  }

  /** Changes the data of the client's member in all topics. */
  describe(data) {
    this.options.member = { ...this.options.member, data };
    if (!this.#socket) return this.#replace();
    for (const room of this.rooms.values()) if (room.isEntered) this.#enterOnSocket(room);
  }

  /** Applies a change of a room's state. */
  changed(room) {
    if (this.rooms.get(room.topic) !== room || room.awaitsGrant) return;
    if (!this.#running) return void this.#run();
    if (this.#socket) return this.#enterOnSocket(room);
    this.#replace();
  }

  closeRoom(room) {
    if (this.rooms.get(room.topic) !== room) return;
    this.rooms.delete(room.topic);
    room.detach();
    if (!this.#socket) return this.#replace();
    this.#leaveOnSocket(room);
    this.#send({ op: "presence", topic: room.topic, events: false });
    this.finish();
  }

  /** Without this, the node would wait for the member to return. */
  #leaveOnSocket({ topic, isOnSocket }) {
    if (this.#socket && isOnSocket) this.#send({ op: "presence", topic, leave: true });
  }

  #enterOnSocket(room, id = this.#name("r")) {
    room.wire = id;
    if (this.#grants.missing([room.topic]).length > 0) {
      const isWanted = () => this.#socket && this.rooms.get(room.topic) === room && room.wire === id;
      return void this.#awaitGrants([room.topic], isWanted).then(() => isWanted() && this.#enterOnSocket(room, id));
    }
    this.#sendGrants([room.topic]);
    const { topic, isEntered, isOnSocket } = room;
    room.isOnSocket = isEntered;
    const entering = isEntered ? { member: this.options.member ?? {} } : isOnSocket ? { leave: true } : {};
    this.#send({ op: "presence", id, topic, ...entering, events: true });
  }

  get isMember() {
    return [...this.rooms.values()].some((room) => room.isEntered);
  }

  get #isIdle() {
    return this.subscriptions.size === 0 && this.#readyRooms.length === 0;
  }

  /** All subscriptions and rooms, also those that wait for grants. */
  get #users() {
    return [...this.subscriptions, ...this.#waiting.keys(), ...this.rooms.values()];
  }

  /** The presence parameters of a stream. Long-polls receive no notifications; they query the members instead. */
  #roomWishes(rooms, isStream) {
    const entered = rooms.filter((room) => room.isEntered).map((room) => room.topic);
    const { id, data } = this.options.member ?? {};
    return {
      ...(isStream && rooms.length > 0 ? { presence: rooms.map((room) => room.topic) } : {}),
      ...(entered.length > 0
        ? {
            enter: entered,
            ...(id === undefined ? {} : { member: id }),
            ...(data === undefined ? {} : { memberData: data }),
          }
        : {}),
    };
  }

  /**
   * The filters and parameters of a stream. A stream needs at least one filter, so without subscriptions it uses the
   * topics of the rooms.
   */
  streamQuestion(part, isStream) {
    const { filters, cursor } = this.union(part);
    const question = { ...(cursor ? { cursor } : {}), ...this.#roomWishes(part.rooms, isStream) };
    return [filters.length > 0 ? filters : part.rooms.map((room) => room.topic), question];
  }

  /** Handles a presence message of a stream or WebSocket. */
  takePresence(message) {
    const room = this.rooms.get(message.topic);
    if (!room || message.events === false) return;
    if (message.code) return this.#refuseRoom(room, refusal(message));
    room.take(message);
  }

  #refuseRoom(room, error) {
    if (this.rooms.get(room.topic) !== room) return;
    // A client that cannot enter a full topic still receives its members.
    if (error.problem?.code !== "presence-full") this.closeRoom(room);
    room.isEntered = room.isOnSocket = false;
    this.#report(room, error);
  }

  /** Queries the members, for transports without notifications. */
  async askRooms(part) {
    await Promise.all(
      part.rooms.map(async (room) => {
        const state = await this.#askRoom(room, part);
        if (this.rooms.get(room.topic) === room) room.take(state);
      }),
    );
  }

  #askRoom({ topic }, { signal }) {
    return this.#callOnce("GET", "v1/presence", { limit: 1000, topic }, "count", signal);
  }

  // -- Connecting and reconnecting

  async #run() {
    this.#running = true;
    const running = new AbortController();
    this.#watchPage(running.signal);
    while (!this.#isIdle) {
      // A grant that cannot be renewed may still be valid. If not, its refusal reports the failure.
      if (this.options.grants) await this.#grants.load(this.#grants.missing(this.#topics)).catch(() => {});
      if (this.#isIdle) break;
      let { stream, error } = await this.#follow();
      if (stream.replaced) continue;
      if (error instanceof RefusedError) {
        error = await this.#refuseSome(stream, error);
        if (!error || this.#isIdle) continue;
      }
      if (error?.withoutGrant && this.#setAside(error.withoutGrant)) continue;
      this.#failures = stream.opened ? 0 : this.#failures + 1;
      // Others see a member leave that is away for 10 s, so its delays grow more slowly.
      const wait = stream.delay ?? error?.delay ?? backoff(this.isMember ? this.#failures / 4 : this.#failures);
      let timer;
      await new Promise((resolve) => {
        this.#wake = resolve;
        if (!this.#isAway) timer = setTimeout(resolve, wait);
        this.#tell({ state: "waiting", transport: undefined, retryIn: Math.round(wait), error });
      });
      // Node.js does not exit while a timer runs.
      clearTimeout(timer);
    }
    running.abort();
    this.#running = false;
    this.#tell({ state: "closed", transport: undefined, retryIn: undefined });
  }

  /** Subscribes over the first transport that works, until the connection ends. Returns the reason if it is known. */
  async #follow() {
    let error;
    const began = Date.now();
    const from = began < this.#lesser.until ? this.#lesser.index : 0;
    for (const [index, transport] of this.transports.entries()) {
      // After one better transport has hung, the one that has worked follows. A longer absence would end the client's presence.
      if (index < from || (index < this.#lesser.index && Date.now() - began >= OPENING / 2)) continue;
      const stream = (this.#stream = new Stream(index, transport));
      this.#tell({ state: "connecting", transport, retryIn: undefined, error });
      error = undefined;
      try {
        await TRANSPORT[transport](this, stream);
      } catch (problem) {
        error = this.#typed(problem);
      }
      stream.end("over");
      if (stream.opened || stream.replaced || error instanceof RefusedError) break;
    }
    return { stream: this.#stream, error };
  }

  // -- Used by the transports

  /** The first data of a transport has arrived, so the transport works. */
  opened(stream, facts = {}) {
    stream.hear();
    // An answer that had arrived completely is still delivered after its request was aborted.
    if (stream.opened || stream.signal.aborted) return;
    stream.opened = this.#hasReachedNode = true;
    this.#planRenewal(this.#topics);
    this.#tell({ state: "connected", transport: stream.transport, error: undefined, ...facts });
    if (stream.index === 0) {
      this.#lesser = { index: 0, until: 0, settling: SETTLING.first };
      return;
    }
    // The better transport was blocked, or the server was just starting. It is tried again, in increasing intervals.
    const settling = this.#lesser.settling;
    this.#lesser = {
      index: stream.index,
      until: Date.now() + settling,
      settling: Math.min(SETTLING.most, settling * 2),
    };
    stream.after(settling, () => this.#replace());
  }

  /** Reads the start of every subscription that has none. */
  async begin(stream, without = () => false) {
    const waiting = [...this.subscriptions].filter((subscription) => !subscription.received && !without(subscription));
    await Promise.all(
      waiting.map(async (subscription) => {
        await this.#begin(subscription, stream);
        stream.hear();
        stream.isStarting ||= waiting.length > FEW;
      }),
    );
    if (this.#isIdle) this.#replace();
  }

  /** Reads the older messages or current values with which a subscription starts, and the cursor after them. */
  async #begin(subscription, stream) {
    let question = subscription.start;
    // More current values follow while there is no plain cursor.
    const { loading } = subscription;
    while (!subscription.received && this.subscriptions.has(subscription) && subscription.loading === loading)
      question = { cursor: await this.#poll(subscription, question, stream) };
  }

  /** Delivers one response to one subscription, and returns its cursor. */
  async #poll(subscription, question, stream) {
    const { loading } = subscription;
    let answer;
    try {
      answer = await this.ask(subscription.filters, question, { signal: stream.signal });
    } catch (error) {
      if (!(error instanceof RefusedError)) throw error;
      return this.#refuse(subscription, error);
    }
    stream.signal.throwIfAborted();
    if (!this.subscriptions.has(subscription) || subscription.loading !== loading) return undefined;
    if (answer.gap) subscription.tellGap(answer.gap);
    for (const event of answer.events) if (subscription.loading === loading) subscription.notify(readable(event));
    if (subscription.loading !== loading) return undefined;
    if (!answer.cursor.includes("~values~")) subscription.moveTo(this.#noteStart(answer), answer.origins);
    if (answer.closed) subscription.endAll();
    return answer.cursor;
  }

  /** Returns the cursor of an answer that names all its shards. */
  #noteStart({ cursor, origins = {} }) {
    const start = new Cursor(cursor);
    for (const shard of start.places.keys()) this.#startShards.add(shard);
    for (const shard of Object.keys(origins)) this.#addChild(Number(shard));
    return start;
  }

  /** A stream names a shard. If no subscription has started with it, it is new. */
  #noteShard(shard) {
    if (!this.#startShards.has(shard)) this.#addChild(shard);
  }

  #addChild(shard) {
    if (this.children.has(shard)) return;
    this.children.add(shard);
    for (const subscription of this.subscriptions) subscription.expect(shard);
  }

  /** The subscriptions of a part, or all. A handler can end one while they are visited. */
  *#subscriptionsOf(part) {
    for (const each of part?.users ?? this.subscriptions) if (this.subscriptions.has(each)) yield each;
  }

  /** The filters and the lowest cursor of the subscriptions that have started. */
  union(part) {
    const started = [...this.#subscriptionsOf(part)].filter(
      (subscription) => subscription.received && !subscription.joining,
    );
    return {
      started,
      filters: [...new Set(started.flatMap((subscription) => subscription.filters))],
      cursor:
        started.length > 0 ? Cursor.smallest(started.map((subscription) => subscription.received)).toString() : null,
    };
  }

  /** Delivers an event to each subscription that matches and has not received it. */
  deliver(event, part) {
    const position = event.stored === false ? null : parsePosition(event.position);
    const message = readable(event);
    for (const subscription of this.#subscriptionsOf(part)) {
      if (position) this.#noteShard(position[0]);
      subscription.receive(message, position);
    }
  }

  /** The stream has reached `cursor`, so all its subscriptions have as well, even if no message matched. */
  reached(cursor, part) {
    const { places } = new Cursor(cursor);
    for (const subscription of this.#subscriptionsOf(part)) {
      if (!subscription.received || subscription.joining) continue;
      for (const [shard, offset] of places) {
        this.#noteShard(shard);
        subscription.received.advance(shard, offset);
      }
      subscription.keep();
    }
  }

  /**
   * Part of the log is no longer available. Subscriptions before that part, or beyond the end of the log, continue
   * after it.
   */
  skip(gap, part) {
    const to = gap.reason === "foreign" ? this.#noteStart({ cursor: gap.to }) : new Cursor(gap.to);
    const from = new Cursor(gap.from);
    for (const subscription of this.#subscriptionsOf(part)) {
      for (const shard of to.places.keys()) this.#noteShard(shard);
      const { received, joining } = subscription;
      // Its own polls report the gap, if that concerns it.
      for (const place of joining?.target ? to.places : []) joining.target.advance(...place);
      if (!received || joining) continue;
      // A gap in one half of a shard moves no cursor while the other half has older messages.
      let isHit = gap.from === gap.to && [...to.places].some(([shard, offset]) => !received.has(shard, offset + 1n));
      if (received.cluster !== to.cluster) {
        subscription.moveTo(new Cursor(gap.to));
        isHit = true;
      } else {
        for (const [shard, offset] of to.places) {
          if (from.places.get(shard) === offset || !received.places.has(shard)) continue;
          const isBeyond = gap.reason === "future" && received.places.get(shard) > offset;
          if (!isBeyond && received.has(shard, offset)) continue;
          received.places.set(shard, offset);
          isHit = true;
        }
      }
      if (!isHit) continue;
      // Subscriptions share a stream, but a deleted topic concerns only those whose filters the node names.
      if (gap.topics?.some((filter) => subscription.filters.includes(filter)) ?? true) subscription.tellGap(gap);
      subscription.keep();
    }
  }

  /** Sends a poll, or with `wait` a long-poll. */
  async ask(filters, question, stream) {
    const response = await this.request(filters, question, "application/json", stream);
    if (response.status === 204) return { events: [], cursor: response.headers.get("Tidings-Cursor") };
    return this.#read(response, "cursor");
  }

  /** Returns the JSON of a response. Without this field, it is not from a node: many web servers answer all paths with a page. */
  async #read(response, field) {
    const answer = await response.json().catch(() => null);
    if (answer?.[field] === undefined) throw this.#wrongAddress(NOT_A_NODE);
    this.#hasReachedNode = true;
    return answer;
  }

  /** Once a node has answered, a wrong answer is more likely from a proxy that has no node at the moment. */
  #wrongAddress(reason, status) {
    const detail = `${this.base.origin} ${reason}. Check the address.`;
    return this.#hasReachedNode ? new UnavailableError(detail) : new AddressError({ status, detail });
  }

  /** The parameters that every subscription of this client has. */
  get #common() {
    return this.options.newest ? { newest: true } : {};
  }

  async request(filters, parameters, accept, stream) {
    const question = { ...parameters, ...this.#common };
    const headers = { Accept: accept };
    const { memberData, ...plain } = question;
    const pairs = [...filters.map((filter) => ["topic", filter]), ...Object.entries(plain)].flatMap(([name, value]) =>
      [value].flat().map((each) => [name, each]),
    );
    if (memberData !== undefined) pairs.push(["memberData", JSON.stringify(memberData)]);
    const url = new URL("v1/events", this.base);
    // URLSearchParams would encode a space as '+', which is a wildcard in filters.
    url.search = pairs.map(([name, value]) => `${name}=${encodeURIComponent(value)}`).join("&");
    const init = { headers, signal: stream.signal, cache: "no-store" };
    const topics = [...filters, ...(question.presence ?? []), ...(question.enter ?? [])];
    if (url.href.length > LONGEST_URL || (this.options.grants && topics.length > FEW)) {
      url.search = "";
      Object.assign(init, { method: "POST", json: { topics: filters, ...question } });
      headers["Content-Type"] = "application/json";
    }
    // If a stream is refused, `#refuseSome` finds out which of its grants must be replaced.
    return this.#fetch(url, init, topics, { keepsGrants: stream.keepsGrants });
  }

  // -- The parts of a stream

  /** Runs `follow(part)` for as many parts as the topics need. The stream ends with the first that ends by itself. */
  async spread(stream, follow) {
    await this.begin(stream);
    stream.signal.throwIfAborted();
    await new Promise((resolve, reject) => {
      onAbort(stream.signal, () => reject(stream.signal.reason));
      stream.addPart = (part) => {
        stream.parts.add(part);
        follow(part).then(
          () => part.replaced || resolve(),
          (error) => {
            if (part.replaced) return;
            stream.suspects ??= part.users;
            reject(error);
          },
        );
      };
      this.#arrange(stream);
    });
  }

  /** Data has arrived. The transport works when all parts do. */
  heard(part, stream) {
    part.hear();
    part.opened = true;
    if ([...stream.parts].every(({ opened }) => opened)) this.opened(stream);
  }

  /** Whether there are parts that can stay when a subscription comes or goes. */
  get #isSpread() {
    return this.#stream?.opened && this.#stream.parts.size > 1 && !this.#stream.signal.aborted;
  }

  #changeParts(stream) {
    stream.changing = stream.changing.then(async () => {
      const fresh = [...this.subscriptions].filter(({ received }) => !received);
      await Promise.all(fresh.map((each) => this.#persist((attempt) => this.#begin(each, attempt), stream)));
      if (stream.signal.aborted) return;
      this.#arrange(stream);
      this.#planRenewal(this.#topics);
    });
  }

  /** Gives each room and each subscription that has started a part, and replaces the parts that have lost one. */
  #arrange(stream) {
    const drop = (part) => {
      stream.parts.delete(part);
      part.replaced = true;
      part.end("replaced");
    };
    const unplaced = new Set([...this.union().started, ...this.#readyRooms]);
    for (const part of stream.parts) {
      if (part.users.every((each) => unplaced.has(each))) part.users.forEach((each) => unplaced.delete(each));
      else drop(part);
    }
    let groups = divide(unplaced);
    // Browsers have few connections, so a part with enough room is replaced as well.
    for (const part of stream.parts) {
      const merged = divide([...part.users, ...groups.flat()]);
      if (merged.length > groups.length) continue;
      groups = merged;
      drop(part);
    }
    for (const users of groups) stream.addPart(new Part(users));
  }

  // -- Signing in

  /** Returns a successful response. After a refusal it tries once more with a new token and new grants, which may allow more. */
  async #fetch(url, { json, ...init }, topics = [], { keepsGrants, action, mayBeMissing } = {}) {
    const send = async (token) => {
      const grants = this.#grants.tokens(topics, action);
      const headers = { ...init.headers, ...(token && { Authorization: `Bearer ${token}` }) };
      if (!json && grants.length > 0) headers["Tidings-Grant"] = grants.join(",");
      const body = json ? JSON.stringify({ ...json, ...(grants.length > 0 && { grants }) }) : init.body;
      // The error of `fetch` would show the token.
      if (/[^ -~]/.test(token))
        throw new AuthenticationError({
          detail: "The token contains a line break or another character that a header cannot have.",
        });
      return exchange(url, { ...init, headers, body }).catch((error) => {
        if (mayBeMissing && error.problem?.detail) throw error;
        // All routes that this module uses exist on every node.
        if ([404, 405].includes(error.problem?.status)) throw this.#wrongAddress(NOT_A_NODE, error.problem.status);
        // Only Node.js says why TLS has failed.
        if (/CERT|UNABLE_TO_VERIFY|WRONG_VERSION/.test(error.cause?.code))
          throw this.#wrongAddress(`has no TLS certificate that is trusted (${error.cause.code})`);
        throw error;
      });
    };
    const missing = this.#grants.missing(topics, { action });
    // As with the token, the old grants may still be valid while the application does not answer.
    const hasOld = (topic) => this.#grants.tokens([topic], action).length > 0;
    if (missing.length > 0)
      await abortable(
        this.#grants.load(missing, action).catch((error) => missing.every(hasOld) || Promise.reject(error)),
        init.signal,
      );
    const token = await abortable(this.#token.get(), init.signal);
    try {
      return await send(token);
    } catch (error) {
      if (!isAboutAccess(error)) throw error;
      const renewed = await abortable(this.#token.replace(token), init.signal);
      const hasNewGrants = !keepsGrants && (await abortable(this.#grants.replace(topics, action), init.signal));
      if (renewed === token && !hasNewGrants) throw error;
      return send(renewed);
    }
  }

  /** Returns the token for a new connection. */
  token(stream) {
    return abortable(this.#token.get(), stream.signal);
  }

  /** Keeps the WebSocket signed in with the newest token. The node applies it before the operations that follow. */
  #sendToken() {
    const token = this.#token.current;
    if (!this.#socket || token === this.#socketToken) return;
    this.#socketToken = token;
    // Only a new connection can be without a user again.
    if (token) this.#send({ op: "auth", token });
    else this.#replace();
  }

  // -- Grants

  /** The topics and filters that the stream needs. */
  get #topics() {
    return [...this.subscriptions, ...this.#readyRooms].flatMap(topicsOf);
  }

  /** Starts a subscription when it has its grants. Until then it is no part of the stream, which therefore need not wait for it. */
  async #admit(subscription) {
    if (this.#grants.missing(subscription.filters).length === 0) {
      this.subscriptions.add(subscription);
      return this.#scheduleChanges();
    }
    this.#waiting.set(subscription, false);
    await this.#awaitGrants(subscription.filters, () => this.#waiting.has(subscription));
    if (!this.#waiting.has(subscription)) return;
    this.#waiting.set(subscription, true);
    clearTimeout(this.#admission);
    // Without a WebSocket, each start needs a new stream, so subscriptions that were opened together start together.
    if (this.#socket || [...this.#waiting.values()].every(Boolean)) this.#startAdmitted();
    else this.#admission = setTimeout(() => this.#startAdmitted(), ADMITTING);
  }

  #startAdmitted() {
    for (const [subscription, isReady] of this.#waiting)
      if (isReady && this.#waiting.delete(subscription)) this.subscriptions.add(subscription);
    this.#scheduleChanges();
  }

  async #admitRoom(room) {
    room.awaitsGrant = true;
    await this.#awaitGrants([room.topic], () => this.rooms.get(room.topic) === room);
    room.awaitsGrant = false;
    this.changed(room);
  }

  /** Takes a subscription out of the stream. `#admit` continues it where it was. */
  #suspend(subscription) {
    this.subscriptions.delete(subscription);
    if (subscription.received) subscription.start = { cursor: subscription.cursor };
    subscription.received = subscription.wire = subscription.joining = null;
  }

  get #readyRooms() {
    return [...this.rooms.values()].filter(({ awaitsGrant }) => !awaitsGrant);
  }

  /** Lets the subscriptions and rooms of these topics wait for their grants outside the stream. Returns whether that frees others. */
  #setAside(topics) {
    const subscriptions = [...this.subscriptions].filter(({ filters }) => filters.some((filter) => topics.has(filter)));
    const rooms = this.#readyRooms.filter(({ topic }) => topics.has(topic));
    const count = subscriptions.length + rooms.length;
    if (count === 0 || count === this.subscriptions.size + this.#readyRooms.length) return false;
    this.#grants.forget(topics);
    for (const subscription of subscriptions) {
      this.#suspend(subscription);
      this.#admit(subscription);
    }
    for (const room of rooms) this.#admitRoom(room);
    return true;
  }

  /** Asks the application until it has answered, or nobody needs the answer. The status has the error meanwhile. */
  async #awaitGrants(filters, isWanted) {
    for (let attempt = 0; isWanted(); attempt += 1) {
      try {
        return await this.#grants.load(this.#grants.missing(filters));
      } catch (error) {
        this.#tell({ error });
        await (this.#grantRetry ??= pause(backoff(attempt)).then(() => (this.#grantRetry = null)));
      }
    }
  }

  /** Gives the WebSocket the grants that it does not have. The node applies them before the operations that follow. */
  #sendGrants(topics, action) {
    for (const topic of topics) {
      const [token] = this.#grants.tokens([topic], action);
      if (!token || this.#socketGrants.get(topic)?.token === token) continue;
      const id = this.#name("g");
      this.#socketGrants.set(topic, { token, id });
      this.#send({ op: "grant", id, token });
    }
    this.#planRenewal(topics);
  }

  #planRenewal(topics) {
    const [stream, at] = [this.#stream, this.#grants.dueAt(topics)];
    if (at >= stream.renewalAt || stream.signal.aborted) return;
    stream.renewalAt = at;
    stream.after(Math.max(BACKOFF.first, at - Date.now()), () => stream.renewalAt === at && this.#renewGrants(stream));
  }

  /** Also renews the grants that are due a little later, because an event stream needs a new request for them. */
  async #renewGrants(stream) {
    const before = this.#grants.changes;
    await this.#grants
      .load(this.#grants.missing(this.#topics, { limit: "staleAt" }))
      .catch((error) => (this.#tell({ error }), pause(backoff(3), stream.signal)));
    if (stream.signal.aborted) return;
    stream.renewalAt = Infinity;
    if (this.#socket) this.#sendGrants(this.#topics);
    else if (stream.transport === "sse" && this.#grants.changes !== before) this.#replace();
    else this.#planRenewal(this.#topics);
  }

  /** The node has ended these topics. Their subscriptions and rooms ask for them again, which ends those that are still refused. */
  #revoked({ topics }, stream) {
    const lost = new Set(topics);
    const affected = [...this.subscriptions].filter(({ filters }) => filters.some((filter) => lost.has(filter)));
    // In the middle of a change, it is unknown what the node has ended.
    const isChanging = affected.some(
      ({ received, joining, wire }) => !received || joining || this.#wires.get(wire)?.successor,
    );
    if (!this.#socket || isChanging) return this.#replace();
    for (const topic of lost) this.#socketGrants.delete(topic);
    for (const [id, wire] of this.#wires) {
      wire.filters = wire.filters.filter((filter) => !lost.has(filter));
      if (wire.filters.length === 0 && !this.#unanswered.has(`subscribe ${id}`)) this.#wires.delete(id);
    }
    for (const subscription of affected) {
      subscription.wire = null;
      this.#join(subscription, stream);
    }
    for (const room of this.rooms.values()) {
      if (!lost.has(room.topic)) continue;
      room.isOnSocket = false;
      this.#enterOnSocket(room);
    }
    this.#scheduleChanges();
  }

  // -- WebSocket

  adopt(socket, token) {
    this.#socket = socket;
    this.#socketToken = token;
    this.#sendToken();
    // One request has no room for more. The others catch up one by one.
    let count = 0;
    for (const each of this.subscriptions)
      if (each.received && (count += each.filters.length) > MOST_FILTERS) this.#join(each, this.#stream);
    const { started, filters, cursor } = this.union();
    if (started.length > 0) {
      // All existing subscriptions share one: a connection reads each shard once, and a second subscription would be
      // read separately.
      const id = this.#openWire(filters, { cursor });
      for (const subscription of started) subscription.wire = id;
    }
    this.#changeSocket();
    for (const room of this.#readyRooms) {
      room.isOnSocket = false;
      this.#enterOnSocket(room);
    }
  }

  /** Brings the subscriptions of the WebSocket into line with those of the client. */
  #changeSocket() {
    const needed = new Map([...this.#wires.keys()].map((id) => [id, new Set()]));
    for (const subscription of this.subscriptions) {
      if (subscription.wire) subscription.filters.forEach((filter) => needed.get(subscription.wire)?.add(filter));
      else if (subscription.joining) continue;
      else if (subscription.beginsNow) subscription.wire = this.#openWire(subscription.filters);
      else this.#join(subscription, this.#stream);
    }
    const successors = new Set([...this.#wires.values()].map(({ successor }) => successor));
    for (const [id, filters] of needed) {
      const wire = this.#wires.get(id);
      if (wire.successor || successors.has(id)) continue;
      if (filters.size === 0) this.#closeWire(id);
      // The node confirms the successor when this one has caught up, and sends a message that matches both only once.
      else if (filters.size < new Set(wire.filters).size) wire.successor = this.#openWire([...filters]);
    }
  }

  /**
   * Starts a subscription in the past, without disturbing the others. The WebSocket cannot send its older messages,
   * because it leaves out those that it has sent for another subscription. So polls read up to `target`, where the
   * WebSocket begins, and the events of the WebSocket wait for them.
   */
  async #join(subscription, stream) {
    const joining = (subscription.joining = { target: null, events: [], isClosed: false });
    await this.#persist((attempt) => this.#begin(subscription, attempt), stream);
    if (!stream.signal.aborted && this.subscriptions.has(subscription) && subscription.joining === joining)
      subscription.wire = this.#openWire(subscription.filters);
  }

  async #catchUp(subscription, target, stream) {
    const { joining } = subscription;
    joining.target = target;
    const isBehind = () => [...target.places].some(([shard, offset]) => !subscription.received.has(shard, offset));
    while (!stream.signal.aborted && this.subscriptions.has(subscription) && subscription.joining === joining) {
      if (!isBehind()) return subscription.finishJoining();
      const before = subscription.cursor;
      await this.#persist((attempt) => this.#poll(subscription, { cursor: before }, attempt), stream);
      // A node that has lost its leader can be behind the WebSocket.
      if (subscription.cursor === before) await pause(BACKOFF.first, stream.signal);
    }
  }

  /** Repeats a request until it succeeds or the stream ends. The next stream then continues the work. */
  async #persist(request, stream) {
    try {
      await this.#retry((signal) => request({ signal }), stream.signal, Infinity);
    } catch (error) {
      stream.end(error);
    }
  }

  #openWire(filters, start = {}, id = this.#name("s")) {
    this.#sendGrants(filters);
    this.#wires.set(id, { filters, successor: null });
    this.#change({ op: "subscribe", id, topics: filters, ...start, ...this.#common });
    return id;
  }

  #closeWire(id) {
    if (this.#wires.delete(id)) this.#change({ op: "unsubscribe", id });
  }

  /** Sends a request, or the next ones after an answer, as far as the node has room for them. */
  #change(...requests) {
    this.#changes.push(...requests);
    while (this.#changes.length > 0 && this.#unanswered.size < CHANGING) {
      const request = this.#changes.shift();
      this.#unanswered.add(`${request.op} ${request.id}`);
      this.#send(request);
    }
  }

  #changeAnswered(id) {
    if (this.#unanswered.delete(`subscribe ${id}`) || this.#unanswered.delete(`unsubscribe ${id}`)) this.#change();
  }

  #predecessor(id) {
    return [...this.#wires].find(([, { successor }]) => successor === id)?.[0];
  }

  #subscribed({ id, cursor, origins }, stream) {
    this.#noteStart({ cursor, origins });
    for (const subscription of this.#senders(id)) {
      if (subscription.joining) this.#catchUp(subscription, new Cursor(cursor), stream);
      else if (!subscription.received) subscription.moveTo(new Cursor(cursor), origins);
    }
    const predecessor = this.#predecessor(id);
    if (!predecessor) return;
    for (const subscription of this.#senders(predecessor)) subscription.wire = id;
    this.#closeWire(predecessor);
    this.#scheduleChanges();
  }

  /** The node has ended a subscription of the WebSocket, because all its topics are closed. */
  #closed({ id }) {
    this.#wires.delete(id);
    for (const subscription of this.#senders(id)) {
      if (subscription.joining) subscription.joining.isClosed = true;
      else subscription.endAll();
    }
  }

  /** The WebSocket has closed. Publishes without a result are repeated in another way. */
  abandon(socket) {
    if (this.#socket !== socket) return;
    this.#socket = null;
    this.#wires.clear();
    this.#socketGrants.clear();
    this.#changes = [];
    this.#unanswered.clear();
    for (const subscription of this.subscriptions) subscription.wire = subscription.joining = null;
    for (const { reject } of this.#published.values()) reject(new Error("the connection closed"));
    this.#published.clear();
  }

  receive(message, stream) {
    if (["subscribed", "unsubscribed", "error"].includes(message.op)) this.#changeAnswered(message.id);
    switch (message.op) {
      case "event":
        return this.deliver(message);
      case "subscribed":
        return this.#subscribed(message, stream);
      case "closed":
        return this.#closed(message);
      case "gap":
        return this.skip(message);
      case "presence":
        return this.takePresence(message);
      case "cursor":
        return this.reached(message.cursor);
      case "drain":
        return void (stream.delay = message.reconnectAfter);
      // The application may issue tokens that expire within a minute. Each of them is announced at once.
      case "auth-expires":
        return stream.after(Math.min(RENEWING, (Date.parse(message.at) - Date.now()) / 2), () =>
          this.#renew(message, stream),
        );
      case "revoked":
        return this.#revoked(message, stream);
      case "published":
        return this.#answered(message.ref)?.resolve(message);
      case "error":
        return message.ref ? this.#answered(message.ref)?.reject(refusal(message)) : this.#handleError(message, stream);
    }
  }

  /** The subscriptions, or the room, that a request on the WebSocket was sent for. */
  #senders(id) {
    return [...this.subscriptions, ...this.rooms.values()].filter((each) => each.wire === id);
  }

  #handleError(message, stream) {
    const error = refusal(message);
    // The operation that needs the grant is refused next, but only this error says why.
    if (message.id?.startsWith("g"))
      return void this.#socketGrants.forEach((sent) => sent.id === message.id && (sent.error = error));
    const senders = this.#senders(message.id);
    const [first] = senders;
    // The node has no room for both. A new connection needs only the successor.
    if (this.#predecessor(message.id)) return this.#replace();
    this.#wires.delete(message.id);
    if (!first) return;
    if (first instanceof Subscription && ((first.received && !first.joining) || !(error instanceof RefusedError))) {
      // The stream must end now, because its other events would move the cursors of these subscriptions.
      stream.suspects = senders;
      stream.end(error);
    } else if (error instanceof ForbiddenError && !message.id.endsWith("-again")) this.#repeat(message.id, stream);
    else
      this.#refuse(
        first,
        topicsOf(first)
          .map((topic) => this.#socketGrants.get(topic)?.error)
          .find((each) => each instanceof RefusedError) ?? error,
      );
  }

  /** Repeats a forbidden request once with a new token and new grants. The connection stays, so the client does not leave other rooms. */
  async #repeat(id, stream, attempt = 0) {
    try {
      // A token that is already on its way may be older than the permission.
      await this.#token.get();
      await this.#token.renew();
      const topics = this.#senders(id).flatMap(topicsOf);
      await this.#grants.replace(topics);
      for (const topic of topics) this.#socketGrants.delete(topic);
    } catch {
      if (!stream.signal.aborted) stream.after(backoff(attempt), () => this.#repeat(id, stream, attempt + 1));
      return;
    }
    const [sender] = this.#senders(id);
    if (!sender || stream.signal.aborted) return;
    if (sender instanceof Room) this.#enterOnSocket(sender, `${id}-again`);
    else sender.wire = this.#openWire(sender.filters, {}, `${id}-again`);
  }

  /** Sends a new token before the current one expires, so the connection can stay. */
  async #renew({ stream: number }, { signal }) {
    if (typeof this.options.token !== "function") return;
    try {
      await this.#token.renew();
      // The response sets a cookie, which must not outlive this client.
      if (number)
        await this.#fetch(new URL(`v1/session?stream=${number}`, this.base), {
          method: "POST",
          signal,
          credentials: "omit",
        });
    } catch {
      // The node closes the connection when the token expires, and the client signs in again.
    }
  }

  #answered(reference) {
    const waiting = this.#published.get(reference);
    this.#published.delete(reference);
    return waiting;
  }

  // -- Publishing

  /**
   * Publishes `data`: text, bytes, or any other value as JSON. Options: `type`, `retain`, `ttl` ("30s"), `contentType`,
   * `key`, `ifMatch` (the position of the topic's newest message, or "0"), `close` (this is the topic's last message;
   * without data, it only closes the topic), `lease` (the topic fails after this many ms without a message or a
   * renewal; without data, it only renews). Returns `{position, duplicate}` when the message is stored on disk. Until
   * then it is repeated with the same key, so there are no duplicates. If it fails, the error has an `outcome`:
   * "refused" if the message was certainly not stored, otherwise "unknown". After `signal` is aborted, the message may
   * be stored or not. With `stored: false`, it only reaches those who are subscribed now, and has no position.
   * Subscribers on every transport get `properties` (an object of strings, such as `traceparent`), `responseTopic` and
   * `correlationData` (text or bytes).
   */
  async publish(topic, data, options = {}) {
    const {
      type,
      retain,
      ttl,
      contentType,
      ifMatch,
      close,
      lease,
      stored,
      properties,
      responseTopic,
      correlationData,
      key = randomKey(),
      signal,
    } = options;
    signal?.throwIfAborted();
    const message = {
      topic,
      type,
      retain,
      ttl,
      key,
      ifMatch,
      close,
      stored,
      ...((close || lease) && data === undefined ? {} : encoded(data, contentType)),
    };
    if (lease !== undefined) message.lease = `${Math.ceil(lease)}ms`;
    Object.assign(message, { properties, responseTopic });
    if (isBytes(correlationData)) message.correlationData_base64 = toBase64(correlationData);
    else message.correlationData = correlationData;
    JSON.stringify(message); // Data that cannot be encoded must fail now, and not look like a failure of the network.
    const attempts = new AbortController();
    const timer = setTimeout(
      () => attempts.abort(new Error("no response in time")),
      Math.min(this.options.retryFor ?? RETRYING, LONGEST_TIMER),
    );
    const detach = onAbort(signal, () => attempts.abort());
    let outcome = "refused";
    let error;
    try {
      for (let attempt = 0; !attempts.signal.aborted; attempt += 1) {
        try {
          return await abortable(this.#publishOnce(message, attempt, attempts.signal), attempts.signal);
        } catch (problem) {
          error = this.#typed(problem);
          if (error instanceof RefusedError) break;
          // If the connection breaks, it is unknown whether the message was stored.
          if (error.outcome !== "refused") outcome = "unknown";
          await pause(error.delay ?? backoff(attempt), attempts.signal);
        }
      }
    } finally {
      clearTimeout(timer);
      detach();
    }
    signal?.throwIfAborted();
    throw Object.assign(error, { outcome, key });
  }

  /** Asks the producer of a topic to stop. */
  stop(topic, { signal } = {}) {
    return this.publish(`${topic}/stop`, "", { signal });
  }

  async #publishOnce(message, attempt, signal) {
    const missing = this.#grants.missing([message.topic], { action: "publish" });
    if (missing.length > 0) await this.#grants.load(missing, "publish");
    try {
      // It takes longer than a lease to notice that the node of a WebSocket hangs.
      const isRenewal = message.lease && !message.datacontenttype;
      // A message that is too large closes the WebSocket, and would close each new one. A request gets the reason.
      if (this.#socket && attempt === 0 && !isRenewal) return await this.#publishOnSocket(message);
    } catch (error) {
      // The request below renews the token if it is refused too.
      if (!isAboutAccess(error) || (typeof this.options.token !== "function" && !this.options.grants)) throw error;
    }
    signal.throwIfAborted();
    return this.#publishByRequest(message, signal);
  }

  #publishOnSocket(message) {
    return new Promise((resolve, reject) => {
      const ref = this.#name("p");
      this.#published.set(ref, { resolve, reject });
      this.#sendGrants([message.topic], "publish");
      this.#send({ op: "publish", ref, ...message });
    });
  }

  async #publishByRequest(message, signal) {
    const init = {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify([message]),
      signal,
    };
    const send = async () =>
      (
        await this.#read(
          await this.#fetch(new URL("v1/publish", this.base), init, [message.topic], { action: "publish" }),
          "results",
        )
      ).results[0];
    const token = await this.#token.get();
    let result = await send();
    // The refusal of one message is part of a successful response.
    if (result.error && isAboutAccess(refusal(result.error))) {
      const hasNewGrant = await this.#grants.replace([message.topic], "publish");
      if ((await this.#token.replace(token)) !== token || hasNewGrant) result = await send();
    }
    if (result.error) throw refusal(result.error);
    return result;
  }

  #send(message) {
    this.#socket.send(JSON.stringify(message));
  }

  #name(prefix) {
    return `${prefix}${(this.#counter += 1)}`;
  }

  // -- Closing and status

  /** Closes the stream and opens a new one, over a better transport or for the current subscriptions. */
  #replace() {
    if (this.#stream) this.#stream.replaced = true;
    this.#stream?.end("replaced");
    this.#wake?.();
  }

  /** Ends a room, or the part of a subscription that is refused. */
  #refuse(refused, error) {
    if (refused instanceof Room) return this.#refuseRoom(refused, error);
    if (!this.subscriptions.has(refused)) return;
    if (error instanceof ForbiddenError && refused.filters.length > 1) this.#narrow(refused, error);
    else this.#endRefused(refused, error);
  }

  #endRefused(subscription, error, topics) {
    this.remove(subscription);
    subscription.isRefused = true;
    this.#report(subscription, error, topics);
    this.finish();
  }

  /** Continues a subscription without the filters that are refused. The node's answer does not list them. */
  async #narrow(subscription, error) {
    this.#suspend(subscription);
    this.#waiting.set(subscription, false);
    this.#scheduleChanges();
    const { filters } = subscription;
    const isWanted = () => this.#waiting.has(subscription);
    let lost;
    for (let attempt = 0; !lost && isWanted(); attempt += 1) {
      lost = await this.#refusedAmong(filters, isWanted).catch(
        (problem) => (this.#tell({ error: this.#typed(problem) }), pause(backoff(attempt))),
      );
    }
    if (!isWanted()) return;
    const kept = filters.filter((filter) => !lost.includes(filter));
    if (lost.length === 0 || kept.length === 0) return this.#endRefused(subscription, error);
    subscription.setFilters(kept);
    if (subscription.ended) return this.#endRefused(subscription, error, lost);
    this.#waiting.delete(subscription);
    this.#admit(subscription);
    this.#report(subscription, error, lost);
  }

  /** Returns which of these filters are to blame for their refusal. Those without a grant are the likely ones; otherwise halving finds them. */
  async #refusedAmong(filters, isWanted) {
    if (filters.length === 1 || !isWanted()) return filters;
    const likely = new Set(
      filters.filter(
        (filter) => !this.#token.allows("subscribe", filter) && this.#grants.tokens([filter]).length === 0,
      ),
    );
    const isFirst =
      likely.size > 0 && likely.size < filters.length
        ? (filter) => likely.has(filter)
        : (_, index) => index < filters.length / 2;
    const parts = [filters.filter(isFirst), filters.filter((filter, index) => !isFirst(filter, index))];
    const refused = await Promise.all(
      parts.map((part) =>
        this.ask(part, { limit: 1 }, { signal: AbortSignal.timeout(LISTENING), keepsGrants: true }).then(
          () => [],
          (problem) => (problem instanceof RefusedError ? this.#refusedAmong(part, isWanted) : Promise.reject(problem)),
        ),
      ),
    );
    return refused.flat();
  }

  /** Several subscriptions can be refused with one error, so each gets a copy with its own `topics`. */
  #report(refused, error, topics = topicsOf(refused)) {
    const copy = Object.assign(new error.constructor(error.problem ?? error.message), { topics });
    callSafely(refused.options.onError ?? this.options.onError ?? logError, copy, refused);
  }

  /** The function `token` or `grants` has failed. The client's handler is told once, however many subscriptions need the answer. */
  #reportFailure(error) {
    const topics = error.topics && new Set(error.topics);
    for (const each of this.#users)
      if (!topics || topicsOf(each).some((topic) => topics.has(topic))) callSafely(each.options.onError, error, each);
    this.warn(error);
  }

  /** Reports a failure that ends nothing. */
  warn(error) {
    callSafely(this.options.onError ?? logError, error);
  }

  /**
   * One request for several subscriptions and rooms was refused. Finds out which of them are to blame, and refuses only
   * these. Returns a problem if the client should wait and try again.
   */
  async #refuseSome(stream, error) {
    const suspects = stream.suspects ?? [...this.subscriptions, ...this.#readyRooms];
    // This stream only limits the time of the requests, and lets `close` end them.
    const probe = (this.#stream = new Stream());
    const grantChanges = this.#grants.changes;
    const problems = await this.#examine(suspects, probe);
    probe.end("over");
    if (probe.replaced) return undefined;
    for (const [index, problem] of problems.entries())
      if (problem instanceof RefusedError) this.#refuse(suspects[index], problem);
    if (problems.some((problem) => problem instanceof RefusedError)) return undefined;
    const temporary = problems.find((problem) => problem !== null);
    if (temporary) return this.#typed(temporary);
    if (this.#grants.changes !== grantChanges) return undefined;
    // Each may be read alone. So a room cannot be entered, or they are too many together, or the new token allows more.
    const watched = stream.transport === "websocket" ? [] : suspects.filter((each) => each instanceof Room);
    const rooms = watched.length > MOST_ROOMS ? watched.slice(MOST_ROOMS) : watched.filter((room) => room.isEntered);
    const culprits = rooms.length > 0 || isAboutAccess(error) ? rooms : suspects;
    for (const each of culprits) this.#refuse(each, error);
    return culprits.length > 0 ? undefined : error;
  }

  /** Returns the problem of each subscription or room, or null. A request for one of them renews the token and its grants if it is refused. */
  async #examine(suspects, { signal }, isWhole = true) {
    const problemOf = (request) =>
      request.then(
        () => null,
        (problem) => problem,
      );
    if (suspects.length <= FEW) {
      return Promise.all(
        suspects.map((each) =>
          problemOf(
            each instanceof Room ? this.#askRoom(each, { signal }) : this.ask(each.filters, { limit: 1 }, { signal }),
          ),
        ),
      );
    }
    // Usually one of many is to blame, and halving finds it with few requests.
    const halves = [suspects.slice(0, suspects.length >> 1), suspects.slice(suspects.length >> 1)];
    const problems = await Promise.all(
      halves.map((half) => problemOf(this.ask(half.flatMap(topicsOf), { limit: 1 }, { signal, keepsGrants: true }))),
    );
    // If both are refused, probably all grants are, because the user has signed out everywhere.
    const failure =
      isWhole &&
      problems.every(isAboutAccess) &&
      (await problemOf(abortable(this.#grants.replace(suspects.flatMap(topicsOf)), signal)));
    if (failure) return suspects.map(() => failure);
    const results = halves.map((half, index) =>
      problems[index] instanceof RefusedError
        ? this.#examine(half, { signal }, false)
        : half.map(() => problems[index]),
    );
    return (await Promise.all(results)).flat();
  }

  /** Explains a failure of the network. Browsers do not say if the reason is the page's origin. */
  #typed(cause) {
    if (cause instanceof TidingsError) return cause;
    const advice = `Check the address${globalThis.document ? ", and that --origins allows this page" : ""}.`;
    return new UnavailableError(
      `Cannot reach a node at ${this.base.origin}: ${cause.cause?.message || cause.message}. ${advice}`,
      { cause },
    );
  }

  #tell(news) {
    this.status = { ...this.status, ...news };
    this.options.onStatus?.(this.status);
  }
}

// -- Transports. Each one runs until its connection ends, and throws if it could not connect.

const TRANSPORT = {
  async websocket(client, stream) {
    // Subscriptions that start with new messages receive their cursor over the WebSocket. All others need it first.
    await client.begin(stream, (subscription) => subscription.beginsNow);
    stream.signal.throwIfAborted();
    const token = await client.token(stream);
    stream.signal.throwIfAborted();
    const url = new URL("v1/ws?binary=true", client.base);
    url.protocol = url.protocol.replace("http", "ws");
    const socket = new client.WebSocket(url, "tidings.v1");
    socket.binaryType = "arraybuffer";
    stream.ping = () => socket.send('{"op":"ping"}');
    try {
      await new Promise((resolve, reject) => {
        stream.signal.addEventListener("abort", () => reject(stream.signal.reason));
        socket.onclose = ({ code, reason }) => reject(new Error(reason || `the connection was closed (${code})`));
        socket.onerror = ({ message }) => reject(new Error(message || "the WebSocket has failed"));
        let welcome;
        let pingedAt = Date.now();
        socket.onmessage = ({ data }) => {
          if (stream.signal.aborted) return;
          stream.hear();
          const message = typeof data === "string" ? JSON.parse(data) : binaryEvent(data);
          // On a slow link, the node's ping waits behind the messages, so its answer would be too late for a member.
          if (message.op === "event" && Date.now() - pingedAt > welcome.heartbeat / 2) {
            pingedAt = Date.now();
            if (client.isMember) stream.ping();
          }
          if (stream.opened) return client.receive(message, stream);
          if (message.op === "error") return reject(refusal(message));
          if (message.op === "welcome") welcome = message;
          // The token goes into a message: browsers cannot set headers here, and send no cookie to other sites.
          if (message.op === "welcome" && token) return socket.send(JSON.stringify({ op: "auth", token }));
          if (message.op !== (token ? "authenticated" : "welcome")) return;
          client.opened(stream, { node: welcome.node, cluster: welcome.cluster });
          client.adopt(socket, token);
        };
      });
    } finally {
      stream.end("over");
      client.abandon(socket);
      socket.close();
    }
  },

  sse: (client, stream) =>
    client.spread(stream, async (part) => {
      // The node ends the response of a member regularly. The next request shows that the client is still there.
      for (let cancelTimeout; ; ) {
        let continues = false;
        const [filters, question] = client.streamQuestion(part, true);
        // EventSource receives only event types that are known in advance, and does not return the body of an error.
        const response = await client.request(filters, { ...question, format: "json" }, "text/event-stream", part);
        cancelTimeout?.();
        if (response.status === 204) return client.union(part).started.forEach((subscription) => subscription.endAll());
        for await (const { event, data, id, retry } of serverSentEvents(response.body, part.signal, () =>
          client.heard(part, stream),
        )) {
          if (part.signal.aborted) return;
          if (retry) stream.delay = retry;
          if (event === "tidings.gap") client.skip(JSON.parse(data), part);
          else if (event === "tidings.reconnect") continues = true;
          else if (event === "tidings.presence") client.takePresence(JSON.parse(data));
          else if (event === "tidings.revoked" || event === "tidings.auth-expires")
            client.receive({ ...JSON.parse(data), op: event.split(".")[1] }, part);
          else if (data) client.deliver(JSON.parse(data), part);
          if (id) client.reached(id, part);
        }
        if (!continues) return;
        stream.delay = null;
        cancelTimeout = part.afterTimeout(OPENING / 2, () => part.end("the server did not respond"));
      }
    }),

  longpoll: (client, stream) =>
    client.spread(stream, async (part) => {
      const [filters, { cursor: start, ...options }] = client.streamQuestion(part, false);
      let cursor = start;
      // With `round`, no URL is repeated, so a cache may answer. Clients that get the same message have the same next URL.
      let round = 0;
      // The first request does not wait, to find out quickly whether responses arrive.
      for (let wait = 0; ; wait = part.rooms.length > 0 ? ASKING : WAITING) {
        const answer = await client.ask(
          filters,
          { ...(cursor ? { cursor } : {}), wait, ...(wait > 0 ? { round, ...options } : {}) },
          part,
        );
        client.heard(part, stream);
        await client.askRooms(part);
        if (answer.gap) client.skip(answer.gap, part);
        for (const event of answer.events) client.deliver(event, part);
        round = wait > 0 && (answer.cursor ?? cursor) === cursor ? round + 1 : 0;
        cursor = answer.cursor ?? cursor;
        client.reached(cursor, part);
        if (answer.closed) client.union(part).started.forEach((subscription) => subscription.endAll());
      }
    }),
};

/** Divides subscriptions and rooms into groups whose topics fit into one request. */
function divide(users) {
  const groups = [];
  let topics = new Set();
  for (const user of users) {
    const own = topicsOf(user);
    for (const topic of own) topics.add(topic);
    if (groups.length === 0 || topics.size > MOST_FILTERS) {
      groups.push([]);
      topics = new Set(own);
    }
    groups.at(-1).push(user);
  }
  return groups;
}

/** Decodes the events of a response body. `heard` is called for all received data, including comments. */
async function* serverSentEvents(body, signal, heard) {
  const reader = body.getReader();
  const detach = onAbort(signal, () => reader.cancel().catch(() => {}));
  const decoder = new TextDecoder();
  let rest = "";
  let event = {};
  for (;;) {
    const { value, done } = await reader.read();
    signal.throwIfAborted();
    if (done) return detach();
    heard();
    const lines = (rest + decoder.decode(value, { stream: true })).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      const [, field, text] = /^([^:\r]*):? ?(.*?)\r?$/s.exec(line);
      if (line === "" || line === "\r") {
        yield event;
        event = {};
      } else if (field === "data") {
        event.data = event.data === undefined ? text : `${event.data}\n${text}`;
      } else if (field === "retry") {
        event.retry = Number(text);
      } else if (field) {
        event[field] = text;
      }
    }
  }
}

// -- Runs

const NO_RUN = { state: "running", text: "", pieces: [] };

const isText = ({ type, data }) => JOINED.includes(type) && typeof data === "string";

/** Returns the run after this event. */
function withEvent(run, { type, data }) {
  if (type === "stopped") return { ...run, state: type };
  // The node writes no reason when a lease runs out.
  if (type === "failed")
    return {
      ...run,
      state: type,
      reason: (typeof data === "string" ? data : JSON.stringify(data)) || "The producer has disappeared.",
    };
  const piece = { type: type ?? (typeof data === "string" ? "text" : "data"), data };
  if (type === "started" || piece.type.startsWith("tidings.") || (isText(piece) && data === "")) return run;
  const text = piece.type === "text" && isText(piece) ? run.text + data : run.text;
  const last = run.pieces.at(-1);
  if (last?.type !== piece.type || !isText(last) || !isText(piece))
    return { ...run, text, pieces: [...run.pieces, piece] };
  return { ...run, text, pieces: [...run.pieces.slice(0, -1), { type: piece.type, data: last.data + data }] };
}

// -- Helpers

/** Returns the root of a node's address. The error does not repeat the address, which may contain a password. */
function baseOf(url) {
  try {
    // The address of a page can contain a password, which the browser then sends by itself.
    const base = new URL("/", url === globalThis.location?.href ? location.origin : url);
    if (/^https?:$/.test(base.protocol) && !base.username && !base.password) return base;
  } catch {
    // The error below says more.
  }
  throw new AddressError({
    detail:
      "The address is not valid. Write it like http://127.0.0.1:8080, and pass credentials in the option 'token'.",
  });
}

/** Returns the shard and the offset of a position, `SHARD.OFFSET`. */
function parsePosition(text) {
  const [shard, offset] = text.split(".");
  return [Number(shard), BigInt(offset)];
}

/** Decodes a binary frame: the event as one line of JSON, and then its payload. */
function binaryEvent(frame) {
  const bytes = new Uint8Array(frame);
  const end = bytes.indexOf(0x0a);
  // A copy, so that `data.buffer` is the payload, as on the other transports.
  return { ...JSON.parse(new TextDecoder().decode(bytes.subarray(0, end))), data: bytes.slice(end + 1) };
}

/** Converts an event for handlers: `data` is a value parsed from JSON, text, or a Uint8Array. */
function readable({ op, data_base64: data, correlationData_base64: correlationData, ...event }) {
  if (data !== undefined) event.data = fromBase64(data);
  if (correlationData !== undefined) event.correlationData = fromBase64(correlationData);
  return event;
}

/** The filters of a subscription, or the topic of a room. */
function topicsOf(user) {
  return user.filters ?? [user.topic];
}

/** An error in one handler of the application must not interrupt the stream for the others. */
function callSafely(handler, ...values) {
  try {
    handler?.(...values);
  } catch (error) {
    globalThis.reportError ? reportError(error) : console.error(error);
  }
}

function logError({ topics, message }) {
  console.error(`tidings: ${topics ? `${topics}: ` : ""}${message}`);
}

function failureOf(name, cause) {
  return Object.assign(
    new UnavailableError(`The function '${name}' has failed: ${cause?.message ?? cause}`, { cause }),
    { outcome: "refused" },
  );
}

function hasWildcard(filter) {
  return /[+#]/.test(filter);
}

function isBytes(value) {
  return value instanceof ArrayBuffer || ArrayBuffer.isView(value);
}

function fromBase64(text) {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

function toBase64(value) {
  const bytes = new Uint8Array(value.buffer ?? value, value.byteOffset, value.byteLength);
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/**
 * Encodes `data`. Everything except bytes and plain text becomes JSON. Text that already is JSON is sent as bytes, so
 * that it stays unchanged.
 */
function encoded(data, contentType) {
  if (typeof data === "string" && !/^application\/(.*\+)?json\b/.test(contentType ?? "")) {
    return { data, datacontenttype: contentType ?? "text/plain; charset=utf-8" };
  }
  if (!isBytes(data) && typeof data !== "string")
    return { data: data ?? null, datacontenttype: contentType ?? "application/json" };
  const bytes = typeof data === "string" ? new TextEncoder().encode(data) : data;
  return { data_base64: toBase64(bytes), datacontenttype: contentType ?? "application/octet-stream" };
}

/** A random delay (full jitter), so that clients that disconnect together do not reconnect together. */
function backoff(attempt) {
  return Math.random() * Math.min(BACKOFF.most, BACKOFF.first * 2 ** attempt);
}

function randomKey() {
  // Node.js 18 has no global `crypto`. A key must be unique, but need not be secret.
  const bytes =
    globalThis.crypto?.getRandomValues(new Uint8Array(16)) ??
    Uint8Array.from({ length: 16 }, () => Math.random() * 256);
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Returns the claims of a JWT. Any other token has none. */
function claimsOf(token) {
  try {
    return (
      JSON.parse(new TextDecoder().decode(fromBase64(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/")))) ??
      {}
    );
  } catch {
    return {};
  }
}

// The actions of a signal share one listener, because Node.js warns of a leak at the eleventh.
const abortActions = new WeakMap();

/** Calls `action` when the optional `signal` is aborted, or now if it already is. Returns a function that cancels this. */
function onAbort(signal, action) {
  if (signal?.aborted) action();
  if (!signal || signal.aborted) return () => {};
  if (!abortActions.has(signal)) abortActions.set(signal, new Set());
  const actions = abortActions.get(signal);
  actions.add(action);
  signal.addEventListener("abort", runAbortActions);
  return () => actions.delete(action) && actions.size === 0 && signal.removeEventListener("abort", runAbortActions);
}

function runAbortActions() {
  for (const action of abortActions.get(this)) action();
}

/** Waits for `promise`, but fails as soon as `signal` is aborted. */
function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const detach = onAbort(signal, () => reject(signal.reason));
    Promise.resolve(promise).then(resolve, reject).finally(detach);
  });
}

/** Waits until the time has passed or `signal` is aborted. */
function pause(milliseconds, signal) {
  let timer;
  return abortable(new Promise((resolve) => (timer = setTimeout(resolve, milliseconds))), signal).catch(() =>
    clearTimeout(timer),
  );
}

/**
 * Returns a successful response, which is complete unless it is an event stream. This works around two faults of `fetch`
 * in Node.js 18: it never removes its listener from a signal, and it can miss the abort after a garbage collection.
 */
function exchange(url, { signal, ...init }) {
  const control = new AbortController();
  const detach = onAbort(signal, () => control.abort());
  const result = fetch(url, { ...init, signal: control.signal })
    .then(checked)
    .then(async (response) => {
      if (signal.aborted) return response.body?.cancel();
      const isReady = response.status === 204 || init.headers.Accept === "text/event-stream";
      return isReady ? response : new Response(await response.arrayBuffer(), response);
    });
  return abortable(result, signal).finally(detach);
}

/** Returns a successful response. Throws `RefusedError` for permanent errors, and another error if a retry can succeed. */
async function checked(response) {
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({ title: response.statusText }));
  const error = refusal({ status: response.status, ...problem });
  const seconds = Number(response.headers.get("Retry-After"));
  if (seconds > 0) error.delay = seconds * 1000 * (1 + Math.random());
  throw error;
}

/** Converts an HTTP problem or a WebSocket error. */
function refusal(problem) {
  const status = problem.status ?? STATUS[problem.code] ?? 400;
  const isFinal = status >= 400 && status < 500 && ![408, 425, 429].includes(status);
  const isClosed = problem.code === "topic-closed" || status === 409;
  const Kind = isClosed
    ? TopicClosedError
    : ({ 401: AuthenticationError, 403: ForbiddenError, 410: PositionGoneError }[status] ?? InvalidRequestError);
  const error = isFinal
    ? new Kind(problem)
    : new UnavailableError(problem.detail || problem.title || `status ${status}`);
  return Object.assign(error, { outcome: problem.outcome });
}

function isAboutAccess(error) {
  return error instanceof AuthenticationError || error instanceof ForbiddenError;
}
