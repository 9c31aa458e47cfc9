// What the library asks of a browser, of Node.js or of React Native, and what it uses only if it is there.

import { AddressError, TidingsError } from "./errors.js";
import { onAbort } from "./time.js";

const requiredGlobals = ["fetch", "AbortController", "BigInt", "queueMicrotask", "atob", "btoa"];
const clockInterval = 500;
const shortestSleep = 15_000; // A shorter pause is more likely a page that was busy.
const shortestHiddenSleep = 120_000; // Browsers run the timers of a hidden page only once a minute.

export function checkPlatform() {
  const missing = requiredGlobals.filter((name) => !globalThis[name]);
  if (missing.length === 0) return;
  throw new TidingsError(`This platform lacks ${missing.join(" and ")}. Load a polyfill before tidings.js.`);
}

/**
 * Returns a node's address without a slash at the end. It has a path if a proxy serves the node below one. This needs no
 * `URL`, of which React Native has only a part. The error does not repeat the address, which may contain a password.
 */
export function baseOf(url) {
  // The path of a page is not that of its node. A password in its address is sent by the browser itself.
  const text = url === globalThis.location?.href ? globalThis.location?.origin : url;
  const [, origin, port, path = ""] =
    /^(https?:\/\/(?:\[[\da-f:.]+\]|[^\s/\\?#@:[\]]+)(?::(\d+))?)(\/[^\s\\?#]*)?$/i.exec(String(text).trim()) ?? [];
  if (origin && Number(port ?? 0) <= 65_535) return origin.toLowerCase() + path.replace(/\/+$/, "");
  throw new AddressError({
    detail:
      "The address is not valid. Write it like http://127.0.0.1:8080, without a query, and pass credentials in the option 'token'.",
  });
}

/** Whether `fetch` can return a response before it is complete, and the library can decode it. */
export function canStream() {
  return Boolean(globalThis.TextDecoder && globalThis.Response && "body" in Response.prototype);
}

/**
 * Returns the option of `fetch` that bypasses the cache. React Native would imitate it by changing the URL.
 * @returns {RequestInit}
 */
export function withoutCache() {
  return globalThis.Request && "cache" in Request.prototype ? { cache: "no-store" } : {};
}

/**
 * Watches the device until `signal` is aborted. `onDoubt` gets the evidence that the path to the node may have changed.
 * `onAway(isAway)` says that the browser keeps a page that the user has left, or shows it again.
 */
export function watchDevice(signal, { onDoubt, onAway }) {
  const { document } = globalThis;
  const listen = (target, type, listener) => {
    target?.addEventListener?.(type, listener);
    onAbort(signal, () => target?.removeEventListener?.(type, listener));
  };
  listen(globalThis, "online", onDoubt);
  // A node on this machine can still be reached, so this is no proof either.
  listen(globalThis, "offline", onDoubt);
  listen(document, "resume", onDoubt);
  listen(document, "visibilitychange", () => document.hidden || onDoubt());
  listen(globalThis, "pagehide", ({ persisted }) => persisted && onAway(true));
  listen(globalThis, "pageshow", ({ persisted }) => persisted && onAway(false));

  // No event says that a computer has slept, but its clock jumps.
  let lastTick = Date.now();
  const timer = setInterval(() => {
    const jump = Math.abs(Date.now() - lastTick);
    lastTick = Date.now();
    if (jump > (document?.hidden ? shortestHiddenSleep : shortestSleep)) onDoubt();
  }, clockInterval);
  onAbort(signal, () => clearInterval(timer));
}
