// Publishing. Each topic has a queue, and is in at most one request at a time, so its messages are stored in the order
// of the calls. All attempts of a message have one idempotency key, so it is stored once.

import { encodeMessage, toHex } from "../encoding.js";
import {
  errorOf,
  ForbiddenError,
  InvalidRequestError,
  isAboutAccess,
  QueueFullError,
  UnavailableError,
} from "../errors.js";
import { defaultRetryFor } from "../http.js";
import { backgroundTimer, backoff, clocks, inScope, onAbort, reasonOf, Scope, throwIfAborted } from "../time.js";
import { Batch, maxBatchBytes } from "./batch.js";
import { closedError, droppedResult, maxUnstoredWait, QueuedMessage, TopicQueue } from "./topic-queue.js";

const maxQueueBytes = 32 << 20;
const messageOverhead = 512; // bytes that a queued message counts besides its JSON
const maxPublishRequests = 4;
const maxRetryRequests = 2; // so that a shard that is down leaves requests for the other topics
const slowRequest = 100; // after which the next request no longer waits for this one
const unstoredPause = 250;
const publishTimeout = 10_000; // for one attempt, plus the time of its upload
const shortestPublishTimeout = 1_000; // however short `retryFor` is
const slowestUpload = 20; // bytes a millisecond

export class Publisher {
  #context;
  #socketOf;
  #scope = new Scope(); // It ends with `close`.
  #queues = new Map(); // by topic
  #ready = new Set(); // the queues that wait for a request, in the order of their arrival
  #requests = new Set(); // as `{isRetry, isSlow}`
  #queuedBytes = 0;
  #maxBatchBytes = maxBatchBytes;
  #throttles = new Map(); // the timers by queue
  #awaitingApplication = null; // the queues that ask for credentials again after one common pause

  /** `socketOf()` returns the session of an open WebSocket, or null. */
  constructor(context, socketOf) {
    this.#context = context;
    this.#socketOf = socketOf;
  }

  get isClosed() {
    return this.#scope.hasEnded;
  }

  /**
   * Gives the message its place in the queue before it returns.
   * @param {Public.PublishOptions} options
   * @returns {Promise<Public.Published>}
   */
  publish(topic, data, options) {
    return new Promise((resolve, reject) => {
      throwIfAborted(options.signal);
      if (typeof topic !== "string") throw new TypeError("The topic must be a string, such as 'orders/42'.");
      const event = encodeMessage(topic, data, { ...options, key: options.key ?? randomKey() });
      const isRenewal = event.lease && !event.datacontenttype && !event.type && !event.close;
      if (isRenewal && !this.isClosed) this.#renewLease(event, options.signal, resolve, reject);
      else this.#enqueue(event, options.signal, resolve, reject);
    });
  }

