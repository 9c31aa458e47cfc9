// Where a reconnect is decided: when, and over which transport.

import { filtersOf } from "../core/filters.js";
import { callHandler, RefusedError, UnavailableError } from "../errors.js";
import { probeTimeout } from "../http.js";
import { watchDevice } from "../platform.js";
import { abortable, backoff, onAbort, Scope } from "../time.js";
import { firstAnswerTimeout } from "../transports/watchdog.js";
import { transports } from "../transports.js";
import { examineRefusal } from "./refusals.js";
import { RequestSession } from "./request-session.js";
import { SocketSession } from "./socket-session.js";

// On a fallback transport, the client tries a better one again after this time, which doubles.
const firstFallbackTime = 60_000;
const longestFallbackTime = 600_000;

/** Keeps one session open while the registry has interests, and tells the application how that goes. */
export class Connection {
  /** @type {Public.Status} */
  status = { state: "closed" };
  #context;
  #transports;
  #isRunning = false;
  #isUpdatePlanned = false;
  #isAway = false; // The page is in the back/forward cache.
  #failures = 0; // attempts in a row that have not opened
  #fallback = { index: 0, until: 0, duration: firstFallbackTime };
  #session = null;
  #step = null; // the scope of what the loop does now: a session, an examination or a pause
  #skipsPause = false;

  /** `context` has what all parts of a client share: `{options, http, token, grants, registry}`. */
  constructor(context) {
    this.#context = context;
    const names = context.options.transports ?? Object.keys(transports);
    const unknown = names.find((name) => !(name in transports));
    if (unknown !== undefined || names.length === 0) {
      throw new TypeError(`The option 'transports' must list some of ${Object.keys(transports).join(", ")}.`);
    }
    const usable = names.filter((name) => !transports[name].lack(context.options));
    // A client without a usable transport can still publish. If it subscribes, its status says what is missing.
    this.#transports = usable.length > 0 ? usable : names;
  }

  /** The session, if it has an open WebSocket. */
  get socket() {
    return this.#session instanceof SocketSession && this.#session.isOpen ? this.#session : null;
  }

