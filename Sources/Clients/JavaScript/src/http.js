// Requests to the node: credentials, retries, and errors that name their cause.

import { decodePage, decodeValue } from "./encoding.js";
import {
  AddressError,
  AuthenticationError,
  decoded,
  delayOf,
  errorOf,
  isAboutAccess,
  limitBeyond,
  RefusedError,
  TidingsError,
  UnavailableError,
} from "./errors.js";
import { withoutCache } from "./platform.js";
import { abortable, backoff, inScope, onAbort, pause, Scope, throwIfAborted } from "./time.js";

export const defaultRetryFor = 60_000;
/** For an answer that takes the node no time, after evidence that the path may be dead. */
export const probeTimeout = 1_500;
const requestTimeout = 28_000; // for one attempt
const longestURL = 1_800; // characters; longer requests use POST
const connectionsPerHost = 6; // that a browser keeps
const secondProbeDelay = 300;
const eventStreamType = "text/event-stream";
const eventsPerPoll = 1_000_000; // so that only its size of 1 MiB ends a page

export class HTTP {
  /** Once a node has answered, a wrong answer is more likely from a proxy or a captive portal than a wrong address. */
  hasReachedNode = false;
  /** What server.js uses in place of `fetch` in Node.js. */
  quickFetch;
  #origins;
  #options;
  #token;
  #grants;
  #isPathDoubtful = false;
  #probe = null;
  #attempts = new Set(); // the scopes of the requests that are under way, and will be repeated if they fail

  constructor(origins, options, token, grants) {
    this.#origins = origins;
    this.origin = origins[0];
    this.#options = options;
    this.#token = token;
    this.#grants = grants;
  }

  /** The node at `failed` is in trouble. Other requests may have found that out already. */
  failOver(failed) {
    if (this.origin === failed) this.origin = this.#origins[(this.#origins.indexOf(failed) + 1) % this.#origins.length];
  }

  /**
   * Returns one page of events. With `keepsGrants` or the parameter `skipRefused`, the request neither waits for grants
   * nor asks for new ones. If the node leaves out a filter, the result is only `{refused}`.
   */
  async poll(filters, parameters, options) {
    // Without a limit, the last messages come in one page, however large.
    const limit = parameters.last === undefined ? eventsPerPoll : undefined;
    const response = await this.#requestEvents(filters, { limit, ...parameters }, "application/json", options);
    if (response.json?.refused?.length > 0) return { refused: response.json.refused };
    const isEmpty = response.status === 204;
    const cursor = response.headers.get("Tidings-Cursor") ?? parameters.cursor;
    const page = isEmpty ? { events: [], cursor, live: true } : this.#read(response, "cursor");
    return decoded(() => decodePage(page));
  }

  /**
   * Returns the `{body}` of an event stream, `{refused}` if the node serves none of its topics, or `{}` if all are closed.
   * With `catchesUp`, a stream that starts far behind is compressed, and ends with `tidings.reconnect`.
   */
  async openEventStream(filters, parameters, { signal, catchesUp }) {
    // A browser that accepts only the stream is taken for an EventSource, which gets an empty stream in place of an error.
    const accept = `${eventStreamType}${catchesUp ? "; catch-up=gzip" : ""}, application/problem+json`;
    const response = await this.#requestEvents(filters, parameters, accept, { signal });
    if (response.json?.refused) return { refused: response.json.refused };
    return response.status === 204 ? {} : { body: this.streamOf(response) };
  }

  streamOf({ headers, body }) {
    if (!headers.get("Content-Type")?.startsWith(eventStreamType)) throw this.#notANode();
    this.hasReachedNode = true;
    return body;
  }

  /** Returns the members for a long-poll, which must not wait for a grant. */
  async members(topic, signal) {
    const request = { method: "GET", path: `v1/presence?${queryOf({ limit: 1000, topic })}`, signal };
    return this.#read(await this.send(request, { topics: [topic], keepsGrants: true }), "count");
  }

  /** Returns the current value of a topic, if it has one, and the version for a conditional write. */
  async currentValue(topic, signal) {
    const request = { method: "GET", path: `v1/topics/${encodeURIComponent(topic)}`, readsValue: true, signal };
    const { ok, headers, bytes } = await this.send(request, { topics: [topic] });
    if (!headers.has("Tidings-Head")) throw this.#notANode();
    this.hasReachedNode = true;
    if (headers.has("Tidings-Behind")) throw new UnavailableError(`The node may lack the newest value of '${topic}'.`);
    const value = ok ? decoded(() => decodeValue(topic, headers, bytes)) : undefined;
    return { value, version: headers.get("Tidings-Head") };
  }

  /** Tells any node that the client of an event stream is still there, and gives the stream its newest credentials. */
  async keepAlive(stream, grants, signal) {
    const json = { stream, ...(grants.length > 0 && { grants }) };
    await this.send({ method: "POST", path: "v1/alive", json, signal }, { mayBeMissing: true });
  }

