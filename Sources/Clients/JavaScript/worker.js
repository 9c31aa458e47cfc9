// A worker of a consumer group, for server.js. server.d.ts describes it.

import { RefusedError, TidingsError } from "./tidings.js";

// All times are milliseconds.
const DEFAULTS = { concurrency: 1, ackWait: 30_000, attempts: 10, since: "earliest", retryDelay: 1_000 };
const LONGEST_WAIT = 43_200_000; // a node's limit for `ackWait` and for a delay
const RANGES = {
  concurrency: [1, 256],
  ackWait: [1_000, LONGEST_WAIT],
  attempts: [0, 1_000],
  retryDelay: [0, LONGEST_WAIT],
};
const LONGEST_BACKOFF = 300_000; // of a job, unless the first delay is longer
const RECONNECT_DELAYS = { first: 500, longest: 15_000 };
const SILENCE = 45_000; // after which a stream counts as dead. A heartbeat comes every 25 s
const HEALTHY_STREAM = 10_000; // after which the end of a stream no longer adds to the backoff
const LEAVE_WITHIN = 5_000; // after which a worker that stops just closes its stream
const LEAVE_AGAIN = 250; // The request can arrive before the worker has joined.
const RECONNECT_WITHIN = 250; // while the worker has jobs. The group may keep them for only 2 s
const URGENT_ATTEMPTS = 16; // They cover these 2 s. After them, the worker backs off
const ACK_PATIENCE = 250; // for which acknowledgements wait for the answer to earlier ones, whose node may hang
const CANCEL_WITHIN = 1_000; // after which a handler whose signal is aborted counts as stuck
const LONGEST_TIMER = 2 ** 31 - 1; // `setTimeout` fires immediately for more
const MOST_JOBS = 256; // that a node gives to one worker
const MOST_POSITIONS = 1_024; // in one acknowledgement
const LONGEST_REASON = 500; // characters
const NOT_JOBS = ["tidings.closed", "tidings.cleared"];

/** A handler throws this for a job that can never succeed. The job moves to the dead-letter queue, with this message. */
export class DeadLetter extends Error {
  name = "DeadLetter";
}

export class GroupWorker {
  #held = new Map(); // `{job, releases, lost}` by position, for the jobs that wait or run here
  #waiting = [];
  #running = 0;
  #stuck = 0; // handlers that still run after their time limit
  #onPlace = null; // is called when one of them has ended
  #finished = []; // the positions that wait to be acknowledged
  #isAcknowledging = false;
  #name = randomID();
  #tasks = new Set(); // the handlers, and the requests with their outcomes
  #streamID = null; // from the request of a stream to its end
  #streamLimit = 0;
  #stopping = new AbortController();
  #closing = new AbortController();

  /**
   * `standIn(path, key, body, interval, duration)` repeats a request while the event loop is blocked, for at most `duration`. Without a
   * body, it ends that.
   */
  constructor(client, group, filter, handler, options, standIn) {
    if (typeof handler !== "function") throw new TypeError("The handler must be a function. It receives each job.");
    Object.assign(this, {
      client,
      group,
      filter,
      handler,
      standIn,
      onGap: options.onGap,
      timeLimit: options.timeLimit,
    });
    for (const [name, value] of Object.entries(DEFAULTS)) this[name] = options[name] ?? value;
    for (const [name, [lowest, highest]] of Object.entries(RANGES))
      if (!(this[name] >= lowest && this[name] <= highest))
        throw new RangeError(`'${name}' must be from ${lowest} to ${highest}.`);
    if (this.timeLimit !== undefined && !(this.timeLimit > 0 && this.timeLimit <= LONGEST_TIMER))
      throw new RangeError(`'timeLimit' must be from 1 to ${LONGEST_TIMER} milliseconds.`);
  }

