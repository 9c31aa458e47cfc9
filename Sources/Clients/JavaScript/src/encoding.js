// Messages as the application has them, and as they travel in JSON.

import { Cursor, parsePosition } from "./core/cursor.js";

/** Returns the JSON of a message to publish. */
export function encodeMessage(topic, data, options) {
  const { type, retain, ttl, key, ifMatch, close, lease, stored, properties, responseTopic, correlationData } = options;
  const hasPayload = data !== undefined || !(close || lease);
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
  if (isText && !/^application\/(.*\+)?json\b/.test(contentType ?? "")) {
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

export function decodePage({ gap, events, cursor, origins, closed }) {
  return { gap: gap && decodeGap(gap), events: events.map(decodeEvent), cursor: decodeCursor(cursor), origins, closed };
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
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

function toBase64(value) {
  const bytes = new Uint8Array(value.buffer ?? value, value.byteOffset, value.byteLength);
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}
