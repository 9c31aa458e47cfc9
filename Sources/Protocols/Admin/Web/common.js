// What all parts of the dashboard use: requests, elements and numbers.

// -- Requests

const KEPT = "tidings-dashboard-authorization";

/** The header `Authorization` of the user who has signed in. */
export let authorization = sessionStorage.getItem(KEPT);

/** With `isKept`, the header survives a reload. It is not a cookie, which the application's pages on the same host would send too. */
export function authorize(header, isKept = false) {
  authorization = header;
  if (isKept) sessionStorage.setItem(KEPT, header);
  else sessionStorage.removeItem(KEPT);
}

/** Returns the options with which tidings.js acts as the user. A browser's WebSocket can sign in with a token, but not with a password. */
export function signedIn() {
  const [scheme, token] = authorization?.split(" ") ?? [];
  return { Basic: { transports: ["sse", "longpoll"] }, Bearer: { token } }[scheme];
}

// This covers the requests of tidings.js too, which knows no passwords. The page's policy allows requests only to this node.
const plainFetch = fetch;
globalThis.fetch = (url, init = {}) =>
  plainFetch(url, { ...init, headers: { ...(authorization && { Authorization: authorization }), ...init.headers } });

let skew = 0;
/** The node's time. The browser's clock may be wrong. */
export const now = () => Date.now() + skew;

/** Returns the parameters that have a value, as the end of an address. */
export function query(parameters = {}) {
  const pairs = Object.entries(parameters).filter(([, value]) => (value ?? "") !== "");
  return pairs.map(([name, value], place) => `${place ? "&" : "?"}${name}=${encodeURIComponent(value)}`).join("");
}

/** Returns a successful response, or throws an error with the node's explanation and `status`. */
export async function send(method, path, parameters, { json, ...init } = {}) {
  if (json) Object.assign(init, { body: JSON.stringify(json), headers: { "Content-Type": "application/json" } });
  // With the origin, because the page's own address can contain a password, with which fetch() does not work.
  const response = await fetch(location.origin + path + query(parameters), {
    method,
    cache: "no-store",
    ...init,
  }).catch((cause) => {
    throw new Error("This node does not respond.", { cause });
  });
  const difference = Date.parse(response.headers.get("Date")) - Date.now();
  skew = Math.abs(difference) > 3_000 ? difference : 0;
  if (response.ok) return response;
  const { detail } = await response.json().catch(() => ({}));
  throw Object.assign(new Error(detail ?? `The answer has status ${response.status}.`), { status: response.status });
}

export async function request(...parts) {
  const response = await send(...parts);
  return response.status === 204 ? {} : response.json();
}

/** Yields the complete lines of a stream, as many at a time as have arrived. */
export async function* linesOf(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = piece.value.split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    yield lines;
  }
}

/** Parses JSON whose numbers will only be shown. They keep all their digits, if the browser can do that. */
export function parseExactly(text) {
  // This is slow for a long list of numbers, and numbers with fewer than 16 digits keep their value anyway.
  if (text.length > LONGEST && !/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, context) =>
    typeof value === "number" && context ? JSON.rawJSON(context.source) : value,
  );
}

// -- Elements
//
// Anyone can choose names and payloads. They reach the page only through `say`, `element` and `payload`, and never as HTML.

export const byId = (id) => document.getElementById(id);

/** Writes out characters that are invisible or that reorder the text around them. */
export function visible(text, hidden = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu) {
  return String(text).replace(hidden, (character) => `\\u{${character.codePointAt(0).toString(16)}}`);
}

/** Changes an element only if its text differs, to avoid flicker and repeated screen reader announcements. */
export function say(element, words) {
  if (element.textContent !== visible(words)) element.textContent = visible(words);
}

/** Children are elements, texts, or lists of them. Absent ones are left out. */
export function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(
    ...children
      .flat(Infinity)
      .filter((child) => child || child === 0)
      .map((child) => (child instanceof Node ? child : visible(child))),
  );
  return made;
}

/** Shows text, JSON or bytes. Text keeps its lines, and emoji their joiners. */
export function payload(data, longest = LONGEST) {
  if (data === undefined || data === "") return null;
  const hex = () => Array.from(data.slice(0, 64), (byte) => byte.toString(16).padStart(2, "0")).join(" ");
  const text =
    data instanceof Uint8Array
      ? `${data.length} bytes: ${hex()}`
      : typeof data === "string"
        ? data
        : JSON.stringify(data);
  const shown = text.length > longest ? `${text.slice(0, longest)}… (${count(text.length)} characters)` : text;
  const box = element("pre", text.length > longest ? "cut" : "");
  box.textContent = visible(shown, /(?![\n\t\u200d]|\r\n)[\p{Cc}\p{Cf}]/gu);
  if (box.textContent.length > 100 || shown.includes("\n")) box.tabIndex = 0; // It may have to scroll.
  return box;
}

/** Returns the data of an event, as the node sends it or as tidings.js has decoded it. */
export const dataOf = ({ data, data_base64: base64 }) =>
  base64 === undefined
    ? data
    : (Uint8Array.fromBase64?.(base64) ?? Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)));

const LONGEST = 20_000; // characters of a payload that are shown

export function mark(element, name, value) {
  if (value === undefined) delete element.dataset[name];
  else if (element.dataset[name] !== String(value)) element.dataset[name] = value;
}

/** Creates one child of `parent` for each of `items`, in order. Existing children are reused. */
export function each(parent, items, key, make, fill) {
  const known = new Map([...parent.children].map((child) => [child.dataset.key, child]));
  items.forEach((item, place) => {
    const name = String(key(item));
    const child = known.get(name) ?? make(item);
    child.dataset.key = name;
    known.delete(name);
    if (parent.children[place] !== child) parent.insertBefore(child, parent.children[place] ?? null);
    fill(child, item);
  });
  while (parent.children.length > items.length) parent.lastElementChild.remove();
}

// -- Numbers

export const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
export const NONE = "–";

export function count(value) {
  if (value === undefined || value === null) return NONE;
  return value < 100_000 ? whole.format(value) : compact.format(value);
}

export function rate(value) {
  if (value === undefined || value === null) return NONE;
  return value > 0 && value < 10 ? value.toFixed(1) : count(value);
}

export function age(seconds) {
  if (seconds === undefined) return NONE;
  const units = [
    [86_400, "d"],
    [3600, "h"],
    [60, "m"],
    [1, "s"],
  ];
  const first = units.findIndex(([length]) => seconds >= length);
  if (first < 0) return "0s";
  const next = units[first + 1];
  const rest = next ? Math.floor((seconds % units[first][0]) / next[0]) : 0;
  return `${Math.floor(seconds / units[first][0])}${units[first][1]}${rest ? ` ${rest}${next[1]}` : ""}`;
}

const clockFace = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
export const timeOfDay = (time) => clockFace.format(new Date(time));

export function bytes(value) {
  if (value === undefined) return NONE;
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let power = 0;
  while (value >= 1024 && power < units.length - 1) {
    value /= 1024;
    power += 1;
  }
  return `${power && value < 10 ? value.toFixed(1) : Math.round(value)} ${units[power]}`;
}

export const many = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

/** The wildcards of other brokers are valid in a topic, so a subscription with one of them waits in silence. */
export const wildcardHint = (filters) =>
  filters.some((filter) => /\*|>$/.test(filter))
    ? "* and > are no wildcards. Use + for one level, or # for all remaining levels."
    : "";
