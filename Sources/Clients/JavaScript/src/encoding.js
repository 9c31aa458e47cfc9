// Messages as the application has them, and as they travel in JSON.

import { Cursor, parsePosition } from "./core/cursor.js";
import { InvalidValueError } from "./errors.js";

/** The type of the message that clears a current value. */
export const clearedType = "tidings.cleared";
/** For the values of a state, and for the start of an added filter. */
export const defaultMaxBytes = 64 << 20;
const eventOverhead = 512; // bytes that an event counts besides its topic and data
const jsonType = /^application\/(.*\+)?json\b/;

/** Returns roughly how much memory an event needs. */
export function sizeOf({ topic, data }) {
  const payload = typeof data === "string" ? data.length : (data?.byteLength ?? JSON.stringify(data ?? "").length);
  return topic.length + payload + eventOverhead;
}

/** Returns the JSON of a message to publish. */
export function encodeMessage(topic, data, options) {
  const { type, retain, ttl, key, ifMatch, close, lease, stored, properties, responseTopic, correlationData } = options;
  const hasPayload = data !== undefined || !(close || lease || type === clearedType);
  return {
    ...{ topic, type, retain, ttl, key, ifMatch, close, stored, properties, responseTopic },
    ...(hasPayload && encodePayload(data, options.contentType)),
    ...(lease !== undefined && { lease: `${Math.ceil(lease)}ms` }),
    ...(isBytes(correlationData) ? { correlationData_base64: toBase64(correlationData) } : { correlationData }),
  };
}

/** Everything except bytes and text becomes JSON. Text that already is JSON is sent as bytes, so that it stays unchanged. */
function encodePayload(data, contentType) {
  const isText = typeof data === "string";
  if (isText && !jsonType.test(contentType ?? "")) {
    return { data, datacontenttype: contentType ?? "text/plain; charset=utf-8" };
  }
  if (!isText && !isBytes(data)) return { data: data ?? null, datacontenttype: contentType ?? "application/json" };
  const bytes = isText ? new TextEncoder().encode(data) : data;
  return { data_base64: toBase64(bytes), datacontenttype: contentType ?? "application/octet-stream" };
}

// The functions that decode throw if the data is malformed, so that the core only gets what it can handle.

/** Converts an event for handlers: `data` is a value parsed from JSON, text, or a Uint8Array. */
export function decodeEvent({ op: _, data_base64: data, correlationData_base64: correlationData, ...fields }) {
  const event = /** @type {any} */ (fields);
  if (typeof event.topic !== "string") throw new TypeError("an event has no topic");
  if (event.stored !== false) parsePosition(event.position);
  if (data !== undefined) event.data = fromBase64(data);
  if (correlationData !== undefined) event.correlationData = fromBase64(correlationData);
  return event;
}

export function decodeCursor(cursor) {
  new Cursor(String(cursor));
  return cursor;
}

export function decodeGap(gap) {
  decodeCursor(gap.from);
  decodeCursor(gap.to);
  return gap;
}

export function decodePage({ gap, events, cursor, origins, closed, live }) {
  const isNotice = ({ type, topic }) => topic === undefined && type?.startsWith("tidings.");
  return {
    gap: gap && decodeGap(gap),
    stale: events.flatMap((event) => (isNotice(event) && event.type === "tidings.stale" ? event.topics : [])),
    events: events.filter((event) => !isNotice(event)).map(decodeEvent),
    cursor: decodeCursor(cursor),
    ...{ origins, closed, live },
  };
}

/** Converts the response with the current value of a topic into an event. */
export function decodeValue(topic, headers, bytes) {
  const escaped = (name) => (headers.has(name) ? decodeURIComponent(headers.get(name)) : undefined);
  const contentType = headers.get("Content-Type") ?? undefined;
  const modified = headers.get("Last-Modified");
  const correlation = headers.get("Tidings-Correlation-Data");
  const fields = {
    topic,
    position: headers.get("Tidings-Position"),
    time: modified && new Date(modified).toISOString(),
    // A header arrives as one character for each byte.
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

/** Returns a current value with the data that the application's optional `decode` makes of it. */
export function decodedValue(event, decode) {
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

/** As in the events of a node, JSON that is not valid stays text. */
function decodePayload(bytes, contentType = "") {
  const text = textOrBytes(bytes);
  if (typeof text !== "string" || !jsonType.test(contentType)) return text;
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** React Native can lack a `TextDecoder`. */
function textOrBytes(bytes) {
  try {
    if (!globalThis.TextDecoder) return decodeURIComponent(toHex(bytes, "%"));
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return bytes;
  }
}

/** Returns the claims of a JWT. Any other token has none. */
export function claimsOf(token) {
  try {
    const bytes = fromBase64(token.split(".")[1].replace(/-/g, "+").replace(/_/g, "/"));
    // This decodes UTF-8 without a `TextDecoder`.
    return JSON.parse(decodeURIComponent(toHex(bytes, "%"))) ?? {};
  } catch {
    return {};
  }
}

export function toHex(bytes, prefix = "") {
  return Array.from(bytes, (byte) => prefix + byte.toString(16).padStart(2, "0")).join("");
}

function isBytes(value) {
  return value instanceof ArrayBuffer || ArrayBuffer.isView(value);
}

function fromBase64(text) {
  return bytesOf(atob(text));
}

/** @param {string} characters */
function bytesOf(characters) {
  return Uint8Array.from(characters, (character) => character.charCodeAt(0));
}

function toBase64(value) {
  const bytes = new Uint8Array(value.buffer ?? value, value.byteOffset, value.byteLength);
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}
