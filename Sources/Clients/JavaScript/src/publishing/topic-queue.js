// The messages of one topic that wait for their outcome, and what each result of a request means for them.
// It uses neither the network nor a clock: `now` is `{wall, awake}`, from `clocks()`.

import {
  ConflictError,
  copyOf,
  InvalidRequestError,
  isAboutAccess,
  limitBeyond,
  NotSentError,
  RefusedError,
  TopicClosedError,
  UnavailableError,
} from "../errors.js";

export const maxUnstoredWait = 1_000;
const longestRetry = 540_000; // A node forgets an idempotency key after ten minutes.

/** A call of `publish`. `onEnd(error, result)` is called once. */
export class QueuedMessage {
  isInRequest = false;
  /** `{since, error}`, once an attempt may have arrived without being refused. */
  uncertainty = null;
  hasNewCredentials = false;
  /** After a failure on a WebSocket, the next attempt is a request, which can reach another node and has a better error. */
  avoidsSocket = false;
  /** It halves while the node refuses whole requests, until the message that causes this is alone. */
  maxBatchSize = Infinity;

  constructor(event, now, retryFor, onEnd) {
    this.key = event.key;
    this.isStored = event.stored !== false;
    this.json = JSON.stringify(event);
    // One unit of UTF-16 is at most three bytes of UTF-8.
    this.bytes = 3 * this.json.length - 2 * this.json.replace(/[^ -~]/g, "").length;
    this.calledAt = now.wall;
    this.deadline = now.awake + retryFor;
    this.onEnd = onEnd;
  }
}

export class TopicQueue {
  /**
   * - `idle`: it has just been created, or one of the other states has just ended;
   * - `ready`: it waits for a request;
   * - `sending`: its first messages are in a request;
   * - `authorizing`: it waits for a token or a grant;
   * - `backing-off`: it waits for the next attempt;
   * - `throttled`: it waits after an unstored message has failed. A stored message ends that.
   */
  state = "idle";
  /** In the order of the calls, including those in a request. */
  messages = new Set();
  /** Attempts in a row that have failed. */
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

  /** Moves on to `state`. Only `idle` leads to another one, apart from `markSent`. */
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

  /** Takes a message out of the queue, unless the node may have it. Those behind it could then not be sent safely. */
  withdraw(message) {
    if (!message.isInRequest && !message.uncertainty) this.#drop(message);
  }

  /** Ends the messages that must not be sent any more, which happens after the device has slept. */
  removeOutdated(now) {
    for (const message of this.#waitingUnstored) if (now.wall - message.calledAt > maxUnstoredWait) this.#drop(message);
    const { first } = this;
    if (first?.uncertainty && now.wall - first.uncertainty.since > longestRetry) {
      this.#fail(first, first.uncertainty.error);
    }
  }

  /**
   * Takes the result of each of the `sent` messages: `{value}`, `{error}`, or `{}` if the node has not tried it.
   * An error of the whole request also has `isAboutRequest`.
   * Returns what must happen before the next request, as `{retryError, dropError, needsCredentials}`.
   */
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
        // Another attempt would store it after a later message. A duplicate between the two can cause this.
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

  /** An attempt has failed with `error`. Ends the stored messages whose time is up, or that a limit refuses until then. */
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

  /** An unstored message is sent at most once. */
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

  /** A message with the outcome `unknown` could still arrive, so nothing that waits behind it may be sent. */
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

export function droppedResult() {
  return { stored: false, dropped: true };
}

export function closedError({ key }) {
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

/** The node recognizes a duplicate before it finds one of these in a message, so no earlier attempt was stored. */
function provesNotStored(error) {
  return [InvalidRequestError, ConflictError, TopicClosedError].some((type) => error instanceof type);
}

function finalError({ uncertainty, key }, cause) {
  return copyOf(cause, { outcome: uncertainty ? "unknown" : "refused", key });
}
