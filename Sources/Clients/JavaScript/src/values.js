// Calls that use current values once: changing one, and reading all of a filter.

import { decodedValue } from "./encoding.js";
import { ConflictError, copyOf, limitBeyond, UnavailableError } from "./errors.js";
import { State } from "./state.js";
import { abortable, pause, Scope } from "./time.js";

/** What the function of `update` returns to clear the value. It is the same in each copy of the library. */
export const CLEAR = Symbol.for("tidings.clear");

// A conflict means that the node works, so these pauses are much shorter than those after a failure.
const firstConflictPause = 10;
const longestConflictPause = 1_000;

/**
 * @param {Public.UpdateOptions<any>} options
 * @returns {Promise<Public.Updated<any>>}
 */
export async function updateValue(client, retryFor, topic, change, options) {
  if (typeof change !== "function") throw new TypeError("Pass a function that returns the new value of the topic.");
  const { decode, signal, ttl, type, contentType, properties } = options;
  const deadline = Date.now() + retryFor;
  for (let conflicts = 0; ; conflicts += 1) {
    const { value, version: ifMatch } = await client.get(topic, { signal });
    const current = value && decodedValue(value, decode).data;
    const data = await abortable(change(current, value), signal);
    // Some libraries clear a value for null, and others leave it. A wrong guess would delete data, or keep it.
    if (data === null) throw new TypeError("The function returned null. Return CLEAR, or undefined to keep the value.");
    if (data === undefined || (data === CLEAR && !value)) return { changed: false, data: current };
    try {
      // The queue resends this write with its key. So a lost response is no conflict, and `change` is not called again.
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

/**
 * A state that ends when it is complete. Unlike other states, it gives up at the first failure after `retryFor`.
 * @param {Public.ValuesOptions<any>} options
 */
export async function readValues(client, retryFor, filter, options) {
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
