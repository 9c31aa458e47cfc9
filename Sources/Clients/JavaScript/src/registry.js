// The subscriptions and rooms of a client. A filter or a room that waits for the application stays out of the
// connection, so that it delays no other.

import { Branch } from "./branch.js";
import { Dispatcher } from "./core/dispatcher.js";
import { withAnyFilter } from "./core/filters.js";
import { callHandler, copyOf, errorOf, isAboutAccess, logError, RefusedError, UnavailableError } from "./errors.js";
import { defaultRetryFor } from "./http.js";
import { Room } from "./room.js";
import { backoff, onAbort, pause } from "./time.js";

/** For this long, filters that could be read wait for the grants of others, to share a request with them. */
export const maxGrantWait = 1_000;
const refusalsWithoutPause = 2; // One is for new credentials, and the next is final.

export class Registry {
  subscriptions = new Set();
  rooms = new Map();
  dispatcher = new Dispatcher((reader) => this.restart(this.#branches.get(reader)));
  #options;
  #http;
  #token;
  #grants;
  #listener;
  #branches = new WeakMap(); // by reader
  #added = new Set(); // the stays that were added in this tick
  #awaitingGrants = new Set(); // stays
  #readyToStart = new Set(); // stays
  #startTimer;

  /** `listener` has `onChange()`, `areStartsCheap()` and `lastError()`. */
  constructor({ options, http, token, grants }, listener) {
    this.#options = options;
    this.#http = http;
    this.#token = token;
    this.#grants = grants;
    this.#listener = listener;
  }

  /** Whether nothing needs a connection, now or when the application has answered. */
  get isEmpty() {
    const isActive = ({ isClosed, isPending, branch, subscription }) =>
      branch || isPending || !(isClosed || subscription.isPaused);
    return this.rooms.size === 0 && ![...this.subscriptions].some(({ stays }) => [...stays.values()].some(isActive));
  }

  /**
   * The state of the client while it has nothing to connect for.
   * @returns {Public.Status["state"]}
   */
  get idleState() {
    const subscriptions = [...this.subscriptions];
    const waits = ({ startedStays }) => startedStays.some(({ isClosed }) => !isClosed);
    if (subscriptions.some(({ isPaused }) => isPaused)) return "catching-up";
    if (this.rooms.size > 0 || subscriptions.some(waits)) return "connecting";
    return subscriptions.length > 0 ? "live" : "closed";
  }

  get readers() {
    return [...this.dispatcher.readers];
  }

  get readyRooms() {
    return [...this.rooms.values()].filter((room) => !room.isSetAside);
  }

  /** What the connection must serve now: the readers, and the rooms that have their grants. */
  get interests() {
    return [...this.readers, ...this.readyRooms];
  }

  /** The filters of all subscriptions and rooms, also of those that wait. */
  get filters() {
    return [...[...this.subscriptions].flatMap(({ stays }) => [...stays.keys()]), ...this.rooms.keys()];
  }

  /** Whether this client has entered a room. */
  get isPresent() {
    return [...this.rooms.values()].some((room) => room.isEntered);
  }

  get retryFor() {
    return this.#options.retryFor ?? defaultRetryFor;
  }

  clear() {
    for (const subscription of this.subscriptions) this.removeSubscription(subscription);
    for (const room of this.rooms.values()) this.removeRoom(room);
  }

  // -- Subscriptions

  addSubscription(subscription) {
    this.subscriptions.add(subscription);
    closeOnAbort(subscription, () => subscription.unsubscribe());
    if (subscription.options.load && subscription.stays.size > 0) this.reload(subscription);
    else this.#admit([...subscription.stays.values()]);
    this.#listener.onChange();
  }

  removeSubscription(subscription) {
    if (!this.subscriptions.delete(subscription)) return;
    subscription.lifetime.end();
    this.#suspend([...subscription.stays.values()]);
  }

  /** Filters that are added together share a call for grants, and a request. */
  addStay(stay) {
    if (this.#added.size === 0) queueMicrotask(() => this.#admit(drain(this.#added)));
    this.#added.add(stay);
    onAbort(stay.beginWait(), () => this.#added.delete(stay));
  }

  /** The other stays of its branch get a new reader after this tick, when no page is half handed over. */
  removeStay(stay) {
    const { branch } = stay;
    stay.endWait();
    stay.branch = null;
    if (branch?.remaining.length === 0) this.#dissolve(branch);
    else if (branch) queueMicrotask(() => this.restart(branch));
    this.#listener.onChange();
  }

  /** All topics of this branch are closed. */
  endBranch(branch) {
    branch.reader.hasEnded ||= !branch.reader.isStopped;
    this.#dissolve(branch);
  }

  /** Keeps a subscription out of the connection until its `load` has returned a cursor. */
  async reload(subscription) {
    const stays = subscription.startedStays;
    this.#suspend(stays);
    const poll = (signal) => this.#http.poll(subscription.filters, {}, { signal });
    const cursor = await subscription.load(async (signal) => (await this.#http.retry(poll, signal)).cursor);
    if (!cursor) return;
    const kept = stays.filter((stay) => subscription.stays.get(stay.filter) === stay);
    const start = { cursor };
    for (const stay of kept) Object.assign(stay, { start, began: null, stoppedAt: null, firstCluster: null });
    this.#admit(kept);
  }

  /** The log keeps the messages of a subscription whose loop is slow. */
  pause(subscription) {
    subscription.isPaused = true;
    // A call of `add` must finish, because the loop may be waiting for it.
    this.#suspend(subscription.startedStays);
  }

  resume(subscription) {
    subscription.isPaused = false;
    this.#admit(subscription.startedStays.filter(({ isClosed, branch }) => !isClosed && !branch));
  }

  /** Takes these stays out of the connection, and ends what they wait for. */
  #suspend(stays) {
    for (const stay of stays) {
      stay.endWait();
      if (stay.branch) this.#dissolve(stay.branch);
    }
    this.#listener.onChange();
  }

  #dissolve(branch) {
    if (branch.reader.isStopped) return [];
    this.dispatcher.remove(branch.reader);
    this.#listener.onChange();
    return branch.dissolve();
  }

  restart(branch) {
    this.#start(this.#dissolve(branch));
  }

  /** Starts each stay when it has its grant. */
  #admit(stays) {
    const missing = new Set(this.#grants.missing(stays.map(({ filter }) => filter)));
    const isReady = ({ filter }) => !missing.has(filter);
    for (const stay of stays) {
      if (!isReady(stay)) this.#startAfter(stay, (signal) => this.#grants.obtain([stay.filter], signal));
    }
    this.#start(stays.filter(isReady));
  }

  async #startAfter(stay, wait) {
    const signal = stay.beginWait();
    this.#awaitingGrants.add(stay);
    onAbort(signal, () => {
      this.#awaitingGrants.delete(stay);
      this.#readyToStart.delete(stay);
    });
    await wait(signal);
    if (signal.aborted) return;
    this.#awaitingGrants.delete(stay);
    this.#readyToStart.add(stay);
    const startAll = () => {
      clearTimeout(this.#startTimer);
      this.#startTimer = undefined;
      this.#start(drain(this.#readyToStart));
    };
    // Without a WebSocket, each start needs a new stream, so filters that were opened together start together.
    if (this.#awaitingGrants.size === 0) startAll();
    else this.#startTimer ??= setTimeout(startAll, this.#listener.areStartsCheap() ? 0 : maxGrantWait);
  }

  /** The stays of a subscription that have an equal start get one branch. */
  #start(stays) {
    const groups = new Map(); // by subscription, and then by start
    for (const stay of stays) {
      stay.endWait();
      const key = JSON.stringify([stay.start, stay.isPending]);
      if (!groups.has(stay.subscription)) groups.set(stay.subscription, new Map());
      const byStart = groups.get(stay.subscription);
      if (!byStart.has(key)) byStart.set(key, []);
      byStart.get(key).push(stay);
    }
    for (const group of [...groups.values()].flatMap((byStart) => [...byStart.values()])) {
      const branch = new Branch(group);
      this.#branches.set(branch.reader, branch);
      this.dispatcher.add(branch.reader);
      this.#listener.onChange();
    }
  }

  // -- Rooms

  addRoom(room) {
    if (this.rooms.has(room.topic)) throw new TypeError(`the presence of '${room.topic}' is already watched`);
    this.rooms.set(room.topic, room);
    closeOnAbort(room, () => room.close());
    if (this.#grants.missing(room.filters).length === 0) this.reviseRoom(room);
    else this.#admitRoomAfter(room, (signal) => this.#grants.obtain(room.filters, signal));
  }

  reviseRoom(room) {
    room.revision += 1;
    if (!room.lifetime.hasEnded) this.#listener.onChange();
  }

  removeRoom(room) {
    if (this.rooms.get(room.topic) !== room) return;
    this.rooms.delete(room.topic);
    room.lifetime.end();
    this.#listener.onChange();
  }

  receivePresence(message) {
    const room = this.rooms.get(message.topic);
    if (!room || room.isSetAside || message.events === false) return;
    if (message.code) return this.refuseWhole(room, errorOf(message));
    Object.assign(room, { refusals: 0, hasNewCredentials: false });
    room.apply(message);
  }

  async #admitRoomAfter(room, wait) {
    room.isSetAside = true;
    this.#listener.onChange();
    await wait(room.lifetime.signal);
    room.isSetAside = false;
    this.reviseRoom(room);
  }

  // -- Refusals and failures

  /**
   * A node has left topics out of a request for these readers and rooms. `refusals` has a problem with a `topic` for
   * each. They wait for new credentials outside the connection, or end. Returns whether any interest was affected.
   */
  refuse(interests, refusals) {
    const errors = new Map(refusals.map((problem) => [problem.topic, errorOf(problem)]));
    const affected = withAnyFilter(interests, errors.keys());
    for (const interest of affected) {
      if (interest instanceof Room) this.#refuseRoom(interest, errors.get(interest.topic));
      else this.#refuseStays(this.#branches.get(interest), errors);
    }
    return affected.length > 0;
  }

  /** The node has ended these topics. Asking again shows whether the user has really lost them. */
  revoke(interests, topics) {
    this.refuse(
      interests,
      topics.map((topic) => ({ topic, status: 403, isRevocation: true })),
    );
  }

  /** A node has refused a reader or a room for good, for a reason that no credentials can change. */
  refuseWhole(interest, error) {
    if (interest instanceof Room) return this.#endRoom(interest, error);
    const stays = this.#dissolve(this.#branches.get(interest));
    stays[0]?.subscription.lose(new Map(stays.map((stay) => [stay, error])));
  }

  /** The error of an `add` whose start has not come in time. */
  lateError(filter) {
    const cause = this.#listener.lastError();
    const reason = cause?.message ?? "The node, or the function 'grants', has not answered.";
    return new UnavailableError(`Could not add '${filter}' within ${this.retryFor / 1000} s. ${reason}`, { cause });
  }

  /** Tells the handler of a subscription or a room, or else that of the client. */
  report(error, owner) {
    const { onError, onRefusal } = owner?.options ?? {};
    const own = (error instanceof RefusedError && onRefusal) || onError;
    callHandler(own ?? this.#options.onError ?? logError, error, owner);
  }

  /** The connection has failed, and will be tried again. Without `onStatus`, a program would wait for its start in silence. */
  reportRetry(error, delay) {
    const isUnheard = ({ hasStarted, options }) => !hasStarted && !options.onRetry;
    if (!this.#options.onStatus && [...this.subscriptions].some(isUnheard)) {
      console.warn(`tidings: ${error.message} Retrying in ${Math.round(delay)} ms.`);
    }
    for (const { options } of this.subscriptions) options.onRetry?.(error);
  }

  /** The function `token` or `grants` has failed. The client's handler is told once, however many need the answer. */
  reportCredentialsFailure(error) {
    const needsAnswer = (owner) => error.topics?.some((topic) => owner.stays?.has(topic) ?? owner.topic === topic);
    for (const owner of [...this.subscriptions, ...this.rooms.values()]) {
      if (owner.options.onError && (needsAnswer(owner) ?? true)) callHandler(owner.options.onError, error, owner);
    }
    this.report(error);
  }

  #refuseStays(branch, errors) {
    // In a request that it shares, a filter can be refused because of a room with the same name. Its start decides.
    const wasStarting = !branch.reader.cursor;
    const stays = this.#dissolve(branch);
    const lost = new Map();
    for (const stay of stays.filter(({ filter }) => errors.has(filter))) {
      const error = errors.get(stay.filter);
      if (wasStarting && this.#isFinal(stay, error)) {
        lost.set(stay, error);
      } else {
        this.#startAfter(stay, (signal) => this.#recover(stay, stay.filter, signal));
        stay.subscription.options.onSetAside?.();
      }
    }
    this.#start(stays.filter(({ filter }) => !errors.has(filter)));
    if (lost.size > 0) stays[0].subscription.lose(lost);
  }

  #refuseRoom(room, error) {
    if (room.isSetAside) return;
    if (this.#isFinal(room, error)) this.#endRoom(room, error);
    else this.#admitRoomAfter(room, (signal) => this.#recover(room, room.topic, signal));
  }

  #isFinal({ hasNewCredentials }, error) {
    if (!(error instanceof RefusedError) || /** @type {any} */ (error.problem).isRevocation) return false;
    return !isAboutAccess(error) || hasNewCredentials || !(this.#token.isRenewable || this.#grants.areUsed);
  }

  /** Gets new credentials for a stay or a room. */
  async #recover(refused, topic, signal) {
    refused.refusals += 1;
    if (refused.refusals > refusalsWithoutPause) await pause(backoff(refused.refusals - refusalsWithoutPause), signal);
    if (signal.aborted) return;
    // If this fails, the application is told, and a new grant may be enough.
    const hasNewToken = await this.#token.renewAfterRefusal();
    this.#grants.discard([topic]);
    await this.#grants.obtain([topic], signal);
    refused.hasNewCredentials = hasNewToken;
  }

  #endRoom(room, error) {
    if (room.lifetime.hasEnded) return;
    room.isEntered = false;
    // A client that cannot enter a full topic still receives its members.
    if (error.problem?.code !== "presence-full") this.removeRoom(room);
    this.report(copyOf(error, { topics: room.filters }), room);
  }
}

/** Empties a set, and returns what it had. */
function drain(set) {
  const items = [...set];
  set.clear();
  return items;
}

/** Follows the option `signal` of a subscription or a room, for as long as that lives. */
function closeOnAbort({ options, lifetime }, close) {
  onAbort(lifetime.signal, onAbort(options.signal, close));
}