  close() {
    for (const queue of this.#queues.values()) queue.close();
    for (const timer of this.#throttles.values()) clearTimeout(timer);
    this.#ready.clear();
    this.#scope.end();
  }

  get #retryFor() {
    return this.#context.options.retryFor ?? defaultRetryFor;
  }

  /** A renewal must wait for nothing, so it gets a queue of its own. A WebSocket can hang for longer than a lease. */
  #renewLease(event, signal, resolve, reject) {
    const publisher = new Publisher(this.#context, () => null);
    const detach = onAbort(this.#scope.signal, () => publisher.close());
    const renewal = new Promise((...settle) => publisher.#enqueue(event, signal, ...settle));
    renewal.then(resolve, reject).finally(() => {
      detach();
      publisher.close();
    });
  }

  #enqueue(event, signal, resolve, reject) {
    const message = new QueuedMessage(event, clocks(), this.#retryFor, (error, result) => {
      this.#queuedBytes -= bytes;
      clearTimeout(expiry);
      detach();
      if (error) reject(error);
      else resolve(result);
    });
    const bytes = message.bytes + messageOverhead;
    if (this.isClosed || (this.#queuedBytes > 0 && this.#queuedBytes + bytes > maxQueueBytes)) {
      if (message.isStored) reject(this.isClosed ? closedError(message) : queueFullError(message));
      else resolve(droppedResult());
      return;
    }
    this.#queuedBytes += bytes;
    const queue = this.#queues.get(event.topic) ?? new TopicQueue(event.topic);
    this.#queues.set(event.topic, queue);
    const expiry = message.isStored ? undefined : setTimeout(() => this.#withdraw(queue, message), maxUnstoredWait);
    const detach = onAbort(signal, () => {
      reject(reasonOf(signal));
      this.#withdraw(queue, message);
    });
    queue.add(message);
    if (queue.state === "idle" || (queue.state === "throttled" && message.isStored)) this.#resume(queue);
  }

  #withdraw(queue, message) {
    queue.withdraw(message);
    if (queue.state === "ready" && queue.messages.size === 0) this.#resume(queue);
  }

  // -- The states of a queue

  /** Ends what the queue has waited for. */
  #resume(queue, { hasAskedForGrant = false } = {}) {
    this.#ready.delete(queue);
    clearTimeout(this.#throttles.get(queue));
    this.#throttles.delete(queue);
    queue.enter("idle");
    if (queue.messages.size === 0) {
      this.#queues.delete(queue.topic);
    } else if (!hasAskedForGrant && this.#context.grants.missing([queue.topic], "publish").length > 0) {
      this.#authorize(queue, () => this.#context.grants.require([queue.topic], "publish"));
    } else {
      queue.enter("ready");
      this.#ready.add(queue);
      this.#startRequest();
    }
  }

  async #authorize(queue, getCredentials) {
    queue.enter("authorizing");
    try {
      await this.#attempt(getCredentials, lateCredentials);
    } catch (error) {
      queue.enter("idle");
      queue.giveUpOverdue(error, clocks());
      return this.#awaitApplication(queue);
    }
    this.#resume(queue, { hasAskedForGrant: true });
  }

  #renewCredentials(queue, refused, refusedToken) {
    const { token, grants } = this.#context;
    this.#authorize(queue, async () => {
      await token.replace(refusedToken);
      await grants.replace([queue.topic], "publish");
      for (const message of refused) message.hasNewCredentials = true;
    });
  }

  /** With a pause for each topic, an application that is down would get one call for each topic. */
  #awaitApplication(queue) {
    if (!queue.hasStoredMessages) return this.#throttle(queue, unstoredPause);
    queue.failures += 1;
    queue.enter("backing-off");
    if (this.#awaitingApplication) return this.#awaitingApplication.push(queue);
    this.#awaitingApplication = [queue];
    this.#scope.after(Math.min(backoff(queue.failures - 1), queue.first.deadline - clocks().awake), () => {
      const queues = this.#awaitingApplication;
      this.#awaitingApplication = null;
      for (const each of queues) this.#resume(each);
    });
  }

  /** Topics that have failed together wait for the same time, so that they share a request again. */
  #backOff(failed) {
    const now = clocks();
    let advised = 0;
    let latest = Infinity;
    for (const [queue, error] of failed) {
      queue.failures += 1;
      queue.enter("backing-off");
      const timeLeft = queue.first.deadline - now.awake;
      const retryAfter = error.problem?.retryAfter;
      advised = Math.max(advised, error.delay ?? 0);
      // The random part of the delay must not use up the time in which the limit has room again.
      latest = Math.min(latest, retryAfter ? (retryAfter * 1000 + timeLeft) / 2 : timeLeft);
    }
    const attempt = Math.min(...failed.map(([queue]) => queue.failures)) - 1;
    this.#scope.after(Math.min(advised || backoff(attempt), latest), () => {
      for (const [queue] of failed) this.#resume(queue);
    });
  }

  #throttle(queue, delay) {
    if (this.isClosed) return;
    queue.enter("throttled");
    // Nobody waits for the end of this pause, so it must not keep a process alive.
    this.#throttles.set(
      queue,
      backgroundTimer(delay, () => this.#resume(queue)),
    );
  }

  // -- Requests

  /** While a request is young, messages gather behind it. */
  #startRequest({ afterResponse = false } = {}) {
    const requests = [...this.#requests];
    if (requests.length >= maxPublishRequests) return;
    if (!afterResponse && !requests.every(({ isSlow }) => isSlow)) return;
    const mayRetry = requests.filter(({ isRetry }) => isRetry).length < maxRetryRequests;
    for (const queue of this.#ready) {
      const isRetry = queue.failures > 0;
      if (mayRetry || !isRetry) return void this.#runRequest({ isRetry, isSlow: false });
    }
  }

  async #runRequest(request) {
    const { token } = this.#context;
    this.#requests.add(request);
    const cancelTimer = this.#scope.after(slowRequest, () => {
      request.isSlow = true;
      this.#startRequest();
    });
    // The batch is filled after this, so it has the other calls of this tick, and no message that has become stale.
    const signedIn = await this.#attempt(() => token.get(), lateCredentials).then(
      (usedToken) => ({ usedToken, error: null }),
      (error) => ({ usedToken: "", error }),
    );
    const batch = this.#fillBatch(request);
    if (batch.size > 0) {
      const sentAt = Date.now();
      const response = signedIn.error ? { error: signedIn.error } : await this.#send(batch, signedIn.usedToken);
      if (!this.isClosed) this.#receive(batch, response, { sentAt, usedToken: signedIn.usedToken });
    }
    cancelTimer();
    this.#requests.delete(request);
    this.#startRequest({ afterResponse: true });
  }

  #fillBatch({ isRetry }) {
    const batch = new Batch(this.#maxBatchBytes);
    const now = clocks();
    for (const queue of this.#ready) {
      if (queue.failures > 0 !== isRetry) continue;
      queue.removeOutdated(now);
      if (queue.messages.size === 0) this.#resume(queue);
      else if (batch.take(queue, this.#context.grants.tokens([queue.topic], "publish")[0])) this.#ready.delete(queue);
      else break;
    }
    return batch;
  }

  /** Returns `{results}` with the node's answer to each message, or the `{error}` of the whole request. */
  async #send(batch, token) {
    const { http } = this.#context;
    const socket = batch.fitsSocket ? this.#socketOf() : null;
    const topics = [...batch.messages.keys()].map(({ topic }) => topic);
    const work = (signal) =>
      socket
        ? socket.publish(batch.events, topics, signal)
        : http.attempt((attempt) => http.publish(batch.events, token, batch.grants, attempt), signal);
    const late = () => new Error("no response in time");
    const { origin } = http;
    try {
      const results = await this.#attempt(work, late, batch.bytes / slowestUpload);
      if (results.every(({ error }) => error?.status >= 500)) http.failOver(origin);
      return { results };
    } catch (cause) {
      // Otherwise each later message would wait for the same dead connection.
      if (socket?.isOpen) socket.check();
      const error = http.explain(cause);
      if (error instanceof UnavailableError) http.failOver(origin);
      return { error };
    }
  }

  #attempt(work, late, uploadTime = 0) {
    const timeout = Math.min(publishTimeout + uploadTime, Math.max(this.#retryFor, shortestPublishTimeout));
    return inScope(work, { timeout, late, signal: this.#scope });
  }

  #receive(batch, response, { sentAt, usedToken }) {
    const { token, grants } = this.#context;
    const canRenew = token.isRenewable || grants.areUsed;
    const results = response.results?.map(resultOf) ?? this.#resultsAfter(response.error, batch);
    const now = clocks();
    const failed = [];
    let start = 0;
    for (const [queue, sent] of batch.messages) {
      const own = results.slice(start, start + sent.length);
      const next = queue.receive(sent, own, { sentAt, canRenew });
      start += sent.length;
      queue.enter("idle");
      // An unstored message gets no second attempt, but the next one can have new credentials.
      if (!sent[0].isStored && isAboutAccess(response.error ?? own[0].error)) {
        token.discard(usedToken);
        grants.discard([queue.topic]);
      }
      if (next.retryError) queue.giveUpOverdue(next.retryError, now);
      if (next.retryError && queue.hasStoredMessages) failed.push([queue, next.retryError]);
      else if (next.needsCredentials) this.#renewCredentials(queue, sent, usedToken);
      else if (next.dropError && !queue.hasStoredMessages) this.#throttle(queue, pauseAfterDrop(next.dropError));
      else this.#resume(queue);
    }
    if (failed.length > 0) this.#backOff(failed);
    // The topics that have not had their turn would have met the same trouble.
    if (response.error instanceof UnavailableError) {
      for (const queue of this.#ready) queue.giveUpOverdue(response.error, now);
    }
  }

  /** Returns the results for a request that has failed as a whole. If one message can cause that, it must fail alone. */
  #resultsAfter(error, batch) {
    const messages = [...batch.messages.values()].flat();
    const isAboutOneMessage = error instanceof InvalidRequestError && messages.length > 1;
    const isAboutOneGrant =
      error instanceof ForbiddenError &&
      batch.grants.length > 0 &&
      batch.messages.size > 1 &&
      messages.some((message) => message.hasNewCredentials || !message.isStored);
    // A message that is too large alone was too large in each earlier attempt.
    const isAboutRequest = error.problem?.status !== 413;
    if (!isAboutOneMessage && !isAboutOneGrant) return messages.map(() => ({ error, isAboutRequest }));
    if (error.problem.status === 413) this.#maxBatchBytes = Math.min(this.#maxBatchBytes, batch.bytes / 2);
    for (const message of messages) message.maxBatchSize = Math.ceil(messages.length / 2);
    return messages.map(() => ({}));
  }
}

/** Converts the node's answer to one message. */
function resultOf(answer) {
  const { error } = answer;
  if (!error) return { value: answer };
  if (error.code === "predecessor-missing" || error.status === 424) return {};
  return { error: errorOf(error.status === 409 ? { ...error, code: "topic-closed" } : error) };
}

/** The node rounds `retryAfter` up to whole seconds, although a rate of 20 a second has room again much sooner. */
function pauseAfterDrop({ problem }) {
  return Math.max(unstoredPause, ((problem?.retryAfter ?? 0) - 1) * 1000);
}

function lateCredentials() {
  const error = new UnavailableError("The function 'token' or 'grants' has not returned in time.");
  return Object.assign(error, { outcome: "refused" });
}

function queueFullError({ key }) {
  const error = new QueueFullError(
    `The message was not sent, because ${maxQueueBytes >> 20} MiB of messages are waiting. Await earlier calls of publish, and then try again.`,
  );
  return Object.assign(error, { outcome: "refused", key });
}

function randomKey() {
  // Node.js 18 and React Native have no global `crypto`. A key must be unique, but need not be secret.
  if (globalThis.crypto?.randomUUID) return crypto.randomUUID(); // It is several times faster.
  const bytes = new Uint8Array(16);
  return toHex(globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256));
}
