// Runs the commands of ../README.md with the JavaScript library, over the transport in the first argument.

import { setMaxListeners } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { CLEAR, ConflictError, InvalidRequestError, RefusedError, TidingsError } from "tidings";
import { connect, createGrants, createToken, DeadLetter } from "tidings/server";
import WebSocket from "ws";

const clients = {};
const subscriptions = {};
const states = {};
const connectionStates = new WeakMap(); // by client
const workers = {};
const calls = {}; // of publish that nobody awaits
const notes = {}; // the retries of a client, or the filters that a subscription has lost
let control = new AbortController();

// The proxy of the tests looks into the frames.
class Uncompressed extends WebSocket {
  constructor(url, protocol) {
    super(url, protocol, { perMessageDeflate: false });
  }
}

function describe({ topic, type = null, sender = null, data, properties, responseTopic, correlationData }) {
  const fields = {
    topic,
    type,
    sender,
    responseTopic,
    correlation: correlationData && Buffer.from(correlationData).toString("hex"),
  };
  if (properties)
    fields.properties = Object.fromEntries(Object.entries(properties).map(([name, value]) => [name, [value].flat()]));
  if (data instanceof Uint8Array) return { ...fields, hex: Buffer.from(data).toString("hex") };
  return { ...fields, [typeof data === "string" ? "text" : "json"]: data };
}

function describeError(error) {
  if (error.name === "AbortError") return { kind: "Cancelled", message: "" };
  if (!(error instanceof TidingsError)) throw error;
  return { kind: error.name, message: error.message, outcome: error.outcome, key: error.key };
}

/** `call` is "publish", "set" or "clear". */
async function write(call, { client, topic, text, json, hex, size, correlation, ttl, ...given }, signal) {
  const data = hex ? Buffer.from(hex, "hex") : size ? "x".repeat(size) : (text ?? json);
  const options = {
    ...given,
    ttl: ttl && `${Math.ceil(ttl * 1000)}ms`,
    correlationData: correlation && Buffer.from(correlation, "hex"),
    signal,
  };
  const result = await clients[client][call](topic, ...(call === "clear" ? [] : [data]), options);
  return { duplicate: result.duplicate ?? false, dropped: result.dropped ?? false, position: result.position ?? null };
}

function checkedObject(data) {
  if (typeof data === "object" && data !== null && Object.values(data).every(Number.isInteger)) return data;
  throw new TypeError("expected an object of integers");
}

async function fetched(url, init) {
  const response = await fetch(url, init);
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response;
}

function asInvalidRequest(error) {
  throw error instanceof TypeError ? new InvalidRequestError({ detail: error.message }) : error;
}

/** Collects the items of one subscription of the runner. */
class Inbox {
  items = [];
  lifetime = new AbortController();
  /** The library's latest subscription. */
  subscription = null;

  constructor(client) {
    this.client = client;
    control.signal.addEventListener("abort", () => this.lifetime.abort());
  }

  options(start, onStart) {
    return {
      ...start,
      signal: this.lifetime.signal,
      onGap: ({ reason, topics }) => this.add({ gap: reason, topics }),
      onStart: (subscription) => {
        this.subscription = subscription;
        onStart(subscription.cursor);
      },
    };
  }

  add(item) {
    this.items.push(item);
    this.wake?.();
  }

  fail(error) {
    this.failure = error;
    this.wake?.();
  }

  async take(count) {
    while (this.items.length < count && !this.hasEnded) {
      if (this.failure) throw this.failure;
      await new Promise((resolve) => {
        this.wake = resolve;
        this.pull?.();
      });
    }
    const items = this.items.splice(0, count);
    this.lastTaken = items.at(-1);
    return items;
  }
}

/** Reads with `events`, which stops downloading while nobody takes its items. */
class Loop extends Inbox {
  #events;
  #next = null;

  start(filters, { consumer, ...start }) {
    return new Promise((resolve, reject) => {
      const options = this.options(start, resolve);
      this.#events = consumer ? this.client.consume(consumer, filters, options) : this.client.events(filters, options);
      // A closed topic has no start. With `added`, the messages of the kept filters can come before it.
      this.pull().then(() => (this.failure ? reject(this.failure) : start.added || resolve()));
    });
  }

  pull() {
    this.#next ??= this.#events.next().then(
      ({ done, value }) => {
        this.#next = null;
        this.hasEnded = done;
        if (done) this.wake?.();
        else this.add(Object.defineProperty(describe(value), "ack", { value: value.ack }));
      },
      (error) => this.fail(error),
    );
    return this.#next;
  }
}

/** Reads with `subscribe`, which continues without refused filters. */
class Handlers extends Inbox {
  lost = [];

