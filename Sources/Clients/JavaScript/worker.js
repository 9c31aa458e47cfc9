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
const LONGEST_REASON = 500; // characters
const NOT_JOBS = ["tidings.closed", "tidings.cleared"];

/** A handler throws this for a job that can never succeed. The job moves to the dead-letter queue, with this message. */
export class DeadLetter extends Error {
  name = "DeadLetter";
}

export class GroupWorker {
  #held = new Map(); // `{job, timer, lost}` by position, for the jobs that wait or run here
  #waiting = [];
  #running = 0;
  #tasks = new Set(); // the handlers, and the requests with their outcomes
  #streamID = null; // from the request of a stream to its end
  #stopping = new AbortController();
  #closing = new AbortController();

  /** `standIn(path, key, body, interval)` repeats a request while the event loop is blocked. Without a body, it ends that. */
  constructor(client, group, filter, handler, options, standIn) {
    if (typeof handler !== "function") throw new TypeError("The handler must be a function. It receives each job.");
    Object.assign(this, { client, group, filter, handler, standIn, onGap: options.onGap });
    for (const [name, value] of Object.entries(DEFAULTS)) this[name] = options[name] ?? value;
    for (const [name, [lowest, highest]] of Object.entries(RANGES))
      if (!(this[name] >= lowest && this[name] <= highest))
        throw new RangeError(`'${name}' must be from ${lowest} to ${highest}.`);
  }

  async run() {
    let failure;
    const receiving = this.#receive().catch((error) => (failure = { error }));
    await pause(Infinity, this.#stopping.signal, receiving);
    this.stop();
    await this.#leave(receiving);
    // Before the stream has ended, these jobs would come back on it.
    for (const held of this.#waiting.splice(0)) this.#track(this.#tell("release", this.#drop(held)));
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    if (failure) throw failure.error;
  }

  stop() {
    this.#stopping.abort();
  }

  #track(task) {
    this.#tasks.add(task);
    task.then(() => this.#tasks.delete(task));
  }

  // -- The stream

  async #receive() {
    const { signal } = this.#stopping;
    for (let failures = 0; !signal.aborted; failures += 1) {
      const began = Date.now();
      let advisedDelay;
      try {
        await this.#read(await this.#join());
      } catch (cause) {
        const error = this.client.http.explain(cause);
        if (error instanceof RefusedError) throw error;
        if (!signal.aborted) this.client.warn(error);
        advisedDelay = error.delay;
      }
      this.#streamID = null;
      // The group keeps the jobs of a broken stream only for a moment.
      await pause(this.ackWait / 3, signal, Promise.all([...this.#held.values()].map((held) => this.#extend(held))));
      if (Date.now() - began > HEALTHY_STREAM) failures = 0;
      const { first, longest } = RECONNECT_DELAYS;
      await pause(advisedDelay ?? Math.random() * Math.min(longest, first * 2 ** failures), signal);
    }
  }

  async #join() {
    const { http } = this.client;
    this.#streamID = Array.from({ length: 3 }, () => Math.random().toString(36).slice(2)).join("");
    const json = {
      ...{ group: this.group, topic: this.filter, worker: this.#streamID, since: this.since, format: "json" },
      ...{ limit: this.concurrency, ackWait: Math.ceil(this.ackWait / 1000), attempts: this.attempts },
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
    if (event.attempt === undefined) return;
    const job = this.client.decode(event);
    if (NOT_JOBS.includes(job.type)) return this.#track(this.#tell("ack", job));
    // The group can give this worker a job that it has already.
    const held = this.#held.get(job.position) ?? {};
    held.job = job;
    this.#postpone(job);
    if (held.timer) return;
    held.timer = setInterval(() => this.#extend(held), this.ackWait / 3);
    this.#held.set(job.position, held);
    this.#waiting.push(held);
    this.#startHandlers();
  }

  #reportGap(gap) {
    if (this.onGap) return queueMicrotask(() => this.onGap(gap));
    this.#warn(`The group '${this.group}' has missed jobs (${gap.reason}).`);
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
    while (this.#waiting.length > 0 && this.#running < this.concurrency && !this.#stopping.signal.aborted) {
      const held = this.#waiting.shift();
      if (held.lost === held.job) this.#drop(held);
      else this.#track(this.#do(held));
    }
  }

  async #do(held) {
    this.#running += 1;
    // A handler that blocks must start only when all jobs that have arrived with its own are being extended.
    const failure = await Promise.resolve(held.job)
      .then(this.handler)
      .then(
        () => null,
        (error) => ({ error }),
      );
    const job = this.#drop(held);
    this.#running -= 1;
    this.#startHandlers();
    if (!failure) return this.#tell("ack", job);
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

  #drop({ job, timer }) {
    clearInterval(timer);
    this.standIn(this.#path("extend"), job.position);
    this.#held.delete(job.position);
    return job;
  }

  /** No extension waits for an earlier one, whose node may hang. */
  async #extend(held) {
    const { job } = held;
    if (held.lost === job) return;
    this.#postpone(job);
    if (!(await this.#tell("extend", job, { ackWait: Math.ceil(this.ackWait / 1000) }, this.ackWait))) held.lost = job;
  }

  #postpone({ position, attempt }) {
    const body = { position, attempt, ackWait: Math.ceil(this.ackWait / 1000) };
    this.standIn(this.#path("extend"), position, body, this.ackWait / 2);
  }

  /** Resolves with false if the job is no longer this worker's. After any other failure, the job comes back by itself. */
  async #tell(action, { position, attempt }, members = {}, retryFor = undefined) {
    const names = action === "ack" ? { positions: [position] } : { position, attempt };
    try {
      await this.#post(action, { ...names, ...members }, undefined, retryFor);
    } catch (error) {
      if (error instanceof RefusedError && [404, 409].includes(error.problem.status)) return false;
      this.#warn(
        `The request '${action}' for the job ${position} has failed, so the job may run again: ${error.message}`,
        error,
      );
    }
    return true;
  }

  #post(action, json, signal, retryFor) {
    const { http } = this.client;
    const request = { method: "POST", path: this.#path(action), json };
    return http.retry(
      (attempt) => http.send({ ...request, signal: attempt }, { mayBeMissing: true }),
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

/** Waits until the time has passed, `signal` is aborted, or `other` has resolved. */
function pause(delay, signal, other) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = Number.isFinite(delay) ? setTimeout(end, delay) : undefined;
    signal.addEventListener("abort", end);
    other?.then(end);
    if (signal.aborted) end();
  });
}