  async run() {
    let failure;
    const extensions = setInterval(() => this.#extendAll(), this.ackWait / 3);
    const receiving = this.#receive().catch((error) => (failure = { error }));
    await pause(Infinity, this.#stopping.signal, receiving);
    this.stop();
    await this.#leave(receiving);
    this.#releaseWaiting();
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    clearInterval(extensions);
    this.#postpone();
    if (failure) throw failure.error;
  }

  stop() {
    this.#stopping.abort();
  }

  #track(task) {
    this.#tasks.add(task);
    return task.then(() => this.#tasks.delete(task));
  }

  // -- The stream

  get #places() {
    return this.concurrency - this.#stuck;
  }

  async #receive() {
    const { signal } = this.#stopping;
    for (let failures = 0; !signal.aborted; failures += 1) {
      if (this.#places === 0) {
        await pause(Infinity, signal, new Promise((resolve) => (this.#onPlace = resolve)));
        continue;
      }
      const began = Date.now();
      let hasJoined = false;
      let advisedDelay;
      try {
        const body = await this.#join();
        hasJoined = true;
        this.#adjustLimit();
        await this.#read(body);
      } catch (cause) {
        const error = this.client.http.explain(cause);
        if (error instanceof RefusedError) throw error;
        if (!signal.aborted) this.client.warn(error);
        advisedDelay = error.delay;
      }
      this.#streamID = null;
      this.#releaseWaiting();
      // This keeps the jobs if joining takes long.
      if (hasJoined) this.#extendAll();
      if (Date.now() - began > HEALTHY_STREAM) failures = 0;
      const { first, longest } = RECONNECT_DELAYS;
      const isUrgent =
        (this.#held.size > 0 && failures < URGENT_ATTEMPTS) || (hasJoined && this.#streamLimit !== this.#places);
      const backoff = isUrgent ? RECONNECT_WITHIN : Math.min(longest, first * 2 ** failures);
      await pause(advisedDelay ?? Math.random() * backoff, signal);
    }
  }

  async #join() {
    const { http } = this.client;
    this.#streamID = randomID();
    this.#streamLimit = this.#places;
    const json = {
      ...{ group: this.group, topic: this.filter, worker: this.#streamID, since: this.since, format: "json" },
      ...{ limit: this.#streamLimit, ackWait: Math.ceil(this.ackWait / 1000), attempts: this.attempts },
      holding: this.#ownJobs().map(({ position, attempt, topic }) => `${position}:${attempt}:${topic}`),
    };
    const request = { method: "POST", path: "v1/events", json, accept: "text/event-stream" };
    return http.retry(
      async (signal) => http.streamOf(await http.send({ ...request, signal })),
      this.#closing.signal,
      0,
    );
  }

  async #read(body) {
    const reader = body.getReader();
    const decoder = new TextDecoder();
    // If the body has already failed, `read` reports that.
    const close = () => reader.cancel().catch(() => {});
    let watchdog;
    this.#closing.signal.addEventListener("abort", close);
    try {
      for (let rest = ""; !this.#closing.signal.aborted; clearTimeout(watchdog)) {
        watchdog = setTimeout(close, SILENCE);
        const { done, value } = await reader.read();
        if (done) return;
        const events = (rest + decoder.decode(value, { stream: true })).split("\n\n");
        rest = events.pop();
        for (const text of events) this.#handle(text);
        if (events.length > 0) this.#postpone();
      }
    } finally {
      clearTimeout(watchdog);
      this.#closing.signal.removeEventListener("abort", close);
      close();
    }
  }

  #handle(text) {
    const lines = text.split("\n");
    const data = lines.find((line) => line.startsWith("data:"));
    if (!data) return;
    const event = JSON.parse(data.slice("data:".length));
    if (lines.includes("event: tidings.gap")) return this.#reportGap(event);
    if (lines.includes("event: tidings.lost")) return this.#lose(event.jobs);
    if (event.attempt === undefined) return;
    const job = this.client.decode(event);
    if (NOT_JOBS.includes(job.type)) return this.#acknowledge(job);
    const held = { job, releases: event.releases };
    // The group can give this worker a job that it has already.
    const earlier = this.#held.get(job.position);
    if (earlier) return void Object.assign(earlier, held);
    this.#held.set(job.position, held);
    this.#waiting.push(held);
    this.#startHandlers();
  }

  #reportGap(gap) {
    if (this.onGap) return queueMicrotask(() => this.onGap(gap));
    this.#warn(`The group '${this.group}' has missed jobs (${gap.reason}).`);
  }

  /** Ends a stream whose limit is no longer the number of places. The next stream takes over the jobs. */
  async #adjustLimit() {
    if (this.#streamID && this.#streamLimit !== this.#places) await this.#send("leave", { worker: this.#streamID });
  }

  /** Asks the node to end the stream. If the worker closed it, the jobs that are on their way would lose an attempt. */
  async #leave(receiving) {
    const { signal } = this.#closing;
    const deadline = setTimeout(() => this.#closing.abort(), LEAVE_WITHIN);
    try {
      while (this.#streamID) {
        await this.#post("leave", { worker: this.#streamID }, signal);
        await pause(LEAVE_AGAIN, signal, receiving);
      }
    } catch (cause) {
      if (this.#streamID)
        this.#warn(`The worker closes its stream, because it could not leave '${this.group}'.`, cause);
    }
    clearTimeout(deadline);
    this.#closing.abort();
    await receiving;
  }

  // -- The jobs

  #startHandlers() {
    while (this.#waiting.length > 0 && this.#running < this.#places && !this.#stopping.signal.aborted) {
      const held = this.#waiting.shift();
      if (held.lost === held.job) this.#drop(held);
      else this.#track(this.#do(held));
    }
  }

  async #do(held) {
    this.#running += 1;
    // A handler that blocks must start only when all jobs that have arrived with its own are being extended.
    const control = new AbortController();
    const ended = Promise.resolve(held.job)
      .then((job) => this.handler.call(undefined, job, { signal: control.signal }))
      .then(
        () => null,
        (error) => ({ error }),
      );
    const failure = await (this.timeLimit ? this.#limit(ended, control) : ended);
    const job = this.#drop(held);
    this.#running -= 1;
    this.#startHandlers();
    if (!failure) return this.#acknowledge(job);
    const { error } = failure;
    // A node refuses JSON with half of a surrogate pair.
    const reason = String(error instanceof DeadLetter ? error.message : error)
      .slice(0, LONGEST_REASON)
      .replace(/\p{Cs}/gu, "?");
    if (error instanceof DeadLetter) return this.#tell("fail", job, { topic: job.topic, reason });
    this.#warn(`Attempt ${job.attempt} at the job ${job.position} has failed: ${reason}`, error);
    const delay = Math.min(
      this.retryDelay * 2 ** Math.min(job.attempt - 1, 64),
      Math.max(this.retryDelay, LONGEST_BACKOFF),
    );
    // The random part keeps jobs that fail together from returning together.
    return this.#tell("retry", job, { delay: Math.min(delay * (1 + Math.random() / 4), LONGEST_WAIT) / 1000, reason });
  }

  /** Resolves like `ended`, or with a failure after the time limit. */
  async #limit(ended, control) {
    let hasEnded = false;
    const end = ended.then(() => (hasEnded = true));
    await pause(this.timeLimit, undefined, end);
    if (hasEnded) return ended;
    const error = new DOMException(`The job has exceeded its time limit of ${this.timeLimit} ms.`, "TimeoutError");
    control.abort(error);
    await pause(CANCEL_WITHIN, undefined, end);
    if (!hasEnded) {
      this.#warn(`A handler of the group '${this.group}' still runs after its time limit, and keeps its place.`);
      end.then(() => this.#countStuck(-1));
      // The group must know that the place is gone before it hears that the job has failed.
      await this.#countStuck(1);
    }
    return { error };
  }

  #countStuck(change) {
    this.#stuck += change;
    this.#onPlace?.();
    this.#startHandlers();
    return this.#adjustLimit();
  }

  #drop({ job }) {
    this.#held.delete(job.position);
    return job;
  }

