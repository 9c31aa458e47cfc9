// The WebSocket transport.

import { decodeCursor, decodeEvent, decodeGap } from "../encoding.js";
import { decoded, errorOf } from "../errors.js";
import { probeTimeout } from "../http.js";
import { onAbort } from "../time.js";
import { Watchdog } from "./watchdog.js";

const openState = 1; // of `readyState`
// With the first, missed events arrive in compressed pages. The second has no pages.
const subprotocols = ["tidings.v1.pages", "tidings.v1"];

export function webSocketClass(options) {
  return options.WebSocket ?? globalThis.WebSocket;
}

/** One WebSocket. It ends its scope when it breaks, and closes when that ends. */
export class Socket {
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

  /** `listener` has `onOpen(welcome)`, `onItem(item)`, `onClosing()` for last words, and `isPresent()`. */
  constructor({ origin, options, token, scope, listener }) {
    this.#scope = scope;
    this.#token = token;
    this.#listener = listener;
    // Without a `TextDecoder`, the first line of a binary frame cannot be read. Bytes then come as base64.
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
        // The next frame would move the cursors past this one.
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

  /** Ends the scope unless the node answers now. Other frames prove nothing: they can be from before a sleep. */
  probe() {
    this.#probe?.cancel();
    const ref = this.#ping();
    const wait = () => {
      const cancel = this.#scope.after(probeTimeout / 2, () => {
        const frames = this.#frames;
        this.#probe.cancel = this.#scope.after(probeTimeout / 2, () => {
          // On a slow link, the pong waits behind the messages that are still arriving.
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
    // On a slow link, the node's ping waits behind the messages, so its answer would be too late for a member.
    const isPingDue = item.op === "event" && Date.now() - this.#pingedAt > this.#welcome.heartbeat / 2;
    if (isPingDue && this.#listener.isPresent()) this.#ping();
    this.#listener.onItem(item);
  }

  /** The token goes into a message: browsers cannot set headers here, and send no cookie to other sites. */
  #signIn(item) {
    if (item.op === "error") throw errorOf(item);
    if (item.op === "welcome") this.#welcome = item;
    if (item.op === "welcome" && this.#token) this.send({ op: "auth", token: this.#token });
    this.#isOpen = item.op === (this.#token ? "authenticated" : "welcome");
    if (this.#isOpen) this.#listener.onOpen(this.#welcome);
    else this.#watchdog.expectAnswer();
  }
}

/** A frame has one message, or a page, which is an array of messages. */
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

/** A binary frame has the event as one line of JSON, and then its payload. */
function decodeBinaryFrame(bytes) {
  const end = bytes.indexOf(0x0a);
  // A copy, so that `data.buffer` is the payload, as on the other transports.
  return { ...JSON.parse(new TextDecoder().decode(bytes.subarray(0, end))), data: bytes.slice(end + 1) };
}