  /** The subscriptions or rooms have changed. Changes in one task are handled together. */
  update() {
    if (this.#isUpdatePlanned) return;
    this.#isUpdatePlanned = true;
    queueMicrotask(() => {
      this.#isUpdatePlanned = false;
      if (!this.#isRunning) {
        if (this.#isNeeded) this.#run();
      } else if (this.#session && !this.#session.scope.hasEnded && !this.#context.registry.isEmpty) {
        this.#session.update();
      } else {
        this.reconnect();
      }
    });
  }

  /** Ends what the loop does now. It continues at once, if there is anything to connect for. */
  reconnect() {
    this.#skipsPause = true;
    this.#step?.end();
  }

  /** There is evidence that the path to the node has changed. A connection that has died of it would not say so. */
  check() {
    this.#context.http.doubtPath();
    if (!this.#isRunning || this.#isAway) return;
    this.#failures = 0;
    const session = this.#session;
    if (session?.isOpen) session.check();
    else if (session) session.scope.afterTimeout(probeTimeout, () => session.isOpen || this.reconnect());
    // Many devices can get their network back at the same moment.
    else this.#step?.after(backoff(0), () => this.reconnect());
  }

  setStatus(changes) {
    this.status = { ...this.status, ...changes };
    callHandler(this.#context.options.onStatus, this.status);
  }

  get #isNeeded() {
    return this.#context.registry.interests.length > 0;
  }

  async #run() {
    const { registry } = this.#context;
    const running = new Scope();
    this.#isRunning = true;
    this.#isAway = false;
    watchDevice(running.signal, { onDoubt: () => this.check(), onAway: (isAway) => this.#setAway(isAway) });
    while (this.#isNeeded) {
      if (this.#context.grants.areUsed) await this.#loadGrants();
      if (!this.#isNeeded) break;
      this.#skipsPause = false;
      let { session, error } = await this.#connect();
      if (error instanceof RefusedError && !this.#skipsPause) {
        error = await examineRefusal(this.#context, session, error, this.#beginStep().signal);
        this.#skipsPause ||= !error;
      }
      if (this.#skipsPause || !this.#isNeeded) continue;
      if (error?.withoutGrant && registry.setAside(error.withoutGrant)) continue;
      this.#failures = session.hasOpened ? 0 : this.#failures + 1;
      // Others see a member leave that is away for 10 s, so its delays grow more slowly.
      const attempt = registry.isPresent ? this.#failures / 4 : this.#failures;
      await this.#pause(session.reconnectAfter ?? error?.delay ?? backoff(attempt), error);
    }
    running.end();
    this.#isRunning = false;
    this.setStatus({ state: "closed", transport: undefined, retryIn: undefined });
  }

  /** A grant that cannot be renewed may still be valid. The application is told of the failure in any case. */
  #loadGrants() {
    const { grants, registry } = this.#context;
    return grants.load(grants.missing(filtersOf(registry.interests))).catch(() => {});
  }

  /** Runs a session over the first transport that works, until it ends. Returns it, and why it has ended. */
  async #connect() {
    const { options, http, token } = this.#context;
    const began = Date.now();
    const first = began < this.#fallback.until ? this.#fallback.index : 0;
    let session;
    let error;
    for (const [index, name] of this.#transports.entries()) {
      // After one better transport has hung, the one that has worked follows. A longer absence would end the presence.
      const isLate = index < this.#fallback.index && Date.now() - began >= firstAnswerTimeout / 2;
      if (index < first || isLate) continue;
      const transport = transports[name];
      const scope = this.#beginStep();
      session = new (transport.Socket ? SocketSession : RequestSession)(this.#context, transport, scope, {
        onOpen: (facts) => this.#opened(index, scope, facts),
        onWait: (error) => this.setStatus({ error }),
        reconnect: () => this.reconnect(),
      });
      this.#session = session;
      this.setStatus({ state: "connecting", transport: name, retryIn: undefined, error });
      let isTransportToBlame = false;
      try {
        const lack = transport.lack(options);
        if (lack) throw new UnavailableError(`This platform has no ${lack}.`);
        const currentToken = await abortable(token.get(), scope.signal);
        isTransportToBlame = true;
        error = undefined;
        await session.run(currentToken);
      } catch (cause) {
        error = http.explain(cause);
      }
      scope.end();
      if (session.hasOpened || this.#skipsPause || error instanceof RefusedError || !isTransportToBlame) break;
    }
    return { session, error };
  }

  #opened(index, scope, facts) {
    this.#context.http.hasReachedNode = true;
    if (index === 0) {
      this.#fallback = { index, until: 0, duration: firstFallbackTime };
    } else {
      // The better transport was blocked, or the node was just starting.
      const { duration } = this.#fallback;
      this.#fallback = { index, until: Date.now() + duration, duration: Math.min(longestFallbackTime, duration * 2) };
      scope.after(duration, () => this.reconnect());
    }
    this.setStatus({ state: "connected", transport: this.#transports[index], error: undefined, ...facts });
  }

  #pause(delay, error) {
    const scope = this.#beginStep();
    if (!this.#isAway) scope.after(delay, () => scope.end());
    this.setStatus({ state: "waiting", transport: undefined, retryIn: Math.round(delay), error });
    return new Promise((resolve) => onAbort(scope.signal, resolve));
  }

  #beginStep() {
    this.#step?.end();
    this.#session = null;
    this.#step = new Scope();
    return this.#step;
  }

  /** A page that the user has left receives no messages, and is not present. */
  #setAway(isAway) {
    this.#isAway = isAway;
    if (isAway) this.#session?.scope.end(new UnavailableError("The user has left the page."));
    else this.reconnect();
  }
}