  /** Sends the JSON texts in `events` once, and returns the result for each. */
  async publish(events, token, grants, signal) {
    const request = { method: "POST", path: "v1/publish", body: `[${events.join(",")}]`, signal };
    const { results } = this.#read(await this.#sendOnce(request, token, grants, false), "results");
    return decoded(() => checkedResults(results, events.length));
  }

  /**
   * Returns the JSON of a response that has this field. With `isBehind`, its shard has no leader, and may lack the
   * newest messages. Without a field, the request deletes something: it expects 204, and the node can answer 404.
   */
  async call(method, path, parameters, field, signal) {
    const request = method === "POST" ? { path, json: parameters } : { path: `${path}?${queryOf(parameters)}` };
    const topics = method === "GET" && parameters.topic !== undefined ? [parameters.topic] : (parameters.topics ?? []);
    const response = await this.send({ method, ...request, signal }, { topics, mayBeMissing: !field });
    if (!field && response.status === 204) return {};
    return { ...this.#read(response, field), isBehind: response.headers.has("Tidings-Behind") };
  }

  /** Repeats `request(signal)` while it can succeed later, for `retryFor`. */
  async retry(request, signal, retryFor = this.#options.retryFor ?? defaultRetryFor, onRetry = undefined) {
    const deadline = Date.now() + retryFor;
    const late = () => new Error("no response in time");
    for (let attempt = 0; ; attempt += 1) {
      throwIfAborted(signal);
      const { origin } = this;
      try {
        const work = (workSignal) => this.attempt(request, workSignal);
        return await inScope(work, { timeout: requestTimeout, late, signal });
      } catch (cause) {
        throwIfAborted(signal);
        const error = this.explain(cause);
        if (error instanceof UnavailableError) this.failOver(origin);
        const limit = limitBeyond(deadline - Date.now(), error);
        if (limit || error instanceof RefusedError || Date.now() >= deadline) throw limit ?? error;
        onRetry?.(error);
        await pause(error.delay ?? backoff(attempt), signal);
      }
    }
  }

  /** Runs `request(signal)` for a caller that repeats it. It fails early if the path may have died under it. */
  async attempt(request, signal) {
    const scope = new Scope(signal);
    this.#attempts.add(scope);
    try {
      return await abortable(request(scope), scope);
    } finally {
      this.#attempts.delete(scope);
      scope.release();
    }
  }

  /**
   * Explains a failure of the network. Browsers do not say if the reason is the page's origin.
   * @returns {any}
   */
  explain(cause) {
    if (cause instanceof TidingsError) return cause;
    const reason = cause.cause?.message || cause.message;
    const advice = `Check the address${globalThis.document ? ", and that --origins allows this page" : ""}.`;
    return new UnavailableError(`Cannot reach a node at ${this.origin}: ${reason}. ${advice}`, { cause });
  }

  /**
   * Returns a successful response. After a refusal it tries once more with a new token and new grants.
   * With `keepsGrants`, it uses the grants that it has, and leaves single topics that are refused to the caller.
   */
  async send(request, { topics = [], keepsGrants = false, mayBeMissing = false } = {}) {
    const { signal } = request;
    const attempt = (token) => this.#sendOnce(request, token, this.#grants.tokens(topics), mayBeMissing);
    if (!keepsGrants) await abortable(this.#grants.require(topics), signal);
    const token = await abortable(this.#token.get(), signal);
    try {
      return await attempt(token);
    } catch (error) {
      if (!isAboutAccess(error) || (keepsGrants && (error.problem.refused || error.problem.topics))) throw error;
      const renewed = await abortable(this.#token.replace(token), signal);
      const refused = error.problem.topics ?? topics;
      const hasNewGrants = !keepsGrants && (await abortable(this.#grants.replace(refused), signal));
      if (renewed === token && !hasNewGrants) throw error;
      return attempt(renewed);
    }
  }

  /** The platform's connections may be dead. Requests under way must end soon, and the next one finds out first. */
  doubtPath() {
    this.#isPathDoubtful = true;
    for (const scope of this.#attempts) {
      scope.afterTimeout(probeTimeout, () => scope.end(new Error("the node did not respond")));
    }
  }

  async #requestEvents(filters, parameters, accept, { signal, keepsGrants = parameters.skipRefused }) {
    const topics = [...filters, ...(parameters.presence ?? []), ...(parameters.enter ?? [])];
    const path = `v1/events?${queryOf({ topic: filters, ...parameters, memberData: JSON.stringify(parameters.memberData) })}`;
    // A header has no room for many grants.
    const mayHaveGrants = this.#grants.areUsed;
    const request =
      mayHaveGrants || this.origin.length + path.length >= longestURL
        ? { method: "POST", path: "v1/events", json: { ...(filters.length > 0 && { topics: filters }), ...parameters } }
        : { method: "GET", path };
    try {
      return await this.send({ ...request, accept, signal }, { topics, keepsGrants });
    } catch (error) {
      if (!error.problem?.refused?.length) throw error;
      this.hasReachedNode = true;
      return { json: error.problem };
    }
  }

  async #sendOnce({ path, json = null, accept = null, signal, ...init }, token, grants, mayBeMissing) {
    // The error of `fetch` would show the token.
    if (/[^ -~]/.test(token)) {
      const detail = "The token contains a line break or another character that is not allowed in an HTTP header.";
      throw new AuthenticationError({ detail });
    }
    const body = json ? JSON.stringify({ ...json, ...(grants.length > 0 && { grants }) }) : init.body;
    const headers = {
      ...(accept && { Accept: accept }),
      ...(body && { "Content-Type": "application/json" }),
      ...(token && { Authorization: `Bearer ${token}` }),
      ...(!json && grants.length > 0 && { "Tidings-Grant": grants.join(",") }),
    };
    if (this.#isPathDoubtful || this.#probe) await abortable(this.#probePath(), signal);
    const response = await this.#exchange(path, { ...init, headers, body, signal }).catch((error) => {
      // Only Node.js says why TLS has failed.
      if (!/CERT|UNABLE_TO_VERIFY|WRONG_VERSION/.test(error.cause?.code)) throw error;
      throw this.#wrongAddress(`has an untrusted TLS certificate (${error.cause.code})`);
    });
    if (response.ok || (response.status === 404 && response.headers.has("Tidings-Head"))) return response;
    const problem = { status: response.status, ...(response.json ?? { title: response.statusText }) };
    // All routes that this library uses exist on every node.
    if ([404, 405].includes(response.status) && !(mayBeMissing && problem.detail))
      throw this.#notANode(response.status);
    throw Object.assign(errorOf(problem), delayOf(Number(response.headers.get("Retry-After"))));
  }

  /** Browsers keep separate connections for requests with cookies, so a probe needs them too. */
  #exchange(path, init) {
    return exchange(this.quickFetch, `${this.origin}/${path}`, {
      ...init,
      ...(this.#options.withCredentials && { credentials: "include" }),
    });
  }

  /**
   * Waits until a cheap request gets through. If the first one hangs on a dead connection, the others use up all that
   * the platform may have kept, so one of them gets a new connection. Aborting the rest closes the dead ones.
   */
  #probePath() {
    this.#isPathDoubtful = false;
    this.#probe ??= new Promise((resolve, reject) => {
      const scope = new Scope();
      const finish = (error) => {
        if (scope.hasEnded) return;
        scope.end();
        this.#probe = null;
        if (error) reject(Object.assign(this.explain(error), { outcome: "refused" }));
        else resolve(undefined);
      };
      // A failure is an answer too. The request that follows reports its own.
      const answered = () => finish();
      const probe = () => this.#exchange("healthz", { method: "HEAD", signal: scope.signal }).then(answered, answered);
      probe();
      scope.after(secondProbeDelay, () => Array.from({ length: connectionsPerHost - 1 }, probe));
      scope.afterTimeout(probeTimeout, () => finish(new Error("the node did not respond")));
    });
    return this.#probe;
  }

