// Tidings for an application's server: it signs tokens and grants, runs and shows jobs and the answers of models, and manages rooms.
//
//   import { connect, createToken } from "tidings/server";
//   const tidings = connect("http://127.0.0.1:8080", { token: () => createToken(secret, "app", { server: true, manage: "#", subscribe: "#" }) });
//   await tidings.relay("runs/7", model.textStream);
//   await tidings.removeFromRoom("ann", "rooms/7/#");
//
// It needs only `fetch` and Web Crypto, and uses the modules of Node.js where it finds them. Pages load tidings.js alone.

import {
  Client,
  ConflictError,
  InvalidRequestError,
  LimitError,
  PositionGoneError,
  QueueFullError,
  RefusedError,
  TidingsError,
  TopicClosedError,
  UnavailableError,
} from "./tidings.js";
import { importFromNode, nodeFetch } from "./node-http.js";
import { GroupWorker } from "./worker.js";

export { DeadLetter } from "./worker.js";

const TOKEN_LIFE = 600; // s
const GRANT_LIFE = 3_600; // s
const MOST_MEMBERS = 1_000; // that a node lists in one answer
const LEASE = 20_000; // ms after which the node ends the topic of a writer that has disappeared
const LONGEST_BLOCK = 600_000; // ms for which a blocked process keeps its leases; after that, it counts as hung
const STAND_IN_TOKEN_AGE = 60_000; // ms after which the stand-in gets a new token, because it can get none while it is needed
const PROGRESS_INTERVAL = 200; // ms between two reports of progress, at least
const WAIT = 10_000; // ms for which the work waits for a node that stores nothing
const LONGEST_RETRY = 480_000; // ms. A node forgets a key after ten minutes, and could then store a piece twice
const FULL_QUEUE_PAUSE = 250; // ms after which a writer tries again if the client has no room for its message
const LONGEST_TIMER = 2 ** 31 - 1; // ms; `setTimeout` fires immediately for more
const MOST_PIECES = 1_000; // that wait to be stored; beyond that, a relay slows its source down
const LARGEST_BUFFER = 64 << 20; // characters that wait to be stored; beyond that, the run fails for its readers
const PIECE_OVERHEAD = 200; // what a waiting piece counts besides its data
const JOINING = 8_192; // characters of text that a relay joins into one message
const JOINED = ["text", "reasoning"]; // the types whose consecutive pieces are one text
const LONGEST_REASON = 500; // characters, so that the message that closes a topic is never too large
const RESPONSE_TIME_LIMIT = 3_600_000; // ms after which a resumable response fails
const LARGEST_RESPONSE = 64 << 20; // bytes beyond which a resumable response fails
const RESPONSE_PIECE = 32_768; // bytes of a response in one piece, at most
const INCOMPLETE = "The producer could not store all of its output.";

/** Creates a client that also has the calls of a server. The options are those of tidings.js. */
export function connect(url, options) {
  return new ServerClient(url, options);
}

/** A source throws this to tell the readers why its run has failed. Of other errors they only learn the name, because a message can hold secrets. */
export class RunError extends Error {
  name = "RunError";
}

/** The run has another writer, or has ended. This happens when a queue delivers a job twice. */
export class RunTakenError extends RefusedError {
  name = "RunTakenError";
}

/** A part of a run. The usual types are "text", "reasoning", "tool-call" and "tool-result". */
export class Piece {
  constructor(type, data) {
    if (["started", "stopped", "failed"].includes(type))
      throw new TypeError(
        `The type '${type}' is reserved for the start or end of a run. Throw a RunError to fail the run, or choose another type.`,
      );
    this.type = type;
    this.data = data;
  }
}

// -- Tokens and grants