  /** Call it when the stream has ended. Before that, the jobs would come back on it. */
  #releaseWaiting() {
    for (const held of this.#waiting.splice(0))
      this.#track(this.#tell("release", this.#drop(held), { releases: held.releases }));
  }

  #ownJobs() {
    return [...this.#held.values()].flatMap(({ job, lost }) => (lost === job ? [] : [job])).slice(0, MOST_JOBS);
  }

  #lose(jobs) {
    for (const { position, attempt } of jobs) {
      const held = this.#held.get(position);
      if (held?.job.attempt === attempt) held.lost = held.job;
    }
  }

  // -- The requests

  /** The body of an extension, unless there are no jobs. */
  #extension() {
    const jobs = this.#ownJobs().map(({ position, attempt }) => ({ position, attempt }));
    return jobs.length > 0 ? { jobs, ackWait: Math.ceil(this.ackWait / 1000) } : undefined;
  }

  /** No extension waits for an earlier one, whose node may hang. */
  async #extendAll() {
    this.#postpone();
    const body = this.#extension();
    if (body) await this.#send("extend", body, this.ackWait, (response) => this.#lose(response.json.lost));
  }

  #postpone() {
    this.standIn(this.#path("extend"), this.#name, this.#extension(), this.ackWait / 2, this.timeLimit);
  }

  #acknowledge({ position }) {
    this.#finished.push(position);
    if (!this.#isAcknowledging) this.#track(this.#sendAcknowledgements());
  }

  /** The first request leaves in this turn of the event loop. Jobs that finish before its answer share the next one. */
  async #sendAcknowledgements() {
    this.#isAcknowledging = true;
    await null;
    while (this.#finished.length > 0) {
      const request = this.#track(this.#send("ack", { positions: this.#finished.splice(0, MOST_POSITIONS) }));
      await pause(ACK_PATIENCE, undefined, request);
    }
    this.#isAcknowledging = false;
  }

  #tell(action, { position, attempt }, members = {}) {
    return this.#send(action, { position, attempt, ...members });
  }

  /** After a failure, the jobs come back by themselves. */
  async #send(action, json, retryFor, read) {
    try {
      await this.#post(action, json, undefined, retryFor, read);
    } catch (error) {
      if (error instanceof RefusedError && [404, 409].includes(error.problem.status)) return;
      this.#warn(
        `The request '${action}' in '${this.group}' has failed, so jobs may run again: ${error.message}`,
        error,
      );
    }
  }

  #post(action, json, signal, retryFor, read = () => {}) {
    const { http } = this.client;
    const request = { method: "POST", path: this.#path(action), json };
    return http.retry(
      async (attempt) => read(await http.send({ ...request, signal: attempt }, { mayBeMissing: true })),
      signal,
      retryFor,
    );
  }

  #path(action) {
    return `v1/groups/${encodeURIComponent(this.group)}/${action}?topic=${encodeURIComponent(this.filter)}`;
  }

  #warn(message, cause) {
    this.client.warn(Object.assign(new TidingsError(message, { cause }), { topics: [this.filter] }));
  }
}

function randomID() {
  return Array.from({ length: 3 }, () => Math.random().toString(36).slice(2)).join("");
}

/** Waits until the time has passed, `signal` is aborted, or `other` has resolved. */
function pause(delay, signal, other) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = Number.isFinite(delay) ? setTimeout(end, delay) : undefined;
    signal?.addEventListener("abort", end);
    other?.then(end);
    if (signal?.aborted) end();
  });
}
