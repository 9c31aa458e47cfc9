// Where a reconnect is decided: when, and over which transport.

import { filtersOf } from "../core/filters.js";
import {
  AddressError,
  AuthenticationError,
  callHandler,
  isAboutAccess,
  RefusedError,
  UnavailableError,
} from "../errors.js";
import { probeTimeout } from "../http.js";
import { watchDevice } from "../platform.js";
import { maxGrantWait } from "../registry.js";
import { Room } from "../room.js";
import { abortable, backoff, onAbort, Scope } from "../time.js";
import { firstAnswerTimeout } from "../transports/watchdog.js";
import { transports } from "../transports.js";
import { RequestSession } from "./request-session.js";
import { SocketSession } from "./socket-session.js";

// On a fallback transport, the client tries a better one again after this time, which doubles.
const firstFallbackTime = 60_000;
const longestFallbackTime = 600_000;
const healthySession = 10_000; // A session that breaks earlier after catching up counts as a failure.
const maximumRoomsPerRequest = 256;

/** Keeps one session open while the registry has interests, and tells the application how that goes. */
export class Connection {
  /** @type {Public.Status} */
  status = { state: "closed" };
  #context;
  #transports;
  #isRunning = false;
  #isUpdatePlanned = false;
  #isAway = false; // The page is in the back/forward cache.
  #failures = 0; // in a row
  #tokenFailure = null; // which the application already knows from `onError`
  #hasNewToken = false; // since a WebSocket was refused
  #fallback = { index: 0, until: 0, duration: firstFallbackTime };
  #session = null;
  #step = null; // the scope of what the loop does now: a session or a pause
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
        else this.#becomeIdle();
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
    if (Object.entries(changes).every(([name, value]) => this.status[name] === value)) return;
    this.status = { ...this.status, ...changes };
    callHandler(this.#context.options.onStatus, this.status);
  }

  get #isNeeded() {
    return this.#context.registry.interests.length > 0;
  }

  async #run() {
    const { registry, http } = this.#context;
    const running = new Scope();
    this.#isRunning = true;
    this.#isAway = false;
    watchDevice(running.signal, { onDoubt: () => this.check(), onAway: (isAway) => this.#setAway(isAway) });
    while (this.#isNeeded) {
      if (this.#context.grants.areUsed) await this.#loadGrants();
      if (!this.#isNeeded) break;
      this.#skipsPause = false;
      const { origin } = http;
      const { session, error } = await this.#connect();
      if (error instanceof RefusedError && !this.#skipsPause && (await this.#recover(session, error))) continue;
      if (this.#skipsPause || !this.#isNeeded) continue;
      http.failOver(origin);
      const wasHealthy = session.liveSince !== null && Date.now() - session.liveSince >= healthySession;
      const hasEndedInOrder = !error || session.reconnectAfter !== null;
      this.#failures = wasHealthy || hasEndedInOrder ? 0 : this.#failures + 1;
      // Others see a member leave that is away for 10 s, so its delays grow more slowly.
      const attempt = registry.isPresent ? this.#failures / 4 : this.#failures;
      await this.#pause(session.reconnectAfter ?? error?.delay ?? backoff(attempt), error);
    }
    running.end();
    this.#isRunning = false;
    this.#becomeIdle();
  }

  #becomeIdle() {
    this.setStatus({ state: this.#context.registry.idleState, transport: undefined, retryIn: undefined });
  }

  /** A grant that is due may still be valid. If it is not, the node leaves out that topic, and the others go on. */
  async #loadGrants() {
    const { grants, registry } = this.#context;
    const due = grants.missing(filtersOf(registry.interests));
    const scope = this.#beginStep();
    scope.after(maxGrantWait, () => scope.end());
    // The application is told of a failure in any case.
    await abortable(grants.load(due), scope.signal).catch(() => {});
  }

  /** The node has refused a connection as a whole. Ends what is to blame, and returns whether to try again at once. */
  async #recover(session, error) {
    const { token, registry } = this.#context;
    // A request has already been repeated with a new token.
    if (isAboutAccess(error) && session.transport.Socket && token.isRenewable && !this.#hasNewToken) {
      this.#hasNewToken = await token.renewAfterRefusal();
      return this.#hasNewToken;
    }
    this.#hasNewToken = false;
    const suspects = (session.suspects ?? registry.interests).filter((each) => !each.isStopped);
    // Each filter has passed its own start. So a request with rooms has too many, or a member that is not valid.
    const mayBeRooms =
      !session.transport.Socket && !(error instanceof AuthenticationError || error instanceof AddressError);
    const rooms = mayBeRooms ? suspects.filter((each) => each instanceof Room) : [];
    const groups = [rooms.slice(maximumRoomsPerRequest), rooms.filter((room) => room.isEntered), rooms, suspects];
    const culprits = groups.find((group) => group.length > 0) ?? [];
    for (const each of culprits) registry.refuseWhole(each, error);
    return culprits.length > 0;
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
        onLive: () => this.setStatus({ state: "live" }),
        onWait: (error) => this.setStatus({ error }),
        reconnect: () => this.reconnect(),
      });
      this.#session = session;
      // A reconnect that the client makes on purpose shows only if it fails, so that a banner does not flicker.
      const isOnPurpose = this.status.state === "live" && !error;
      if (!isOnPurpose) this.setStatus({ state: "connecting", transport: name, retryIn: undefined, error });
      let isTransportToBlame = false;
      try {
        const lack = transport.lack(options);
        if (lack) throw new UnavailableError(`This platform has no ${lack}.`);
        const noteFailure = (failure) => {
          this.#tokenFailure = failure;
          throw failure;
        };
        const currentToken = await abortable(token.get().catch(noteFailure), scope.signal);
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
    this.#hasNewToken = false;
    if (index === 0) {
      this.#fallback = { index, until: 0, duration: firstFallbackTime };
    } else {
      // The better transport was blocked, or the node was just starting.
      const { duration } = this.#fallback;
      this.#fallback = { index, until: Date.now() + duration, duration: Math.min(longestFallbackTime, duration * 2) };
      scope.after(duration, () => this.reconnect());
    }
    const state = this.status.state === "live" ? "live" : "catching-up";
    this.setStatus({ state, transport: this.#transports[index], error: undefined, ...facts });
  }

  #pause(delay, error) {
    const scope = this.#beginStep();
    if (!this.#isAway) scope.after(delay, () => scope.end());
    this.setStatus({ state: "connecting", transport: undefined, retryIn: Math.round(delay), error });
    if (error && error !== this.#tokenFailure) this.#context.registry.reportRetry(error, delay);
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