/** Signs a token (a JWT with HS256) that allows `user` to use these filters. `secret` is the content of the node's `--jwt-secret-file`. */
export async function createToken(secret, user, options = {}) {
  const {
    publish = [],
    subscribe = [],
    manage = [],
    stamp = [],
    server = false,
    admin = false,
    expiresInSeconds = TOKEN_LIFE,
    claims,
  } = options;
  const sign = await signer(secret, user, expiresInSeconds);
  const tidings = {
    publish: [publish].flat(),
    subscribe: [subscribe].flat(),
    manage: [manage].flat(),
    stamp: [stamp].flat(),
    server,
    admin,
  };
  checkFilters(nameOf(user), [publish, subscribe, manage, stamp].flat());
  return sign({ jti: (await webCrypto()).randomUUID(), tidings, ...claims });
}

/** Signs a grant for each topic, and returns them by topic, as the option `grants` of a page expects them. A grant to publish also allows subscribing. */
export async function createGrants(
  secret,
  user,
  { subscribe = [], publish = [], expiresInSeconds = GRANT_LIFE, claims } = {},
) {
  const sign = await signer(secret, user, expiresInSeconds);
  const writable = new Set([publish].flat());
  return Object.fromEntries(
    await Promise.all(
      [...new Set([subscribe, ...writable].flat())].map(async (topic) => {
        if (typeof topic !== "string" || !/^[^+#]+$/.test(topic))
          throw new TypeError(
            `A grant needs a single topic, but got '${topic}'. To allow a filter, put it in the token.`,
          );
        return [topic, await sign({ tidings: { topic, publish: writable.has(topic) }, ...claims })];
      }),
    ),
  );
}

/** Returns a function that signs claims for this user. */
async function signer(secret, user, seconds) {
  if (!(seconds > 0 && Number.isFinite(seconds))) throw new TypeError("'expiresInSeconds' must be a number above 0.");
  const sub = nameOf(user);
  const { subtle } = await webCrypto();
  const key = await subtle.importKey("raw", keyOf(secret), { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
  return async (claims) => {
    // Without it, each token of a server would have other keys, consumers and groups.
    if ("sub" in claims) nameOf(claims.sub);
    const now = Date.now() / 1000;
    const parts = [
      { alg: "HS256", typ: "JWT" },
      { sub, iat: Math.floor(now), exp: Math.ceil(now + seconds), ...claims },
    ];
    const signed = parts.map((part) => base64URL(utf8(JSON.stringify(part)))).join(".");
    return `${signed}.${base64URL(new Uint8Array(await subtle.sign("HMAC", key, utf8(signed))))}`;
  };
}

/** Of a text with several lines, the first one signs. The node splits only printable ASCII into lines. */
function keyOf(secret) {
  const bytes = ArrayBuffer.isView(secret) ? secret : utf8(typeof secret === "string" ? secret : "");
  const text = new TextDecoder().decode(bytes);
  const key = /^[ -~\r\n]*$/.test(text) ? utf8(/[^\r\n]+/.exec(text)?.[0] ?? "") : bytes;
  if (key.byteLength === 0)
    throw new TypeError("The secret is missing. Pass the content of the node's --jwt-secret-file.");
  return key;
}

/** Without this check, all visitors who are not logged in would be the user "undefined". */
function nameOf(user) {
  if ((typeof user === "string" && user !== "") || Number.isSafeInteger(user) || typeof user === "bigint")
    return String(user);
  throw new TypeError("The user must be a name or an integer. Check that the user is logged in, and pass their ID.");
}

/** An application that signs "users/NAME/#" would let the user "+" read the topics of all users. */
function checkFilters(user, filters) {
  const widened = /[/+#]/.test(user) && filters.find((filter) => String(filter).includes(user));
  if (widened)
    throw new TypeError(
      `The user name '${user}' contains '/', '+' or '#', so the filter '${widened}' could match the topics of other users. Use an ID without these characters.`,
    );
}

async function webCrypto() {
  return globalThis.crypto ?? (await importFromNode("crypto")).webcrypto; // Node.js 18 has no global `crypto`.
}

function utf8(text) {
  return new TextEncoder().encode(text);
}

function base64URL(bytes) {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replaceAll("=", "");
}

// -- The client. server.d.ts describes its methods.

class ServerClient extends Client {
  #standIn;
  #workers = new Set();

  constructor(url, options = {}) {
    const source = Client.tokenSource(options.token);
    const token = typeof source === "function" ? () => this.#standIn.loadToken() : source;
    super(url, { ...options, token });
    this.#standIn = new StandIn(this, source);
    this.http.quickFetch = nodeFetch();
  }

  async relay(topic, source, options) {
    return new RunWriter(this, this.#standIn, topic, options).relay(source);
  }

  async resumable(topic, respond, options = {}) {
    const { question, ttl, timeLimit = RESPONSE_TIME_LIMIT, maxBytes = LARGEST_RESPONSE, waitUntil } = options;
    if (typeof respond !== "function")
      throw new TypeError("Pass a function that returns the response. It receives the signal that stops the model.");
    const run = `${checkedTopic(topic)}/runs/${(await webCrypto()).randomUUID()}`;
    return new Promise((resolve, reject) => {
      // A closed tab no longer ends the model, so these limits must.
      const limits = new AbortController();
      const exceed = (what) => limits.abort(new RunError(`The response has exceeded its ${what}.`));
      let timer;
      let fail = reject;
      const announce = async () => {
        const published = this.publish(topic, { run, question }, { ttl });
        resolve(published.then(() => ({ run })));
        await published;
        fail = (cause) => this.warn(responseFailure(run, cause));
      };
      // The relay reads this once the run exists, so a page never finds an announcement without its run.
      async function* source(signal) {
        if (timeLimit <= LONGEST_TIMER) timer = setTimeout(exceed, timeLimit, `time limit of ${timeLimit / 1000} s`);
        await announce();
        const chunks = chunksOf(await respond(signal), signal);
        yield* piecesOf(chunks, maxBytes, () => exceed(`size limit of ${maxBytes} bytes`));
      }
      const done = this.relay(run, source, { ttl, signal: limits.signal })
        .catch((error) => fail(error))
        .finally(() => clearTimeout(timer));
      waitUntil?.(done);
    });
  }

  async writeRun(topic, job, options) {
    if (typeof job !== "function")
      throw new TypeError(
        "The job must be a function. It receives the run as its argument, and writes its output to it.",
      );
    return new RunWriter(this, this.#standIn, topic, options).perform(job);
  }

  async work(group, filter, handler, options = {}) {
    const standIn = (...request) => thread?.postMessage(this.#standIn.request(...request));
    const worker = new GroupWorker(this, group, filter, handler, options, standIn);
    const stop = () => worker.stop();
    if (options.signal?.aborted) return;
    options.signal?.addEventListener("abort", stop);
    this.#workers.add(worker);
    const thread = await renewingThread();
    try {
      await worker.run();
    } finally {
      options.signal?.removeEventListener("abort", stop);
      this.#workers.delete(worker);
    }
  }

  close() {
    for (const worker of this.#workers) worker.stop();
    super.close();
  }

  async *consume(name, filters, { since, ...options } = {}) {
    const { signal } = options;
    const path = `v1/consumers/${encodeURIComponent(name)}`;
    // A read with the name would begin at the last acknowledgement after each reconnect. So this one only creates it.
    const creation = { consumer: name, topics: [filters].flat(), since, ack: "explicit", limit: 1 };
    await this.callToStart("POST", "v1/events", creation, "cursor", signal);
    const { cursor } = await this.callToStart("GET", path, {}, "cursor", signal);
    const describe = (event, { cursor }) => ({
      ...event,
      ack: async () => void (await this.call("POST", `${path}/ack`, { cursor }, "cursor")),
    });
    yield* this.events(filters, { ...options, cursor, describe });
  }

  async members(topic, { signal } = {}) {
    const { count, members } = await this.call("GET", "v1/presence", { topic, limit: MOST_MEMBERS }, "count", signal);
    return { count, members };
  }

  async removeMessage(topic, position, { signal } = {}) {
    return this.#delete("v1/history", { topic: checkedTopic(topic), position }, signal);
  }

  async deleteTopic(topic, { signal } = {}) {
    return this.#delete(`v1/streams/${encodeURIComponent(checkedTopic(topic))}`, {}, signal);
  }

  /** Returns whether there was something to delete. */
  #delete(path, parameters, signal) {
    return this.call("DELETE", path, parameters, null, signal).then(
      () => true,
      (error) => {
        if (
          error instanceof PositionGoneError ||
          (error instanceof InvalidRequestError && error.problem.status === 404)
        )
          return false;
        throw error;
      },
    );
  }

  async removeFromRoom(user, topic, { signal } = {}) {
    await this.call("POST", "v1/revocations", { user: nameOf(user), topic: checkedTopic(topic) }, "user", signal);
  }

  async signOut(user, { signal } = {}) {
    await this.call("POST", "v1/revocations", { user: nameOf(user), before: "now" }, "user", signal);
  }

  async disconnect(user, { signal } = {}) {
    const { disconnected, missing = [] } = await this.call(
      "DELETE",
      "v1/clients",
      { user: nameOf(user) },
      "disconnected",
      signal,
    );
    return { connections: disconnected, missing };
  }
}

/** Without a topic, a revocation would ban the user from everything, and a deletion would go to the topic "undefined". */
function checkedTopic(topic) {
  if (typeof topic !== "string" || topic === "")
    throw new TypeError("The topic is missing. Pass one, such as 'rooms/7'.");
  return topic;
}

// -- Resumable responses. ai.js reads them.

/** Returns the body of what the application has responded with, as an iterable. */
function chunksOf(response, signal) {
  if (response?.ok === false) {
    response.body?.cancel().catch(() => {});
    throw new RunError(`The response has the status ${response.status}.`);
  }
  const body = response?.ok ? (response.body ?? []) : response;
  if (!body?.getReader) return body;
  // A stream's own iterator would cancel it only after the next chunk, which a model that hangs never sends.
  const reader = body.getReader();
  const cancel = () => reader.cancel(signal.reason).catch(() => {});
  if (signal.aborted) cancel();
  signal.addEventListener("abort", cancel);
  return { [Symbol.asyncIterator]: () => ({ next: () => reader.read(), return: () => cancel().then(() => ({})) }) };
}

/** Yields text where it can, because a relay joins text into fewer messages. A piece that divides a character stays bytes. */
async function* piecesOf(chunks, maxBytes, onTooLarge) {
  const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
  const textOrBytes = (bytes) => {
    try {
      return decoder.decode(bytes);
    } catch {
      return bytes;
    }
  };
  let size = 0;
  for await (const chunk of chunks) {
    const bytes = typeof chunk === "string" ? utf8(chunk) : chunk;
    if (!ArrayBuffer.isView(bytes))
      throw new TypeError(
        "A response must consist of text or bytes. Return the framework's Response, not its objects.",
      );
    size += bytes.length;
    if (size > maxBytes) return onTooLarge();
    for (let start = 0; start < bytes.length; start += RESPONSE_PIECE)
      yield textOrBytes(bytes.subarray(start, start + RESPONSE_PIECE));
  }
}

function responseFailure(run, cause) {
  const error = new TidingsError(`The response has failed: ${cause?.message ?? cause}`, { cause });
  return Object.assign(error, { topics: [run] });
}

// -- Runs

/**
 * The one writer of a run. The work only fills a buffer, so trouble with publishing does not reach it. The
 * buffer is stored one message at a time, which keeps the pieces in order through retries.
 */
class RunWriter {
  #pieces = []; // `{type, data, size}`
  #size = 0;
  #progress = null; // the newest report, until it is sent
  #messages = 0;
  #stop = new AbortController();
  #ending = null; // `{type, reason}` when the work has ended; a complete run has no type
  #error; // why the readers do not get the whole run
  #state = "claiming"; // then "writing", "closing" and "done"
  #hasBegun = false; // with the work; until then, an error is thrown
  #sendingSince = Date.now();
  #waiters = new Set(); // functions that are called after each change

  constructor(client, standIn, topic, { ttl, contentType, lease = LEASE, wait = WAIT, signal } = {}) {
    Object.assign(this, { client, standIn, topic, ttl, contentType, lease, wait, signal });
  }

  async relay(source) {
    const { signal } = this.#stop;
    const work = async () => {
      // After a request to stop, it is normal that the source fails.
      await this.#read(source).catch((error) => signal.aborted || Promise.reject(error));
      if (signal.reason instanceof RunError) throw signal.reason;
    };
    try {
      return await this.#run(work, () => signal.aborted);
    } finally {
      if (!this.#hasBegun && typeof source !== "function") release(iteratorOf(source));
    }
  }

  async perform(job) {
    // A job that has not heard of a request to stop has done all its work.
    let value,
      hasSeenStop = false;
    const run = {
      progress: (report) => this.#report(report),
      write: (piece) => this.#add(piece),
      shouldStop: () => (hasSeenStop = this.#stop.signal.aborted),
    };
    const result = await this.#run(
      async () => (value = await job(run)),
      () => hasSeenStop,
    );
    return { ...result, value };
  }

  async #run(work, isStopped) {
    const stop = () => {
      // Frameworks take only an `AbortError` for a cancellation, so the caller's other reasons stay here.
      this.#stop.abort(this.signal?.reason instanceof RunError ? this.signal.reason : undefined);
      this.#notify();
    };
    if (this.signal?.aborted) stop();
    this.signal?.addEventListener("abort", stop);
    // A request to stop that came before this call counts as well.
    // Nobody waits for this subscription, and the result of the run reports an outage.
    const requests = this.client.subscribe(`${this.topic}/stop`, stop, { since: "earliest", onRetry() {} });
    let failure;
    try {
      this.#write();
      await this.#waitForNode(() => this.#state !== "claiming");
      if (this.#state === "done") throw this.#error;
      this.#hasBegun = true;
      await work().catch((error) => (failure = { error }));
    } finally {
      requests.unsubscribe();
      this.signal?.removeEventListener("abort", stop);
    }
    const stopped = isStopped();
    this.#ending = failure
      ? { type: "failed", reason: reasonOf(failure.error) }
      : stopped
        ? { type: "stopped", reason: "" }
        : {};
    this.#sendingSince = Date.now();
    this.#notify();
    await this.#waitForNode(() => this.#state === "done");
    if (failure) throw failure.error;
    const error =
      this.#error ??
      (this.#state !== "done" &&
        new UnavailableError(
          `No node has stored the end of ${this.topic} yet. If this process exits first, the run fails.`,
        ));
    return { messages: this.#messages, stopped, ...(error && { error }) };
  }

  // -- The work's side

  async #read(source) {
    const { signal } = this.#stop;
    const steps = iteratorOf(typeof source === "function" ? await source(signal) : source);
    while (!signal.aborted) {
      let step;
      const next = Promise.resolve(steps.next()).then((value) => (step = value));
      next.catch(() => (step = {})).then(() => this.#notify());
      await this.#waitUntil(() => step || signal.aborted);
      if (signal.aborted) break;
      const { done, value } = await next;
      if (done) return;
      this.#add(value);
      await this.#waitForNode(
        () => signal.aborted || (this.#pieces.length < MOST_PIECES && this.#size < LARGEST_BUFFER / 2),
      );
    }
    release(steps);
  }

  #report(value) {
    if (this.#error || this.#ending) return;
    this.#progress = this.#copy({ type: "progress", data: value });
    this.#notify();
  }

  #add(value) {
    const piece = value instanceof Piece ? value : new Piece("text", value);
    // Models send empty text between their words. The result of a tool counts even if it is empty.
    if (this.#error || this.#ending || (JOINED.includes(piece.type) && (piece.data ?? "") === "")) return;
    const last = this.#pieces.at(-1);
    if (last?.type === piece.type && isText(last) && isText(piece) && last.data.length + piece.data.length <= JOINING) {
      last.data += piece.data;
      last.size += piece.data.length;
      this.#size += piece.data.length;
    } else {
      const copy = this.#copy(piece);
      this.#pieces.push(copy);
      this.#size += copy.size;
    }
    if (this.#size > LARGEST_BUFFER)
      this.#giveUp(
        new UnavailableError(
          `More than ${LARGEST_BUFFER >> 20} MiB of output are waiting to be stored. Check the cluster, or write less.`,
        ),
      );
    this.#notify();
  }

  /** The work may change an object or reuse a buffer while the piece waits. */
  #copy({ type, data }) {
    const sized = (value, length) => ({ type, data: value, size: length + PIECE_OVERHEAD });
    if (typeof data === "string") return sized(data, data.length);
    if (data instanceof ArrayBuffer || ArrayBuffer.isView(data))
      return sized(new Uint8Array(data.buffer ?? data, data.byteOffset, data.byteLength).slice(), data.byteLength);
    try {
      const json = JSON.stringify(data) ?? "null";
      return json.length > LARGEST_BUFFER / 2
        ? this.#omit(type, "It is too large for a message.")
        : sized(JSON.parse(json), json.length);
    } catch (error) {
      return this.#omit(type, error.message);
    }
  }

  /** Returns what the readers get in place of a piece. */
  #omit(type, reason) {
    this.client.warn(
      new InvalidRequestError({ detail: `The run ${this.topic} omits a piece of the type '${type}'. ${reason}` }),
    );
    return { type: "omitted", data: { type }, size: PIECE_OVERHEAD };
  }

  // -- The node's side

  async #write() {
    let endRenewals;
    try {
      const thread = await renewingThread();
      await this.#claim();
      endRenewals = this.#keepLease(thread);
      this.#enter("writing");
      await this.#storeAll().catch((error) => this.#giveUp(error));
      this.#enter("closing");
      const { type, reason } = this.#error ? { type: "failed", reason: INCOMPLETE } : this.#ending;
      // With this property, readers notice if the beginning of a complete run has expired.
      await this.#publish(reason, {
        close: true,
        ...(type ? { type, ttl: this.ttl } : { properties: { "first-event": "started" } }),
      });
    } catch (error) {
      this.#giveUp(error);
    }
    // Only now, so that a complete text does not fail while its end is retried.
    endRenewals?.();
    this.#enter("done");
  }

  /** Stores "started" if the topic is empty or queued. Of two writers, the node lets only one do that. */
  async #claim() {
    const taken = (problem, detail) => new RunTakenError({ ...problem, detail: `The run ${this.topic} ${detail}` });
    for (let ifMatch = "0"; ; ) {
      try {
        // Readers cannot see a lease. Without a message, a model that thinks would look like a run that has expired.
        return await this.#publish("", { type: "started", ttl: this.ttl, lease: this.lease, ifMatch });
      } catch (error) {
        const { problem } = error;
        if (error instanceof TopicClosedError)
          throw taken(problem, "has already ended. Use a new topic for another attempt.");
        if (!(error instanceof ConflictError)) throw error;
        const [newest] =
          ifMatch === "0" ? await this.#persist(() => this.client.history(this.topic, { limit: 1 })) : [];
        if (newest?.type !== "queued")
          throw taken(problem, "already has a writer. Let that writer finish, or use a new topic.");
        ifMatch = newest.position;
      }
    }
  }

  async #storeAll() {
    let reportAt = 0;
    const untilReport = () => (this.#progress ? reportAt - Date.now() : Infinity);
    for (;;) {
      await this.#waitUntil(() => this.#pieces.length > 0 || this.#ending || this.#error, untilReport);
      if (this.#pieces.length > 0 && untilReport() > 0) {
        const piece = this.#pieces.shift();
        this.#size -= piece.size;
        await this.#store(piece);
      } else if (this.#progress) {
        const report = this.#progress;
        this.#progress = null;
        await this.#store(report);
        reportAt = Date.now() + PROGRESS_INTERVAL;
      } else {
        return;
      }
    }
  }

  async #store(piece) {
    const { type, data } = piece;
    try {
      // Plain text has no event type, so that `EventSource` passes it to `onmessage`.
      await this.#publish(data, { ttl: this.ttl, ...(type === "text" ? { contentType: this.contentType } : { type }) });
      this.#messages += 1;
    } catch (error) {
      if (!(error instanceof InvalidRequestError) || type === "omitted") throw error;
      // Only the node knows how large a message may be.
      const isDivisible = isText(piece) && error.problem.status === 413 && data.length > 2;
      for (const part of isDivisible
        ? halves(data).map((half) => ({ type, data: half }))
        : [this.#omit(type, error.message)])
        await this.#store(part);
    }
  }

  #publish(data, options) {
    let key;
    return this.#persist(() =>
      this.client.publish(this.topic, data, { ...options, key }).catch((error) => {
        key = error.key;
        throw error;
      }),
    );
  }

  /** Repeats a request while no node answers. Each round lasts for the client's `retryFor`. */
  async #persist(request) {
    this.#sendingSince = Date.now();
    const deadline = this.#sendingSince + LONGEST_RETRY;
    this.#notify();
    for (;;) {
      try {
        return await request();
      } catch (error) {
        if (error instanceof LimitError || Date.now() > deadline) throw error;
        if (error instanceof QueueFullError) await new Promise((resolve) => setTimeout(resolve, FULL_QUEUE_PAUSE));
        else if (!(error instanceof UnavailableError)) throw error;
      }
    }
  }

  /** Renews the lease until the returned function is called. No renewal waits for an earlier one, whose node may hang. */
  #keepLease(thread) {
    const { topic, lease } = this;
    const control = new AbortController();
    const renewal = { topic, lease: `${Math.ceil(lease)}ms` };
    const postpone = () => thread?.postMessage(this.standIn.request("v1/publish", topic, renewal, lease / 3));
    postpone();
    const timer = setInterval(() => {
      postpone();
      this.client.publish(topic, undefined, { lease, signal: control.signal }).catch((error) => {
        // Later renewals are already trying to reach a node. One that arrives after the end is refused, which is no failure.
        if (error instanceof RefusedError && this.#state === "writing") this.#giveUp(error);
      });
    }, lease / 4);
    return () => {
      clearInterval(timer);
      control.abort();
      thread?.postMessage(this.standIn.request("v1/publish", topic));
    };
  }

  // -- Between the two

  /** Ends the run for its readers, because a piece is missing. The work continues. */
  #giveUp(error) {
    if (this.#error) return;
    this.#error = error;
    this.#pieces = [];
    this.#progress = null;
    this.#size = 0;
    if (this.#hasBegun) this.client.warn(Object.assign(error, { topics: [this.topic] }));
    this.#notify();
  }

  #enter(state) {
    this.#state = state;
    this.#notify();
  }

  #notify() {
    for (const wake of this.#waiters) wake();
  }

  /** Waits as long as messages are being stored, and for `wait` ms if none is. */
  #waitForNode(condition) {
    return this.#waitUntil(condition, () => this.#sendingSince + this.wait - Date.now());
  }

  async #waitUntil(condition, timeLeft = () => Infinity) {
    while (!condition() && timeLeft() > 0) {
      let wake, timer;
      await new Promise((resolve) => {
        wake = resolve;
        this.#waiters.add(wake);
        if (timeLeft() <= LONGEST_TIMER) timer = setTimeout(resolve, timeLeft());
      });
      this.#waiters.delete(wake);
      clearTimeout(timer);
    }
  }
}

