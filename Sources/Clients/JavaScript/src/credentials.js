// The token and the grants, which the application provides.

import { hasWildcard, matches } from "./core/filters.js";
import { claimsOf } from "./encoding.js";
import { copyOf } from "./errors.js";
import { credentialsTimeout, grantsSource, tokenSource } from "./routes.js";
import { backoff, callApplication, onAbort, Scope } from "./time.js";

export const tokenRenewalMargin = 30_000; // before its expiry
const maximumTopicsPerCall = 500; // web frameworks accept bodies of about 100 kB
const callsAfterFailure = 8; // over which the topics of failed calls are spread
const longestGrantSeconds = 86_400; // that a node accepts
const maximumUnusedGrants = 1_000; // for topics that the client has only read or published to

/** The client's token, which is empty if it has none. Requests that need a new token at the same time share one. */
export class Token {
  current = "";
  #source;
  #listener;
  #renewAt = 0;
  #pending = null;
  #allowed = {}; // its claim `tidings`

  /** `source` is a token, a function or a route. `listener` has `onChange()` and `onFailure(error)`. */
  constructor(source, listener) {
    this.#source = tokenSource(source);
    this.#listener = listener;
  }

  get isRenewable() {
    return typeof this.#source === "function";
  }

  async get() {
    if (!this.#pending && Date.now() < this.#renewAt) return this.current;
    // While the application does not answer, the old token may still be valid.
    return this.renew().catch((error) => this.current || Promise.reject(error));
  }

  async renew() {
    this.#pending ??= this.#load().finally(() => {
      this.#pending = null;
    });
    return this.#pending.catch((error) => Promise.reject(copyOf(error, { outcome: "refused" })));
  }

  /** Returns a newer token than the refused one. Another request may have fetched it already. */
  replace(refused) {
    return this.current === refused ? this.renew() : this.current;
  }

  /** Asks for a token that is newer than a refusal, and returns whether the application has answered. */
  async renewAfterRefusal() {
    try {
      // A token that is already on its way may be older than the permission.
      await this.get();
      await this.renew();
      return true;
    } catch {
      return false;
    }
  }

  /** The node has refused this token, so the next request asks for a new one. */
  discard(refused) {
    if (this.current === refused) this.#renewAt = 0;
  }

  /** Whether the token itself lets its user "subscribe" or "publish". Only the node knows what its rules allow. */
  allows(action, topic) {
    const lists = [this.#allowed[action], action === "publish" && this.#allowed.manage].filter(Array.isArray);
    return lists.flat().some((filter) => matches(String(filter), topic));
  }

  async #load() {
    const source = this.#source;
    try {
      const token = this.isRenewable ? await callApplication("token", () => source(), credentialsTimeout) : source;
      this.current = String(token ?? "").trim();
    } catch (error) {
      this.#listener.onFailure(error);
      throw error;
    }
    const { exp, tidings } = claimsOf(this.current);
    this.#allowed = tidings ?? {};
    const left = exp * 1000 - Date.now();
    // If the expiry is unknown or this clock is wrong, the node's refusal causes the renewal.
    this.#renewAt = left > 0 ? Date.now() + Math.max(left / 2, left - tokenRenewalMargin) : Infinity;
    this.#listener.onChange();
    return this.current;
  }
}

/** The grants for single topics. An `action` is "subscribe" or "publish". */
export class Grants {
  #source;
  #token;
  #listener;
  #known = new Map(); // by topic, `{token, staleAt, dueAt, hasFailed}`; the token is empty if there is no grant
  #loading = new Map(); // promises by topic
  #gathering = null; // the topics that are requested in this tick, and a promise of their calls by topic
  #retryPause = null; // after which all that wait for grants ask again, together
  #capacity = maximumUnusedGrants;

  /** `listener` has `topicsInUse()`, `onFailure(error)` for each call, and `onWait(error)` for those that it delays. */
  constructor(source, token, listener) {
    this.#source = grantsSource(source);
    this.#token = token;
    this.#listener = listener;
  }