  /** Without this field, a response is not from a node: many web servers answer all paths with a page. */
  #read({ json }, field) {
    if (json?.[field] === undefined) throw this.#notANode();
    this.hasReachedNode = true;
    return json;
  }

  #notANode(status) {
    return this.#wrongAddress("answers, but it is not a Tidings node", status);
  }

  #wrongAddress(reason, status) {
    const detail = `${this.origin} ${reason}. Check the address, and whether this network asks for a login.`;
    return this.hasReachedNode ? new UnavailableError(detail) : new AddressError({ status, detail });
  }
}

/** `URLSearchParams` would encode a space as '+', which is a wildcard in filters. */
function queryOf(parameters) {
  return Object.entries(parameters)
    .flatMap(([name, values]) => [values ?? []].flat().map((value) => `${name}=${encodeURIComponent(value)}`))
    .join("&");
}

/**
 * Returns a response with the `bytes` of a value, the `body` of an event stream, or else with its `json`, or null.
 * Its own signal works around two faults of `fetch` in Node.js 18: that never removes its listener from a signal, and
 * can miss the abort after a garbage collection.
 */
function exchange(quickFetch, url, { signal, readsValue = false, ...init }) {
  const control = { isAborted: false, abort: () => {} };
  const detach = onAbort(signal, () => {
    control.isAborted = true;
    control.abort();
  });
  const ordinaryFetch = () => {
    throwIfAborted(signal);
    const controller = new AbortController();
    control.abort = () => controller.abort();
    return fetch(url, { ...withoutCache(), ...init, signal: controller.signal });
  };
  const read = async () => {
    const response = (quickFetch && (await quickFetch(url, init, control))) ?? (await ordinaryFetch());
    if (signal.aborted) return response.body?.cancel();
    const { ok, status, statusText, headers } = response;
    if (ok && readsValue) return { ok, status, headers, bytes: new Uint8Array(await response.arrayBuffer()) };
    if (ok && headers.get("Content-Type")?.startsWith(eventStreamType))
      return { ok, status, headers, body: response.body };
    return { ok, status, statusText, headers, json: jsonOrNull(await response.text()) };
  };
  return abortable(read(), signal).finally(detach);
}

function checkedResults(results, count) {
  if (results.length === count && results.every((result) => result.error || result.time)) return results;
  throw new TypeError(`the response to ${count} messages lacks a result`);
}

function jsonOrNull(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