function isText({ type, data }) {
  return JOINED.includes(type) && typeof data === "string";
}

/** Divides text between two characters. */
function halves(text) {
  let middle = text.length >> 1;
  if (text.codePointAt(middle - 1) > 0xffff) middle += 1;
  return [text.slice(0, middle), text.slice(middle)];
}

function iteratorOf(source) {
  const iterate = source?.[Symbol.asyncIterator] ?? source?.[Symbol.iterator];
  if (!iterate) throw new TypeError("The source of a relay must be an iterable, or a function that returns one.");
  return iterate.call(source);
}

/** Ends a source early. It may still wait for its next piece, so nobody waits for its end, or for a failure that this causes. */
function release(steps) {
  Promise.resolve(steps.return?.()).catch(() => {});
}

function reasonOf(error) {
  // The limit must not divide a character.
  if (error instanceof RunError && error.message) return [...error.message].slice(0, LONGEST_REASON).join("");
  return `The producer has failed (${error?.name ?? "Error"}).`;
}

// -- Leases while the event loop is blocked
//
// No timer fires while the application computes or waits synchronously, so one slow tool would end all runs of its process.
// So with each of its own renewals, a writer leaves a request with another thread, which sends it only if the next one is late.
// A worker extends its jobs in the same way.

/** Prepares the requests of one client for that thread. */
class StandIn {
  #token;
  #loadedAt = Infinity; // A token that is not from a function is never replaced.

