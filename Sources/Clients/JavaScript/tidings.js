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

export class TooLargeError extends TidingsError {
  name = "TooLargeError";
}

export class InvalidValueError extends TidingsError {
  name = "InvalidValueError";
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
  409: ConflictError,
  410: PositionGoneError,
  412: ConflictError,
};

function errorOf(problem) {
  const status = problem.status ?? statusOfCode[problem.code] ?? 400;
  const isFinal = status >= 400 && status < 500 && ![408, 425, 429].includes(status);
  const Refusal = problem.code === "topic-closed" ? TopicClosedError : (errorOfStatus[status] ?? InvalidRequestError);
  const error = isFinal
    ? new Refusal(problem)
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

function tooLargeError(topics, maxBytes) {
  const limit = maxBytes % (1 << 20) === 0 ? `${maxBytes / (1 << 20)} MiB` : `${maxBytes} bytes`;
  const error = new TooLargeError(`The values of '${topics}' need more than ${limit}. Use a narrower filter.`);
  return Object.assign(error, { topics });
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

const clearedType = "tidings.cleared";
const defaultMaxBytes = 64 << 20;
const eventOverhead = 512; // bytes that an event counts besides its topic and data
const jsonType = /^application\/(.*\+)?json\b/;

function sizeOf({ topic, data }) {
  const payload = typeof data === "string" ? data.length : (data?.byteLength ?? JSON.stringify(data ?? "").length);
  return topic.length + payload + eventOverhead;
}

function encodeMessage(topic, data, options) {
  const { type, retain, ttl, key, ifMatch, close, lease, stored, properties, responseTopic, correlationData } = options;
  const hasPayload = data !== undefined || !(close || lease || type === clearedType);
  return {
    ...{ topic, type, retain, ttl, key, ifMatch, close, stored, properties, responseTopic },
    ...(hasPayload && encodePayload(data, options.contentType)),
    ...(lease !== undefined && { lease: `${Math.ceil(lease)}ms` }),
    ...(isBytes(correlationData) ? { correlationData_base64: toBase64(correlationData) } : { correlationData }),
  };
}

function encodePayload(data, contentType) {
  const isText = typeof data === "string";
  if (isText && !jsonType.test(contentType ?? "")) {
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

function decodePage({ gap, events, cursor, origins, closed, live }) {
  const isNotice = ({ type, topic }) => topic === undefined && type?.startsWith("tidings.");
  return {
    gap: gap && decodeGap(gap),
    stale: events.flatMap((event) => (isNotice(event) && event.type === "tidings.stale" ? event.topics : [])),
    events: events.filter((event) => !isNotice(event)).map(decodeEvent),
    cursor: decodeCursor(cursor),
    ...{ origins, closed, live },
  };
}

function decodeValue(topic, headers, bytes) {
  const escaped = (name) => (headers.has(name) ? decodeURIComponent(headers.get(name)) : undefined);
  const contentType = headers.get("Content-Type") ?? undefined;
  const modified = headers.get("Last-Modified");
  const correlation = headers.get("Tidings-Correlation-Data");
  const fields = {
    topic,
    position: headers.get("Tidings-Position"),
    time: modified && new Date(modified).toISOString(),
    type: headers.has("Tidings-Event") ? textOrBytes(bytesOf(headers.get("Tidings-Event"))) : undefined,
    sender: escaped("Tidings-Sender"),
    datacontenttype: contentType,
    properties: headers.has("Tidings-Properties") ? decodeProperties(headers.get("Tidings-Properties")) : undefined,
    responseTopic: escaped("Tidings-Response-Topic"),
    correlationData:
      correlation &&
      textOrBytes(bytesOf(correlation.replace(/%(\w\w)/g, (_, hex) => String.fromCharCode(Number(`0x${hex}`))))),
    retain: true,
    ttl: headers.get("Tidings-TTL"),
  };
  const given = Object.entries(fields).filter(([, value]) => value !== undefined && value !== null);
  return { ...Object.fromEntries(given), data: decodePayload(bytes, contentType) };
}

function decodedValue(event, decode) {
  try {
    return decode ? { ...event, data: decode(event.data, event) } : event;
  } catch (cause) {
    const detail = `The value of '${event.topic}' is not valid: ${cause?.message ?? cause}`;
    throw Object.assign(new InvalidValueError(detail, { cause }), { topics: [event.topic] });
  }
}

function decodeProperties(header) {
  const values = new Map();
  for (const pair of header.split("&")) {
    const [name, value = ""] = pair.split("=").map((text) => decodeURIComponent(text.replace(/\+/g, " ")));
    values.set(name, values.has(name) ? [values.get(name), value].flat() : value);
  }
  return Object.fromEntries(values);
}

function decodePayload(bytes, contentType = "") {
  const text = textOrBytes(bytes);
  if (typeof text !== "string" || !jsonType.test(contentType)) return text;
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

function textOrBytes(bytes) {
  try {
    if (!globalThis.TextDecoder) return decodeURIComponent(toHex(bytes, "%"));
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return bytes;
  }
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
  return bytesOf(atob(text));
}

function bytesOf(characters) {
  return Uint8Array.from(characters, (character) => character.charCodeAt(0));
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
  aborted = false;
  reason;
  actions = new Set();
  #controller;
  #timers = new Set();
  #detach;

  constructor(parent) {
    this.#detach = onAbort(parent, () => this.end(reasonOf(parent)));
  }

  get signal() {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.aborted) this.#abortSignal();
    }
    return this.#controller.signal;
  }

  get hasEnded() {
    return this.aborted;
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
    this.aborted = true;
    this.reason = reason;
    if (this.#controller) this.#abortSignal();
    for (const action of this.actions) action();
  }

  #abortSignal() {
    abortReasons.set(this.#controller.signal, this.reason);
    this.#controller.abort(this.reason);
  }
}

function reasonOf(signal) {
  const reason = abortReasons.get(signal) ?? signal.reason;
  return reason ?? abortError("The operation was aborted.");
}

function abortError(message) {
  return Object.assign(new Error(message), { name: "AbortError" });
}

function throwIfAborted(signal) {
  if (signal?.aborted) throw reasonOf(signal);
}

const abortListeners = new WeakMap();

function onAbort(signal, action) {
  if (signal?.aborted) action();
  if (!signal || signal.aborted) return () => {};
  if (signal instanceof Scope) {
    signal.actions.add(action);
    return () => void signal.actions.delete(action);
  }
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
  return new Promise((resolve) => onAbort(scope, resolve));
}

async function inScope(work, { timeout, late, signal = undefined }) {
  const scope = new Scope(signal);
  scope.afterTimeout(timeout, () => scope.end(late()));
  try {
    return await abortable(work(scope), scope);
  } finally {
    scope.release();
  }
}

function withTimeout(work, options) {
  return inScope((scope) => work(scope.signal), options);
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

function baseOf(url) {
  const text = url === globalThis.location?.href ? globalThis.location?.origin : url;
  const [, origin, port, path = ""] =
    /^(https?:\/\/(?:\[[\da-f:.]+\]|[^\s/\\?#@:[\]]+)(?::(\d+))?)(\/[^\s\\?#]*)?$/i.exec(String(text).trim()) ?? [];
  if (origin && Number(port ?? 0) <= 65_535) return origin.toLowerCase() + path.replace(/\/+$/, "");
  throw new AddressError({
    detail:
      "The address is not valid. Write it like http://127.0.0.1:8080, without a query, and pass credentials in the option 'token'.",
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
const connectionsPerHost = 6; // that a browser keeps
const secondProbeDelay = 300;
const eventStreamType = "text/event-stream";
const eventsPerPoll = 1_000_000; // so that only its size of 1 MiB ends a page

class HTTP {
  hasReachedNode = false;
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

  failOver(failed) {
    if (this.origin === failed) this.origin = this.#origins[(this.#origins.indexOf(failed) + 1) % this.#origins.length];
  }

  async poll(filters, parameters, options) {
    const limit = parameters.last === undefined ? eventsPerPoll : undefined;
    const response = await this.#requestEvents(filters, { limit, ...parameters }, "application/json", options);
    if (response.json?.refused?.length > 0) return { refused: response.json.refused };
    const isEmpty = response.status === 204;
    const cursor = response.headers.get("Tidings-Cursor") ?? parameters.cursor;
    const page = isEmpty ? { events: [], cursor, live: true } : this.#read(response, "cursor");
    return decoded(() => decodePage(page));
  }

  async openEventStream(filters, parameters, { signal, catchesUp }) {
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

  async members(topic, signal) {
    const request = { method: "GET", path: `v1/presence?${queryOf({ limit: 1000, topic })}`, signal };
    return this.#read(await this.send(request, { topics: [topic], keepsGrants: true }), "count");
  }

  async currentValue(topic, signal) {
    const request = { method: "GET", path: `v1/topics/${encodeURIComponent(topic)}`, readsValue: true, signal };
    const { ok, headers, bytes } = await this.send(request, { topics: [topic] });
    if (!headers.has("Tidings-Head")) throw this.#notANode();
    this.hasReachedNode = true;
    if (headers.has("Tidings-Behind")) throw new UnavailableError(`The node may lack the newest value of '${topic}'.`);
    const value = ok ? decoded(() => decodeValue(topic, headers, bytes)) : undefined;
    return { value, version: headers.get("Tidings-Head") };
  }

  async keepAlive(stream, grants, signal) {
    const json = { stream, ...(grants.length > 0 && { grants }) };
    await this.send({ method: "POST", path: "v1/alive", json, signal }, { mayBeMissing: true });
  }

  async publish(events, token, grants, signal) {
    const request = { method: "POST", path: "v1/publish", body: `[${events.join(",")}]`, signal };
    const { results } = this.#read(await this.#sendOnce(request, token, grants, false), "results");
    return decoded(() => checkedResults(results, events.length));
  }

  async call(method, path, parameters, field, signal) {
    const request = method === "POST" ? { path, json: parameters } : { path: `${path}?${queryOf(parameters)}` };
    const topics = method === "GET" && parameters.topic !== undefined ? [parameters.topic] : (parameters.topics ?? []);
    const response = await this.send({ method, ...request, signal }, { topics, mayBeMissing: !field });
    if (!field && response.status === 204) return {};
    return { ...this.#read(response, field), isBehind: response.headers.has("Tidings-Behind") };
  }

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

  explain(cause) {
    if (cause instanceof TidingsError) return cause;
    const reason = cause.cause?.message || cause.message;
    const advice = `Check the address${globalThis.document ? ", and that --origins allows this page" : ""}.`;
    return new UnavailableError(`Cannot reach a node at ${this.origin}: ${reason}. ${advice}`, { cause });
  }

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

  doubtPath() {
    this.#isPathDoubtful = true;
    for (const scope of this.#attempts) {
      scope.afterTimeout(probeTimeout, () => scope.end(new Error("the node did not respond")));
    }
  }

  async #requestEvents(filters, parameters, accept, { signal, keepsGrants = parameters.skipRefused }) {
    const topics = [...filters, ...(parameters.presence ?? []), ...(parameters.enter ?? [])];
    const path = `v1/events?${queryOf({ topic: filters, ...parameters, memberData: JSON.stringify(parameters.memberData) })}`;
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
      if (!/CERT|UNABLE_TO_VERIFY|WRONG_VERSION/.test(error.cause?.code)) throw error;
      throw this.#wrongAddress(`has an untrusted TLS certificate (${error.cause.code})`);
    });
    if (response.ok || (response.status === 404 && response.headers.has("Tidings-Head"))) return response;
    const problem = { status: response.status, ...(response.json ?? { title: response.statusText }) };
    if ([404, 405].includes(response.status) && !(mayBeMissing && problem.detail))
      throw this.#notANode(response.status);
    throw Object.assign(errorOf(problem), delayOf(Number(response.headers.get("Retry-After"))));
  }

  #exchange(path, init) {
    return exchange(this.quickFetch, `${this.origin}/${path}`, {
      ...init,
      ...(this.#options.withCredentials && { credentials: "include" }),
    });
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
      const probe = () => this.#exchange("healthz", { method: "HEAD", signal: scope.signal }).then(answered, answered);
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

// src/core/reader.js

const closedType = "tidings.closed";

const deletedType = "tidings.deleted";

function isDeletion({ type, properties }) {
  return type === deletedType || (type === "tidings.removed" && properties?.cleared === "true");
}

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

  get reached() {
    return this.cursor ?? this.#cursorInFirstPage();
  }

  notesFor(filters) {
    const noted = new Set(this.notes.filters);
    return filters.every((filter) => noted.has(filter)) ? this.notes.text : "";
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
    if (this.wants(event.topic) && (this.keepsState || !isDeletion(event))) this.#output.onEvent(event);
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

  reportGap({ explained, ...gap }) {
    if (!this.isStopped && !(explained && this.keepsState)) this.#output.onGap(gap);
  }

  reportStale(filters) {
    if (!this.keepsState || this.isStopped || filters.length === 0) return;
    const own = this.filters.filter((each) => filters.includes(each));
    if (own.length > 0) this.#output.onStale(own);
  }

  reportLive() {
    if (!this.isStopped) this.#output.onLive();
  }

  end() {
    if (!this.isStopped) this.#output.onEnd();
  }

  wants(topic) {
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
    if (!this.#joining?.target || !this.wants(event.topic)) return;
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

// src/branch.js

class Stay {
  branch = null;
  began = null;
  stoppedAt = null;
  firstCluster = null;
  isPending = false;
  outcome = null;
  isClosed = false;
  isRemoved = false;
  refusals = 0;
  hasNewCredentials = false;
  #wait = null;

  constructor(subscription, filter, start) {
    this.subscription = subscription;
    this.filter = filter;
    this.start = start;
  }

  beginWait() {
    this.endWait();
    this.#wait = new Scope();
    return this.#wait.signal;
  }

  endWait() {
    this.#wait?.end();
    this.#wait = null;
  }

  beganAfter(cursor) {
    const { cluster, places } = new Cursor(cursor);
    return (
      this.began?.cluster === cluster && [...places].some(([shard, offset]) => this.began.places.get(shard) > offset)
    );
  }

  hasPassed(cluster, [shard, offset]) {
    const reached = this.branch?.reader.cursor ?? this.stoppedAt;
    if (!this.began || reached?.cluster !== cluster) return false;
    const first = this.began.cluster === cluster ? (this.began.places.get(shard) ?? 0n) : 0n;
    return first < offset && offset <= reached.places.get(shard);
  }
}

class Branch {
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

  get remaining() {
    return this.stays.filter((stay) => stay.branch === this);
  }

  get cursor() {
    const { reached } = this.reader;
    if (reached) return `${reached}${this.#snapshot?.text ?? ""}`;
    return resumableCursor(this.#start);
  }

  dissolve() {
    const { reader, remaining } = this;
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

function resumableCursor({ cursor }) {
  return cursor && !isAmongCurrentValues(cursor) ? cursor : null;
}

// src/core/dispatcher.js

function itemsOfPage({ gap, stale = [], events, cursor, closed, live }) {
  return [
    ...(gap ? [{ op: "gap", gap }] : []),
    ...(stale.length > 0 ? [{ op: "stale", topics: stale }] : []),
    ...events.map((event) => ({ op: "event", event })),
    { op: "cursor", cursor },
    ...(live ? [{ op: "live" }] : []),
    ...(closed ? [{ op: "closed" }] : []),
  ];
}

class Dispatcher {
  readers = new Set();
  cluster = null;
  #startShards = new Set(); // those in the cursors with which readers have started
  #children = new Set(); // the shards that splits have created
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
    const notes = readers.every((reader) => reader.notes === readers[0].notes) ? readers[0].notesFor(filters) : "";
    return { filters, cursor: `${Cursor.smallest(readers.map((reader) => reader.cursor))}${notes}` };
  }

  receive(item, readers, filters = []) {
    switch (item.op) {
      case "event": {
        const position = this.#positionOf(item.event);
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

  #noteShard(shard) {
    if (!this.#startShards.has(shard)) this.#addChild(shard);
  }

  #addChild(shard) {
    if (this.#children.has(shard)) return;
    this.#children.add(shard);
    for (const reader of this.readers) reader.addShard(shard);
  }
}

// src/room.js

class Room {
  members = new Map();
  count = 0;
  revision = 0;
  isSetAside = false;
  refusals = 0;
  hasNewCredentials = false;
  lifetime = new Scope();
  #registry;
  #isPartial = false;
  #hasReported = false;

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
    const countBefore = this.count;
    this.count = this.#isPartial ? Math.max(count, this.members.size) : count;
    if (this.#hasReported && this.count === countBefore && changed.length + left.length === 0) return;
    this.#hasReported = true;
    callHandler(this.handler, this, { joined: changed, left });
  }

  #knows({ id, data }) {
    return this.members.has(id) && JSON.stringify(this.members.get(id).data) === JSON.stringify(data);
  }
}

// src/registry.js

const maxGrantWait = 1_000;
const refusalsWithoutPause = 2; // One is for new credentials, and the next is final.

class Registry {
  subscriptions = new Set();
  rooms = new Map();
  dispatcher = new Dispatcher((reader) => this.restart(this.#branches.get(reader)));
  #options;
  #http;
  #token;
  #grants;
  #listener;
  #branches = new WeakMap(); // by reader
  #added = new Set(); // the stays that were added in this tick
  #awaitingGrants = new Set(); // stays
  #readyToStart = new Set(); // stays
  #startTimer;

  constructor({ options, http, token, grants }, listener) {
    this.#options = options;
    this.#http = http;
    this.#token = token;
    this.#grants = grants;
    this.#listener = listener;
  }

  get isEmpty() {
    const isActive = ({ isClosed, isPending, branch, subscription }) =>
      branch || isPending || !(isClosed || subscription.isPaused);
    return this.rooms.size === 0 && ![...this.subscriptions].some(({ stays }) => [...stays.values()].some(isActive));
  }

  get idleState() {
    const subscriptions = [...this.subscriptions];
    const waits = ({ startedStays }) => startedStays.some(({ isClosed }) => !isClosed);
    if (subscriptions.some(({ isPaused }) => isPaused)) return "catching-up";
    if (this.rooms.size > 0 || subscriptions.some(waits)) return "connecting";
    return subscriptions.length > 0 ? "live" : "closed";
  }

  get readers() {
    return [...this.dispatcher.readers];
  }

  get readyRooms() {
    return [...this.rooms.values()].filter((room) => !room.isSetAside);
  }

  get interests() {
    return [...this.readers, ...this.readyRooms];
  }

  get filters() {
    return [...[...this.subscriptions].flatMap(({ stays }) => [...stays.keys()]), ...this.rooms.keys()];
  }

  get isPresent() {
    return [...this.rooms.values()].some((room) => room.isEntered);
  }

  get retryFor() {
    return this.#options.retryFor ?? defaultRetryFor;
  }

  clear() {
    for (const subscription of this.subscriptions) this.removeSubscription(subscription);
    for (const room of this.rooms.values()) this.removeRoom(room);
  }


  addSubscription(subscription) {
    this.subscriptions.add(subscription);
    closeOnAbort(subscription, () => subscription.unsubscribe());
    if (subscription.options.load && subscription.stays.size > 0) this.reload(subscription);
    else this.#admit([...subscription.stays.values()]);
    this.#listener.onChange();
  }

  removeSubscription(subscription) {
    if (!this.subscriptions.delete(subscription)) return;
    subscription.lifetime.end();
    this.#suspend([...subscription.stays.values()]);
  }

  addStay(stay) {
    if (this.#added.size === 0) queueMicrotask(() => this.#admit(drain(this.#added)));
    this.#added.add(stay);
    onAbort(stay.beginWait(), () => this.#added.delete(stay));
  }

  removeStay(stay) {
    const { branch } = stay;
    stay.endWait();
    stay.branch = null;
    if (branch?.remaining.length === 0) this.#dissolve(branch);
    else if (branch) queueMicrotask(() => this.restart(branch));
    this.#listener.onChange();
  }

  endBranch(branch) {
    branch.reader.hasEnded ||= !branch.reader.isStopped;
    this.#dissolve(branch);
  }

  async reload(subscription) {
    const stays = subscription.startedStays;
    this.#suspend(stays);
    const poll = (signal) => this.#http.poll(subscription.filters, {}, { signal });
    const cursor = await subscription.load(async (signal) => (await this.#http.retry(poll, signal)).cursor);
    if (!cursor) return;
    const kept = stays.filter((stay) => subscription.stays.get(stay.filter) === stay);
    const start = { cursor };
    for (const stay of kept) Object.assign(stay, { start, began: null, stoppedAt: null, firstCluster: null });
    this.#admit(kept);
  }

  pause(subscription) {
    subscription.isPaused = true;
    this.#suspend(subscription.startedStays);
  }

  resume(subscription) {
    subscription.isPaused = false;
    this.#admit(subscription.startedStays.filter(({ isClosed, branch }) => !isClosed && !branch));
  }

  #suspend(stays) {
    for (const stay of stays) {
      stay.endWait();
      if (stay.branch) this.#dissolve(stay.branch);
    }
    this.#listener.onChange();
  }

  #dissolve(branch) {
    if (branch.reader.isStopped) return [];
    this.dispatcher.remove(branch.reader);
    this.#listener.onChange();
    return branch.dissolve();
  }

  restart(branch) {
    this.#start(this.#dissolve(branch));
  }

  #admit(stays) {
    const missing = new Set(this.#grants.missing(stays.map(({ filter }) => filter)));
    const isReady = ({ filter }) => !missing.has(filter);
    for (const stay of stays) {
      if (!isReady(stay)) this.#startAfter(stay, (signal) => this.#grants.obtain([stay.filter], signal));
    }
    this.#start(stays.filter(isReady));
  }

  async #startAfter(stay, wait) {
    const signal = stay.beginWait();
    this.#awaitingGrants.add(stay);
    onAbort(signal, () => {
      this.#awaitingGrants.delete(stay);
      this.#readyToStart.delete(stay);
    });
    await wait(signal);
    if (signal.aborted) return;
    this.#awaitingGrants.delete(stay);
    this.#readyToStart.add(stay);
    const startAll = () => {
      clearTimeout(this.#startTimer);
      this.#startTimer = undefined;
      this.#start(drain(this.#readyToStart));
    };
    if (this.#awaitingGrants.size === 0) startAll();
    else this.#startTimer ??= setTimeout(startAll, this.#listener.areStartsCheap() ? 0 : maxGrantWait);
  }

  #start(stays) {
    const groups = new Map(); // by subscription, and then by start
    for (const stay of stays) {
      stay.endWait();
      const key = JSON.stringify([stay.start, stay.isPending]);
      if (!groups.has(stay.subscription)) groups.set(stay.subscription, new Map());
      const byStart = groups.get(stay.subscription);
      if (!byStart.has(key)) byStart.set(key, []);
      byStart.get(key).push(stay);
    }
    for (const group of [...groups.values()].flatMap((byStart) => [...byStart.values()])) {
      const branch = new Branch(group);
      this.#branches.set(branch.reader, branch);
      this.dispatcher.add(branch.reader);
      this.#listener.onChange();
    }
  }


  addRoom(room) {
    if (this.rooms.has(room.topic)) throw new TypeError(`the presence of '${room.topic}' is already watched`);
    this.rooms.set(room.topic, room);
    closeOnAbort(room, () => room.close());
    if (this.#grants.missing(room.filters).length === 0) this.reviseRoom(room);
    else this.#admitRoomAfter(room, (signal) => this.#grants.obtain(room.filters, signal));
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
    if (!room || room.isSetAside || message.events === false) return;
    if (message.code) return this.refuseWhole(room, errorOf(message));
    Object.assign(room, { refusals: 0, hasNewCredentials: false });
    room.apply(message);
  }

  async #admitRoomAfter(room, wait) {
    room.isSetAside = true;
    this.#listener.onChange();
    await wait(room.lifetime.signal);
    room.isSetAside = false;
    this.reviseRoom(room);
  }


  refuse(interests, refusals) {
    const errors = new Map(refusals.map((problem) => [problem.topic, errorOf(problem)]));
    const affected = withAnyFilter(interests, errors.keys());
    for (const interest of affected) {
      if (interest instanceof Room) this.#refuseRoom(interest, errors.get(interest.topic));
      else this.#refuseStays(this.#branches.get(interest), errors);
    }
    return affected.length > 0;
  }

  revoke(interests, topics) {
    this.refuse(
      interests,
      topics.map((topic) => ({ topic, status: 403, isRevocation: true })),
    );
  }

  refuseWhole(interest, error) {
    if (interest instanceof Room) return this.#endRoom(interest, error);
    const stays = this.#dissolve(this.#branches.get(interest));
    stays[0]?.subscription.lose(new Map(stays.map((stay) => [stay, error])));
  }

  lateError(filter) {
    const cause = this.#listener.lastError();
    const reason = cause?.message ?? "The node, or the function 'grants', has not answered.";
    return new UnavailableError(`Could not add '${filter}' within ${this.retryFor / 1000} s. ${reason}`, { cause });
  }

  report(error, owner) {
    const { onError, onRefusal } = owner?.options ?? {};
    const own = (error instanceof RefusedError && onRefusal) || onError;
    callHandler(own ?? this.#options.onError ?? logError, error, owner);
  }

  reportRetry(error, delay) {
    const isUnheard = ({ hasStarted, options }) => !hasStarted && !options.onRetry;
    if (!this.#options.onStatus && [...this.subscriptions].some(isUnheard)) {
      console.warn(`tidings: ${error.message} Retrying in ${Math.round(delay)} ms.`);
    }
    for (const { options } of this.subscriptions) options.onRetry?.(error);
  }

  reportCredentialsFailure(error) {
    const needsAnswer = (owner) => error.topics?.some((topic) => owner.stays?.has(topic) ?? owner.topic === topic);
    for (const owner of [...this.subscriptions, ...this.rooms.values()]) {
      if (owner.options.onError && (needsAnswer(owner) ?? true)) callHandler(owner.options.onError, error, owner);
    }
    this.report(error);
  }

  #refuseStays(branch, errors) {
    const wasStarting = !branch.reader.cursor;
    const stays = this.#dissolve(branch);
    const lost = new Map();
    for (const stay of stays.filter(({ filter }) => errors.has(filter))) {
      const error = errors.get(stay.filter);
      if (wasStarting && this.#isFinal(stay, error)) {
        lost.set(stay, error);
      } else {
        this.#startAfter(stay, (signal) => this.#recover(stay, stay.filter, signal));
        stay.subscription.options.onSetAside?.();
      }
    }
    this.#start(stays.filter(({ filter }) => !errors.has(filter)));
    if (lost.size > 0) stays[0].subscription.lose(lost);
  }

  #refuseRoom(room, error) {
    if (room.isSetAside) return;
    if (this.#isFinal(room, error)) this.#endRoom(room, error);
    else this.#admitRoomAfter(room, (signal) => this.#recover(room, room.topic, signal));
  }

  #isFinal({ hasNewCredentials }, error) {
    if (!(error instanceof RefusedError) || /** @type {any} */ (error.problem).isRevocation) return false;
    return !isAboutAccess(error) || hasNewCredentials || !(this.#token.isRenewable || this.#grants.areUsed);
  }

  async #recover(refused, topic, signal) {
    refused.refusals += 1;
    if (refused.refusals > refusalsWithoutPause) await pause(backoff(refused.refusals - refusalsWithoutPause), signal);
    if (signal.aborted) return;
    const hasNewToken = await this.#token.renewAfterRefusal();
    this.#grants.discard([topic]);
    await this.#grants.obtain([topic], signal);
    refused.hasNewCredentials = hasNewToken;
  }

  #endRoom(room, error) {
    if (room.lifetime.hasEnded) return;
    room.isEntered = false;
    if (error.problem?.code !== "presence-full") this.removeRoom(room);
    this.report(copyOf(error, { topics: room.filters }), room);
  }
}

function drain(set) {
  const items = [...set];
  set.clear();
  return items;
}

function closeOnAbort({ options, lifetime }, close) {
  onAbort(lifetime.signal, onAbort(options.signal, close));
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

// src/transports/longpoll.js

const waitSeconds = 25; // which is less than the timeout of common proxies
const membersInterval = 5_000;
const listsAtOnce = 4; // Each needs a connection, of which a browser has six, and a user may have few.
const longestLag = 5_000; // between nodes. An older time means that a clock was set back.
const mostRememberedTopics = 10_000;

async function followLongPolls({ http, request, signal, onAnswer, onItem }) {
  const scope = new Scope(signal);
  try {
    await pollForever(request(), { http, scope, onAnswer, onItem });
  } finally {
    scope.end();
  }
}

async function pollForever(request, { http, scope, onAnswer, onItem }) {
  const options = { signal: scope.signal, keepsGrants: true };
  const { filters: own, cursor: start, presence = [], enter, member, memberData, skipRefused, ...common } = request;
  const filters = own.length > 0 ? own : presence;
  let parameters = { cursor: start, wait: 0 };
  let round = 0;
  const unstored = new UnstoredTimes();
  for (;;) {
    const poll = (more) => http.poll(filters, { ...parameters, ...common, ...more }, options);
    const pollAtOnce = async () => {
      const page = await http.poll(filters, { cursor: parameters.cursor, wait: 0, ...common, skipRefused }, options);
      return page.refused || !parameters.enter ? page : poll({ wait: 1, skipRefused });
    };
    const page = await (parameters.wait === 0
      ? pollAtOnce()
      : poll().catch((error) => (isAboutAccess(error) ? pollAtOnce() : Promise.reject(error))));
    if (page.refused) return onItem({ op: "refused", refused: page.refused });
    onAnswer();
    if (parameters.wait === 0 && presence.length > 0) {
      listMembersForever(http, presence, scope.signal, onItem).catch((error) => scope.end(error));
    }
    for (const item of itemsOfPage({ ...page, events: unstored.withoutRepeats(page.events) })) onItem(item);
    round = parameters.wait > 0 && page.cursor === parameters.cursor ? round + 1 : 0;
    parameters = { cursor: page.cursor, wait: waitSeconds, round, ...{ enter, member, memberData } };
  }
}

async function listMembersForever(http, topics, signal, onItem) {
  while (!signal.aborted) {
    const unlisted = [...topics];
    const listRest = async () => {
      while (unlisted.length > 0) onItem(await askForMembers(http, unlisted.shift(), signal));
    };
    await Promise.all(Array.from({ length: listsAtOnce }, listRest));
    await pause(membersInterval, signal);
  }
}

async function askForMembers(http, topic, signal) {
  try {
    return { ...(await http.members(topic, signal)), op: "presence", topic };
  } catch (error) {
    if (!(error instanceof RefusedError)) throw error;
    return { op: "refused", refused: [{ ...error.problem, topic }] };
  }
}

class UnstoredTimes {
  #newest = new Map(); // by topic

  withoutRepeats(events) {
    const isNew = ({ topic, time, stored }) => {
      const age = stored === false ? this.#newest.get(topic) - Date.parse(time) : -1;
      return !(age >= 0 && age < longestLag);
    };
    const kept = events.filter(isNew);
    if (this.#newest.size > mostRememberedTopics) this.#newest.clear();
    for (const { topic, time, stored } of kept) if (stored === false) this.#newest.set(topic, Date.parse(time));
    return kept;
  }
}

// src/transports/sse.js

async function followEventStream({ http, request, signal, watchdog, onAnswer, onItem }) {
  for (let continues = true, catchesUp = true; continues; catchesUp = false) {
    continues = false;
    const { filters, ...parameters } = request();
    const options = { signal, catchesUp };
    const { body, refused = [] } = await http.openEventStream(filters, { ...parameters, format: "json" }, options);
    if (!body) return onItem(refused.length > 0 ? { op: "refused", refused } : { op: "closed" });
    const parser = new EventStreamParser();
    const pass = (item) => {
      if (item.op === "refused") return void refused.push(item);
      if (refused.length > 0 && item.op !== "drain") onItem({ op: "refused", refused: refused.splice(0) });
      onItem(item);
    };
    await readText(body, signal, (text) => {
      onAnswer();
      for (const fields of parser.parse(text)) {
        continues ||= fields.event === "tidings.reconnect";
        for (const item of decoded(() => itemsOfEvent(fields))) pass(item);
      }
    });
    watchdog.expectAnswer(firstAnswerTimeout / 2);
  }
}

function itemsOfEvent(fields) {
  const { event, data, id, retry } = fields;
  const items = [];
  if (retry) items.push({ op: "drain", reconnectAfter: Number(retry) });
  const notice = /^tidings\.(gap|presence|refused|revoked|auth-expires|reconnect|live|stale|ping)$/.exec(event)?.[1];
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
    holdsCredentials: true,
    lack: () => !canStream() && "streaming fetch. Use a transport other than 'sse'",
  },
  longpoll: {
    follow: followLongPolls,
    lack: () => false,
  },
};

// src/routes.js

const credentialsTimeout = 10_000; // for a call of `token` or `grants`

function tokenSource(option) {
  if (!isRoute("token", option)) return option;
  return async () => {
    const text = await askRoute(option, { method: "GET" }, [401, 403]);
    if (!text || !/^\s*["{]/.test(text)) return text;
    const json = JSON.parse(text);
    const token = typeof json === "string" ? json : json.token;
    if (typeof token === "string" || token === null) return token;
    throw new TypeError('the route must return the token as text, as a JSON string, or as {"token": TOKEN}');
  };
}

function grantsSource(option) {
  if (typeof option === "string" && option) throw notARoute("grants");
  if (!isRoute("grants", option)) return option;
  return async (topics) => {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(topics) };
    return JSON.parse((await askRoute(option, request, [401])) ?? "null");
  };
}

function isRoute(name, option) {
  if (option?.url) return true;
  if (option?.href || option?.constructor === Object) throw notARoute(name);
  return false;
}

function notARoute(name) {
  return new TypeError(`To fetch the ${name} from a route of your application, write ${name}: { url: "/${name}" }.`);
}

function askRoute({ url, headers, ...init }, request, loggedOutStatuses) {
  const ask = async (signal) => {
    const all = { ...request.headers };
    new Headers(headers).forEach((value, name) => {
      all[name] = value;
    });
    const response = await fetch(url, { ...withoutCache(), ...request, ...init, headers: all, signal });
    const text = await response.text();
    const isPage = /^\s*</.test(text);
    const isLoginPage = response.type === "opaqueredirect" || (response.ok && response.redirected && isPage);
    if (isLoginPage || loggedOutStatuses.includes(response.status)) return null;
    if (!response.ok) throw new Error(`the route returned the status ${response.status}`);
    if (isPage) throw new Error("the route returned an HTML page. Check its URL");
    return text;
  };
  return withTimeout(ask, { timeout: credentialsTimeout, late: () => new Error("the route did not respond") });
}

// src/credentials.js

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
    this.#source = tokenSource(source);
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

  async renewAfterRefusal() {
    try {
      await this.get();
      await this.renew();
      return true;
    } catch {
      return false;
    }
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
  #source;
  #token;
  #listener;
  #known = new Map(); // by topic, `{token, staleAt, dueAt, hasFailed}`; the token is empty if there is no grant
  #loading = new Map(); // promises by topic
  #gathering = null; // the topics that are requested in this tick, and a promise of their calls by topic
  #retryPause = null; // after which all that wait for grants ask again, together
  #capacity = maximumUnusedGrants;

  constructor(source, token, listener) {
    this.#source = grantsSource(source);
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
    const calls = this.#needing(topics, action).map((topic) => this.#loading.get(topic) ?? this.#enqueue(topic));
    const failure = (await Promise.all(calls.map((call) => call.catch((error) => error)))).find(Boolean);
    if (failure) throw copyOf(failure, { outcome: "refused" });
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
        await this.#awaitRetry(backoff(attempt), signal);
      }
    }
  }

  async #awaitRetry(delay, signal) {
    if (!this.#retryPause || this.#retryPause.scope.hasEnded) {
      const scope = new Scope();
      scope.after(delay, () => scope.end());
      this.#retryPause = { scope, waiters: 0 };
    }
    const common = this.#retryPause;
    common.waiters += 1;
    const own = new Scope(signal);
    const detach = onAbort(common.scope.signal, () => own.end());
    await new Promise((resolve) => onAbort(own.signal, resolve));
    detach();
    common.waiters -= 1;
    if (common.waiters === 0) common.scope.end();
  }

  async replace(filters, action) {
    const before = this.tokens(filters, action).join();
    await this.load(this.#needing(filters, action), action);
    return this.tokens(filters, action).join() !== before;
  }

  discard(topics) {
    for (const topic of topics) Object.assign(this.#known.get(topic) ?? {}, { staleAt: 0, dueAt: 0 });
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
    this.#known.set(topic, { token, staleAt: Date.now() + life * 0.5, dueAt: Date.now() + life * 0.75 });
  }

  #forgetUnused() {
    if (this.#known.size < this.#capacity) return;
    const used = new Set(this.#listener.topicsInUse());
    const unused = [...this.#known.keys()].filter((topic) => !used.has(topic));
    for (const topic of unused.slice(0, -maximumUnusedGrants / 2)) this.#known.delete(topic);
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
  liveSince = null;
  #behind = null; // the readers that it has had since it opened, and that have not caught up
  #live = new WeakSet();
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
    this.#behind = this.context.registry.readers;
    this.markLive([]);
  }

  markLive(readers) {
    for (const reader of readers) {
      this.#live.add(reader);
      reader.reportLive();
    }
    if (this.liveSince !== null || !this.isOpen) return;
    this.#behind = this.#behind.filter((reader) => !reader.isStopped && !this.#live.has(reader));
    if (this.#behind.length > 0) return;
    this.liveSince = Date.now();
    this.connection.onLive();
  }

  parametersFor(readers, ...notices) {
    const hasState = readers.some((reader) => reader.keepsState);
    const notify = hasState ? [...notices, "stale"] : notices;
    return {
      skipRefused: true,
      ...(notify.length > 0 && { notify }),
      ...(this.context.options.newest && !hasState && { newest: true }),
    };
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
    let page;
    while (!reader.cursor && !reader.isStopped) page = await this.pollFor(reader, reader.start, signal);
    while (reader.keepsState && !reader.isStopped && !page?.live) {
      page = await this.pollFor(
        reader,
        { cursor: this.context.registry.dispatcher.requestFor([reader]).cursor },
        signal,
      );
      if (page && !page.live && page.events.length === 0) await pause(firstBackoff, signal);
    }
  }

  async pollFor(reader, start, signal) {
    const { http, registry } = this.context;
    const parameters = { ...start, ...this.parametersFor([reader], ...(reader.keepsState ? ["live"] : [])) };
    try {
      const page = await http.poll(reader.filters, parameters, { signal });
      throwIfAborted(signal);
      if (page.refused) return void this.refuse([reader], page.refused);
      registry.dispatcher.receivePage(page, reader);
      return page;
    } catch (error) {
      throwIfAborted(signal);
      if (!(error instanceof RefusedError)) throw error;
      registry.refuseWhole(reader, error);
    }
  }

  refuse(interests, refusals) {
    if (!this.context.registry.refuse(interests, refusals)) throw errorOf(refusals[0]);
  }

  async persist(request) {
    try {
      await this.context.http.retry(request, this.scope.signal, Infinity);
    } catch (error) {
      this.scope.end(error);
    }
  }

  receiveNotice(item, scope, onNewToken = () => {}) {
    if (item.op === "presence") this.context.registry.receivePresence(item);
    if (item.op === "drain") this.reconnectAfter = item.reconnectAfter;
    if (item.op === "auth-expires") {
      const delay = Math.min(tokenRenewalMargin, (Date.parse(item.at) - Date.now()) / 2);
      const { token } = this.context;
      const expiring = token.current;
      const renew = async () => token.replace(expiring);
      if (token.isRenewable) scope.after(delay, () => renew().then(onNewToken, () => {}));
    }
  }

  planGrantRenewal(topics = filtersOf(this.context.registry.interests)) {
    const at = this.context.grants.dueAt(topics);
    if (at >= this.#grantRenewal.at) return;
    this.#grantRenewal.cancel();
    const cancel = this.scope.after(Math.max(firstBackoff, at - Date.now()), () => this.#renewGrants());
    this.#grantRenewal = { at, cancel };
  }

  applyGrants() {}

  async #renewGrants() {
    const { grants, registry } = this.context;
    try {
      await grants.load(grants.stale(filtersOf(registry.interests)));
    } catch (error) {
      this.connection.onWait(error);
      if (!this.scope.hasEnded) this.applyGrants();
      await pause(backoff(3), this.scope.signal);
    }
    if (this.scope.hasEnded) return;
    this.#grantRenewal.at = Infinity;
    this.applyGrants();
    this.planGrantRenewal();
  }
}

// src/connection/request-session.js

const keepAliveRetryFor = 20_000; // The node waits one heartbeat for the answer to a ping.
const maxGrantsPerKeepAlive = 100;

class Part {
  hasAnswered = false;
  isReplaced = false;
  filters = [];
  grants = new Set();
  stream = null;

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
  #hasArranged = false;
  #starting = new Set(); // the readers that read their start while the parts continue
  #cancelArrangement = null;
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
    this.#hasArranged = true;
    this.#arrange();
    await abortable(finished, signal);
  }

  update() {
    const interests = new Set(this.context.registry.interests);
    if (interests.size === 0) return this.connection.reconnect();
    if (!this.#hasArranged) return;
    this.markLive([]);
    for (const reader of this.#unstarted) if (!this.#starting.has(reader)) this.#start(reader);
    this.#planArrangement();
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

  applyGrants() {
    if (!this.transport.holdsCredentials) return;
    for (const part of [...this.#parts].filter((each) => this.#newGrantsFor(each).length > 0)) {
      if (part.stream) this.#keepAlive(part);
      else this.#replace(part);
    }
  }

  get #unstarted() {
    return this.context.registry.readers.filter((reader) => !reader.cursor);
  }

  get #groupsAtGap() {
    return groupForRequests(this.context.registry.readers.filter((reader) => reader.isAtGap));
  }

  async #start(reader) {
    this.#starting.add(reader);
    await this.persist((signal) => this.startReader(reader, signal));
    this.#starting.delete(reader);
    this.#planArrangement();
  }

  #planArrangement() {
    const arrange = () => {
      this.#cancelArrangement?.();
      this.#cancelArrangement = null;
      this.#changing = this.#changing.then(async () => {
        if (this.#isArranged) return;
        await Promise.all(this.#groupsAtGap.map((group) => this.persist((signal) => this.#passGap(group, signal))));
        if (this.scope.hasEnded) return;
        this.#arrange();
        this.planGrantRenewal();
      });
    };
    if (this.#starting.size === 0) arrange();
    else this.#cancelArrangement ??= this.scope.after(maxGrantWait, arrange);
  }

  get #placeable() {
    const { readers, readyRooms } = this.context.registry;
    return new Set([...readers.filter((reader) => reader.cursor && !this.#starting.has(reader)), ...readyRooms]);
  }

  get #isArranged() {
    const placeable = this.#placeable;
    const placed = new Set([...this.#parts].flatMap((part) => part.interests));
    return (
      [...placeable].every((each) => placed.has(each)) && [...this.#parts].every((part) => part.isCurrent(placeable))
    );
  }

  async #passGap(readers, signal) {
    const { http, registry } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const page = await http.poll(filters, { cursor, ...this.parametersFor(readers) }, { signal });
    throwIfAborted(signal);
    if (page.refused) return this.refuse(readers, page.refused);
    for (const item of itemsOfPage(page)) registry.dispatcher.receive(item, readers, filters);
    for (const reader of readers) reader.isAtGap = false;
  }

  #arrange() {
    const unplaced = this.#placeable;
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

  #replace(part) {
    if (part.isReplaced || this.scope.hasEnded) return;
    this.#drop(part);
    this.#planArrangement();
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
      this.reconnectAfter = null;
      this.scope.end(error);
    }
  }

  #requestOf(part) {
    const { registry, options, grants } = this.context;
    const readers = part.readers.filter((reader) => !reader.isStopped);
    if (readers.length === 0 && part.rooms.length === 0) this.#replace(part);
    throwIfAborted(part.scope.signal);
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const presence = filtersOf(part.rooms);
    const enter = filtersOf(part.rooms.filter((room) => room.isEntered));
    Object.assign(part, { filters, grants: new Set(grants.tokens([...filters, ...presence])), stream: null });
    const needsPings = enter.length > 0 && this.transport.holdsCredentials;
    return {
      filters,
      cursor,
      ...this.parametersFor(readers, "live", ...(needsPings ? ["ping"] : [])),
      ...(presence.length > 0 && { presence }),
      ...(enter.length > 0 && { enter, member: options.member?.id, memberData: options.member?.data }),
    };
  }

  #receive(item, part) {
    if (part.scope.hasEnded) return;
    const { registry } = this.context;
    if (item.op === "refused") this.refuse(part.interests, item.refused);
    if (item.op === "revoked") registry.revoke(part.interests, item.topics);
    if (item.op === "refused" || item.op === "revoked") return this.#replace(part);
    if (item.op === "ping" || item.op === "auth-expires") part.stream = item.stream;
    if (item.op === "ping") this.#keepAlive(part);
    if (item.op === "live" || item.op === "closed") this.markLive(part.readers);
    registry.dispatcher.receive(item, part.readers, part.filters);
    this.receiveNotice(item, part.scope, () => this.#keepAlive(part));
  }

  #newGrantsFor(part) {
    return this.context.grants.tokens(filtersOf(part.interests)).filter((grant) => !part.grants.has(grant));
  }

  async #keepAlive(part) {
    const { http } = this.context;
    const { stream } = part;
    if (!stream || part.scope.hasEnded) return;
    const unsent = this.#newGrantsFor(part);
    part.grants = new Set(this.context.grants.tokens(filtersOf(part.interests)));
    do {
      const grants = unsent.splice(0, maxGrantsPerKeepAlive);
      try {
        await http.retry((signal) => http.keepAlive(stream, grants, signal), part.scope.signal, keepAliveRetryFor);
      } catch (error) {
        if (!(error instanceof ForbiddenError)) return part.stream === stream && this.#replace(part);
      }
    } while (unsent.length > 0);
  }
}

// src/connection/socket-rooms.js

class SocketRooms {
  #session;
  #requests = new Map(); // the latest for each room, as `{id, revision, isEntered}`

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
      if (item.op !== "error") continue;
      const error = errorOf(item);
      if (isAboutAccess(error)) this.#session.refuse([room], [{ ...item, topic: room.topic }]);
      else this.#session.context.registry.refuseWhole(room, error);
    }
  }

  #request(room) {
    const session = this.#session;
    const wasEntered = this.#requests.get(room)?.isEntered;
    const request = { id: session.newID("r"), revision: room.revision, isEntered: room.isEntered };
    this.#requests.set(room, request);
    const change = room.isEntered ? { member: session.context.options.member ?? {} } : wasEntered && { leave: true };
    session.sendGrants(room.filters);
    session.send({ op: "presence", id: request.id, topic: room.topic, ...change, events: true });
  }
}

// src/connection/socket-subscriptions.js

const maximumUnansweredRequests = 100; // The node closes a WebSocket on which 256 wait.

class SocketSubscriptions {
  #session;
  #dispatcher;
  #wires = new Map(); // by ID, `{id, filters, readers, successor, predecessor, resumes, refused}`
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
    if (readers.length > 0) this.#openWire(readers, { cursor: this.#dispatcher.requestFor(readers).cursor });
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
    if (["event", "cursor", "stale"].includes(item.op)) return this.#dispatcher.receive(item, this.#dispatcher.readers);
    if (item.op === "revoked") return this.#revoke(item.topics);
    const wire = this.#wires.get(item.id);
    if (!wire) return;
    if (item.op === "refused") wire.refused.push(item);
    if (item.op === "subscribed") this.#confirm(wire, item);
    if (item.op === "error") this.#refuse(wire, errorOf(item));
    if (item.op === "live") this.#session.markLive(wire.readers);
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
      if (!reader.isBehindStream) {
        reader.finishJoining();
        return session.markLive([reader]);
      }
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
    if (wire.refused.length > 0) this.#leaveOut(wire, wire.refused);
    const unstarted = wire.readers.filter((reader) => !reader.cursor);
    this.#dispatcher.confirm(item, unstarted);
    if (!wire.resumes) this.#session.markLive(wire.readers.filter((reader) => reader.isFollowing));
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
    if (error.problem.refused) return this.#leaveOut(wire, error.problem.refused);
    const readers = wire.readers.filter((reader) => !reader.isStopped);
    const [reader] = readers;
    if (!reader) return;
    if (!reader.isFollowing && error instanceof RefusedError)
      return session.context.registry.refuseWhole(reader, error);
    session.suspects = readers;
    session.scope.end(error);
  }

  #leaveOut(wire, refusals) {
    const topics = new Set(refusals.map(({ topic }) => topic));
    wire.filters = wire.filters.filter((filter) => !topics.has(filter));
    if (withAnyFilter(wire.readers, topics).length > 0) this.#session.refuse(wire.readers, refusals);
  }

  #revoke(topics) {
    const lost = new Set(topics);
    for (const wire of withAnyFilter(this.#wires.values(), topics)) {
      if (wire.successor) return this.#session.connection.reconnect();
      wire.filters = wire.filters.filter((filter) => !lost.has(filter));
      if (wire.filters.length === 0 && !this.#unanswered.has(`subscribe ${wire.id}`)) this.#wires.delete(wire.id);
    }
  }

  #openWire(readers, { cursor = undefined, predecessor = null } = {}) {
    const session = this.#session;
    const id = session.newID("s");
    const wire = { id, filters: filtersOf(readers), readers, predecessor, resumes: Boolean(cursor), refused: [] };
    this.#wires.set(id, wire);
    for (const reader of readers) this.#placed.add(reader);
    session.sendGrants(wire.filters);
    const parameters = session.parametersFor(readers, ...(cursor ? ["live"] : []));
    this.#enqueue({ op: "subscribe", id, topics: wire.filters, cursor, ...parameters });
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
    this.markLive([]);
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

  refuse(interests, refusals) {
    const explained = refusals.map((refusal) => {
      const { error } = this.#sentGrants.get(refusal.topic) ?? {};
      this.#sentGrants.delete(refusal.topic);
      return error instanceof RefusedError ? { ...error.problem, topic: refusal.topic } : refusal;
    });
    super.refuse(interests, explained);
  }


  #open({ node, cluster }) {
    this.sendToken();
    this.#subscriptions.resume();
    this.markOpen({ node, cluster });
    this.update();
  }

  #receive(item) {
    if (item.op === "published" || (item.op === "error" && item.ref)) return this.#finishPublish(item);
    if (item.op === "revoked") {
      for (const topic of item.topics) this.#sentGrants.delete(topic);
      this.context.registry.revoke(this.context.registry.interests, item.topics);
    }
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
const healthySession = 10_000; // A session that breaks earlier after catching up counts as a failure.
const maximumRoomsPerRequest = 256;

class Connection {
  status = { state: "closed" };
  #context;
  #transports;
  #isRunning = false;
  #isUpdatePlanned = false;
  #isAway = false; // The page is in the back/forward cache.
  #failures = 0; // in a row
  #tokenFailure = null; // which the application already knows from `onError`
  #hasNewToken = false; // since a WebSocket was refused
  #fallback = { index: 0, until: 0, duration: firstFallbackTime };
  #session = null;
  #step = null; // the scope of what the loop does now: a session or a pause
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
        else this.#becomeIdle();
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
    if (Object.entries(changes).every(([name, value]) => this.status[name] === value)) return;
    this.status = { ...this.status, ...changes };
    callHandler(this.#context.options.onStatus, this.status);
  }

  get #isNeeded() {
    return this.#context.registry.interests.length > 0;
  }

  async #run() {
    const { registry, http } = this.#context;
    const running = new Scope();
    this.#isRunning = true;
    this.#isAway = false;
    watchDevice(running.signal, { onDoubt: () => this.check(), onAway: (isAway) => this.#setAway(isAway) });
    while (this.#isNeeded) {
      if (this.#context.grants.areUsed) await this.#loadGrants();
      if (!this.#isNeeded) break;
      this.#skipsPause = false;
      const { origin } = http;
      const { session, error } = await this.#connect();
      if (error instanceof RefusedError && !this.#skipsPause && (await this.#recover(session, error))) continue;
      if (this.#skipsPause || !this.#isNeeded) continue;
      http.failOver(origin);
      const wasHealthy = session.liveSince !== null && Date.now() - session.liveSince >= healthySession;
      const hasEndedInOrder = !error || session.reconnectAfter !== null;
      this.#failures = wasHealthy || hasEndedInOrder ? 0 : this.#failures + 1;
      const attempt = registry.isPresent ? this.#failures / 4 : this.#failures;
      await this.#pause(session.reconnectAfter ?? error?.delay ?? backoff(attempt), error);
    }
    running.end();
    this.#isRunning = false;
    this.#becomeIdle();
  }

  #becomeIdle() {
    this.setStatus({ state: this.#context.registry.idleState, transport: undefined, retryIn: undefined });
  }

  async #loadGrants() {
    const { grants, registry } = this.#context;
    const due = grants.missing(filtersOf(registry.interests));
    const scope = this.#beginStep();
    scope.after(maxGrantWait, () => scope.end());
    await abortable(grants.load(due), scope.signal).catch(() => {});
  }

  async #recover(session, error) {
    const { token, registry } = this.#context;
    if (isAboutAccess(error) && session.transport.Socket && token.isRenewable && !this.#hasNewToken) {
      this.#hasNewToken = await token.renewAfterRefusal();
      return this.#hasNewToken;
    }
    this.#hasNewToken = false;
    const suspects = (session.suspects ?? registry.interests).filter((each) => !each.isStopped);
    const mayBeRooms =
      !session.transport.Socket && !(error instanceof AuthenticationError || error instanceof AddressError);
    const rooms = mayBeRooms ? suspects.filter((each) => each instanceof Room) : [];
    const groups = [rooms.slice(maximumRoomsPerRequest), rooms.filter((room) => room.isEntered), rooms, suspects];
    const culprits = groups.find((group) => group.length > 0) ?? [];
    for (const each of culprits) registry.refuseWhole(each, error);
    return culprits.length > 0;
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
        onLive: () => this.setStatus({ state: "live" }),
        onWait: (error) => this.setStatus({ error }),
        reconnect: () => this.reconnect(),
      });
      this.#session = session;
      const isOnPurpose = this.status.state === "live" && !error;
      if (!isOnPurpose) this.setStatus({ state: "connecting", transport: name, retryIn: undefined, error });
      let isTransportToBlame = false;
      try {
        const lack = transport.lack(options);
        if (lack) throw new UnavailableError(`This platform has no ${lack}.`);
        const noteFailure = (failure) => {
          this.#tokenFailure = failure;
          throw failure;
        };
        const currentToken = await abortable(token.get().catch(noteFailure), scope.signal);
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
    this.#hasNewToken = false;
    if (index === 0) {
      this.#fallback = { index, until: 0, duration: firstFallbackTime };
    } else {
      const { duration } = this.#fallback;
      this.#fallback = { index, until: Date.now() + duration, duration: Math.min(longestFallbackTime, duration * 2) };
      scope.after(duration, () => this.reconnect());
    }
    const state = this.status.state === "live" ? "live" : "catching-up";
    this.setStatus({ state, transport: this.#transports[index], error: undefined, ...facts });
  }

  #pause(delay, error) {
    const scope = this.#beginStep();
    if (!this.#isAway) scope.after(delay, () => scope.end());
    this.setStatus({ state: "connecting", transport: undefined, retryIn: Math.round(delay), error });
    if (error && error !== this.#tokenFailure) this.#context.registry.reportRetry(error, delay);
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
      const { value, error, isAboutRequest } = results[index];
      message.isInRequest = false;
      if (error && message.isStored) this.#noteUncertainty(message, error, sentAt);
      if (!isAboutRequest && provesNotStored(error)) message.uncertainty = null;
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

function provesNotStored(error) {
  return [InvalidRequestError, ConflictError, TopicClosedError].some((type) => error instanceof type);
}

function finalError({ uncertainty, key }, cause) {
  return copyOf(cause, { outcome: uncertainty ? "unknown" : "refused", key });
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
    const { origin } = http;
    try {
      const results = await this.#attempt(work, late, batch.bytes / slowestUpload);
      if (results.every(({ error }) => error?.status >= 500)) http.failOver(origin);
      return { results };
    } catch (cause) {
      if (socket?.isOpen) socket.check();
      const error = http.explain(cause);
      if (error instanceof UnavailableError) http.failOver(origin);
      return { error };
    }
  }

  #attempt(work, late, uploadTime = 0) {
    const timeout = Math.min(publishTimeout + uploadTime, Math.max(this.#retryFor, shortestPublishTimeout));
    return inScope(work, { timeout, late, signal: this.#scope });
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
    const isAboutRequest = error.problem?.status !== 413;
    if (!isAboutOneMessage && !isAboutOneGrant) return messages.map(() => ({ error, isAboutRequest }));
    if (error.problem.status === 413) this.#maxBatchBytes = Math.min(this.#maxBatchBytes, batch.bytes / 2);
    for (const message of messages) message.maxBatchSize = Math.ceil(messages.length / 2);
    return messages.map(() => ({}));
  }
}

function resultOf(answer) {
  const { error } = answer;
  if (!error) return { value: answer };
  if (error.code === "predecessor-missing" || error.status === 424) return {};
  return { error: errorOf(error.status === 409 ? { ...error, code: "topic-closed" } : error) };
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
  if (globalThis.crypto?.randomUUID) return crypto.randomUUID(); // It is several times faster.
  const bytes = new Uint8Array(16);
  return toHex(globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256));
}

// src/reading.js

async function* iterateEvents(client, registry, filters, options) {
  const { timeout = Infinity, describe = (event) => event } = options;
  const waiting = [];
  let wake = () => {};
  let failure;
  let pauseTimer;
  const fail = (error) => {
    failure = error;
    wake();
  };
  const pauseIfSlow = () => {
    pauseTimer = undefined;
    if (waiting.length >= maximumWaitingEvents && subscription.cursor) registry.pause(subscription);
  };
  const keep = (event) => {
    waiting.push({ item: describe(event, subscription), stays: subscription.staysFor(event.topic) });
    wake();
    if (waiting.length >= maximumWaitingEvents) pauseTimer ??= setTimeout(pauseIfSlow);
  };
  const onClose = (topic, subscription) => {
    wake();
    options.onClose?.(topic, subscription);
  };
  const late = () => fail(new TimeoutError(`No message has arrived on '${filters}' for ${timeout} ms.`));

  const onRefusal = (error) => (subscription.isOpenEnded ? client.warn(error) : fail(error));
  const subscription = client.subscribe(filters, keep, { ...options, onClose, onRefusal });
  const detach = onAbort(options.signal, () => wake());
  onAbort(subscription.lifetime.signal, () => wake());
  try {
    for (;;) {
      throwIfAborted(options.signal);
      if (waiting.length > 0) {
        const { item, stays } = waiting.shift();
        if (!stays.every(({ isRemoved }) => isRemoved)) yield item;
      } else if (failure) {
        throw failure;
      } else if (subscription.lifetime.hasEnded) {
        return;
      } else if (subscription.isPaused) {
        registry.resume(subscription);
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

// src/runs.js

const defaultStartWithin = 5_000; // after which a run that is not stored counts as expired
const expiryCheckInterval = 30_000;
const textTypes = ["text", "reasoning"]; // whose consecutive pieces are one text
const firstEventProperty = "first-event";

const emptyRun = { state: "running", text: "", pieces: [] };

async function* iterateRun(client, http, topic, options) {
  const { startWithin = defaultStartWithin, signal, timeout, describe = (run) => run } = options;
  const scope = new Scope(signal);
  const expired = new Error("the run has expired");
  const expire = () => scope.end(expired);
  waitWhileStored(http, topic, startWithin, scope.signal).then(expire, (error) => scope.end(error));
  let run = null;
  let hasStarted = false;
  let needsStart = false;
  let isClosed = false;
  const onClose = (_, { closing }) => {
    isClosed = true;
    needsStart = closing?.properties?.[firstEventProperty] === "started";
  };
  try {
    const reading = { since: "earliest", timeout, signal: scope.signal, onClose, onGap: expire };
    for await (const event of client.events(topic, reading)) {
      hasStarted ||= event.type === "started";
      run = runAfter(run ?? emptyRun, event);
      yield describe(run, event);
      if (run.state !== "running") return;
    }
    if (!isClosed) throw new TidingsError(`The client was closed before the end of the run '${topic}'.`);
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

// src/state.js

const shortestReloadPause = 250; // Notices of stale values can come in rows.
const reportInterval = 16; // one frame of a screen
const sleepCheckInterval = 5_000;
const shortestNoticedSleep = 2_000;

class Table {
  entries = new Map(); // by topic
  bytes = 0;

  replace(topic, entry) {
    const earlier = this.entries.get(topic);
    clearTimeout(earlier?.timer);
    this.bytes += (entry?.bytes ?? 0) - (earlier?.bytes ?? 0);
    if (entry) this.entries.set(topic, entry);
    else this.entries.delete(topic);
    return earlier;
  }

  stopTimers() {
    for (const { timer } of this.entries.values()) clearTimeout(timer);
  }
}

class State {
  values = new Map();
  isComplete = false;
  error = undefined;
  #client;
  #handler;
  #options;
  #lifetime = new Scope();
  #subscription = null;
  #shown = new Table();
  #loading = null; // the table that replaces the shown one when it is complete
  #isOutdated = false; // Something has happened that no event shows.
  #failedLoads = 0; // in a row
  #unreported = null; // by topic, whether it had an entry at the last report
  #reportedAt = -Infinity;
  #waiters = [];
  #closingReason;
  #clockOffset = null; // while values with a time to live are watched

  constructor(client, filter, handler, options) {
    if (typeof filter !== "string") throw new TypeError("Pass one filter, such as 'lots/+'.");
    this.filter = filter;
    this.#client = client;
    this.#handler = handler;
    this.#options = options;
    if (!options.signal?.aborted) this.#load();
    onAbort(
      this.#lifetime.signal,
      onAbort(options.signal, () => this.#end(reasonOf(options.signal))),
    );
  }

  whenComplete() {
    if (this.#lifetime.hasEnded) return Promise.reject(this.#closingReason);
    if (this.isComplete) return Promise.resolve(this);
    return new Promise((resolve, reject) => this.#waiters.push({ resolve, reject }));
  }

  close() {
    this.#end(abortError("The state was closed."));
  }


  #load() {
    const earlier = this.#subscription;
    this.#loading = new Table();
    this.#isOutdated = false;
    const subscription = this.#client.subscribe(this.filter, (event) => this.#apply(event), {
      retained: true,
      deletions: true,
      onLive: () => this.#catchUp(),
      onGap: () => this.#outdate(),
      onStale: () => this.#outdate(),
      onRetry: this.#options.onRetry,
      onSetAside: () => this.#setComplete(false),
      onError: (error) => (error instanceof RefusedError ? this.#fail(error) : this.#tell(error, { isFinal: false })),
    });
    this.#subscription = subscription;
    earlier?.unsubscribe();
    onAbort(subscription.lifetime.signal, () => {
      queueMicrotask(() => {
        if (this.#subscription !== subscription || this.#lifetime.hasEnded) return;
        const { isComplete: wasComplete } = this;
        this.close();
        if (wasComplete) callHandler(this.#handler, this, { changed: [], removed: [], invalid: [] });
      });
    });
  }

  #catchUp() {
    if (this.#loading) {
      this.#show(this.#loading);
      this.#loading = null;
      this.#failedLoads = this.#isOutdated ? this.#failedLoads + 1 : 0;
      if (this.#isOutdated) this.#planLoad();
    }
    this.#setComplete(!this.#isOutdated);
  }

  #outdate() {
    if (this.#isOutdated) return;
    this.#isOutdated = true;
    this.#setComplete(false);
    if (!this.#loading) this.#planLoad();
  }

  #planLoad() {
    this.#lifetime.after(shortestReloadPause + backoff(this.#failedLoads), () => this.#load());
  }

  #show(table) {
    const earlier = this.#shown;
    earlier.stopTimers();
    this.#shown = table;
    for (const [topic, entry] of earlier.entries) if (!table.entries.has(topic)) this.#change(topic, entry);
    for (const [topic, entry] of table.entries) {
      const before = earlier.entries.get(topic);
      if (!before || !isSameMessage(before.event, entry.event)) this.#change(topic, before);
    }
    this.#planReport();
  }


  #apply(event) {
    const table = this.#loading ?? this.#shown;
    if (event.type === clearedType || isDeletion(event)) this.#replace(table, event.topic, null);
    else if (event.retain) this.#replace(table, event.topic, this.#entryFor(event, table));
    const { maxBytes = defaultMaxBytes } = this.#options;
    if (table.bytes > maxBytes) this.#fail(tooLargeError([this.filter], maxBytes));
  }

  #replace(table, topic, entry) {
    const earlier = table.replace(topic, entry);
    if (table === this.#shown && (earlier || entry)) this.#change(topic, earlier);
  }

  #entryFor(event, table) {
    const entry = { event, bytes: sizeOf(event) };
    try {
      entry.value = decodedValue(event, this.#options.decode);
    } catch (error) {
      entry.error = error;
    }
    if (event.ttl) this.#expireAt(clocks().awake + Number.parseInt(event.ttl, 10), table, entry);
    return entry;
  }

  #expireAt(deadline, table, entry) {
    this.#watchForSleep();
    entry.timer = backgroundTimer(deadline - clocks().awake, () => {
      if (clocks().awake < deadline) this.#expireAt(deadline, table, entry);
      else this.#replace(table, entry.event.topic, null);
    });
  }

  #watchForSleep() {
    if (this.#clockOffset !== null) return;
    const offsetOf = ({ wall, awake }) => wall - awake;
    this.#clockOffset = offsetOf(clocks());
    const timer = backgroundTimer(sleepCheckInterval, () => {
      detach();
      const slept = offsetOf(clocks()) - this.#clockOffset;
      this.#clockOffset = null;
      const entries = [...this.#shown.entries.values(), ...(this.#loading?.entries.values() ?? [])];
      if (!entries.some(({ event }) => event.ttl)) return;
      if (slept > shortestNoticedSleep) this.#outdate();
      this.#watchForSleep();
    });
    const detach = onAbort(this.#lifetime.signal, () => clearTimeout(timer));
  }

  #change(topic, earlier) {
    const value = this.#shown.entries.get(topic)?.value;
    if (value) this.values.set(topic, value);
    else this.values.delete(topic);
    this.#planReport();
    if (!this.#unreported.has(topic)) this.#unreported.set(topic, Boolean(earlier));
  }

  #setComplete(isComplete) {
    if (this.isComplete === isComplete || this.#lifetime.hasEnded) return;
    this.isComplete = isComplete;
    this.#reportNow();
    if (isComplete) for (const { resolve } of this.#waiters.splice(0)) resolve(this);
  }


  #planReport() {
    if (this.#unreported) return;
    const planned = new Map();
    this.#unreported = planned;
    this.#lifetime.after(Math.max(0, this.#reportedAt + reportInterval - clocks().awake), () => this.#report(planned));
  }

  #reportNow() {
    this.#unreported ??= new Map();
    const planned = this.#unreported;
    queueMicrotask(() => this.#report(planned));
  }

  #report(planned) {
    if (this.#unreported !== planned) return;
    this.#unreported = null;
    if (this.#lifetime.hasEnded && !this.error) return;
    const changes = { changed: [], removed: [], invalid: [] };
    for (const [topic, hadEntry] of planned) {
      const { value, error } = this.#shown.entries.get(topic) ?? {};
      if (value) changes.changed.push(value);
      else if (hadEntry) changes.removed.push(topic);
      if (error) changes.invalid.push(error);
    }
    callHandler(this.#handler, this, changes);
    for (const error of changes.invalid) this.#tell(error, { isFinal: true });
    this.#reportedAt = clocks().awake;
  }

  #tell(error, { isFinal }) {
    if (this.#options.onError) callHandler(this.#options.onError, error, this);
    else if (isFinal) this.#client.warn(error);
  }

  #fail(error) {
    if (this.#lifetime.hasEnded) return;
    const isAwaited = this.#waiters.length > 0;
    this.error = error;
    this.#end(error);
    this.#reportNow();
    this.#tell(error, { isFinal: !isAwaited });
  }

  #end(reason) {
    if (this.#lifetime.hasEnded) return;
    this.#closingReason = reason;
    this.#lifetime.end();
    this.isComplete = false;
    this.#subscription?.unsubscribe();
    this.#shown.stopTimers();
    this.#loading?.stopTimers();
    this.#loading = null;
    for (const { reject } of this.#waiters.splice(0)) reject(reason);
  }
}

function isSameMessage(one, other) {
  const summary = ({ position, time, data }) => JSON.stringify([position, time, data]);
  return summary(one) === summary(other);
}

// src/subscription.js

const defaultLoadTimeout = 30_000;
const revertedType = "tidings.reverted";

class Subscription {
  stays = new Map();
  isRefused = false;
  isOpenEnded;
  isPaused = false;
  closing = null;
  lifetime = new Scope();
  #registry;
  #handler;
  #wildcardStays = new Set();
  #unstarted; // the first stays, until `onStart` is called
  #shared = new WeakSet(); // the notices and unstored messages that one of several branches has handed over
  #loading = null; // the scope of the latest `load`
  #loads = { attempt: -1, at: 0 };
  #isSavePlanned = false;
  #hasStorageFailed = false;

  constructor(registry, filters, handler, options) {
    this.#registry = registry;
    this.#handler = handler;
    this.options = options;
    const cursor = this.#withStorage((storage) => storage.getItem(options.storage)) || options.cursor;
    const added = new Set(cursor && cursor === options.cursor ? [options.added ?? []].flat() : []);
    const start = cursor ? { cursor } : startOf(options);
    for (const filter of filters) this.#createStay(filter, added.has(filter) ? {} : start);
    this.isOpenEnded = filters.length === 0;
    this.#unstarted = new Set(this.stays.values());
    if (filters.length === 0) queueMicrotask(() => this.#reportStart());
  }

  get filters() {
    return this.startedStays.map(({ filter }) => filter);
  }

  get cursor() {
    const stays = this.startedStays;
    const open = stays.filter(({ isClosed }) => !isClosed);
    const owners = new Set((open.length > 0 ? open : stays).map((stay) => stay.branch ?? stay.start));
    const cursors = [...owners].map((owner) => (owner.reader ? owner.cursor : resumableCursor(owner)));
    if (cursors.length === 0 || cursors.includes(null)) return null;
    if (cursors.every((cursor) => cursor === cursors[0])) return cursors[0];
    const parsed = cursors.map((cursor) => new Cursor(cursor));
    const { cluster } = parsed.find((each) => each.cluster !== this.#registry.dispatcher.cluster) ?? parsed[0];
    return String(Cursor.smallest(parsed.filter((each) => each.cluster === cluster)));
  }

  get ended() {
    return this.isRefused || (!this.isOpenEnded && [...this.stays.values()].every(({ isClosed }) => isClosed));
  }

  async add(filter, options = {}) {
    throwIfAborted(options.signal);
    if (this.lifetime.hasEnded) throw new InvalidRequestError({ detail: "The subscription has ended." });
    this.isOpenEnded = true;
    const stay = this.stays.get(filter) ?? this.#beginAdding(filter, startOf(options));
    if (stay.began || stay.isClosed) return stay.branch?.cursor ?? stay.start.cursor;
    const detach = onAbort(options.signal, () => this.drop(stay, reasonOf(options.signal)));
    return (stay.outcome ?? this.#awaitStart(stay)).promise.finally(detach);
  }

  remove(filter) {
    this.isOpenEnded = true;
    const stay = this.stays.get(filter);
    if (!stay) return;
    stay.isRemoved = true;
    this.drop(stay, abortError(`'${filter}' was removed.`));
  }

  unsubscribe() {
    this.#registry.removeSubscription(this);
  }


  get startedStays() {
    return [...this.stays.values()].filter(({ isPending }) => !isPending);
  }

  get hasStarted() {
    return this.#unstarted === null;
  }

  get keepsState() {
    return Boolean(this.options.deletions);
  }

  staysFor(topic) {
    const stays = this.stays.has(topic) ? [this.stays.get(topic)] : [];
    for (const stay of this.#wildcardStays) if (matches(stay.filter, topic)) stays.push(stay);
    return stays;
  }

  drop(stay, error) {
    if (this.stays.get(stay.filter) !== stay) return;
    this.stays.delete(stay.filter);
    this.#wildcardStays.delete(stay);
    this.#registry.removeStay(stay);
    stay.outcome?.reject(error);
    if (this.#unstarted?.delete(stay) && this.#unstarted.size === 0) queueMicrotask(() => this.#reportStart());
  }

  lose(errors) {
    for (const [stay, error] of errors) if (stay.isPending) this.drop(stay, error);
    const lost = [...errors.keys()].filter(({ isPending }) => !isPending);
    if (lost.length === 0) return;
    const [error, topics] = [errors.get(lost[0]), lost.map(({ filter }) => filter)];
    const isLast = [...this.stays.values()].every((stay) => errors.has(stay) || stay.isClosed);
    if (isLast && !this.isOpenEnded) return this.endRefused(error, topics);
    for (const stay of lost) this.drop(stay, error);
    this.#registry.report(copyOf(error, { topics }), this);
  }

  endRefused(error, topics = this.filters) {
    this.unsubscribe();
    this.isRefused = true;
    this.#registry.report(copyOf(error, { topics }), this);
  }

  async load(now) {
    const { load, loadTimeout = defaultLoadTimeout } = this.options;
    const call = async (callSignal) => checkedCursor(await load({ now: () => now(callSignal), signal: callSignal }));
    this.#loading?.end();
    this.#loading = new Scope(this.lifetime.signal);
    const { signal } = this.#loading;
    if (Date.now() - this.#loads.at > longestBackoff) this.#loads.attempt = -1;
    for (;;) {
      await (this.#loads.attempt >= 0 ? pause(backoff(this.#loads.attempt), signal) : null);
      if (signal.aborted) return null;
      this.#loads.attempt += 1;
      try {
        const cursor = await callApplication("load", call, loadTimeout, signal);
        this.#loads.at = Date.now();
        return signal.aborted ? null : cursor;
      } catch (error) {
        if (signal.aborted) return null;
        if (error.cause instanceof RefusedError) this.endRefused(error.cause);
        else this.#registry.report(error, this);
      }
    }
  }

  noteStart(stays, cursor) {
    for (const stay of stays) {
      stay.outcome?.resolve(cursor);
      Object.assign(stay, { outcome: null, isPending: false });
      this.#unstarted?.delete(stay);
    }
    if (this.#unstarted?.size === 0) this.#reportStart();
  }

  noteLive(branch) {
    for (const stay of branch.remaining) stay.refusals = 0;
    this.options.onLive?.();
  }

  receive(event, branch) {
    const stays = this.staysFor(event.topic);
    const own = stays.filter((stay) => stay.branch === branch);
    if (own.length === 0) return;
    const isRepeat = own.length < stays.length && own.every(({ began }) => began) && this.#isRepeat(event, stays, own);
    if (event.type === closedType) {
      this.closing = event;
      if (!this.keepsState) this.#close(event.topic, branch, { isRepeat });
      else if (!isRepeat) callHandler(this.options.onClose, event.topic, this);
    } else if (event.type === revertedType && this.options.load) {
      this.#registry.reload(this);
    } else if (!isRepeat) {
      callHandler(this.#handler, event, this);
    }
  }

  receiveGap(gap, branch) {
    const stays = branch.remaining.filter(({ filter }) => gap.topics?.includes(filter) ?? true);
    const cluster = gap.reason === "restored" && new Cursor(gap.to).cluster;
    if (stays.every(({ firstCluster }) => firstCluster === cluster)) return;
    if (branch.reader.isAtGap && stays.every((stay) => stay.beganAfter(gap.from)))
      return this.#registry.restart(branch);
    callHandler(this.options.onGap, { ...gap, topics: stays.map(({ filter }) => filter) }, this);
    if (this.options.load) this.#registry.reload(this);
  }

  receiveStale(topics, { cursor }) {
    if (this.options.onStale) return this.options.onStale();
    if (topics.some(hasWildcard))
      callHandler(this.options.onGap, { reason: "stale", from: cursor, to: cursor, topics }, this);
  }

  closeTopics(branch) {
    for (const { filter, isClosed } of branch.remaining) if (!isClosed) this.#close(filter, branch);
    this.#registry.endBranch(branch);
  }

  planSave() {
    if (!this.options.storage || this.#isSavePlanned) return;
    this.#isSavePlanned = true;
    queueMicrotask(() => {
      this.#isSavePlanned = false;
      const { cursor } = this;
      if (cursor) this.#withStorage((storage) => storage.setItem(this.options.storage, cursor));
    });
  }

  #createStay(filter, start) {
    if (this.stays.has(filter)) return this.stays.get(filter);
    const stay = new Stay(this, filter, start);
    this.stays.set(filter, stay);
    if (hasWildcard(filter)) this.#wildcardStays.add(stay);
    return stay;
  }

  #beginAdding(filter, start) {
    if (typeof filter !== "string") throw new TypeError("The filter must be a string, such as 'rooms/7'.");
    if (this.stays.size >= maximumFiltersPerRequest) {
      const detail = `Cannot add '${filter}': a subscription can have ${maximumFiltersPerRequest} filters. Use another subscription.`;
      throw new InvalidRequestError({ detail });
    }
    const stay = this.#createStay(filter, start);
    stay.isPending = true;
    this.#registry.addStay(stay);
    return stay;
  }

  #awaitStart(stay) {
    const scope = new Scope(this.lifetime.signal);
    const outcome = {};
    const promise = new Promise((resolve, reject) => Object.assign(outcome, { resolve, reject }));
    outcome.promise = promise.finally(() => scope.release());
    if (stay.isPending)
      scope.after(this.#registry.retryFor, () => this.drop(stay, this.#registry.lateError(stay.filter)));
    onAbort(scope.signal, () => outcome.reject(abortError("The subscription has ended.")));
    stay.outcome = outcome;
    return outcome;
  }

  #reportStart() {
    if (!this.#unstarted || this.lifetime.hasEnded) return;
    this.#unstarted = null;
    callHandler(this.options.onStart, this);
  }

  #isRepeat(event, stays, own) {
    if (event.stored === false || event.type === closedType) return this.#wasShared(event);
    const position = parsePosition(event.position);
    return stays.some((stay) => !own.includes(stay) && stay.hasPassed(this.#registry.dispatcher.cluster, position));
  }

  #wasShared(item) {
    const wasShared = this.#shared.has(item);
    this.#shared.add(item);
    return wasShared;
  }

  #close(topic, branch, { isRepeat = false } = {}) {
    const stay = this.stays.get(topic);
    if (stay?.branch === branch) stay.isClosed = true;
    if (branch.remaining.every(({ isClosed }) => isClosed)) {
      const stays = branch.remaining;
      this.#registry.endBranch(branch);
      if (this.ended) this.unsubscribe();
      else this.noteStart(stays, branch.cursor);
    }
    if (!isRepeat) callHandler(this.options.onClose, topic, this);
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

function startOf({ retained, last, since }) {
  if (retained) return { retained };
  if (last !== undefined) return { last };
  return since ? { since } : {};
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

// src/values.js

export const CLEAR = Symbol.for("tidings.clear");

const firstConflictPause = 10;
const longestConflictPause = 1_000;

async function updateValue(client, retryFor, topic, change, options) {
  if (typeof change !== "function") throw new TypeError("Pass a function that returns the new value of the topic.");
  const { decode, signal, ttl, type, contentType, properties } = options;
  const deadline = Date.now() + retryFor;
  for (let conflicts = 0; ; conflicts += 1) {
    const { value, version: ifMatch } = await client.get(topic, { signal });
    const current = value && decodedValue(value, decode).data;
    const data = await abortable(change(current, value), signal);
    if (data === null) throw new TypeError("The function returned null. Return CLEAR, or undefined to keep the value.");
    if (data === undefined || (data === CLEAR && !value)) return { changed: false, data: current };
    try {
      const { position } = await (data === CLEAR
        ? client.clear(topic, { ifMatch, signal })
        : client.set(topic, data, { ifMatch, signal, ttl, type, contentType, properties }));
      return { changed: true, data: data === CLEAR ? undefined : data, position };
    } catch (error) {
      if (!(error instanceof ConflictError)) throw error;
      if (Date.now() >= deadline) {
        const message = `Could not update '${topic}' within ${retryFor / 1000} s: other writers changed it first. Try again, or spread the writes over more topics.`;
        throw copyOf(error, { message });
      }
    }
    await pause(Math.random() * Math.min(longestConflictPause, firstConflictPause * 2 ** conflicts), signal);
  }
}

async function readValues(client, retryFor, filter, options) {
  const { decode, maxBytes, signal } = options;
  const scope = new Scope(signal);
  const deadline = Date.now() + retryFor;
  const giveUpIfLate = (error) => {
    if (!(error instanceof UnavailableError)) return;
    const limit = limitBeyond(deadline - Date.now(), /** @type {any} */ (error));
    if (limit || Date.now() >= deadline) scope.end(limit ?? error);
  };
  const once = { maxBytes, signal: scope.signal, onError: giveUpIfLate, onRetry: giveUpIfLate };
  try {
    const { values } = await new State(client, filter, undefined, once).whenComplete();
    return new Map([...values].map(([topic, event]) => [topic, decodedValue(event, decode)]));
  } finally {
    scope.end();
  }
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
    const addresses = [url].flat();
    this.options = options;
    const onFailure = (error) => this.#registry.reportCredentialsFailure(error);
    const token = new Token(options.token, { onFailure, onChange: () => this.#connection.socket?.sendToken() });
    const grants = new Grants(options.grants, token, {
      onFailure,
      onWait: (error) => this.#connection.setStatus({ error }),
      topicsInUse: () => this.#registry.filters,
    });
    const http = new HTTP([...new Set((addresses.length > 0 ? addresses : [""]).map(baseOf))], options, token, grants);
    this.#registry = new Registry(
      { options, http, token, grants },
      {
        onChange: () => this.#connection.update(),
        areStartsCheap: () => this.#connection.socket !== null,
        lastError: () => this.status.error,
      },
    );
    this.#context = { options, http, token, grants, registry: this.#registry };
    this.#connection = new Connection(this.#context);
    this.#open();
  }

  get status() {
    return this.#connection.status;
  }

  subscribe(filters, handler, options = {}) {
    if ("consumer" in options) {
      throw new InvalidRequestError({
        detail: "A subscription cannot be a consumer. Use 'consume' of tidings/server.",
      });
    }
    this.#open();
    const subscription = new Subscription(this.#registry, [filters].flat(), handler, options);
    if (options.signal?.aborted) subscription.lifetime.end();
    else this.#registry.addSubscription(subscription);
    return subscription;
  }

  state(filter, handler, options = {}) {
    return new State(this, filter, handler, options);
  }

  events(filters, options = {}) {
    return iterateEvents(this, this.#registry, filters, options);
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

  get(topic, options = {}) {
    const { http } = this.#context;
    return http.retry((signal) => http.currentValue(topic, signal), options.signal);
  }

  set(topic, data, options = {}) {
    return this.publish(topic, data, { ...options, retain: true });
  }

  clear(topic, options = {}) {
    const { ifMatch, key, signal } = options;
    return this.publish(topic, undefined, { type: clearedType, ifMatch, key, signal });
  }

  update(topic, change, options = {}) {
    return updateValue(this, this.#registry.retryFor, topic, change, options);
  }

  values(filter, options = {}) {
    return readValues(this, this.#registry.retryFor, filter, options);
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


  static tokenSource = tokenSource;

  get base() {
    return this.#context.http.origin;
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

  callToStart(method, path, parameters, field, signal) {
    const { http } = this.#context;
    const request = (attempt) => http.call(method, path, parameters, field, attempt);
    return http.retry(request, signal, Infinity, (error) => this.warn(error));
  }

  warn(error) {
    this.#registry.report(error);
  }
}
