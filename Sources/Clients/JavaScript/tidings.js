// The Tidings client for browsers, Node.js and React Native. Licence: Apache-2.0.
//
//   import { connect } from "/tidings.js";
//   const client = connect();
//   client.subscribe("orders/+", (event) => console.log(event.topic, event.data));
//   await client.publish("orders/42", { cups: 2 });
//
// The script `bundle` has written this file. Read and change the modules in Sources/Clients/JavaScript/src instead.

// src/core/filters.js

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

function hasWildcard(filter) {
  return /[+#]/.test(filter);
}

function filtersOf(owners) {
  return [...new Set([...owners].flatMap(({ filters }) => filters))];
}

function withAnyFilter(owners, filters) {
  const wanted = new Set(filters);
  return [...owners].filter((owner) => owner.filters.some((filter) => wanted.has(filter)));
}

const maximumFiltersPerRequest = 1_024;

function groupForRequests(owners) {
  const groups = [];
  let filters = new Set();
  for (const owner of owners) {
    for (const filter of owner.filters) filters.add(filter);
    if (groups.length === 0 || filters.size > maximumFiltersPerRequest) {
      groups.push([]);
      filters = new Set(owner.filters);
    }
    groups.at(-1).push(owner);
  }
  return groups;
}

// src/errors.js

export class TidingsError extends Error {
  name = "TidingsError";
}

export class UnavailableError extends TidingsError {
  name = "UnavailableError";
}

export class LimitError extends UnavailableError {
  name = "LimitError";
}

export class TimeoutError extends TidingsError {
  name = "TimeoutError";
}

export class NotSentError extends TidingsError {
  name = "NotSentError";
}

export class QueueFullError extends TidingsError {
  name = "QueueFullError";
}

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

export class ConflictError extends RefusedError {
  name = "ConflictError";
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

const statusOfCode = {
  unauthorized: 401,
  forbidden: 403,
  "grant-refused": 403,
  "topic-closed": 409,
  "precondition-failed": 412,
  overloaded: 429,
  "too-many-connections": 429,
  unavailable: 503,
  "disk-full": 507,
  "memory-full": 507,
  "user-full": 507,
};

const errorOfStatus = {
  401: AuthenticationError,
  403: ForbiddenError,
  409: TopicClosedError,
  410: PositionGoneError,
  412: ConflictError,
};

function errorOf(problem) {
  const status = problem.status ?? statusOfCode[problem.code] ?? 400;
  const isFinal = status >= 400 && status < 500 && ![408, 425, 429].includes(status);
  const error = isFinal
    ? new (errorOfStatus[status] ?? InvalidRequestError)(problem)
    : new UnavailableError(problem.detail || problem.title || `status ${status}`);
  return Object.assign(error, { problem, outcome: problem.outcome }, delayOf(problem.retryAfter));
}

function delayOf(seconds) {
  return seconds > 0 && { delay: seconds * 1000 * (1 + Math.random()) };
}

function limitBeyond(timeLeft, { problem, outcome, message }) {
  const retryAfter = problem?.retryAfter;
  if (!(retryAfter * 1000 > timeLeft)) return null;
  return Object.assign(new LimitError(message), { problem, outcome, retryAfter });
}

function copyOf(error, fields = {}) {
  const first = error instanceof RefusedError ? error.problem : error.message;
  const copy = new error.constructor(first, { cause: error.cause });
  return Object.assign(copy, error, fields);
}

function isAboutAccess(error) {
  return error instanceof AuthenticationError || error instanceof ForbiddenError;
}

function decoded(decode) {
  try {
    return decode();
  } catch (cause) {
    throw new UnavailableError(`The node, or a proxy in front of it, has sent malformed data: ${cause.message}`, {
      cause,
    });
  }
}

function callHandler(handler, ...values) {
  try {
    handler?.(...values);
  } catch (error) {
    if (globalThis.reportError) globalThis.reportError(error);
    else console.error(error);
  }
}

function logError({ topics, message }) {
  console.error(`tidings: ${topics ? `${topics}: ` : ""}${message}`);
}

// src/core/cursor.js

const packedDigits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const fewestPackedShards = 5; // Fewer stay readable.

export class Cursor {
  constructor(text) {
    const [version, cluster, ...parts] = text.slice(0, text.length - notesOf(text).length).split("~");
    if (version !== "v1" || !cluster) throw new TypeError(`not a valid cursor: ${text}`);
    this.cluster = cluster;
    this.places = new Map(parts.filter((part) => !part.startsWith("db-")).flatMap(placesIn));
  }

  toString() {
    const places = [...this.places].sort(([a], [b]) => a - b);
    const plain = places.map(([shard, offset]) => `~${shard}.${offset}`).join("");
    const packed = places.length >= fewestPackedShards ? pack(this.places, places[0][0], places.at(-1)[0]) : plain;
    return `v1~${this.cluster}${packed.length < plain.length ? packed : plain}`;
  }

  has(shard, offset) {
    const known = this.places.get(shard);
    return known === undefined || known >= offset;
  }

  advance(shard, offset) {
    if (!this.has(shard, offset)) this.places.set(shard, offset);
  }

  static smallest(cursors) {
    const smallest = new Cursor(cursors[0].toString());
    for (const [shard, offset] of cursors.flatMap((cursor) => [...cursor.places])) {
      if (!(smallest.places.get(shard) <= offset)) smallest.places.set(shard, offset);
    }
    return smallest;
  }
}

function notesOf(cursor) {
  return /^v1~[^~]*(?:~(?:\d|db-)[^~]*)*(~[a-zA-Z].*)?$/.exec(cursor)?.[1] ?? "";
}

function isAmongCurrentValues(cursor) {
  return cursor.includes("~values:");
}

function parsePosition(text) {
  const [, shard, offset] = /^(\d+)\.(\d+)$/.exec(text) ?? [];
  if (!offset) throw new TypeError(`not a valid position: ${text}`);
  return [Number(shard), BigInt(offset)];
}

function cursorsWithin({ events, cursor, origins = {} }) {
  const lastRetained = events.map(({ retained }) => Boolean(retained)).lastIndexOf(true);
  const splits = Object.entries(origins).map(([child, origin]) => ({
    child: Number(child),
    at: parsePosition(origin),
  }));
  const remaining = new Map(); // by shard, as `{index, offset}`, the first one last
  for (let index = events.length - 1; index > lastRetained; index--) {
    const { position } = events[index];
    if (!position || position === events[index - 1]?.position) continue;
    const [shard, offset] = parsePosition(position);
    const heirs = [shard];
    for (const { child, at } of splits) if (heirs.includes(at[0]) && offset <= at[1]) heirs.push(child);
    for (const heir of heirs) {
      if (!remaining.has(heir)) remaining.set(heir, []);
      remaining.get(heir).push({ index, offset });
    }
  }
  return (index) => {
    if (index < lastRetained) return null;
    const result = new Cursor(cursor);
    for (const [shard, list] of remaining) {
      while (list[list.length - 1]?.index <= index) list.pop();
      if (list.length > 0) result.places.set(shard, list[list.length - 1].offset - 1n);
    }
    return result;
  };
}

function placesIn(part) {
  return part.includes(".") ? [parsePosition(part)] : unpack(part);
}

function pack(places, first, last) {
  const numbers = [];
  for (let shard = first; shard <= last; shard++) {
    let text = "";
    for (let rest = BigInt(places.get(shard) ?? -1) + 1n; rest > 0n; rest /= 64n) {
      text = packedDigits[Number(rest % 64n)] + text;
    }
    numbers.push(text);
  }
  const width = Math.max(...numbers.map((number) => number.length));
  return `~${first}-${width}${numbers.map((number) => number.padStart(width, "A")).join("")}`;
}

function unpack(part) {
  const [, first, width, digits] = /^(\d+)-([1-9])([\w-]+)$/.exec(part) ?? [];
  if (!digits || digits.length % Number(width)) throw new TypeError(`not a valid part of a cursor: ${part}`);
  const numberIn = (text) => [...text].reduce((sum, digit) => sum * 64n + BigInt(packedDigits.indexOf(digit)), 0n);
  return digits
    .match(new RegExp(`.{${width}}`, "g"))
    .map((text, index) => [Number(first) + index, numberIn(text) - 1n])
    .filter(([, offset]) => offset >= 0n);
}

class Snapshot {
  static of(cursor) {
    const text = /~db(-\d+){3,}/.exec(cursor)?.[0];
    return text ? new Snapshot(text) : null;
  }

  constructor(text) {
    const [source, lastRow, end, ...open] = text.split("-").slice(1).map(BigInt);
    this.text = text;
    this.source = source;
    this.lastRow = lastRow;
    this.end = end;
    this.open = open;
  }

  has({ properties }) {
    const commit = /^(\d+)-(\d+)-(\d+)/.exec(properties?.["tidings-commit"]);
    if (!commit) return false;
    const [source, transaction, row] = commit.slice(1).map(BigInt);
    const hadEnded = transaction > 0n && transaction < this.end && !this.open.includes(this.end - transaction);
    return source === this.source && row <= this.lastRow && hadEnded;
  }
}

// src/encoding.js

function encodeMessage(topic, data, options) {
  const { type, retain, ttl, key, ifMatch, close, lease, stored, properties, responseTopic, correlationData } = options;
  const hasPayload = data !== undefined || !(close || lease);
  return {
    ...{ topic, type, retain, ttl, key, ifMatch, close, stored, properties, responseTopic },
    ...(hasPayload && encodePayload(data, options.contentType)),
    ...(lease !== undefined && { lease: `${Math.ceil(lease)}ms` }),
    ...(isBytes(correlationData) ? { correlationData_base64: toBase64(correlationData) } : { correlationData }),
  };
}

function encodePayload(data, contentType) {
  const isText = typeof data === "string";
  if (isText && !/^application\/(.*\+)?json\b/.test(contentType ?? "")) {
    return { data, datacontenttype: contentType ?? "text/plain; charset=utf-8" };
  }
  if (!isText && !isBytes(data)) return { data: data ?? null, datacontenttype: contentType ?? "application/json" };
  const bytes = isText ? new TextEncoder().encode(data) : data;
  return { data_base64: toBase64(bytes), datacontenttype: contentType ?? "application/octet-stream" };
}


function decodeEvent({ op: _, data_base64: data, correlationData_base64: correlationData, ...fields }) {
  const event = /** @type {any} */ (fields);
  if (typeof event.topic !== "string") throw new TypeError("an event has no topic");
  if (event.stored !== false) parsePosition(event.position);
  if (data !== undefined) event.data = fromBase64(data);
  if (correlationData !== undefined) event.correlationData = fromBase64(correlationData);
  return event;
}

function decodeCursor(cursor) {
  new Cursor(String(cursor));
  return cursor;
}

function decodeGap(gap) {
  decodeCursor(gap.from);
  decodeCursor(gap.to);
  return gap;
}

function decodePage({ gap, events, cursor, origins, closed }) {
  return { gap: gap && decodeGap(gap), events: events.map(decodeEvent), cursor: decodeCursor(cursor), origins, closed };
}

function claimsOf(token) {
  try {
    const bytes = fromBase64(token.split(".")[1].replace(/-/g, "+").replace(/_/g, "/"));
    return JSON.parse(decodeURIComponent(toHex(bytes, "%"))) ?? {};
  } catch {
    return {};
  }
}

function toHex(bytes, prefix = "") {
  return Array.from(bytes, (byte) => prefix + byte.toString(16).padStart(2, "0")).join("");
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

// src/time.js

const firstBackoff = 500;
const longestBackoff = 15_000;
const longestTimer = 2 ** 31 - 1; // `setTimeout` fires immediately for more

function backoff(attempt) {
  return Math.random() * Math.min(longestBackoff, firstBackoff * 2 ** attempt);
}

function clocks() {
  const wall = Date.now();
  return { wall, awake: globalThis.performance?.now() ?? wall };
}

function backgroundTimer(delay, action) {
  const timer = /** @type {any} */ (setTimeout(action, Math.min(delay, longestTimer)));
  timer.unref?.();
  return timer;
}

const abortReasons = new WeakMap();

class Scope {
  #controller = new AbortController();
  #timers = new Set();
  #detach;

  constructor(parent) {
    this.#detach = onAbort(parent, () => this.end(reasonOf(parent)));
  }

  get signal() {
    return this.#controller.signal;
  }

  get hasEnded() {
    return this.signal.aborted;
  }

  after(delay, action) {
    if (this.hasEnded) return () => {};
    const cancel = () => {
      clearTimeout(timer);
      this.#timers.delete(timer);
    };
    const fire = () => {
      cancel();
      action();
    };
    const timer = setTimeout(fire, Math.min(delay, longestTimer));
    this.#timers.add(timer);
    return cancel;
  }

  afterTimeout(timeout, action) {
    let cancel = this.after(timeout / 2, () => {
      cancel = this.after(timeout / 2, action);
    });
    return () => cancel();
  }

  release() {
    this.#detach?.();
    for (const timer of this.#timers) clearTimeout(timer);
  }

  end(reason = new Error("the work has ended")) {
    if (this.hasEnded) return;
    this.release();
    abortReasons.set(this.signal, reason);
    this.#controller.abort(reason);
  }
}

function reasonOf(signal) {
  const reason = abortReasons.get(signal) ?? signal.reason;
  return reason ?? Object.assign(new Error("The operation was aborted."), { name: "AbortError" });
}

function throwIfAborted(signal) {
  if (signal?.aborted) throw reasonOf(signal);
}

const abortListeners = new WeakMap();

function onAbort(signal, action) {
  if (signal?.aborted) action();
  if (!signal || signal.aborted) return () => {};
  if (!abortListeners.has(signal)) {
    const actions = new Set();
    abortListeners.set(signal, { actions, listener: () => actions.forEach((each) => each()) });
  }
  const { actions, listener } = abortListeners.get(signal);
  if (actions.size === 0) signal.addEventListener("abort", listener);
  actions.add(action);
  return () => {
    if (actions.delete(action) && actions.size === 0) signal.removeEventListener("abort", listener);
  };
}

function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const detach = onAbort(signal, () => reject(reasonOf(signal)));
    Promise.resolve(promise).then(resolve, reject).finally(detach);
  });
}

function pause(delay, signal) {
  const scope = new Scope(signal);
  scope.after(delay, () => scope.end());
  return new Promise((resolve) => onAbort(scope.signal, resolve));
}

async function withTimeout(work, { timeout, late, signal = undefined }) {
  const scope = new Scope(signal);
  scope.afterTimeout(timeout, () => scope.end(late()));
  try {
    return await abortable(work(scope.signal), scope.signal);
  } finally {
    scope.release();
  }
}

function callApplication(name, call, timeout, signal) {
  const work = async (callSignal) => {
    try {
      return await call(callSignal);
    } catch (cause) {
      throw new UnavailableError(`The function '${name}' has failed: ${cause?.message ?? cause}`, { cause });
    }
  };
  const late = () => new UnavailableError(`The ${name} function has not returned within ${timeout / 1000} s.`);
  return withTimeout(work, { timeout, late, signal });
}

// src/platform.js

const requiredGlobals = ["fetch", "AbortController", "BigInt", "queueMicrotask", "atob", "btoa"];
const clockInterval = 500;
const shortestSleep = 15_000; // A shorter pause is more likely a page that was busy.
const shortestHiddenSleep = 120_000; // Browsers run the timers of a hidden page only once a minute.

function checkPlatform() {
  const missing = requiredGlobals.filter((name) => !globalThis[name]);
  if (missing.length === 0) return;
  throw new TidingsError(`This platform lacks ${missing.join(" and ")}. Load a polyfill before tidings.js.`);
}

function originOf(url) {
  const text = url === globalThis.location?.href ? globalThis.location?.origin : url;
  const [, origin, port] =
    /^(https?:\/\/(?:\[[\da-f:.]+\]|[^\s/\\?#@:[\]]+)(?::(\d+))?)(?:[/?#]|$)/i.exec(String(text).trim()) ?? [];
  if (origin && Number(port ?? 0) <= 65_535) return origin.toLowerCase();
  throw new AddressError({
    detail:
      "The address is not valid. Write it like http://127.0.0.1:8080, and pass credentials in the option 'token'.",
  });
}

function canStream() {
  return Boolean(globalThis.TextDecoder && globalThis.Response && "body" in Response.prototype);
}

function withoutCache() {
  return globalThis.Request && "cache" in Request.prototype ? { cache: "no-store" } : {};
}

function watchDevice(signal, { onDoubt, onAway }) {
  const { document } = globalThis;
  const listen = (target, type, listener) => {
    target?.addEventListener?.(type, listener);
    onAbort(signal, () => target?.removeEventListener?.(type, listener));
  };
  listen(globalThis, "online", onDoubt);
  listen(globalThis, "offline", onDoubt);
  listen(document, "resume", onDoubt);
  listen(document, "visibilitychange", () => document.hidden || onDoubt());
  listen(globalThis, "pagehide", ({ persisted }) => persisted && onAway(true));
  listen(globalThis, "pageshow", ({ persisted }) => persisted && onAway(false));

  let lastTick = Date.now();
  const timer = setInterval(() => {
    const jump = Math.abs(Date.now() - lastTick);
    lastTick = Date.now();
    if (jump > (document?.hidden ? shortestHiddenSleep : shortestSleep)) onDoubt();
  }, clockInterval);
  onAbort(signal, () => clearInterval(timer));
}

// src/http.js

const defaultRetryFor = 60_000;
const probeTimeout = 1_500;
const requestTimeout = 28_000; // for one attempt
const longestURL = 1_800; // characters; longer requests use POST
const maximumGrantsInHeader = 8;
const connectionsPerHost = 6; // that a browser keeps
const secondProbeDelay = 300;
const eventStreamType = "text/event-stream";
const eventsPerPoll = 1_000_000; // so that only its size of 1 MiB ends a page

class HTTP {
  hasReachedNode = false;
  #options;
  #token;
  #grants;
  #isPathDoubtful = false;
  #probe = null;
  #attempts = new Set(); // the scopes of the requests that are under way, and will be repeated if they fail

  constructor(origin, options, token, grants) {
    this.origin = origin;
    this.#options = options;
    this.#token = token;
    this.#grants = grants;
  }

  get commonParameters() {
    return this.#options.newest ? { newest: true } : {};
  }

  async poll(filters, parameters, options) {
    const limit = parameters.last === undefined ? eventsPerPoll : undefined;
    const response = await this.#requestEvents(filters, { limit, ...parameters }, "application/json", options);
    const isEmpty = response.status === 204;
    const cursor = response.headers.get("Tidings-Cursor") ?? parameters.cursor;
    const page = isEmpty ? { events: [], cursor } : this.#read(response, "cursor");
    return decoded(() => decodePage(page));
  }

  async openEventStream(filters, parameters, options) {
    const accept = options.catchesUp ? `${eventStreamType}; catch-up=gzip` : eventStreamType;
    const response = await this.#requestEvents(filters, parameters, accept, options);
    return response.status === 204 ? null : this.streamOf(response);
  }

  streamOf({ headers, body }) {
    if (!headers.get("Content-Type")?.startsWith(eventStreamType)) throw this.#notANode();
    this.hasReachedNode = true;
    return body;
  }

  members(topic, signal) {
    return this.call("GET", "v1/presence", { limit: 1000, topic }, "count", signal);
  }

  async publish(events, token, grants, signal) {
    const request = { method: "POST", path: "v1/publish", body: `[${events.join(",")}]`, signal };
    const { results } = this.#read(await this.#sendOnce(request, token, grants, false), "results");
    return decoded(() => checkedResults(results, events.length));
  }

  async call(method, path, parameters, field, signal) {
    const request = method === "POST" ? { path, json: parameters } : { path: `${path}?${queryOf(parameters)}` };
    const topics = method === "GET" ? [parameters.topic] : [];
    const response = await this.send({ method, ...request, signal }, { topics, mayBeMissing: !field });
    if (!field && response.status === 204) return {};
    return { ...this.#read(response, field), isBehind: response.headers.has("Tidings-Behind") };
  }

  async retry(request, signal, retryFor = this.#options.retryFor ?? defaultRetryFor) {
    const deadline = Date.now() + retryFor;
    const late = () => new Error("no response in time");
    for (let attempt = 0; ; attempt += 1) {
      throwIfAborted(signal);
      try {
        const work = (workSignal) => this.attempt(request, workSignal);
        return await withTimeout(work, { timeout: requestTimeout, late, signal });
      } catch (cause) {
        throwIfAborted(signal);
        const error = this.explain(cause);
        const limit = limitBeyond(deadline - Date.now(), error);
        if (limit || error instanceof RefusedError || Date.now() >= deadline) throw limit ?? error;
        await pause(error.delay ?? backoff(attempt), signal);
      }
    }
  }

  async attempt(request, signal) {
    const scope = new Scope(signal);
    this.#attempts.add(scope);
    try {
      return await abortable(request(scope.signal), scope.signal);
    } finally {
      this.#attempts.delete(scope);
      scope.release();
    }
  }

  explain(cause) {
    if (cause instanceof TidingsError) return cause;
    const reason = cause.cause?.message || cause.message;
    const advice = `Check the address${globalThis.document ? ", and that --origins allows this page" : ""}.`;
    return new UnavailableError(`Cannot reach a node at ${this.origin}: ${reason}. ${advice}`, { cause });
  }

  async send(request, { topics = [], keepsGrants = false, mayBeMissing = false } = {}) {
    const { signal } = request;
    const attempt = (token) => this.#sendOnce(request, token, this.#grants.tokens(topics), mayBeMissing);
    await abortable(this.#grants.require(topics), signal);
    const token = await abortable(this.#token.get(), signal);
    try {
      return await attempt(token);
    } catch (error) {
      if (!isAboutAccess(error)) throw error;
      const renewed = await abortable(this.#token.replace(token), signal);
      const refused = error.problem.topics ?? topics;
      const hasNewGrants = !keepsGrants && (await abortable(this.#grants.replace(refused), signal));
      if (renewed === token && !hasNewGrants) throw error;
      return attempt(renewed);
    }
  }

  doubtPath() {
    this.#isPathDoubtful = true;
    for (const scope of this.#attempts) {
      scope.afterTimeout(probeTimeout, () => scope.end(new Error("the node did not respond")));
    }
  }

  #requestEvents(filters, ownParameters, accept, { signal, keepsGrants = false }) {
    const parameters = { ...ownParameters, ...this.commonParameters };
    const topics = [...filters, ...(parameters.presence ?? []), ...(parameters.enter ?? [])];
    const path = `v1/events?${queryOf({ topic: filters, ...parameters, memberData: JSON.stringify(parameters.memberData) })}`;
    const hasManyGrants = this.#grants.areUsed && topics.length > maximumGrantsInHeader;
    const request =
      hasManyGrants || this.origin.length + path.length >= longestURL
        ? { method: "POST", path: "v1/events", json: { topics: filters, ...parameters } }
        : { method: "GET", path };
    return this.send({ ...request, accept, signal }, { topics, keepsGrants });
  }

  async #sendOnce({ path, json = null, accept = null, signal, ...init }, token, grants, mayBeMissing) {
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
    const response = await exchange(`${this.origin}/${path}`, { ...init, headers, body, signal }).catch((error) => {
      if (!/CERT|UNABLE_TO_VERIFY|WRONG_VERSION/.test(error.cause?.code)) throw error;
      throw this.#wrongAddress(`has an untrusted TLS certificate (${error.cause.code})`);
    });
    if (response.ok) return response;
    const problem = { status: response.status, ...(response.json ?? { title: response.statusText }) };
    if ([404, 405].includes(response.status) && !(mayBeMissing && problem.detail))
      throw this.#notANode(response.status);
    throw Object.assign(errorOf(problem), delayOf(Number(response.headers.get("Retry-After"))));
  }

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
      const answered = () => finish();
      const probe = () =>
        exchange(`${this.origin}/healthz`, { method: "HEAD", signal: scope.signal }).then(answered, answered);
      probe();
      scope.after(secondProbeDelay, () => Array.from({ length: connectionsPerHost - 1 }, probe));
      scope.afterTimeout(probeTimeout, () => finish(new Error("the node did not respond")));
    });
    return this.#probe;
  }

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

function queryOf(parameters) {
  return Object.entries(parameters)
    .flatMap(([name, values]) => [values ?? []].flat().map((value) => `${name}=${encodeURIComponent(value)}`))
    .join("&");
}

function exchange(url, { signal, ...init }) {
  const controller = new AbortController();
  const detach = onAbort(signal, () => controller.abort());
  const read = async () => {
    const response = await fetch(url, { ...withoutCache(), ...init, signal: controller.signal });
    if (signal.aborted) return response.body?.cancel();
    const { ok, status, statusText, headers } = response;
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

// src/transports/watchdog.js

const firstAnswerTimeout = 8_000;
const silenceCheckInterval = 28_000; // The node sends a heartbeat every 25 s.

class Watchdog {
  #scope;
  #silentChecks = 0;
  #cancelTimeout = () => {};

  constructor(scope) {
    this.#scope = scope;
  }

  hear() {
    this.#silentChecks = 0;
    this.#cancelTimeout();
  }

  expectAnswer(timeout = firstAnswerTimeout) {
    this.#cancelTimeout();
    this.#cancelTimeout = this.#scope.afterTimeout(timeout, () =>
      this.#scope.end(new Error("the node did not respond")),
    );
  }

  expectHeartbeats(ping = () => {}) {
    this.#scope.after(silenceCheckInterval, () => {
      if (this.#silentChecks > 1) return this.#scope.end(new Error("the node stopped responding"));
      if (this.#silentChecks > 0) ping();
      this.#silentChecks += 1;
      this.expectHeartbeats(ping);
    });
  }
}

// src/core/dispatcher.js

function itemsOfPage({ gap, events, cursor, closed }) {
  return [
    ...(gap ? [{ op: "gap", gap }] : []),
    ...events.map((event) => ({ op: "event", event })),
    { op: "cursor", cursor },
    ...(closed ? [{ op: "closed" }] : []),
  ];
}

class Dispatcher {
  readers = new Set();
  #startShards = new Set(); // those in the cursors with which readers have started
  #children = new Set(); // the shards that splits have created
  #cluster = null; // of the latest cursor
  #restart;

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

  requestFor(readers) {
    const filters = filtersOf(readers);
    if (readers.length === 0) return { filters };
    const { notes } = readers[0];
    const noted = new Set(notes.filters);
    const areValid = readers.every((reader) => reader.notes === notes) && filters.every((each) => noted.has(each));
    const cursor = Cursor.smallest(readers.map((reader) => reader.cursor));
    return { filters, cursor: `${cursor}${areValid ? notes.text : ""}` };
  }

  receive(item, readers, filters = []) {
    switch (item.op) {
      case "event": {
        const position = this.#positionOf(item.event);
        for (const reader of readers) reader.receive(item.event, position);
        break;
      }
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

  receivePage(page, reader) {
    this.#noteCluster(page.cursor);
    if (page.gap && reader.cursor) this.#returnToLog(page.gap, [reader]);
    if (page.gap) reader.reportGap(page.gap);
    if (reader.cursor) for (const event of page.events) reader.accept(event, this.#positionOf(event));
    else reader.acceptFirstPage(page);
    if (isAmongCurrentValues(page.cursor)) {
      reader.start = { cursor: page.cursor };
      return;
    }
    this.confirm(page, reader.cursor ? [] : [reader]);
    this.#advance([reader], page.cursor, reader.filters);
    if (page.closed) reader.end();
  }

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

  #receiveGap(gap, readers) {
    this.#noteCluster(gap.to);
    const started = readers.filter((reader) => reader.cursor && !reader.isStopped);
    const following = started.filter((reader) => reader.isFollowing);
    this.#returnToLog(gap, following);
    for (const reader of following) reader.isAtGap = true;
    for (const reader of withAnyFilter(started, gap.topics)) reader.reportGap(gap);
  }

  #returnToLog(gap, readers) {
    const from = new Cursor(gap.from);
    const shortened = [...new Cursor(gap.to).places].filter(([shard, offset]) => from.places.get(shard) > offset);
    for (const reader of readers) reader.rewind(shortened);
  }

  #noteCluster(cursor) {
    const cluster = cursor.split("~")[1];
    if (cluster === this.#cluster) return;
    this.#cluster = cluster;
    for (const reader of [...this.readers]) if (reader.cursor) this.#restart(reader);
  }

  #positionOf(event) {
    if (event.stored === false) return null;
    const position = parsePosition(event.position);
    this.#noteShard(position[0]);
    return position;
  }

  #noteShard(shard) {
    if (!this.#startShards.has(shard)) this.#addChild(shard);
  }

  #addChild(shard) {
    if (this.#children.has(shard)) return;
    this.#children.add(shard);
    for (const reader of this.readers) reader.addShard(shard);
  }
}

// src/transports/longpoll.js

const waitSeconds = 25; // which is less than the timeout of common proxies
const waitSecondsWithPresence = 5;

async function followLongPolls({ http, request, signal, onAnswer, onItem }) {
  const { filters, cursor: start, presence = [], ...entering } = request();
  let parameters = { cursor: start, wait: 0 };
  let round = 0;
  for (;;) {
    const page = await http.poll(filters, parameters, { signal, keepsGrants: true });
    onAnswer();
    const askMembers = async (topic) => onItem({ ...(await http.members(topic, signal)), op: "presence", topic });
    await Promise.all(presence.map(askMembers));
    for (const item of itemsOfPage(page)) onItem(item);
    round = parameters.wait > 0 && page.cursor === parameters.cursor ? round + 1 : 0;
    const wait = presence.length > 0 ? waitSecondsWithPresence : waitSeconds;
    parameters = { cursor: page.cursor, wait, round, ...entering };
  }
}

// src/transports/sse.js

async function followEventStream({ http, request, signal, watchdog, onAnswer, onItem }) {
  for (let continues = true, catchesUp = true; continues; catchesUp = false) {
    continues = false;
    const { filters, ...parameters } = request();
    const options = { signal, keepsGrants: true, catchesUp };
    const body = await http.openEventStream(filters, { ...parameters, format: "json" }, options);
    if (!body) return onItem({ op: "closed" });
    const parser = new EventStreamParser();
    await readText(body, signal, (text) => {
      onAnswer();
      for (const fields of parser.parse(text)) {
        continues ||= fields.event === "tidings.reconnect";
        for (const item of decoded(() => itemsOfEvent(fields))) onItem(item);
      }
    });
    watchdog.expectAnswer(firstAnswerTimeout / 2);
  }
}

function itemsOfEvent(fields) {
  const { event, data, id, retry } = fields;
  const items = [];
  if (retry) items.push({ op: "drain", reconnectAfter: Number(retry) });
  const notice = /^tidings\.(gap|presence|revoked|auth-expires|reconnect)$/.exec(event)?.[1];
  if (notice === "gap") items.push({ op: "gap", gap: decodeGap(JSON.parse(data)) });
  else if (notice === "reconnect") items.push({ op: "drain", reconnectAfter: null });
  else if (notice) items.push({ ...JSON.parse(data), op: notice });
  else if (data) {
    const content = JSON.parse(data);
    const isUnknownNotice = event?.startsWith("tidings.") && content?.position === undefined;
    if (!isUnknownNotice) items.push({ op: "event", event: decodeEvent(content) });
  }
  if (id) items.push({ op: "cursor", cursor: decodeCursor(id) });
  return items;
}

async function readText(body, signal, onText) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  const cancel = () => reader.cancel().catch(() => {});
  const detach = onAbort(signal, cancel);
  try {
    for (;;) {
      const { value, done } = await reader.read();
      throwIfAborted(signal);
      if (done) return;
      onText(decoder.decode(value, { stream: true }));
    }
  } finally {
    detach();
    cancel();
  }
}

class EventStreamParser {
  #rest = ""; // of a line
  #fields = {};

  parse(text) {
    const events = [];
    const lines = (this.#rest + text).split("\n");
    this.#rest = lines.pop();
    for (const line of lines) {
      const [, name, value] = /^([^:\r]*):? ?(.*?)\r?$/s.exec(line);
      if (line === "" || line === "\r") {
        events.push(this.#fields);
        this.#fields = {};
      } else if (name === "data" && "data" in this.#fields) {
        this.#fields.data += `\n${value}`;
      } else if (name) {
        this.#fields[name] = value;
      }
    }
    return events;
  }
}

// src/transports/websocket.js

const openState = 1; // of `readyState`
const subprotocols = ["tidings.v1.pages", "tidings.v1"];

function webSocketClass(options) {
  return options.WebSocket ?? globalThis.WebSocket;
}

class Socket {
  #scope;
  #socket;
  #watchdog;
  #token;
  #listener;
  #welcome = null;
  #isOpen = false;
  #pings = 0;
  #pingedAt = Date.now();
  #probe = null; // `{ref, cancel}` while it waits for a pong
  #frames = 0;

  constructor({ origin, options, token, scope, listener }) {
    this.#scope = scope;
    this.#token = token;
    this.#listener = listener;
    const url = `${origin.replace("http", "ws")}/v1/ws${globalThis.TextDecoder ? "?binary=true" : ""}`;
    this.#socket = new (webSocketClass(options))(url, subprotocols);
    this.#socket.binaryType = "arraybuffer";
    this.#socket.onclose = ({ code, reason }) => scope.end(new Error(reason || `the connection was closed (${code})`));
    this.#socket.onerror = ({ message }) => scope.end(new Error(message || "the WebSocket has failed"));
    this.#socket.onmessage = ({ data }) => {
      try {
        for (const message of decoded(() => messagesOf(data))) {
          if (!scope.hasEnded) this.#receive(decoded(() => decodeMessage(message)));
        }
      } catch (error) {
        scope.end(error);
      }
    };
    this.#watchdog = new Watchdog(scope);
    this.#watchdog.expectAnswer();
    this.#watchdog.expectHeartbeats(() => this.#ping());
    onAbort(scope.signal, () => {
      listener.onClosing();
      this.#socket.close();
    });
  }

  send(message) {
    this.sendText(JSON.stringify(message));
  }

  sendText(text) {
    if (this.#socket.readyState === openState) this.#socket.send(text);
  }

  probe() {
    this.#probe?.cancel();
    const ref = this.#ping();
    const wait = () => {
      const cancel = this.#scope.after(probeTimeout / 2, () => {
        const frames = this.#frames;
        this.#probe.cancel = this.#scope.after(probeTimeout / 2, () => {
          if (this.#frames > frames) wait();
          else this.#scope.end(new Error("the node did not respond"));
        });
      });
      this.#probe = { ref, cancel };
    };
    wait();
  }

  #ping() {
    this.#pings += 1;
    this.#pingedAt = Date.now();
    this.send({ op: "ping", ref: this.#pings });
    return this.#pings;
  }

  #receive(item) {
    this.#frames += 1;
    this.#watchdog.hear();
    if (!this.#isOpen) return this.#signIn(item);
    if (item.op === "pong" && item.ref === this.#probe?.ref) this.#probe?.cancel();
    const isPingDue = item.op === "event" && Date.now() - this.#pingedAt > this.#welcome.heartbeat / 2;
    if (isPingDue && this.#listener.isPresent()) this.#ping();
    this.#listener.onItem(item);
  }

  #signIn(item) {
    if (item.op === "error") throw errorOf(item);
    if (item.op === "welcome") this.#welcome = item;
    if (item.op === "welcome" && this.#token) this.send({ op: "auth", token: this.#token });
    this.#isOpen = item.op === (this.#token ? "authenticated" : "welcome");
    if (this.#isOpen) this.#listener.onOpen(this.#welcome);
    else this.#watchdog.expectAnswer();
  }
}

function messagesOf(data) {
  const content = typeof data === "string" ? JSON.parse(data) : decodeBinaryFrame(new Uint8Array(data));
  return Array.isArray(content) ? content : [content];
}

function decodeMessage(message) {
  if (typeof message.op !== "string") throw new TypeError("a frame has no operation");
  if (message.op === "event") return { op: "event", event: decodeEvent(message) };
  if (message.op === "gap") return { op: "gap", id: message.id, gap: decodeGap(message) };
  if (message.op === "cursor" || message.op === "subscribed") decodeCursor(message.cursor);
  return message;
}

function decodeBinaryFrame(bytes) {
  const end = bytes.indexOf(0x0a);
  return { ...JSON.parse(new TextDecoder().decode(bytes.subarray(0, end))), data: bytes.slice(end + 1) };
}

// src/transports.js

const transports = {
  websocket: {
    Socket,
    lack: (options) => !webSocketClass(options) && "WebSocket. Pass a class in the option 'WebSocket'",
  },
  sse: {
    follow: followEventStream,
    holdsGrants: true,
    lack: () => !canStream() && "streaming fetch. Use a transport other than 'sse'",
  },
  longpoll: {
    follow: followLongPolls,
    lack: () => false,
  },
};

// src/room.js

class Room {
  members = new Map();
  count = 0;
  revision = 0;
  awaitsGrant = false;
  lifetime = new Scope();
  #registry;
  #isPartial = false;

  constructor(registry, topic, handler, options) {
    this.#registry = registry;
    this.topic = topic;
    this.filters = [topic];
    this.handler = handler;
    this.options = options;
    this.isEntered = options.enter ?? false;
  }

  enter() {
    this.isEntered = true;
    this.#registry.reviseRoom(this);
  }

  leave() {
    this.isEntered = false;
    this.#registry.reviseRoom(this);
  }

  close() {
    this.#registry.removeRoom(this);
  }

  apply({ count, members, partial, truncated, joined = members, left = [] }) {
    if (members && !partial) {
      const listed = new Set(members.map(({ id }) => id));
      const missing = [...this.members.values()].filter(({ id }) => !listed.has(id));
      for (const { id } of missing) this.members.delete(id);
      left = missing.filter(({ id }) => !truncated || id < members.at(-1).id);
    }
    const changed = joined.filter((member) => !this.#knows(member));
    for (const { id } of left) this.members.delete(id);
    for (const member of changed) this.members.set(member.id, member);
    if (members) this.#isPartial = partial;
    this.count = this.#isPartial ? Math.max(count, this.members.size) : count;
    callHandler(this.handler, this, { joined: changed, left });
  }

  #knows({ id, data }) {
    return this.members.has(id) && JSON.stringify(this.members.get(id).data) === JSON.stringify(data);
  }
}

// src/connection/refusals.js

const examinationTimeout = 28_000;
const maximumRoomsPerRequest = 256;
const fewSuspects = 8; // that are tried alone at once, so that only the refused ones need new grants

async function examineRefusal(context, session, error, signal) {
  const { http, grants, registry } = context;
  const suspects = (session.suspects ?? registry.interests).filter((each) => !each.isStopped);
  const grantChanges = grants.changes;
  const watched = session.transport.Socket ? [] : suspects.filter((each) => each instanceof Room);
  const search = (searchSignal) =>
    error.problem.topics?.length
      ? confirmListed(context, suspects, error.problem.topics, searchSignal)
      : examineUnlisted(context, suspects, watched, searchSignal);
  let errors;
  try {
    const late = () => new Error("the node did not respond");
    errors = await withTimeout(search, { timeout: examinationTimeout, late, signal });
  } catch (cause) {
    return http.explain(cause);
  }

  const refusals = errors.flatMap((each, index) => (each instanceof RefusedError ? [[suspects[index], each]] : []));
  for (const [suspect, refusal] of refusals) registry.refuse(suspect, refusal);
  if (refusals.length > 0) return undefined;
  const temporary = errors.find(Boolean);
  if (temporary) return http.explain(temporary);
  if (grants.changes !== grantChanges) return undefined;

  const excess = watched.slice(maximumRoomsPerRequest);
  const rooms = excess.length > 0 ? excess : watched.filter((room) => room.isEntered);
  const culprits = rooms.length > 0 || isAboutAccess(error) ? rooms : suspects;
  for (const each of culprits) registry.refuse(each, error);
  return culprits.length > 0 ? undefined : error;
}

function errorOrNull(promise) {
  return promise.then(
    () => null,
    (error) => error,
  );
}

function tryFilters(http, filters, signal) {
  return errorOrNull(http.poll(filters.slice(0, maximumFiltersPerRequest), { limit: 1 }, { signal }));
}

function blame(suspects, filters, error) {
  const culprits = new Set(withAnyFilter(suspects, filters));
  return suspects.map((suspect) => (culprits.has(suspect) ? error : null));
}

async function confirmListed(context, suspects, filters, signal) {
  const error = await tryFilters(context.http, filters, signal);
  if (error instanceof RefusedError && !error.problem.topics) return tryAlone(context, suspects, suspects, signal);
  return blame(suspects, error?.problem?.topics ?? filters, error);
}

async function examineUnlisted(context, suspects, watchedRooms, signal) {
  if (suspects.length <= fewSuspects) return tryAlone(context, suspects, suspects, signal);
  const error = await tryFilters(context.http, filtersOf(suspects), signal);
  if (!error) return tryAlone(context, suspects, watchedRooms, signal);
  if (error.problem?.topics) return blame(suspects, error.problem.topics, error);
  const isAboutToken = error instanceof AuthenticationError && context.token.current;
  if (isAboutToken || !(error instanceof RefusedError)) return suspects.map(() => error);
  return tryAlone(context, suspects, suspects, signal);
}

function tryAlone({ http }, suspects, tried, signal) {
  const request = (each) =>
    each instanceof Room ? errorOrNull(http.members(each.topic, signal)) : tryFilters(http, each.filters, signal);
  return Promise.all(suspects.map((each) => (tried.includes(each) ? request(each) : null)));
}

// src/credentials.js

const credentialsTimeout = 10_000; // for a call of `token` or `grants`
const tokenRenewalMargin = 30_000; // before its expiry
const maximumTopicsPerCall = 500; // web frameworks accept bodies of about 100 kB
const callsAfterFailure = 8; // over which the topics of failed calls are spread
const longestGrantSeconds = 86_400; // that a node accepts
const maximumUnusedGrants = 1_000; // for topics that the client has only read or published to

class Token {
  current = "";
  #source;
  #listener;
  #renewAt = 0;
  #pending = null;
  #allowed = {}; // its claim `tidings`

  constructor(source, listener) {
    this.#source = source;
    this.#listener = listener;
  }

  get isRenewable() {
    return typeof this.#source === "function";
  }

  async get() {
    if (!this.#pending && Date.now() < this.#renewAt) return this.current;
    return this.renew().catch((error) => this.current || Promise.reject(error));
  }

  async renew() {
    this.#pending ??= this.#load().finally(() => {
      this.#pending = null;
    });
    return this.#pending.catch((error) => Promise.reject(copyOf(error, { outcome: "refused" })));
  }

  replace(refused) {
    return this.current === refused ? this.renew() : this.current;
  }

  discard(refused) {
    if (this.current === refused) this.#renewAt = 0;
  }

  allows(action, topic) {
    const lists = [this.#allowed[action], action === "publish" && this.#allowed.manage].filter(Array.isArray);
    return lists.flat().some((filter) => matches(String(filter), topic));
  }

  async #load() {
    const source = this.#source;
    try {
      const token = this.isRenewable ? await callApplication("token", () => source(), credentialsTimeout) : source;
      this.current = String(token ?? "").trim();
    } catch (error) {
      this.#listener.onFailure(error);
      throw error;
    }
    const { exp, tidings } = claimsOf(this.current);
    this.#allowed = tidings ?? {};
    const left = exp * 1000 - Date.now();
    this.#renewAt = left > 0 ? Date.now() + Math.max(left / 2, left - tokenRenewalMargin) : Infinity;
    this.#listener.onChange();
    return this.current;
  }
}

class Grants {
  changes = 0;
  #source;
  #token;
  #listener;
  #known = new Map(); // by topic, `{token, staleAt, dueAt, hasFailed}`; the token is empty if there is no grant
  #loading = new Map(); // promises by topic
  #gathering = null; // the topics that are requested in this tick, and a promise of their calls by topic
  #retryPause = null; // after which all that wait for grants ask again, together
  #capacity = maximumUnusedGrants;

  constructor(source, token, listener) {
    this.#source = source;
    this.#token = token;
    this.#listener = listener;
  }

  get areUsed() {
    return Boolean(this.#source);
  }

  tokens(topics, action) {
    return this.#needing([...new Set(topics)], action)
      .map((topic) => this.#known.get(topic)?.token)
      .filter(Boolean);
  }

  dueAt(topics) {
    const times = this.#needing(topics).map((topic) => this.#known.get(topic)?.dueAt ?? Infinity);
    return times.reduce((first, time) => Math.min(first, time), Infinity);
  }

  missing(filters, action) {
    return this.#needing(filters, action).filter((topic) => !(Date.now() < this.#known.get(topic)?.dueAt));
  }

  stale(filters) {
    return this.#needing(filters).filter((topic) => !(Date.now() < this.#known.get(topic)?.staleAt));
  }

  async load(topics, action) {
    if (topics.length === 0) return;
    await this.#token.get();
    const withoutGrant = [];
    let failure;
    const calls = this.#needing(topics, action).map((topic) =>
      (this.#loading.get(topic) ?? this.#enqueue(topic)).catch((error) => {
        failure = error;
        withoutGrant.push(topic);
      }),
    );
    await Promise.all(calls);
    if (failure) throw copyOf(failure, { outcome: "refused", withoutGrant });
  }

  async require(topics, action) {
    const missing = this.missing(topics, action);
    try {
      await this.load(missing, action);
    } catch (error) {
      if (!missing.every((topic) => this.tokens([topic], action).length > 0)) throw error;
    }
  }

  async obtain(filters, signal) {
    for (let attempt = 0; !signal.aborted; attempt += 1) {
      try {
        return await this.load(this.missing(filters));
      } catch (error) {
        this.#listener.onWait(error);
        this.#retryPause ??= pause(backoff(attempt)).then(() => {
          this.#retryPause = null;
        });
        await this.#retryPause;
      }
    }
  }

  async replace(filters, action) {
    const before = this.tokens(filters, action).join();
    await this.load(this.#needing(filters, action), action);
    return this.tokens(filters, action).join() !== before;
  }

  discard(topics) {
    for (const topic of topics) Object.assign(this.#known.get(topic) ?? {}, { staleAt: 0, dueAt: 0 });
  }

  forget(topics) {
    for (const topic of topics) this.#known.delete(topic);
  }

  #needing(filters, action = "subscribe") {
    return this.areUsed ? filters.filter((filter) => !hasWildcard(filter) && !this.#token.allows(action, filter)) : [];
  }

  #enqueue(topic) {
    if (!this.#gathering) {
      const topics = [];
      const calls = Promise.resolve().then(() => {
        this.#gathering = null;
        return this.#startCalls(topics);
      });
      this.#gathering = { topics, calls };
    }
    this.#gathering.topics.push(topic);
    const loaded = this.#gathering.calls.then((calls) => calls.get(topic)).finally(() => this.#loading.delete(topic));
    this.#loading.set(topic, loaded);
    return loaded;
  }

  #startCalls(topics) {
    const hasFailed = (topic) => this.#known.get(topic)?.hasFailed;
    const groups = Array.from({ length: callsAfterFailure }, () => []);
    shuffled(topics.filter(hasFailed)).forEach((topic, index) => groups[index % callsAfterFailure].push(topic));
    const calls = new Map();
    for (const group of [topics.filter((topic) => !hasFailed(topic)), ...groups]) {
      let call = null;
      for (let start = 0; start < group.length; start += maximumTopicsPerCall) {
        const part = group.slice(start, start + maximumTopicsPerCall);
        call = call ? call.then(() => this.#ask(part)) : this.#ask(part);
        for (const topic of part) calls.set(topic, call);
      }
    }
    return calls;
  }

  async #ask(topics) {
    const source = this.#source;
    try {
      const call = async () => grantsIn((await source([...topics])) ?? {}, topics);
      const tokens = await callApplication("grants", call, credentialsTimeout);
      this.#forgetUnused();
      topics.forEach((topic, index) => this.#keep(topic, tokens[index]));
    } catch (error) {
      this.#forgetUnused();
      for (const topic of topics) this.#known.set(topic, { ...this.#known.get(topic), hasFailed: true });
      this.#listener.onFailure(copyOf(error, { topics }));
      throw error;
    }
  }

  #keep(topic, token) {
    const { iat, exp } = claimsOf(token);
    const life = token ? 1000 * Math.max(1, Math.min(longestGrantSeconds, exp - iat || longestGrantSeconds)) : Infinity;
    if (token !== (this.#known.get(topic)?.token ?? "")) this.changes += 1;
    this.#known.set(topic, { token, staleAt: Date.now() + life * 0.5, dueAt: Date.now() + life * 0.75 });
  }

  #forgetUnused() {
    if (this.#known.size < this.#capacity) return;
    const used = new Set(this.#listener.topicsInUse());
    const unused = [...this.#known.keys()].filter((topic) => !used.has(topic));
    this.forget(unused.slice(0, -maximumUnusedGrants / 2));
    this.#capacity = this.#known.size + maximumUnusedGrants / 2;
  }
}

function shuffled(list) {
  const ranked = list.map((item) => ({ item, rank: Math.random() }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ item }) => item);
}

function grantsIn(answer, topics) {
  const byTopic = new Map(Object.entries(answer));
  const tokens = topics.map((topic) => String(byTopic.get(topic) || "").trim());
  const isObject = Object.prototype.toString.call(answer) === "[object Object]";
  if (isObject && tokens.every((token) => /^[\w.-]*$/.test(token))) return tokens;
  throw new TypeError('it must return an object such as {"rooms/7": GRANT}, or null');
}

// src/connection/session.js

class Session {
  hasOpened = false;
  reconnectAfter = null;
  suspects = null;
  #grantRenewal = { at: Infinity, cancel: () => {} };

  constructor(context, transport, scope, connection) {
    this.context = context;
    this.transport = transport;
    this.scope = scope;
    this.connection = connection;
  }

  get isOpen() {
    return this.hasOpened && !this.scope.hasEnded;
  }

  markOpen(facts = {}) {
    if (this.hasOpened || this.scope.hasEnded) return;
    this.hasOpened = true;
    this.planGrantRenewal();
    this.connection.onOpen(facts);
  }

  async startAll(readers, start) {
    const watchdog = new Watchdog(this.scope);
    watchdog.expectAnswer();
    await Promise.all(readers.map((reader) => start(reader).then(() => watchdog.expectAnswer())));
    watchdog.hear();
    if (this.context.registry.isEmpty) this.connection.reconnect();
    throwIfAborted(this.scope.signal);
  }

  async startReader(reader, signal) {
    while (!reader.cursor && !reader.isStopped) await this.pollFor(reader, reader.start, signal);
  }

  async pollFor(reader, parameters, signal) {
    const { http, registry } = this.context;
    try {
      const page = await http.poll(reader.filters, parameters, { signal });
      throwIfAborted(signal);
      registry.dispatcher.receivePage(page, reader);
    } catch (error) {
      if (!(error instanceof RefusedError)) throw error;
      registry.refuse(reader, error);
    }
  }

  async persist(request) {
    try {
      await this.context.http.retry(request, this.scope.signal, Infinity);
    } catch (error) {
      this.scope.end(error);
    }
  }

  receiveNotice(item, scope) {
    if (item.op === "presence") this.context.registry.receivePresence(item);
    if (item.op === "drain") this.reconnectAfter = item.reconnectAfter;
    if (item.op === "auth-expires") {
      const delay = Math.min(tokenRenewalMargin, (Date.parse(item.at) - Date.now()) / 2);
      scope.after(delay, () => this.#renewToken(item.stream, scope.signal));
    }
  }

  planGrantRenewal(topics = filtersOf(this.context.registry.interests)) {
    const at = this.context.grants.dueAt(topics);
    if (at >= this.#grantRenewal.at) return;
    this.#grantRenewal.cancel();
    const cancel = this.scope.after(Math.max(firstBackoff, at - Date.now()), () => this.#renewGrants());
    this.#grantRenewal = { at, cancel };
  }

  applyGrants(_haveChanged) {}

  async #renewGrants() {
    const { grants, registry } = this.context;
    const before = grants.changes;
    try {
      await grants.load(grants.stale(filtersOf(registry.interests)));
    } catch (error) {
      this.connection.onWait(error);
      await pause(backoff(3), this.scope.signal);
    }
    if (this.scope.hasEnded) return;
    this.#grantRenewal.at = Infinity;
    this.applyGrants(grants.changes !== before);
    this.planGrantRenewal();
  }

  async #renewToken(stream, signal) {
    const { http, token } = this.context;
    if (!token.isRenewable) return;
    try {
      await token.renew();
      if (stream) await http.send({ method: "POST", path: `v1/session?stream=${stream}`, credentials: "omit", signal });
    } catch {
    }
  }
}

// src/connection/request-session.js

class Part {
  hasAnswered = false;
  isReplaced = false;
  filters = [];

  constructor(interests, parent) {
    this.interests = interests;
    this.readers = interests.filter((each) => !(each instanceof Room));
    this.rooms = interests.filter((each) => each instanceof Room);
    this.revisions = this.rooms.map((room) => room.revision);
    this.scope = new Scope(parent.signal);
  }

  isCurrent(interests) {
    const open = this.interests.filter((each) => !each.hasEnded);
    const isUnchanged = this.rooms.every((room, index) => room.revision === this.revisions[index]);
    return isUnchanged && open.length > 0 && open.every((each) => interests.has(each));
  }
}

class RequestSession extends Session {
  #parts = new Set();
  #changing = Promise.resolve(); // the latest change of the parts
  #cancelCheck = () => {};
  #finish = () => {};

  async run() {
    const { signal } = this.scope;
    while (this.#unstarted.length > 0) {
      await this.startAll(this.#unstarted, (reader) => this.startReader(reader, signal));
      await this.startAll(this.#groupsAtGap, (group) => this.#passGap(group, signal));
    }
    if (this.context.registry.interests.length === 0) this.connection.reconnect();
    throwIfAborted(signal);
    const finished = new Promise((resolve) => {
      this.#finish = () => resolve(undefined);
    });
    this.#arrange();
    await abortable(finished, signal);
  }

  update() {
    const interests = new Set(this.context.registry.interests);
    if (interests.size === 0) return this.connection.reconnect();
    if (this.#parts.size === 0) return;
    const placed = new Set([...this.#parts].flatMap((part) => part.interests));
    const areAllPlaced = [...interests].every((each) => placed.has(each));
    if (areAllPlaced && [...this.#parts].every((part) => part.isCurrent(interests))) return;
    if (!this.hasOpened || this.#parts.size === 1) return this.connection.reconnect();
    this.#changing = this.#changing.then(async () => {
      await Promise.all(this.#unstarted.map((reader) => this.persist((signal) => this.startReader(reader, signal))));
      await Promise.all(this.#groupsAtGap.map((group) => this.persist((signal) => this.#passGap(group, signal))));
      if (this.scope.hasEnded) return;
      this.#arrange();
      this.planGrantRenewal();
    });
  }

  check() {
    this.#cancelCheck();
    this.#cancelCheck = this.scope.after(backoff(0), () => {
      this.context.http.doubtPath();
      this.reconnectAfter = null;
      for (const part of this.#parts) this.#drop(part);
      this.#arrange();
    });
  }

  applyGrants(haveChanged) {
    if (haveChanged && this.transport.holdsGrants) this.connection.reconnect();
  }

  get #unstarted() {
    return this.context.registry.readers.filter((reader) => !reader.cursor);
  }

  get #groupsAtGap() {
    return groupForRequests(this.context.registry.readers.filter((reader) => reader.isAtGap));
  }

  async #passGap(readers, signal) {
    const { http, registry } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const page = await http.poll(filters, { cursor }, { signal, keepsGrants: true });
    throwIfAborted(signal);
    for (const item of itemsOfPage(page)) registry.dispatcher.receive(item, readers, filters);
    for (const reader of readers) reader.isAtGap = false;
  }

  #arrange() {
    const { readers, readyRooms } = this.context.registry;
    const unplaced = new Set([...readers.filter((reader) => reader.cursor), ...readyRooms]);
    for (const part of this.#parts) {
      if (part.isCurrent(unplaced)) part.interests.forEach((each) => unplaced.delete(each));
      else this.#drop(part);
    }
    let groups = groupForRequests(unplaced);
    for (const part of this.#parts) {
      const merged = groupForRequests([...part.interests.filter((each) => !each.hasEnded), ...groups.flat()]);
      if (merged.length > groups.length) continue;
      groups = merged;
      this.#drop(part);
    }
    for (const group of groups) this.#follow(new Part(group, this.scope));
    if (this.#parts.size === 0) this.connection.reconnect();
  }

  #drop(part) {
    this.#parts.delete(part);
    part.isReplaced = true;
    part.scope.end();
  }

  async #follow(part) {
    this.#parts.add(part);
    const watchdog = new Watchdog(part.scope);
    watchdog.expectAnswer();
    watchdog.expectHeartbeats();
    const onAnswer = () => {
      watchdog.hear();
      part.hasAnswered = true;
      if ([...this.#parts].every((each) => each.hasAnswered)) this.markOpen();
    };
    try {
      await this.transport.follow({
        http: this.context.http,
        request: () => this.#requestOf(part),
        signal: part.scope.signal,
        watchdog,
        onAnswer,
        onItem: (item) => this.#receive(item, part),
      });
      if (!part.isReplaced) this.#finish();
    } catch (error) {
      if (part.isReplaced) return;
      this.suspects ??= part.interests;
      this.scope.end(error);
    }
  }

  #requestOf(part) {
    const { registry, options } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(part.readers.filter((reader) => !reader.isStopped));
    part.filters = filters;
    const presence = filtersOf(part.rooms);
    const enter = filtersOf(part.rooms.filter((room) => room.isEntered));
    return {
      filters: filters.length > 0 ? filters : presence,
      cursor,
      ...(presence.length > 0 && { presence }),
      ...(enter.length > 0 && { enter, member: options.member?.id, memberData: options.member?.data }),
    };
  }

  #receive(item, part) {
    if (part.scope.hasEnded) return;
    if (item.op === "revoked") return this.connection.reconnect();
    this.context.registry.dispatcher.receive(item, part.readers, part.filters);
    this.receiveNotice(item, part.scope);
  }
}

// src/connection/socket-rooms.js

class SocketRooms {
  #session;
  #requests = new Map(); // the latest for each room, as `{id, revision, isEntered, isRepeat}`

  constructor(session) {
    this.#session = session;
  }

  update() {
    for (const room of this.leaveRemoved()) this.#session.send({ op: "presence", topic: room.topic, events: false });
    for (const room of this.#session.context.registry.readyRooms) {
      if (this.#requests.get(room)?.revision !== room.revision) this.#request(room);
    }
  }

  leaveRemoved() {
    const removed = [...this.#requests.keys()].filter((room) => room.lifetime.hasEnded);
    for (const room of removed) {
      if (this.#requests.get(room).isEntered) this.#session.send({ op: "presence", topic: room.topic, leave: true });
      this.#requests.delete(room);
    }
    return removed;
  }

  receive(item) {
    if (item.op !== "revoked" && !item.code) return;
    for (const [room, request] of [...this.#requests]) {
      const isNamed = item.op === "error" ? item.id === request.id : (item.topics ?? [item.topic]).includes(room.topic);
      if (!isNamed) continue;
      request.isEntered = false;
      if (item.op === "revoked") {
        this.#request(room);
      } else if (item.op === "error") {
        const repeat = () => this.#isLatest(room, request) && this.#request(room, { isRepeat: true });
        this.#session.refuse(room, errorOf(item), request.isRepeat ? null : repeat);
      }
    }
  }

  async #request(room, { isRepeat = false } = {}) {
    const session = this.#session;
    const { grants, options } = session.context;
    const wasEntered = this.#requests.get(room)?.isEntered ?? false;
    const request = { id: session.newID("r"), revision: room.revision, isEntered: wasEntered, isRepeat };
    this.#requests.set(room, request);
    if (grants.missing(room.filters).length > 0) await grants.obtain(room.filters, room.lifetime.signal);
    if (!this.#isLatest(room, request)) return;
    request.isEntered = room.isEntered;
    const change = room.isEntered ? { member: options.member ?? {} } : wasEntered && { leave: true };
    session.sendGrants(room.filters);
    session.send({ op: "presence", id: request.id, topic: room.topic, ...change, events: true });
  }

  #isLatest(room, request) {
    return this.#requests.get(room) === request && !room.lifetime.hasEnded;
  }
}

// src/connection/socket-subscriptions.js

const maximumUnansweredRequests = 100; // The node closes a WebSocket on which 256 wait.

class SocketSubscriptions {
  #session;
  #dispatcher;
  #wires = new Map(); // by ID, `{id, filters, readers, successor, predecessor, isRepeat}`
  #placed = new WeakSet(); // the readers that have a wire, or will get one
  #waitingRequests = [];
  #unanswered = new Set(); // as `OP ID`

  constructor(session) {
    this.#session = session;
    this.#dispatcher = session.context.registry.dispatcher;
  }

  resume() {
    const readers = [];
    let count = 0;
    for (const reader of this.#dispatcher.readers) {
      if (!reader.cursor) continue;
      count += reader.filters.length;
      if (count <= maximumFiltersPerRequest) readers.push(reader);
      else this.#join(reader);
    }
    if (readers.length > 0) this.#openWire(readers, { start: { cursor: this.#dispatcher.requestFor(readers).cursor } });
  }

  update() {
    for (const reader of this.#dispatcher.readers) {
      if (this.#placed.has(reader)) continue;
      if (reader.beginsNow) this.#openWire([reader]);
      else this.#join(reader);
    }
    for (const wire of [...this.#wires.values()]) {
      if (wire.successor || wire.predecessor) continue;
      wire.readers = wire.readers.filter((reader) => !reader.isStopped);
      if (wire.readers.length === 0) {
        this.#closeWire(wire);
      } else if (filtersOf(wire.readers).length < wire.filters.length) {
        wire.successor = this.#openWire(wire.readers, { predecessor: wire });
      }
    }
  }

  receive(item) {
    if (["subscribed", "unsubscribed", "error"].includes(item.op)) this.#noteAnswer(item.id);
    if (item.op === "event" || item.op === "cursor") return this.#dispatcher.receive(item, this.#dispatcher.readers);
    if (item.op === "revoked") return this.#revoke(item.topics);
    const wire = this.#wires.get(item.id);
    if (!wire) return;
    if (item.op === "subscribed") this.#confirm(wire, item);
    if (item.op === "error") this.#refuse(wire, errorOf(item));
    if (item.op === "gap") {
      this.#dispatcher.receive(item, wire.readers);
      this.#dispatcher.receive({ op: "cursor", cursor: item.gap.to }, wire.readers, wire.filters);
    }
    if (item.op === "closed") {
      this.#wires.delete(wire.id);
      this.#dispatcher.receive(item, wire.readers);
    }
  }

  async #join(reader) {
    this.#placed.add(reader);
    reader.startJoining();
    await this.#session.persist((signal) => this.#session.startReader(reader, signal));
    if (this.#isWanted(reader)) this.#openWire([reader]);
  }

  async #catchUp(reader) {
    const session = this.#session;
    while (this.#isWanted(reader)) {
      if (!reader.isBehindStream) return reader.finishJoining();
      const before = String(reader.cursor);
      const { cursor } = this.#dispatcher.requestFor([reader]);
      await session.persist((signal) => session.pollFor(reader, { cursor }, signal));
      if (String(reader.cursor) === before) await pause(firstBackoff, session.scope.signal);
    }
  }

  #isWanted(reader) {
    return !reader.isStopped && !this.#session.scope.hasEnded;
  }

  #confirm(wire, item) {
    const unstarted = wire.readers.filter((reader) => !reader.cursor);
    this.#dispatcher.confirm(item, unstarted);
    if (wire.predecessor) {
      this.#closeWire(wire.predecessor);
      wire.predecessor = null;
      return this.update();
    }
    for (const reader of wire.readers.filter((each) => each.isJoining)) {
      reader.joinAt(item.cursor);
      this.#catchUp(reader);
    }
  }

  #refuse(wire, error) {
    const session = this.#session;
    if (wire.predecessor) return session.connection.reconnect();
    this.#wires.delete(wire.id);
    const readers = wire.readers.filter((reader) => !reader.isStopped);
    const [reader] = readers;
    if (!reader) return;
    if (reader.isFollowing || !(error instanceof RefusedError)) {
      session.suspects = readers;
      return session.scope.end(error);
    }
    const repeat = () => this.#isWanted(reader) && this.#openWire([reader], { isRepeat: true });
    session.refuse(reader, error, wire.isRepeat ? null : repeat);
  }

  #revoke(topics) {
    const wires = withAnyFilter(this.#wires.values(), topics);
    const readers = withAnyFilter(this.#dispatcher.readers, topics);
    const isChanging = readers.some((reader) => !reader.isFollowing) || wires.some((wire) => wire.successor);
    if (isChanging) return this.#session.connection.reconnect();
    const lost = new Set([...topics, ...readers]);
    for (const wire of wires) {
      wire.filters = wire.filters.filter((filter) => !lost.has(filter));
      wire.readers = wire.readers.filter((reader) => !lost.has(reader));
      if (wire.filters.length === 0 && !this.#unanswered.has(`subscribe ${wire.id}`)) this.#wires.delete(wire.id);
    }
    for (const reader of readers) this.#join(reader);
    this.update();
  }

  #openWire(readers, { start = {}, predecessor = null, isRepeat = false } = {}) {
    const session = this.#session;
    const wire = { id: session.newID("s"), filters: filtersOf(readers), readers, predecessor, isRepeat };
    this.#wires.set(wire.id, wire);
    for (const reader of readers) this.#placed.add(reader);
    session.sendGrants(wire.filters);
    const { commonParameters } = session.context.http;
    this.#enqueue({ op: "subscribe", id: wire.id, topics: wire.filters, ...start, ...commonParameters });
    return wire;
  }

  #closeWire({ id }) {
    if (this.#wires.delete(id)) this.#enqueue({ op: "unsubscribe", id });
  }

  #enqueue(request) {
    this.#waitingRequests.push(request);
    this.#sendWaiting();
  }

  #noteAnswer(id) {
    if (this.#unanswered.delete(`subscribe ${id}`) || this.#unanswered.delete(`unsubscribe ${id}`)) this.#sendWaiting();
  }

  #sendWaiting() {
    while (this.#waitingRequests.length > 0 && this.#unanswered.size < maximumUnansweredRequests) {
      const request = this.#waitingRequests.shift();
      this.#unanswered.add(`${request.op} ${request.id}`);
      this.#session.send(request);
    }
  }
}

// src/connection/socket-session.js

class SocketSession extends Session {
  #socket = null;
  #subscriptions = new SocketSubscriptions(this);
  #rooms = new SocketRooms(this);
  #sentToken = "";
  #sentGrants = new Map(); // by topic, `{token, id, error}`
  #publishes = new Map(); // by reference, the functions that take the results
  #lastID = 0;

  async run(token) {
    const { http, options, registry } = this.context;
    const { signal } = this.scope;
    const past = registry.readers.filter((reader) => !reader.cursor && !reader.beginsNow);
    await this.startAll(past, (reader) => this.startReader(reader, signal));
    this.#sentToken = past.length > 0 ? this.context.token.current : token;
    this.#socket = new this.transport.Socket({
      origin: http.origin,
      options,
      token: this.#sentToken,
      scope: this.scope,
      listener: {
        onOpen: (welcome) => this.#open(welcome),
        onItem: (item) => this.#receive(item),
        onClosing: () => this.#rooms.leaveRemoved(),
        isPresent: () => registry.isPresent,
      },
    });
    onAbort(signal, () => {
      for (const reader of registry.readers) reader.cancelJoining();
    });
    await abortable(new Promise(() => {}), signal);
  }

  update() {
    if (!this.isOpen) return;
    this.#subscriptions.update();
    this.#rooms.update();
  }

  check() {
    this.#socket.probe();
  }

  applyGrants() {
    this.sendGrants(filtersOf(this.context.registry.interests));
  }

  async publish(events, topics, signal) {
    const refs = events.map(() => this.newID("p"));
    const results = refs.map((ref) => new Promise((resolve) => this.#publishes.set(ref, resolve)));
    this.sendGrants(topics, "publish");
    events.forEach((event, index) => this.#socket.sendText(`{"op":"publish","ref":"${refs[index]}",${event.slice(1)}`));
    try {
      return await abortable(abortable(Promise.all(results), this.scope.signal), signal);
    } finally {
      for (const ref of refs) this.#publishes.delete(ref);
    }
  }

  send(message) {
    this.#socket.send(message);
  }

  newID(prefix) {
    this.#lastID += 1;
    return `${prefix}${this.#lastID}`;
  }


  sendToken() {
    const token = this.context.token.current;
    if (token === this.#sentToken) return;
    this.#sentToken = token;
    if (token) this.send({ op: "auth", token });
    else this.connection.reconnect();
  }

  sendGrants(topics, action) {
    for (const topic of topics) {
      const [token] = this.context.grants.tokens([topic], action);
      if (!token || this.#sentGrants.get(topic)?.token === token) continue;
      const id = this.newID("g");
      this.#sentGrants.set(topic, { token, id });
      this.send({ op: "grant", id, token });
    }
    this.planGrantRenewal(topics);
  }

  async refuse(interest, error, repeat) {
    const listed = error.problem?.topics;
    if (error instanceof ForbiddenError && repeat) {
      await this.#replaceCredentials(listed ?? interest.filters);
      if (!this.scope.hasEnded) repeat();
      return;
    }
    const errors = (listed ?? interest.filters).map((topic) => this.#sentGrants.get(topic)?.error);
    this.context.registry.refuse(interest, errors.find((each) => each instanceof RefusedError) ?? error, listed);
  }

  async #replaceCredentials(topics) {
    const { token, grants } = this.context;
    for (let attempt = 0; !this.scope.hasEnded; attempt += 1) {
      try {
        await token.get();
        await token.renew();
        await grants.replace(topics);
        break;
      } catch {
        await pause(backoff(attempt), this.scope.signal);
      }
    }
    for (const topic of topics) this.#sentGrants.delete(topic);
  }


  #open({ node, cluster }) {
    this.sendToken();
    this.#subscriptions.resume();
    this.markOpen({ node, cluster });
    this.update();
  }

  #receive(item) {
    if (item.op === "published" || (item.op === "error" && item.ref)) return this.#finishPublish(item);
    if (item.op === "revoked") for (const topic of item.topics) this.#sentGrants.delete(topic);
    if (item.op === "error" && item.id?.startsWith("g")) {
      for (const sent of this.#sentGrants.values()) if (sent.id === item.id) sent.error = errorOf(item);
    }
    this.#subscriptions.receive(item);
    this.#rooms.receive(item);
    this.receiveNotice(item, this.scope);
  }

  #finishPublish({ op, ref, ...result }) {
    this.#publishes.get(ref)?.(op === "error" ? { error: result } : result);
  }
}

// src/connection/connection.js

const firstFallbackTime = 60_000;
const longestFallbackTime = 600_000;

class Connection {
  status = { state: "closed" };
  #context;
  #transports;
  #isRunning = false;
  #isUpdatePlanned = false;
  #isAway = false; // The page is in the back/forward cache.
  #failures = 0; // attempts in a row that have not opened
  #fallback = { index: 0, until: 0, duration: firstFallbackTime };
  #session = null;
  #step = null; // the scope of what the loop does now: a session, an examination or a pause
  #skipsPause = false;

  constructor(context) {
    this.#context = context;
    const names = context.options.transports ?? Object.keys(transports);
    const unknown = names.find((name) => !(name in transports));
    if (unknown !== undefined || names.length === 0) {
      throw new TypeError(`The option 'transports' must list some of ${Object.keys(transports).join(", ")}.`);
    }
    const usable = names.filter((name) => !transports[name].lack(context.options));
    this.#transports = usable.length > 0 ? usable : names;
  }

  get socket() {
    return this.#session instanceof SocketSession && this.#session.isOpen ? this.#session : null;
  }

  update() {
    if (this.#isUpdatePlanned) return;
    this.#isUpdatePlanned = true;
    queueMicrotask(() => {
      this.#isUpdatePlanned = false;
      if (!this.#isRunning) {
        if (this.#isNeeded) this.#run();
      } else if (this.#session && !this.#session.scope.hasEnded && !this.#context.registry.isEmpty) {
        this.#session.update();
      } else {
        this.reconnect();
      }
    });
  }

  reconnect() {
    this.#skipsPause = true;
    this.#step?.end();
  }

  check() {
    this.#context.http.doubtPath();
    if (!this.#isRunning || this.#isAway) return;
    this.#failures = 0;
    const session = this.#session;
    if (session?.isOpen) session.check();
    else if (session) session.scope.afterTimeout(probeTimeout, () => session.isOpen || this.reconnect());
    else this.#step?.after(backoff(0), () => this.reconnect());
  }

  setStatus(changes) {
    this.status = { ...this.status, ...changes };
    callHandler(this.#context.options.onStatus, this.status);
  }

  get #isNeeded() {
    return this.#context.registry.interests.length > 0;
  }

  async #run() {
    const { registry } = this.#context;
    const running = new Scope();
    this.#isRunning = true;
    this.#isAway = false;
    watchDevice(running.signal, { onDoubt: () => this.check(), onAway: (isAway) => this.#setAway(isAway) });
    while (this.#isNeeded) {
      if (this.#context.grants.areUsed) await this.#loadGrants();
      if (!this.#isNeeded) break;
      this.#skipsPause = false;
      let { session, error } = await this.#connect();
      if (error instanceof RefusedError && !this.#skipsPause) {
        error = await examineRefusal(this.#context, session, error, this.#beginStep().signal);
        this.#skipsPause ||= !error;
      }
      if (this.#skipsPause || !this.#isNeeded) continue;
      if (error?.withoutGrant && registry.setAside(error.withoutGrant)) continue;
      this.#failures = session.hasOpened ? 0 : this.#failures + 1;
      const attempt = registry.isPresent ? this.#failures / 4 : this.#failures;
      await this.#pause(session.reconnectAfter ?? error?.delay ?? backoff(attempt), error);
    }
    running.end();
    this.#isRunning = false;
    this.setStatus({ state: "closed", transport: undefined, retryIn: undefined });
  }

  #loadGrants() {
    const { grants, registry } = this.#context;
    return grants.load(grants.missing(filtersOf(registry.interests))).catch(() => {});
  }

  async #connect() {
    const { options, http, token } = this.#context;
    const began = Date.now();
    const first = began < this.#fallback.until ? this.#fallback.index : 0;
    let session;
    let error;
    for (const [index, name] of this.#transports.entries()) {
      const isLate = index < this.#fallback.index && Date.now() - began >= firstAnswerTimeout / 2;
      if (index < first || isLate) continue;
      const transport = transports[name];
      const scope = this.#beginStep();
      session = new (transport.Socket ? SocketSession : RequestSession)(this.#context, transport, scope, {
        onOpen: (facts) => this.#opened(index, scope, facts),
        onWait: (error) => this.setStatus({ error }),
        reconnect: () => this.reconnect(),
      });
      this.#session = session;
      this.setStatus({ state: "connecting", transport: name, retryIn: undefined, error });
      let isTransportToBlame = false;
      try {
        const lack = transport.lack(options);
        if (lack) throw new UnavailableError(`This platform has no ${lack}.`);
        const currentToken = await abortable(token.get(), scope.signal);
        isTransportToBlame = true;
        error = undefined;
        await session.run(currentToken);
      } catch (cause) {
        error = http.explain(cause);
      }
      scope.end();
      if (session.hasOpened || this.#skipsPause || error instanceof RefusedError || !isTransportToBlame) break;
    }
    return { session, error };
  }

  #opened(index, scope, facts) {
    this.#context.http.hasReachedNode = true;
    if (index === 0) {
      this.#fallback = { index, until: 0, duration: firstFallbackTime };
    } else {
      const { duration } = this.#fallback;
      this.#fallback = { index, until: Date.now() + duration, duration: Math.min(longestFallbackTime, duration * 2) };
      scope.after(duration, () => this.reconnect());
    }
    this.setStatus({ state: "connected", transport: this.#transports[index], error: undefined, ...facts });
  }

  #pause(delay, error) {
    const scope = this.#beginStep();
    if (!this.#isAway) scope.after(delay, () => scope.end());
    this.setStatus({ state: "waiting", transport: undefined, retryIn: Math.round(delay), error });
    return new Promise((resolve) => onAbort(scope.signal, resolve));
  }

  #beginStep() {
    this.#step?.end();
    this.#session = null;
    this.#step = new Scope();
    return this.#step;
  }

  #setAway(isAway) {
    this.#isAway = isAway;
    if (isAway) this.#session?.scope.end(new UnavailableError("The user has left the page."));
    else this.reconnect();
  }
}

// src/publishing/batch.js

const maxBatchBytes = 256 << 10;
const maxBatchMessages = 1_000;
const maxGrantHeader = 6_000; // bytes; proxies refuse a header line of 8 KiB
const maxSocketMessages = 256;
const maxSocketBytes = 64 << 10;

class Batch {
  messages = new Map();
  events = [];
  grants = [];
  bytes = 1;
  #maxBytes;
  #maxMessages = maxBatchMessages;
  #grantBytes = 0;
  #avoidsSocket = false;

  constructor(maxBytes) {
    this.#maxBytes = maxBytes;
  }

  get size() {
    return this.events.length;
  }

  get fitsSocket() {
    return !this.#avoidsSocket && this.size <= maxSocketMessages && this.bytes <= maxSocketBytes;
  }

  take(queue, grant = "") {
    if (this.size > 0 && this.#grantBytes + grant.length > maxGrantHeader) return false;
    const taken = [];
    let predecessor = null;
    for (const message of queue.messages) {
      if (predecessor && !message.isStored) break;
      const condition = predecessor ? `"ifStored":${JSON.stringify(predecessor.key)},` : "";
      if (!this.#add(message, condition)) break;
      taken.push(message);
      if (message.isStored) predecessor = message;
    }
    if (taken.length === 0) return false;
    this.messages.set(queue, taken);
    if (grant) this.grants.push(grant);
    this.#grantBytes += grant ? grant.length + 1 : 0;
    queue.markSent(taken);
    return true;
  }

  #add(message, condition) {
    const bytes = this.bytes + message.bytes + condition.length + 1;
    const maxMessages = Math.min(this.#maxMessages, message.maxBatchSize);
    if (this.size > 0 && (bytes > this.#maxBytes || this.size >= maxMessages)) return false;
    this.bytes = bytes;
    this.#maxMessages = maxMessages;
    this.#avoidsSocket ||= message.avoidsSocket;
    this.events.push(condition ? `{${condition}${message.json.slice(1)}` : message.json);
    return true;
  }
}

// src/publishing/topic-queue.js

const maxUnstoredWait = 1_000;
const longestRetry = 540_000; // A node forgets an idempotency key after ten minutes.

class QueuedMessage {
  isInRequest = false;
  uncertainty = null;
  hasNewCredentials = false;
  avoidsSocket = false;
  maxBatchSize = Infinity;

  constructor(event, now, retryFor, onEnd) {
    this.key = event.key;
    this.isStored = event.stored !== false;
    this.json = JSON.stringify(event);
    this.bytes = 3 * this.json.length - 2 * this.json.replace(/[^ -~]/g, "").length;
    this.calledAt = now.wall;
    this.deadline = now.awake + retryFor;
    this.onEnd = onEnd;
  }
}

class TopicQueue {
  state = "idle";
  messages = new Set();
  failures = 0;
  #waitingUnstored = new Set();

  constructor(topic) {
    this.topic = topic;
  }

  get first() {
    return this.messages.values().next().value;
  }

  get hasStoredMessages() {
    for (const message of this.messages) if (message.isStored) return true;
    return false;
  }

  enter(state) {
    console.assert(state === "idle" || this.state === "idle", `a queue that is ${this.state} cannot become ${state}`);
    this.state = state;
    this.#keepNewestUnstored();
  }

  add(message) {
    this.messages.add(message);
    if (!message.isStored) this.#waitingUnstored.add(message);
    this.#keepNewestUnstored();
  }

  markSent(messages) {
    this.state = "sending";
    for (const message of messages) {
      message.isInRequest = true;
      this.#waitingUnstored.delete(message);
    }
  }

  withdraw(message) {
    if (!message.isInRequest && !message.uncertainty) this.#drop(message);
  }

  removeOutdated(now) {
    for (const message of this.#waitingUnstored) if (now.wall - message.calledAt > maxUnstoredWait) this.#drop(message);
    const { first } = this;
    if (first?.uncertainty && now.wall - first.uncertainty.since > longestRetry) {
      this.#fail(first, first.uncertainty.error);
    }
  }

  receive(sent, results, { sentAt, canRenew }) {
    const next = {};
    const lastStored = results.map(({ value }) => Boolean(value?.position) && !value.duplicate).lastIndexOf(true);
    const failed = [];
    for (const [index, message] of sent.entries()) {
      const { value, error } = results[index];
      message.isInRequest = false;
      if (error && message.isStored) this.#noteUncertainty(message, error, sentAt);
      if (value) {
        this.#end(message, null, value);
      } else if (!message.isStored) {
        this.#receiveForUnstored(message, error, next);
      } else if (index < lastStored && !message.uncertainty) {
        this.#end(message, finalError(message, error ?? notSentError(this.topic)));
      } else if (error) {
        message.avoidsSocket = true;
        if (!(error instanceof RefusedError)) next.retryError ??= error;
        else if (isAboutAccess(error) && canRenew && !message.hasNewCredentials) next.needsCredentials = true;
        else failed.push([message, error]);
      }
    }
    for (const [message, error] of failed) this.#fail(message, error);
    if (!next.retryError && !next.dropError) this.failures = 0;
    return next;
  }

  giveUpOverdue(error, now) {
    for (const message of this.messages) {
      if (!message.isStored) continue;
      const limit = limitBeyond(message.deadline - now.awake, error);
      if (!limit && now.awake < message.deadline) return;
      this.#fail(message, limit ?? error);
    }
  }

  close() {
    for (const message of this.messages) {
      if (!message.isStored) this.#drop(message);
      else if (message.isInRequest || message.uncertainty) this.#end(message, interruptedError(message));
      else this.#end(message, closedError(message));
    }
  }

  #receiveForUnstored(message, error, next) {
    if (error instanceof RefusedError) {
      this.#end(message, finalError(message, error));
    } else {
      next.dropError ??= error;
      this.#drop(message);
    }
  }

  #noteUncertainty(message, error, since) {
    const isRefusal = error instanceof RefusedError || error.outcome === "refused";
    if (!isRefusal && error.problem?.status !== 429) message.uncertainty ??= { since, error };
  }

  #fail(message, cause) {
    if (!this.messages.has(message)) return;
    const error = finalError(message, cause);
    this.#end(message, error);
    if (error.outcome !== "unknown") return;
    for (const other of this.messages) {
      if (!other.isStored) this.#drop(other);
      else if (other.uncertainty) this.#end(other, copyOf(cause, { outcome: "unknown", key: other.key }));
      else this.#end(other, finalError(other, notSentError(this.topic)));
    }
  }

  #keepNewestUnstored() {
    if (this.state !== "backing-off" && this.state !== "throttled") return;
    for (const message of this.#waitingUnstored) if (this.#waitingUnstored.size > 1) this.#drop(message);
  }

  #drop(message) {
    this.#end(message, null, droppedResult());
  }

  #end(message, error, result) {
    this.#waitingUnstored.delete(message);
    if (this.messages.delete(message)) message.onEnd(error, result);
  }
}

function droppedResult() {
  return { stored: false, dropped: true };
}

function closedError({ key }) {
  const error = new NotSentError("The message was not sent, because the client is closed.");
  return Object.assign(error, { outcome: "refused", key });
}

function interruptedError({ key }) {
  const error = new UnavailableError("The client was closed before the node had confirmed the message.");
  return Object.assign(error, { outcome: "unknown", key });
}

function notSentError(topic) {
  return new NotSentError(
    `The message was not sent, because an earlier message of '${topic}' may or may not be stored. Publish both again with their keys.`,
  );
}

function finalError({ uncertainty, key }, cause) {
  const isAboutMessage = [InvalidRequestError, ConflictError, TopicClosedError].some((type) => cause instanceof type);
  return copyOf(cause, { outcome: uncertainty && !isAboutMessage ? "unknown" : "refused", key });
}

// src/publishing/publisher.js

const maxQueueBytes = 32 << 20;
const messageOverhead = 512; // bytes that a queued message counts besides its JSON
const maxPublishRequests = 4;
const maxRetryRequests = 2; // so that a shard that is down leaves requests for the other topics
const slowRequest = 100; // after which the next request no longer waits for this one
const unstoredPause = 250;
const publishTimeout = 10_000; // for one attempt, plus the time of its upload
const shortestPublishTimeout = 1_000; // however short `retryFor` is
const slowestUpload = 20; // bytes a millisecond

class Publisher {
  #context;
  #socketOf;
  #scope = new Scope(); // It ends with `close`.
  #queues = new Map(); // by topic
  #ready = new Set(); // the queues that wait for a request, in the order of their arrival
  #requests = new Set(); // as `{isRetry, isSlow}`
  #queuedBytes = 0;
  #maxBatchBytes = maxBatchBytes;
  #throttles = new Map(); // the timers by queue
  #awaitingApplication = null; // the queues that ask for credentials again after one common pause

  constructor(context, socketOf) {
    this.#context = context;
    this.#socketOf = socketOf;
  }

  get isClosed() {
    return this.#scope.hasEnded;
  }

  publish(topic, data, options) {
    return new Promise((resolve, reject) => {
      throwIfAborted(options.signal);
      if (typeof topic !== "string") throw new TypeError("The topic must be a string, such as 'orders/42'.");
      const event = encodeMessage(topic, data, { ...options, key: options.key ?? randomKey() });
      const isRenewal = event.lease && !event.datacontenttype && !event.type && !event.close;
      if (isRenewal && !this.isClosed) this.#renewLease(event, options.signal, resolve, reject);
      else this.#enqueue(event, options.signal, resolve, reject);
    });
  }

  close() {
    for (const queue of this.#queues.values()) queue.close();
    for (const timer of this.#throttles.values()) clearTimeout(timer);
    this.#ready.clear();
    this.#scope.end();
  }

  get #retryFor() {
    return this.#context.options.retryFor ?? defaultRetryFor;
  }

  #renewLease(event, signal, resolve, reject) {
    const publisher = new Publisher(this.#context, () => null);
    const detach = onAbort(this.#scope.signal, () => publisher.close());
    const renewal = new Promise((...settle) => publisher.#enqueue(event, signal, ...settle));
    renewal.then(resolve, reject).finally(() => {
      detach();
      publisher.close();
    });
  }

  #enqueue(event, signal, resolve, reject) {
    const message = new QueuedMessage(event, clocks(), this.#retryFor, (error, result) => {
      this.#queuedBytes -= bytes;
      clearTimeout(expiry);
      detach();
      if (error) reject(error);
      else resolve(result);
    });
    const bytes = message.bytes + messageOverhead;
    if (this.isClosed || (this.#queuedBytes > 0 && this.#queuedBytes + bytes > maxQueueBytes)) {
      if (message.isStored) reject(this.isClosed ? closedError(message) : queueFullError(message));
      else resolve(droppedResult());
      return;
    }
    this.#queuedBytes += bytes;
    const queue = this.#queues.get(event.topic) ?? new TopicQueue(event.topic);
    this.#queues.set(event.topic, queue);
    const expiry = message.isStored ? undefined : setTimeout(() => this.#withdraw(queue, message), maxUnstoredWait);
    const detach = onAbort(signal, () => {
      reject(reasonOf(signal));
      this.#withdraw(queue, message);
    });
    queue.add(message);
    if (queue.state === "idle" || (queue.state === "throttled" && message.isStored)) this.#resume(queue);
  }

  #withdraw(queue, message) {
    queue.withdraw(message);
    if (queue.state === "ready" && queue.messages.size === 0) this.#resume(queue);
  }


  #resume(queue, { hasAskedForGrant = false } = {}) {
    this.#ready.delete(queue);
    clearTimeout(this.#throttles.get(queue));
    this.#throttles.delete(queue);
    queue.enter("idle");
    if (queue.messages.size === 0) {
      this.#queues.delete(queue.topic);
    } else if (!hasAskedForGrant && this.#context.grants.missing([queue.topic], "publish").length > 0) {
      this.#authorize(queue, () => this.#context.grants.require([queue.topic], "publish"));
    } else {
      queue.enter("ready");
      this.#ready.add(queue);
      this.#startRequest();
    }
  }

  async #authorize(queue, getCredentials) {
    queue.enter("authorizing");
    try {
      await this.#attempt(getCredentials, lateCredentials);
    } catch (error) {
      queue.enter("idle");
      queue.giveUpOverdue(error, clocks());
      return this.#awaitApplication(queue);
    }
    this.#resume(queue, { hasAskedForGrant: true });
  }

  #renewCredentials(queue, refused, refusedToken) {
    const { token, grants } = this.#context;
    this.#authorize(queue, async () => {
      await token.replace(refusedToken);
      await grants.replace([queue.topic], "publish");
      for (const message of refused) message.hasNewCredentials = true;
    });
  }

  #awaitApplication(queue) {
    if (!queue.hasStoredMessages) return this.#throttle(queue, unstoredPause);
    queue.failures += 1;
    queue.enter("backing-off");
    if (this.#awaitingApplication) return this.#awaitingApplication.push(queue);
    this.#awaitingApplication = [queue];
    this.#scope.after(Math.min(backoff(queue.failures - 1), queue.first.deadline - clocks().awake), () => {
      const queues = this.#awaitingApplication;
      this.#awaitingApplication = null;
      for (const each of queues) this.#resume(each);
    });
  }

  #backOff(failed) {
    const now = clocks();
    let advised = 0;
    let latest = Infinity;
    for (const [queue, error] of failed) {
      queue.failures += 1;
      queue.enter("backing-off");
      const timeLeft = queue.first.deadline - now.awake;
      const retryAfter = error.problem?.retryAfter;
      advised = Math.max(advised, error.delay ?? 0);
      latest = Math.min(latest, retryAfter ? (retryAfter * 1000 + timeLeft) / 2 : timeLeft);
    }
    const attempt = Math.min(...failed.map(([queue]) => queue.failures)) - 1;
    this.#scope.after(Math.min(advised || backoff(attempt), latest), () => {
      for (const [queue] of failed) this.#resume(queue);
    });
  }

  #throttle(queue, delay) {
    if (this.isClosed) return;
    queue.enter("throttled");
    this.#throttles.set(
      queue,
      backgroundTimer(delay, () => this.#resume(queue)),
    );
  }


  #startRequest({ afterResponse = false } = {}) {
    const requests = [...this.#requests];
    if (requests.length >= maxPublishRequests) return;
    if (!afterResponse && !requests.every(({ isSlow }) => isSlow)) return;
    const mayRetry = requests.filter(({ isRetry }) => isRetry).length < maxRetryRequests;
    for (const queue of this.#ready) {
      const isRetry = queue.failures > 0;
      if (mayRetry || !isRetry) return void this.#runRequest({ isRetry, isSlow: false });
    }
  }

  async #runRequest(request) {
    const { token } = this.#context;
    this.#requests.add(request);
    const cancelTimer = this.#scope.after(slowRequest, () => {
      request.isSlow = true;
      this.#startRequest();
    });
    const signedIn = await this.#attempt(() => token.get(), lateCredentials).then(
      (usedToken) => ({ usedToken, error: null }),
      (error) => ({ usedToken: "", error }),
    );
    const batch = this.#fillBatch(request);
    if (batch.size > 0) {
      const sentAt = Date.now();
      const response = signedIn.error ? { error: signedIn.error } : await this.#send(batch, signedIn.usedToken);
      if (!this.isClosed) this.#receive(batch, response, { sentAt, usedToken: signedIn.usedToken });
    }
    cancelTimer();
    this.#requests.delete(request);
    this.#startRequest({ afterResponse: true });
  }

  #fillBatch({ isRetry }) {
    const batch = new Batch(this.#maxBatchBytes);
    const now = clocks();
    for (const queue of this.#ready) {
      if (queue.failures > 0 !== isRetry) continue;
      queue.removeOutdated(now);
      if (queue.messages.size === 0) this.#resume(queue);
      else if (batch.take(queue, this.#context.grants.tokens([queue.topic], "publish")[0])) this.#ready.delete(queue);
      else break;
    }
    return batch;
  }

  async #send(batch, token) {
    const { http } = this.#context;
    const socket = batch.fitsSocket ? this.#socketOf() : null;
    const topics = [...batch.messages.keys()].map(({ topic }) => topic);
    const work = (signal) =>
      socket
        ? socket.publish(batch.events, topics, signal)
        : http.attempt((attempt) => http.publish(batch.events, token, batch.grants, attempt), signal);
    const late = () => new Error("no response in time");
    try {
      return { results: await this.#attempt(work, late, batch.bytes / slowestUpload) };
    } catch (cause) {
      if (socket?.isOpen) socket.check();
      return { error: http.explain(cause) };
    }
  }

  #attempt(work, late, uploadTime = 0) {
    const timeout = Math.min(publishTimeout + uploadTime, Math.max(this.#retryFor, shortestPublishTimeout));
    return withTimeout(work, { timeout, late, signal: this.#scope.signal });
  }

  #receive(batch, response, { sentAt, usedToken }) {
    const { token, grants } = this.#context;
    const canRenew = token.isRenewable || grants.areUsed;
    const results = response.results?.map(resultOf) ?? this.#resultsAfter(response.error, batch);
    const now = clocks();
    const failed = [];
    let start = 0;
    for (const [queue, sent] of batch.messages) {
      const own = results.slice(start, start + sent.length);
      const next = queue.receive(sent, own, { sentAt, canRenew });
      start += sent.length;
      queue.enter("idle");
      if (!sent[0].isStored && isAboutAccess(response.error ?? own[0].error)) {
        token.discard(usedToken);
        grants.discard([queue.topic]);
      }
      if (next.retryError) queue.giveUpOverdue(next.retryError, now);
      if (next.retryError && queue.hasStoredMessages) failed.push([queue, next.retryError]);
      else if (next.needsCredentials) this.#renewCredentials(queue, sent, usedToken);
      else if (next.dropError && !queue.hasStoredMessages) this.#throttle(queue, pauseAfterDrop(next.dropError));
      else this.#resume(queue);
    }
    if (failed.length > 0) this.#backOff(failed);
    if (response.error instanceof UnavailableError) {
      for (const queue of this.#ready) queue.giveUpOverdue(response.error, now);
    }
  }

  #resultsAfter(error, batch) {
    const messages = [...batch.messages.values()].flat();
    const isAboutOneMessage = error instanceof InvalidRequestError && messages.length > 1;
    const isAboutOneGrant =
      error instanceof ForbiddenError &&
      batch.grants.length > 0 &&
      batch.messages.size > 1 &&
      messages.some((message) => message.hasNewCredentials || !message.isStored);
    if (!isAboutOneMessage && !isAboutOneGrant) return messages.map(() => ({ error }));
    if (error.problem.status === 413) this.#maxBatchBytes = Math.min(this.#maxBatchBytes, batch.bytes / 2);
    for (const message of messages) message.maxBatchSize = Math.ceil(messages.length / 2);
    return messages.map(() => ({}));
  }
}

function resultOf(answer) {
  if (!answer.error) return { value: answer };
  return answer.error.code === "predecessor-missing" || answer.error.status === 424
    ? {}
    : { error: errorOf(answer.error) };
}

function pauseAfterDrop({ problem }) {
  return Math.max(unstoredPause, ((problem?.retryAfter ?? 0) - 1) * 1000);
}

function lateCredentials() {
  const error = new UnavailableError("The function 'token' or 'grants' has not returned in time.");
  return Object.assign(error, { outcome: "refused" });
}

function queueFullError({ key }) {
  const error = new QueueFullError(
    `The message was not sent, because ${maxQueueBytes >> 20} MiB of messages are waiting. Await earlier calls of publish, and then try again.`,
  );
  return Object.assign(error, { outcome: "refused", key });
}

function randomKey() {
  const bytes = new Uint8Array(16);
  return toHex(globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256));
}

// src/core/reader.js

const closedType = "tidings.closed";

const maximumWaitingEvents = 1_000;

const noNotes = { text: "", filters: [] };

class Reader {
  cursor = null;
  notes = noNotes;
  isAtGap = false;
  isStopped = false;
  hasEnded = false;
  #output;
  #exactFilters; // which can be thousands
  #wildcardFilters;
  #lastShard = 0; // of the start; a higher one may have begun after it
  #lastPosition = null; // of the last message, until a notice about it follows
  #joining = null; // `{target, events, hasEnded}`
  #cursorInFirstPage = () => null;

  constructor(filters, start, output) {
    this.filters = filters;
    this.start = start;
    this.#output = output;
    this.#exactFilters = new Set(filters.filter((filter) => !hasWildcard(filter)));
    this.#wildcardFilters = filters.filter(hasWildcard);
  }

  get beginsNow() {
    return !this.cursor && Object.keys(this.start).length === 0;
  }

  get reached() {
    return this.cursor ?? this.#cursorInFirstPage();
  }

  acceptFirstPage(page) {
    const cursorAfter = isAmongCurrentValues(page.cursor) ? () => null : cursorsWithin(page);
    for (const [index, event] of page.events.entries()) {
      if (this.isStopped) return;
      this.#cursorInFirstPage = () => cursorAfter(index);
      this.accept(event, null);
    }
  }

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

  addShard(shard) {
    if (shard <= this.#lastShard) return;
    for (const cursor of [this.cursor, this.#joining?.target]) {
      if (cursor && !cursor.places.has(shard)) cursor.places.set(shard, 0n);
    }
  }

  accept(event, position) {
    if (this.isStopped) return;
    if (position && this.cursor) {
      const isNotice = event.type === closedType && this.#lastPosition === event.position;
      if (this.cursor.has(...position) && !isNotice) return;
      this.cursor.advance(...position);
      this.#lastPosition = event.type === closedType ? null : event.position;
      this.#output.onMove();
    }
    if (this.#wants(event.topic)) this.#output.onEvent(event);
  }

  advance(places, notes) {
    if (this.isStopped) return;
    for (const [shard, offset] of places) this.cursor.advance(shard, offset);
    this.notes = notes;
    this.#output.onMove();
  }

  rewind(places) {
    for (const [shard, offset] of places) {
      if (!(this.cursor.places.get(shard) > offset)) continue;
      this.cursor.places.set(shard, offset);
      this.notes = noNotes;
      this.#output.onMove();
    }
  }

  reportGap(gap) {
    if (!this.isStopped) this.#output.onGap(gap);
  }

  end() {
    if (!this.isStopped) this.#output.onEnd();
  }

  #wants(topic) {
    return this.#exactFilters.has(topic) || this.#wildcardFilters.some((filter) => matches(filter, topic));
  }


  get isJoining() {
    return this.#joining !== null;
  }

  get isFollowing() {
    return this.cursor !== null && !this.isJoining;
  }

  get isBehindStream() {
    return [...this.#joining.target.places].some(([shard, offset]) => !this.cursor.has(shard, offset));
  }

  startJoining() {
    this.#joining = { target: null, events: [], hasEnded: false };
  }

  joinAt(cursor) {
    this.#joining.target = new Cursor(cursor);
  }

  receive(event, position) {
    if (this.isFollowing) return this.accept(event, position);
    if (!this.#joining?.target || !this.#wants(event.topic)) return;
    const { target, events } = this.#joining;
    if (events.length >= maximumWaitingEvents) {
      for (const [, dropped] of events.splice(0)) if (dropped) target.advance(...dropped);
    }
    events.push([event, position]);
  }

  receiveEnd() {
    if (this.isJoining) this.#joining.hasEnded = true;
    else this.end();
  }

  finishJoining() {
    const { events, hasEnded } = this.#joining;
    this.#joining = null;
    for (const [event, position] of events) this.accept(event, position);
    if (hasEnded) this.end();
  }

  cancelJoining() {
    this.#joining = null;
  }
}

// src/reading.js

async function* iterateEvents(client, filters, options) {
  const { timeout = Infinity } = options;
  const waiting = [];
  let wake = () => {};
  let failure;
  let resumeAt; // is set while the loop is paused
  let pauseTimer;
  const fail = (error) => {
    failure = error;
    wake();
  };
  const pauseIfSlow = () => {
    pauseTimer = undefined;
    if (waiting.length < maximumWaitingEvents || !subscription.reader?.cursor) return;
    resumeAt = subscription.cursor + subscription.reader.notes.text;
    subscription.unsubscribe();
  };
  const keep = (event) => {
    waiting.push(event);
    wake();
    if (waiting.length >= maximumWaitingEvents) pauseTimer ??= setTimeout(pauseIfSlow);
  };
  const onClose = (topic, subscription) => {
    wake();
    options.onClose?.(topic, subscription);
  };
  const subscribe = (start) => client.subscribe(filters, keep, { ...options, ...start, onClose, onRefusal: fail });
  const late = () => fail(new TimeoutError(`No message has arrived on '${filters}' for ${timeout} ms.`));

  let subscription = subscribe({});
  const detach = onAbort(options.signal, () => wake());
  try {
    for (;;) {
      throwIfAborted(options.signal);
      if (waiting.length > 0) {
        yield waiting.shift();
      } else if (failure) {
        throw failure;
      } else if (subscription.ended) {
        return;
      } else if (resumeAt) {
        subscription = subscribe({ cursor: resumeAt, added: undefined });
        resumeAt = undefined;
      } else {
        const timer = timeout <= longestTimer ? setTimeout(late, timeout) : undefined;
        await new Promise((resolve) => {
          wake = () => resolve(undefined);
        });
        clearTimeout(timer);
      }
    }
  } finally {
    detach();
    clearTimeout(pauseTimer);
    subscription.unsubscribe();
  }
}

async function readHistory(client, topic, options) {
  const { limit = 50, upTo, signal } = options;
  let { before } = options;
  const found = [];
  while (found.length < limit) {
    let page;
    try {
      const parameters = { topic, limit: limit - found.length, ...(before ? { before } : { upTo }) };
      page = await client.call("GET", "v1/history", parameters, "events", signal);
    } catch (error) {
      if (error instanceof PositionGoneError && found.length > 0) break;
      throw error;
    }
    found.push(...decoded(() => page.events.filter(({ type }) => type !== closedType).map(decodeEvent)));
    if (!page.before) break;
    before = page.before;
  }
  return found.reverse();
}

// src/registry.js

const startTogetherWithin = 1_000;

class Registry {
  subscriptions = new Set();
  rooms = new Map();
  dispatcher = new Dispatcher((reader) => this.#restart(reader));
  #options;
  #http;
  #grants;
  #listener;
  #awaitingGrants = new Set();
  #readyToStart = new Set();
  #startTimer;

  constructor({ options, http, grants }, listener) {
    this.#options = options;
    this.#http = http;
    this.#grants = grants;
    this.#listener = listener;
  }

  get isEmpty() {
    return this.subscriptions.size === 0 && this.rooms.size === 0;
  }

  get readers() {
    return [...this.dispatcher.readers];
  }

  get readyRooms() {
    return [...this.rooms.values()].filter((room) => !room.awaitsGrant);
  }

  get interests() {
    return [...this.readers, ...this.readyRooms];
  }

  get all() {
    return [...this.subscriptions, ...this.rooms.values()];
  }

  get isPresent() {
    return [...this.rooms.values()].some((room) => room.isEntered);
  }

  clear() {
    for (const subscription of this.subscriptions) this.removeSubscription(subscription);
    for (const room of this.rooms.values()) this.removeRoom(room);
  }


  addSubscription(subscription) {
    this.subscriptions.add(subscription);
    closeOnAbort(subscription, () => subscription.unsubscribe());
    if (subscription.options.load) this.reload(subscription);
    else this.#admit(subscription);
  }

  removeSubscription(subscription) {
    if (!this.subscriptions.delete(subscription)) return;
    subscription.lifetime.end();
    this.#suspend(subscription);
    this.#awaitingGrants.delete(subscription);
    this.#readyToStart.delete(subscription);
    this.#listener.onChange();
  }

  async reload(subscription) {
    this.#suspend(subscription);
    const poll = (signal) => this.#http.poll(subscription.filters, {}, { signal });
    const now = async (signal) => (await this.#http.retry(poll, signal)).cursor;
    await subscription.load(now, subscription.lifetime.signal);
    this.#admit(subscription);
  }

  #suspend(subscription) {
    if (!subscription.reader) return;
    this.dispatcher.remove(subscription.reader);
    subscription.dropReader();
    this.#listener.onChange();
  }

  #restart(reader) {
    const subscription = this.#subscriptionOf(reader);
    this.#suspend(subscription);
    this.#start(subscription);
  }

  #subscriptionOf(reader) {
    for (const subscription of this.subscriptions) if (subscription.reader === reader) return subscription;
  }

  async #admit(subscription) {
    const { filters, lifetime } = subscription;
    if (lifetime.hasEnded) return;
    if (this.#grants.missing(filters).length === 0) return this.#start(subscription);
    this.#awaitingGrants.add(subscription);
    await this.#grants.obtain(filters, lifetime.signal);
    if (!this.#awaitingGrants.delete(subscription)) return;
    this.#readyToStart.add(subscription);
    clearTimeout(this.#startTimer);
    const startAll = () => this.#readyToStart.forEach((each) => this.#start(each));
    if (this.#awaitingGrants.size === 0 || this.#listener.areStartsCheap()) startAll();
    else this.#startTimer = setTimeout(startAll, startTogetherWithin);
  }

  #start(subscription) {
    this.#readyToStart.delete(subscription);
    this.dispatcher.add(subscription.createReader());
    this.#listener.onChange();
  }


  addRoom(room) {
    if (this.rooms.has(room.topic)) throw new TypeError(`the presence of '${room.topic}' is already watched`);
    this.rooms.set(room.topic, room);
    closeOnAbort(room, () => room.close());
    this.#admitRoom(room);
  }

  reviseRoom(room) {
    room.revision += 1;
    if (!room.lifetime.hasEnded) this.#listener.onChange();
  }

  removeRoom(room) {
    if (this.rooms.get(room.topic) !== room) return;
    this.rooms.delete(room.topic);
    room.lifetime.end();
    this.#listener.onChange();
  }

  receivePresence(message) {
    const room = this.rooms.get(message.topic);
    if (!room || message.events === false) return;
    if (message.code) this.refuse(room, errorOf(message));
    else room.apply(message);
  }

  async #admitRoom(room) {
    room.awaitsGrant = this.#grants.missing(room.filters).length > 0;
    if (room.awaitsGrant) await this.#grants.obtain(room.filters, room.lifetime.signal);
    room.awaitsGrant = false;
    this.reviseRoom(room);
  }


  setAside(topics) {
    const { interests } = this;
    const affected = withAnyFilter(interests, topics);
    if (affected.length === 0 || affected.length === interests.length) return false;
    this.#grants.forget(topics);
    for (const subscription of withAnyFilter(this.subscriptions, topics).filter(({ reader }) => reader)) {
      this.#suspend(subscription);
      this.#admit(subscription);
    }
    for (const room of withAnyFilter(this.readyRooms, topics)) this.#admitRoom(room);
    return true;
  }

  refuse(interest, error, refused = error.problem?.topics) {
    if (interest instanceof Room) return this.#refuseRoom(interest, error);
    const subscription = this.#subscriptionOf(interest);
    if (!subscription) return;
    this.#suspend(subscription);
    if (refused) this.#dropFilters(subscription, error, refused);
    else if (error instanceof ForbiddenError && interest.filters.length > 1) this.#dropUnlisted(subscription, error);
    else this.endRefused(subscription, error);
  }

  endRefused(subscription, error, topics = subscription.filters) {
    this.removeSubscription(subscription);
    subscription.isRefused = true;
    this.report(copyOf(error, { topics }), subscription);
  }

  report(error, owner) {
    const { onError, onRefusal } = owner?.options ?? {};
    const own = (error instanceof RefusedError && onRefusal) || onError;
    callHandler(own ?? this.#options.onError ?? logError, error, owner);
  }

  reportCredentialsFailure(error) {
    for (const owner of error.topics ? withAnyFilter(this.all, error.topics) : this.all) {
      callHandler(owner.options.onError, error, owner);
    }
    this.report(error);
  }

  #refuseRoom(room, error) {
    if (room.lifetime.hasEnded) return;
    room.isEntered = false;
    if (error.problem?.code !== "presence-full") this.removeRoom(room);
    this.report(copyOf(error, { topics: filtersOf([room]) }), room);
  }

  #dropFilters(subscription, error, refused) {
    const isRefused = new Set(refused);
    const lost = subscription.filters.filter((filter) => isRefused.has(filter));
    const kept = subscription.filters.filter((filter) => !isRefused.has(filter));
    if (lost.length === 0 || kept.length === 0) return this.endRefused(subscription, error);
    subscription.filters = kept;
    if (subscription.ended) return this.endRefused(subscription, error, lost);
    this.#admit(subscription);
    this.report(copyOf(error, { topics: lost }), subscription);
  }

  async #dropUnlisted(subscription, error) {
    const { filters, lifetime } = subscription;
    const refused = [];
    const tryAlone = (filter) => {
      const poll = (signal) => this.#http.poll([filter], { limit: 1 }, { signal, keepsGrants: true });
      return this.#http.retry(poll, lifetime.signal, Infinity).catch(() => refused.push(filter));
    };
    await Promise.all(filters.map(tryAlone));
    if (!lifetime.hasEnded) this.#dropFilters(subscription, error, refused);
  }
}

function closeOnAbort({ options, lifetime }, close) {
  onAbort(lifetime.signal, onAbort(options.signal, close));
}

// src/runs.js

const defaultStartWithin = 5_000; // after which a run that is not stored counts as expired
const expiryCheckInterval = 30_000;
const textTypes = ["text", "reasoning"]; // whose consecutive pieces are one text
const firstEventProperty = "first-event";

const emptyRun = { state: "running", text: "", pieces: [] };

async function* iterateRun(client, http, topic, options) {
  const { startWithin = defaultStartWithin, signal, timeout } = options;
  const scope = new Scope(signal);
  const expired = new Error("the run has expired");
  const expire = () => scope.end(expired);
  waitWhileStored(http, topic, startWithin, scope.signal).then(expire, (error) => scope.end(error));
  let run = null;
  let hasStarted = false;
  let needsStart = false;
  const onClose = (_, { closing }) => {
    needsStart = closing?.properties?.[firstEventProperty] === "started";
  };
  let firstCluster;
  const onStart = ({ cursor }) => {
    firstCluster ??= cursor && new Cursor(cursor).cluster;
  };
  const onGap = ({ reason, to }) => {
    if (reason !== "restored" || new Cursor(to).cluster !== firstCluster) expire();
  };
  try {
    const reading = { since: "earliest", timeout, signal: scope.signal, onClose, onStart, onGap };
    for await (const event of client.events(topic, reading)) {
      hasStarted ||= event.type === "started";
      run = runAfter(run ?? emptyRun, event);
      yield run;
      if (run.state !== "running") return;
    }
    if (!run || (needsStart && !hasStarted)) throw expired;
    yield { ...run, state: "complete" };
  } catch (error) {
    if (error !== expired) throw error;
    yield { ...(run ?? emptyRun), state: "expired", reason: "The run has expired, was deleted, or has never started." };
  } finally {
    scope.end();
  }
}

async function waitWhileStored(http, topic, firstDelay, signal) {
  const newest = (attempt) => http.call("GET", "v1/history", { topic, limit: 1 }, "events", attempt);
  for (let delay = firstDelay; ; delay = expiryCheckInterval) {
    await pause(delay, signal);
    const { events, isBehind } = await http.retry(newest, signal, Infinity);
    if (events.length === 0 && !isBehind) return;
  }
}

function runAfter(run, { type, data }) {
  if (type === "stopped") return { ...run, state: "stopped" };
  if (type === "failed") {
    const reason = typeof data === "string" ? data : JSON.stringify(data);
    if (reason) return { ...run, state: "failed", reason };
    return { ...run, state: "failed", reason: "The producer has disappeared.", lost: true };
  }
  const piece = { type: type ?? (typeof data === "string" ? "text" : "data"), data };
  if (type === "started" || piece.type.startsWith("tidings.") || (isTextPiece(piece) && data === "")) return run;
  const text = piece.type === "text" && isTextPiece(piece) ? run.text + data : run.text;
  const last = run.pieces.at(-1);
  const continuesLast = last?.type === piece.type && isTextPiece(last) && isTextPiece(piece);
  if (!continuesLast) return { ...run, text, pieces: [...run.pieces, piece] };
  return { ...run, text, pieces: [...run.pieces.slice(0, -1), { type: piece.type, data: last.data + data }] };
}

function isTextPiece({ type, data }) {
  return textTypes.includes(type) && typeof data === "string";
}

// src/subscription.js

const defaultLoadTimeout = 30_000;
const revertedType = "tidings.reverted";

class Subscription {
  reader = null;
  isRefused = false;
  closing = null;
  lifetime = new Scope();
  #registry;
  #handler;
  #start; // of the next reader
  #snapshot;
  #hasStarted = false;
  #closedTopics = new Set();
  #loads = { attempt: -1, at: 0 };
  #isSavePlanned = false;
  #hasStorageFailed = false;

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

  dropReader() {
    if (this.reader.reached) this.#start = { cursor: this.cursor };
    this.reader = null;
  }

  async load(now, signal) {
    const { load, loadTimeout = defaultLoadTimeout } = this.options;
    const call = async (callSignal) => checkedCursor(await load({ now: () => now(callSignal), signal: callSignal }));
    if (Date.now() - this.#loads.at > longestBackoff) this.#loads.attempt = -1;
    for (;;) {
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

  #close(topic) {
    if (this.filters.includes(topic)) this.#closedTopics.add(topic);
    if (this.ended && this.reader) {
      this.reader.hasEnded = true;
      this.unsubscribe();
    }
    callHandler(this.options.onClose, topic, this);
  }

  #planSave() {
    if (!this.options.storage || this.#isSavePlanned) return;
    this.#isSavePlanned = true;
    queueMicrotask(() => {
      this.#isSavePlanned = false;
      this.#withStorage((storage) => storage.setItem(this.options.storage, this.cursor));
    });
  }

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

// src/client.js

export function connect(url, options) {
  return new Client(url, options);
}

export class Client {
  #context;
  #registry;
  #connection;
  #publisher;

  constructor(url = globalThis.location?.href, options = {}) {
    checkPlatform();
    this.base = originOf(url);
    this.options = options;
    const onFailure = (error) => this.#registry.reportCredentialsFailure(error);
    const token = new Token(options.token, { onFailure, onChange: () => this.#connection.socket?.sendToken() });
    const grants = new Grants(options.grants, token, {
      onFailure,
      onWait: (error) => this.#connection.setStatus({ error }),
      topicsInUse: () => filtersOf(this.#registry.all),
    });
    const http = new HTTP(this.base, options, token, grants);
    this.#registry = new Registry(
      { options, http, grants },
      { onChange: () => this.#connection.update(), areStartsCheap: () => this.#connection.socket !== null },
    );
    this.#context = { options, http, token, grants, registry: this.#registry };
    this.#connection = new Connection(this.#context);
    this.#open();
  }

  get status() {
    return this.#connection.status;
  }

  subscribe(filters, handler, options = {}) {
    this.#open();
    const subscription = new Subscription(this.#registry, [filters].flat(), handler, options);
    if (!options.signal?.aborted) this.#registry.addSubscription(subscription);
    return subscription;
  }

  events(filters, options = {}) {
    return iterateEvents(this, filters, options);
  }

  history(topic, options = {}) {
    return readHistory(this, topic, options);
  }

  readRun(topic, options = {}) {
    return iterateRun(this, this.#context.http, topic, options);
  }

  publish(topic, data, options = {}) {
    return this.#publisher.publish(topic, data, options);
  }

  stop(topic, options = {}) {
    return this.publish(`${topic}/stop`, "", { signal: options.signal });
  }

  presence(topic, handler, options = {}) {
    this.#open();
    const room = new Room(this.#registry, topic, handler, options);
    if (!options.signal?.aborted) this.#registry.addRoom(room);
    return room;
  }

  describe(data) {
    this.options.member = { ...this.options.member, data };
    for (const room of this.rooms.values()) if (room.isEntered) this.#registry.reviseRoom(room);
  }

  checkConnection() {
    this.#connection.check();
  }

  close() {
    this.#publisher.close();
    this.#registry.clear();
    this.#connection.reconnect();
  }

  #open() {
    if (this.#publisher && !this.#publisher.isClosed) return;
    this.#publisher = new Publisher(this.#context, () => this.#connection.socket);
  }


  get subscriptions() {
    return this.#registry.subscriptions;
  }

  get rooms() {
    return this.#registry.rooms;
  }

  get http() {
    return this.#context.http;
  }

  decode(event) {
    return decodeEvent(event);
  }

  call(method, path, parameters, field, signal) {
    const { http } = this.#context;
    return http.retry((attempt) => http.call(method, path, parameters, field, attempt), signal);
  }

  warn(error) {
    this.#registry.report(error);
  }
}