  constructor(client, source) {
    Object.assign(this, { client, source });
    if (typeof source !== "function") this.#token = source;
  }

  /** The client gets its tokens here too, so there is one as soon as a run is claimed. */
  async loadToken() {
    const { source } = this;
    this.#loadedAt = Date.now();
    this.#token = await source();
    return this.#token;
  }

  /** `name` tells the requests with one path apart. Without a `body`, the thread stops repeating the request. */
  request(path, name, body, interval, duration = LONGEST_BLOCK) {
    const url = `${this.client.base}/${path}`;
    if (!body) return { url, name };
    if (Date.now() - this.#loadedAt > STAND_IN_TOKEN_AGE) this.loadToken().catch((error) => this.client.warn(error));
    const headers = {
      "Content-Type": "application/json",
      ...(this.#token && { Authorization: `Bearer ${String(this.#token).trim()}` }),
    };
    return { url, name, request: { method: "POST", headers, body: JSON.stringify(body) }, interval, duration };
  }
}

// This is text, so that a bundler neither changes it nor has to provide a file for it. A failed request needs no report:
// the next one follows, and the writer's own renewals meet the same trouble.
const RENEWING_PROGRAM = `
  import { parentPort } from "node:worker_threads";
  const timers = new Map();
  parentPort.on("message", ({ url, name, request, interval, duration }) => {
    const key = url + " " + name;
    clearInterval(timers.get(key));
    timers.delete(key);
    const end = Date.now() + duration;
    const renew = () => fetch(url, { ...request, signal: AbortSignal.timeout(${WAIT}) }).then((response) => response.text()).catch(() => {});
    if (request) timers.set(key, setInterval(() => Date.now() < end && renew(), interval));
  });
`;

let startedThread;

/** Resolves with the one thread of this process, or with `null` if the runtime has no threads or does not allow them. */
function renewingThread() {
  startedThread ??= importFromNode("worker_threads")
    .then(({ Worker }) => {
      // Without `execArgv`, the thread would also load what the application preloads.
      const thread = new Worker(new URL(`data:text/javascript,${encodeURIComponent(RENEWING_PROGRAM)}`), {
        execArgv: [],
      });
      thread.on("error", (error) =>
        console.error(
          "Tidings: from now on, runs fail if the event loop is blocked for longer than their lease.",
          error,
        ),
      );
      thread.unref();
      return thread;
    })
    .catch(() => null);
  return startedThread;
}