  get areUsed() {
    return Boolean(this.#source);
  }

  tokens(topics, action) {
    return this.#needing([...new Set(topics)], action)
      .map((topic) => this.#known.get(topic)?.token)
      .filter(Boolean);
  }

  /** Returns when the first of these grants must be renewed. */
  dueAt(topics) {
    const times = this.#needing(topics).map((topic) => this.#known.get(topic)?.dueAt ?? Infinity);
    return times.reduce((first, time) => Math.min(first, time), Infinity);
  }

  /** Returns the topics about which the application must be asked. */
  missing(filters, action) {
    return this.#needing(filters, action).filter((topic) => !(Date.now() < this.#known.get(topic)?.dueAt));
  }

  /** Like `missing`, with the grants that are due a little later. */
  stale(filters) {
    return this.#needing(filters).filter((topic) => !(Date.now() < this.#known.get(topic)?.staleAt));
  }

  /**
   * Asks about these topics. Those that are requested together, such as the rooms of a sidebar, share one call.
   */
  async load(topics, action) {
    if (topics.length === 0) return;
    await this.#token.get();
    const calls = this.#needing(topics, action).map((topic) => this.#loading.get(topic) ?? this.#enqueue(topic));
    const failure = (await Promise.all(calls.map((call) => call.catch((error) => error)))).find(Boolean);
    if (failure) throw copyOf(failure, { outcome: "refused" });
  }

  /** Asks about the topics that are missing. As with the token, old grants may be valid while the application is down. */
  async require(topics, action) {
    const missing = this.missing(topics, action);
    try {
      await this.load(missing, action);
    } catch (error) {
      if (!missing.every((topic) => this.tokens([topic], action).length > 0)) throw error;
    }
  }

  /** Asks until the application has answered, or `signal` is aborted. */
  async obtain(filters, signal) {
    for (let attempt = 0; !signal.aborted; attempt += 1) {
      try {
        return await this.load(this.missing(filters));
      } catch (error) {
        this.#listener.onWait(error);
        await this.#awaitRetry(backoff(attempt), signal);
      }
    }
  }

  /** The common pause ends when its last waiter has left, or its timer would keep a process alive. */
  async #awaitRetry(delay, signal) {
    if (!this.#retryPause || this.#retryPause.scope.hasEnded) {
      const scope = new Scope();
      scope.after(delay, () => scope.end());
      this.#retryPause = { scope, waiters: 0 };
    }
    const common = this.#retryPause;
    common.waiters += 1;
    const own = new Scope(signal);
    const detach = onAbort(common.scope.signal, () => own.end());
    await new Promise((resolve) => onAbort(own.signal, resolve));
    detach();
    common.waiters -= 1;
    if (common.waiters === 0) common.scope.end();
  }

  /** Asks again after a refusal, and returns whether a grant has changed. */
  async replace(filters, action) {
    const before = this.tokens(filters, action).join();
    await this.load(this.#needing(filters, action), action);
    return this.tokens(filters, action).join() !== before;
  }

  /** The node has refused these grants, so the next request asks for new ones. */
  discard(topics) {
    for (const topic of topics) Object.assign(this.#known.get(topic) ?? {}, { staleAt: 0, dueAt: 0 });
  }

  /** A filter with wildcards has no grant, and a topic that the user's token allows needs none. */
  #needing(filters, action = "subscribe") {
    return this.areUsed ? filters.filter((filter) => !hasWildcard(filter) && !this.#token.allows(action, filter)) : [];
  }

  #enqueue(topic) {
    if (!this.#gathering) {
      const topics = [];
      const calls = Promise.resolve().then(() => {
        this.#gathering = null;
        return this.#startCalls(topics);
      });
      this.#gathering = { topics, calls };
    }
    this.#gathering.topics.push(topic);
    const loaded = this.#gathering.calls.then((calls) => calls.get(topic)).finally(() => this.#loading.delete(topic));
    this.#loading.set(topic, loaded);
    return loaded;
  }

  /** One topic can make the application fail or hang. In ever new company, the other topics soon get their grants. */
  #startCalls(topics) {
    const hasFailed = (topic) => this.#known.get(topic)?.hasFailed;
    const groups = Array.from({ length: callsAfterFailure }, () => []);
    shuffled(topics.filter(hasFailed)).forEach((topic, index) => groups[index % callsAfterFailure].push(topic));
    const calls = new Map();
    for (const group of [topics.filter((topic) => !hasFailed(topic)), ...groups]) {
      let call = null;
      for (let start = 0; start < group.length; start += maximumTopicsPerCall) {
        const part = group.slice(start, start + maximumTopicsPerCall);
        // A call that follows a full one waits for it and fails with it. Otherwise an application that is down would get
        // them all.
        call = call ? call.then(() => this.#ask(part)) : this.#ask(part);
        for (const topic of part) calls.set(topic, call);
      }
    }
    return calls;
  }

  async #ask(topics) {
    const source = this.#source;
    try {
      const call = async () => grantsIn((await source([...topics])) ?? {}, topics);
      const tokens = await callApplication("grants", call, credentialsTimeout);
      this.#forgetUnused();
      topics.forEach((topic, index) => this.#keep(topic, tokens[index]));
    } catch (error) {
      this.#forgetUnused();
      for (const topic of topics) this.#known.set(topic, { ...this.#known.get(topic), hasFailed: true });
      this.#listener.onFailure(copyOf(error, { topics }));
      throw error;
    }
  }

  #keep(topic, token) {
    // The clock of this device may be wrong, so only the length of the grant's life counts.
    const { iat, exp } = claimsOf(token);
    const life = token ? 1000 * Math.max(1, Math.min(longestGrantSeconds, exp - iat || longestGrantSeconds)) : Infinity;
    this.#known.set(topic, { token, staleAt: Date.now() + life * 0.5, dueAt: Date.now() + life * 0.75 });
  }

  #forgetUnused() {
    if (this.#known.size < this.#capacity) return;
    const used = new Set(this.#listener.topicsInUse());
    const unused = [...this.#known.keys()].filter((topic) => !used.has(topic));
    // The newest ones may be for requests that are about to be sent.
    for (const topic of unused.slice(0, -maximumUnusedGrants / 2)) this.#known.delete(topic);
    this.#capacity = this.#known.size + maximumUnusedGrants / 2;
  }
}

function shuffled(list) {
  const ranked = list.map((item) => ({ item, rank: Math.random() }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ item }) => item);
}

/** Returns the grant of each topic in an answer of the application, or an empty text. */
function grantsIn(answer, topics) {
  const byTopic = new Map(Object.entries(answer));
  const tokens = topics.map((topic) => String(byTopic.get(topic) || "").trim());
  const isObject = Object.prototype.toString.call(answer) === "[object Object]";
  if (isObject && tokens.every((token) => /^[\w.-]*$/.test(token))) return tokens;
  throw new TypeError('it must return an object such as {"rooms/7": GRANT}, or null');
}