  start(filters, start) {
    return new Promise((resolve, reject) => {
      const onError = (error, { ended }) => {
        if (!(error instanceof RefusedError)) return;
        this.lost.push(...(ended ? error.topics.slice(0, -1) : error.topics));
        if (!ended) return;
        this.fail(error);
        reject(error);
      };
      const options = { ...this.options(start, resolve), onError };
      this.client.subscribe(filters, (event) => this.add(describe(event)), options);
    });
  }
}

const commands = {
  features: () => [
    ...["catch-up", "own-ca", "newest", "cancel", "presence", "connection-check"],
    ...["signing", "members", "consumers", "workers", "load", "moderation"],
  ],

  reset() {
    control.abort();
    control = new AbortController();
    for (const name of Object.keys(clients)) {
      clients[name].close();
      delete clients[name];
    }
  },

  connect({ name, urls, retryFor, tokenUrl, grantUrl, deflate }) {
    const token = tokenUrl && (async () => (await fetch(tokenUrl)).text());
    const grants =
      grantUrl &&
      (async (topics) => (await fetched(grantUrl, { method: "POST", body: JSON.stringify(topics) })).json());
    notes[name] = [];
    const seen = [];
    clients[name] = connect(urls, {
      transports: [process.argv[2]],
      WebSocket: deflate ? WebSocket : Uncompressed,
      retryFor: retryFor * 1000,
      token,
      grants,
      onError: (error) => notes[name].push(error.message),
      onStatus({ state, error, retryIn }) {
        if (state !== seen.at(-1)) seen.push(state);
        if (error && retryIn !== undefined) notes[name].push(error.message);
      },
    });
    // One variant has only `fetch`, like a browser.
    if (process.argv[2] === "longpoll") clients[name].http.quickFetch = undefined;
    connectionStates.set(clients[name], seen);
  },

  reported: ({ name }) => notes[name],
  checkConnection: ({ client }) => clients[client].checkConnection(),

  publish: (message) => write("publish", message, control.signal),
  set: (message) => write("set", message, control.signal),
  clear: (message) => write("clear", message, control.signal),

  async get({ client, topic }) {
    const { value, version } = await clients[client].get(topic, { signal: control.signal });
    return { version, value: value ? describe(value) : null };
  },

  async update({ client, topic, edit, ttl }) {
    let calls = 0;
    const change = (count = 0) => {
      calls += 1;
      if (edit === "throw") throw new ConflictError({ detail: "from the function" });
      return { add: { n: [count + 1] }, clear: CLEAR }[edit];
    };
    const decode = edit === "add" ? (data) => data.n[0] : undefined;
    const options = { decode, ttl: ttl && `${ttl * 1000}ms`, signal: control.signal };
    const { changed } = await clients[client].update(topic, change, options);
    return { changed, calls };
  },

  async readValues({ client, filter, maxBytes }) {
    const values = await clients[client].values(filter, { maxBytes, signal: control.signal });
    return Object.fromEntries([...values].map(([topic, { data }]) => [topic, data]));
  },

  async state({ name, client, filter, maxBytes, expectsJson }) {
    const copy = {};
    const invalid = new Set();
    let noteLoad;
    const firstLoad = new Promise((resolve) => {
      noteLoad = resolve;
    });
    const onChange = ({ error }, changes) => {
      if (!error) noteLoad();
      for (const topic of changes.removed) delete copy[topic];
      for (const { topic, data } of changes.changed) copy[topic] = data;
      for (const topic of [...changes.removed, ...changes.changed.map(({ topic }) => topic)]) invalid.delete(topic);
      for (const { topics } of changes.invalid) invalid.add(topics[0]);
    };
    const inbox = new Inbox(clients[client]);
    subscriptions[name] = inbox;
    const options = { maxBytes, decode: expectsJson ? checkedObject : undefined, signal: inbox.lifetime.signal };
    states[name] = { copy, invalid, state: inbox.client.state(filter, onChange, options) };
    await Promise.race([states[name].state.whenComplete(), firstLoad]);
  },

  values({ name }) {
    const { state, copy, invalid } = states[name];
    if (state.error) throw state.error;
    const errors = Object.fromEntries([...invalid].map((topic) => [topic, "InvalidValueError"]));
    const values = Object.fromEntries([...state.values].map(([topic, { data }]) => [topic, data]));
    return { complete: state.isComplete, values: { ...errors, ...values }, copy: { ...errors, ...copy } };
  },

  async enqueue({ name, client, messages, interval }) {
    calls[name] = [];
    for (const message of messages) {
      const cancellation = new AbortController();
      const outcome = write("publish", { ...withoutNulls(message), client }, cancellation.signal).then(
        (value) => ({ value }),
        (error) => ({ error: describeError(error) }),
      );
      calls[name].push({ outcome, cancellation });
      if (interval) await sleep(interval * 1000);
    }
  },

  outcomes: ({ name }) => Promise.all(calls[name].map(({ outcome }) => outcome)),
  cancel: ({ name, index }) => calls[name][index].cancellation.abort(),
  close: ({ client }) => clients[client].close(),

  async subscribe({ name, client, filters, newest, continues, ...start }) {
    const source = newest ? connect(clients[client].base, { ...clients[client].options, newest }) : clients[client];
    const inbox = new (continues ? Handlers : Loop)(source);
    subscriptions[name] = inbox;
    notes[name] = inbox.lost;
    await inbox.start(filters, start);
  },

  take: ({ name, count }) => subscriptions[name].take(count),
  cursor: ({ name }) => subscriptions[name].subscription.cursor,
  add: ({ name, filter, ...start }) => subscriptions[name].subscription.add(filter, start),
  remove: ({ name, filter }) => subscriptions[name].subscription.remove(filter),
  acknowledge: ({ name }) => subscriptions[name].lastTaken.ack(),
  connectionStates: ({ name }) => connectionStates.get(subscriptions[name].client),
  unsubscribe: ({ name }) => subscriptions[name].lifetime.abort(),

  async history({ client, topic, count, before, upTo }) {
    const events = await clients[client].history(topic, { before, upTo, limit: count, signal: control.signal });
    return events.map((event) => ({ ...describe(event), position: event.position }));
  },

  async follow({ client, filters, loadUrl, loadTimeout, count }) {
    const load = async ({ signal }) => (await fetched(loadUrl, { signal })).text();
    const texts = [];
    const options = { load, loadTimeout: loadTimeout * 1000, signal: control.signal };
    for await (const { data } of clients[client].events(filters, options)) if (texts.push(data) === count) return texts;
  },

  presence({ name, client, topic, enter, member, data }) {
    const inbox = new Inbox(clients[client]);
    subscriptions[name] = inbox;
    if (enter) inbox.client.options.member = { id: member ?? undefined, data: data ?? undefined };
    inbox.room = inbox.client.presence(topic, undefined, { enter, signal: inbox.lifetime.signal });
  },

  members: ({ name }) => [...subscriptions[name].room.members.values()].map(({ id, data = null }) => ({ id, data })),

  async queryMembers({ client, topic }) {
    const { count, members } = await clients[client].members(topic);
    return { count, members: members.map(({ id, data = null }) => ({ id, data })) };
  },

  signToken: ({ secret, user, expiresIn, ...permissions }) =>
    createToken(secret, user, { ...permissions, expiresInSeconds: expiresIn }).catch(asInvalidRequest),

  async signGrant({ secret, user, topic, expiresIn, publish }) {
    const options = { [publish ? "publish" : "subscribe"]: topic, expiresInSeconds: expiresIn };
    return (await createGrants(secret, user, options).catch(asInvalidRequest))[topic];
  },

  work({ name, client, group, filter, url, ackWait, retryDelay, timeLimit, ...options }) {
    async function handler({ topic, position, attempt, data: text }, { signal }) {
      const response = await fetch(url, { method: "POST", body: JSON.stringify({ topic, position, attempt, text }) });
      const answer = await response.text();
      if (!response.ok) throw new (response.status === 422 ? DeadLetter : Error)(answer);
      if (answer === "hang" && !signal.aborted)
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
    }
    const stopping = new AbortController();
    control.signal.addEventListener("abort", () => stopping.abort());
    const times = {
      ackWait: ackWait && ackWait * 1000,
      retryDelay: retryDelay && retryDelay * 1000,
      timeLimit: timeLimit && timeLimit * 1000,
    };
    const ended = clients[client].work(group, filter, handler, { ...options, ...times, signal: stopping.signal });
    ended.catch(() => {}); // It is the reply to a later command.
    workers[name] = { stopping, ended };
  },

  stopWork({ name }) {
    workers[name].stopping.abort();
    return workers[name].ended;
  },

  awaitWork: ({ name }) => workers[name].ended,

  removeMessage: ({ client, topic, position }) => clients[client].removeMessage(topic, position),
  removeFromRoom: ({ client, user, topic }) => clients[client].removeFromRoom(user, topic),
  disconnect: async ({ client, user }) => (await clients[client].disconnect(user)).connections,
};

function withoutNulls(command) {
  return Object.fromEntries(Object.entries(command).filter(([, value]) => value !== null));
}

async function run({ id, op, ...options }) {
  try {
    console.log(JSON.stringify({ id, value: await commands[op](options) }));
  } catch (error) {
    console.log(JSON.stringify({ id, error: describeError(error) }));
  }
}

setMaxListeners(0);
for await (const line of createInterface({ input: process.stdin })) run(withoutNulls(JSON.parse(line)));
