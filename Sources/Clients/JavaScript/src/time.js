// Waiting, deadlines and cancellation. Of an `AbortSignal`, this uses only `aborted` and its event, because React
// Native's has nothing else.

import { UnavailableError } from "./errors.js";

// All times in this library are milliseconds, unless their name says otherwise.
export const firstBackoff = 500;
export const longestBackoff = 15_000;
export const longestTimer = 2 ** 31 - 1; // `setTimeout` fires immediately for more

/** Returns a random delay (full jitter), so that clients that disconnect together do not reconnect together. */
export function backoff(attempt) {
  return Math.random() * Math.min(longestBackoff, firstBackoff * 2 ** attempt);
}

/** Returns the time of day, and a time that on most platforms stands still while the device sleeps. */
export function clocks() {
  const wall = Date.now();
  return { wall, awake: globalThis.performance?.now() ?? wall };
}

/** Like `setTimeout`, but Node.js does not wait for this timer before it exits. */
export function backgroundTimer(delay, action) {
  const timer = /** @type {any} */ (setTimeout(action, Math.min(delay, longestTimer)));
  timer.unref?.();
  return timer;
}

const abortReasons = new WeakMap();

/**
 * The lifetime of some work. It ends once, with a reason or with its parent, and then its timers stop.
 * The functions in this module take a scope in place of a signal, because Node.js needs long to create a signal.
 */
export class Scope {
  aborted = false;
  reason;
  /** What `onAbort` has registered. */
  actions = new Set();
  #controller;
  #timers = new Set();
  #detach;

  /** @param {AbortSignal | Scope} [parent] */
  constructor(parent) {
    this.#detach = onAbort(parent, () => this.end(reasonOf(parent)));
  }

  /** @returns {AbortSignal} */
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

  /** Calls `action` later, unless the scope ends before. Returns a function that cancels this. */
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

  /**
   * Like `after`, for the time that an answer may take. It waits in two halves: after the page was busy or suspended,
   * a single timer would come before the answer that has arrived meanwhile.
   */
  afterTimeout(timeout, action) {
    let cancel = this.after(timeout / 2, () => {
      cancel = this.after(timeout / 2, action);
    });
    return () => cancel();
  }

  /** The work is done. This leaves the signal as it is, for those who still hold it. */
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

export function reasonOf(signal) {
  const reason = abortReasons.get(signal) ?? signal.reason;
  return reason ?? abortError("The operation was aborted.");
}

export function abortError(message) {
  return Object.assign(new Error(message), { name: "AbortError" });
}

export function throwIfAborted(signal) {
  if (signal?.aborted) throw reasonOf(signal);
}

// The actions of a signal share one listener, because Node.js warns of a leak at the eleventh.
const abortListeners = new WeakMap();

/** Calls `action` when the optional `signal` is aborted, or now if it is. Returns a function that cancels this. */
export function onAbort(signal, action) {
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

/** Waits for `promise`, but fails as soon as `signal` is aborted. */
export function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const detach = onAbort(signal, () => reject(reasonOf(signal)));
    Promise.resolve(promise).then(resolve, reject).finally(detach);
  });
}

/** Waits until the time has passed or `signal` is aborted. */
export function pause(delay, signal) {
  const scope = new Scope(signal);
  scope.after(delay, () => scope.end());
  return new Promise((resolve) => onAbort(scope, resolve));
}

/** Returns the result of `work(scope)`. After `timeout`, it ends that scope and throws the result of `late()`. */
export async function inScope(work, { timeout, late, signal = undefined }) {
  const scope = new Scope(signal);
  scope.afterTimeout(timeout, () => scope.end(late()));
  try {
    return await abortable(work(scope), scope);
  } finally {
    scope.release();
  }
}

/** Like `inScope`, for work that needs a real signal. */
export function withTimeout(work, options) {
  return inScope((scope) => work(scope.signal), options);
}

/** Calls a function of the application, which may fail or never return. In both cases, the error names it. */
export function callApplication(name, call, timeout, signal) {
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
