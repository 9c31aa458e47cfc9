// The transport with Server-Sent Events. It uses `fetch`, because `EventSource` receives only the types of events that
// are known in advance, and does not return the body of an error.

import { decodeCursor, decodeEvent, decodeGap } from "../encoding.js";
import { decoded } from "../errors.js";
import { onAbort, throwIfAborted } from "../time.js";
import { firstAnswerTimeout } from "./watchdog.js";

/** Reads an event stream until it ends. `request()` returns its `{filters, ...parameters}` as they are now. */
export async function followEventStream({ http, request, signal, watchdog, onAnswer, onItem }) {
  // The node asks for another request after a compressed start, and from a member that has missed a ping.
  // That request is not compressed, or a client on a busy topic would never become live.
  for (let continues = true, catchesUp = true; continues; catchesUp = false) {
    continues = false;
    const { filters, ...parameters } = request();
    const options = { signal, catchesUp };
    const { body, refused = [] } = await http.openEventStream(filters, { ...parameters, format: "json" }, options);
    if (!body) return onItem(refused.length > 0 ? { op: "refused", refused } : { op: "closed" });
    const parser = new EventStreamParser();
    // A stream begins with one notice for each topic that it leaves out. They become one item.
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
    // A longer absence would end the presence.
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
  // If the body has already failed, `read` reports that.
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

  /** Returns the fields of each event that this text completes. */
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
