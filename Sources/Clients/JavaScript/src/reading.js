// Other ways to read than a handler: a loop over events, and pages of history.

import { closedType, maximumWaitingEvents } from "./core/reader.js";
import { decodeEvent } from "./encoding.js";
import { decoded, PositionGoneError, TimeoutError } from "./errors.js";
import { longestTimer, onAbort, throwIfAborted } from "./time.js";

/**
 * `describe(event, subscription)` returns what the loop gets for an event.
 * @param {Public.EventsOptions & {describe?(event: any, subscription: Public.Subscription): any}} options
 */
export async function* iterateEvents(client, registry, filters, options) {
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
    // The log keeps the rest for a slow loop. There is no cursor among the current values.
    if (waiting.length >= maximumWaitingEvents && subscription.cursor) registry.pause(subscription);
  };
  const keep = (event) => {
    waiting.push({ item: describe(event, subscription), stays: subscription.staysFor(event.topic) });
    wake();
    // A page can have more events than that. A fast loop has taken them before the timer fires.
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

/** @param {Public.HistoryOptions} options */
export async function readHistory(client, topic, options) {
  const { limit = 50, upTo, signal } = options;
  let { before } = options;
  const found = [];
  // A response can end before the limit: it has a maximum size, and the end of a topic counts as a message.
  while (found.length < limit) {
    let page;
    try {
      const parameters = { topic, limit: limit - found.length, ...(before ? { before } : { upTo }) };
      page = await client.call("GET", "v1/history", parameters, "events", signal);
    } catch (error) {
      // Retention has passed between two responses.
      if (error instanceof PositionGoneError && found.length > 0) break;
      throw error;
    }
    found.push(...decoded(() => page.events.filter(({ type }) => type !== closedType).map(decodeEvent)));
    if (!page.before) break;
    before = page.before;
  }
  return found.reverse();
}
