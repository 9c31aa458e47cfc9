// The subscriptions and rooms of a client. Those that wait for the application stay out of the connection, so that
// they delay no other.

import { Dispatcher } from "./core/dispatcher.js";
import { filtersOf, withAnyFilter } from "./core/filters.js";
import { callHandler, copyOf, errorOf, ForbiddenError, logError, RefusedError } from "./errors.js";
import { Room } from "./room.js";
import { onAbort } from "./time.js";

/** If no further grant arrives for this time, new subscriptions no longer wait for each other. */
const startTogetherWithin = 1_000;

export class Registry {
  subscriptions = new Set();
  rooms = new Map();
  dispatcher = new Dispatcher((reader) => this.#restart(reader));
  #options;
  #http;
  #grants;
  #listener;
  #awaitingGrants = new Set();
  #readyToStart = new Set();
  #startTimer;

  /** `listener` has `onChange()`, and `areStartsCheap()`. */
  constructor({ options, http, grants }, listener) {
    this.#options = options;
    this.#http = http;
    this.#grants = grants;
    this.#listener = listener;
  }

  get isEmpty() {
    return this.subscriptions.size === 0 && this.rooms.size === 0;
  }

  get readers() {
    return [...this.dispatcher.readers];
  }

  get readyRooms() {
    return [...this.rooms.values()].filter((room) => !room.awaitsGrant);
  }

  /** What the connection must serve now: the readers, and the rooms that have their grants. */
  get interests() {
    return [...this.readers, ...this.readyRooms];
  }

  /** All subscriptions and rooms, also those that wait. */
  get all() {
    return [...this.subscriptions, ...this.rooms.values()];
  }

  /** Whether this client has entered a room. */
  get isPresent() {
    return [...this.rooms.values()].some((room) => room.isEntered);
  }

  clear() {
    for (const subscription of this.subscriptions) this.removeSubscription(subscription);
    for (const room of this.rooms.values()) this.removeRoom(room);
  }

  // -- Subscriptions

  addSubscription(subscription) {
    this.subscriptions.add(subscription);
    closeOnAbort(subscription, () => subscription.unsubscribe());
    if (subscription.options.load) this.reload(subscription);
    else this.#admit(subscription);
  }

  removeSubscription(subscription) {
    if (!this.subscriptions.delete(subscription)) return;
    subscription.lifetime.end();
    this.#suspend(subscription);
    this.#awaitingGrants.delete(subscription);
    this.#readyToStart.delete(subscription);
    this.#listener.onChange();
  }

  /** Keeps a subscription out of the connection until its `load` has returned a cursor. */
  async reload(subscription) {
    this.#suspend(subscription);
    const poll = (signal) => this.#http.poll(subscription.filters, {}, { signal });
    const now = async (signal) => (await this.#http.retry(poll, signal)).cursor;
    await subscription.load(now, subscription.lifetime.signal);
    this.#admit(subscription);
  }

  #suspend(subscription) {
    if (!subscription.reader) return;
    this.dispatcher.remove(subscription.reader);
    subscription.dropReader();
    this.#listener.onChange();
  }

  #restart(reader) {
    const subscription = this.#subscriptionOf(reader);
    this.#suspend(subscription);
    this.#start(subscription);
  }

  #subscriptionOf(reader) {
    for (const subscription of this.subscriptions) if (subscription.reader === reader) return subscription;
  }

  /** Starts a subscription when it has its grants. */
  async #admit(subscription) {
    const { filters, lifetime } = subscription;
    if (lifetime.hasEnded) return;
    if (this.#grants.missing(filters).length === 0) return this.#start(subscription);
    this.#awaitingGrants.add(subscription);
    await this.#grants.obtain(filters, lifetime.signal);
    if (!this.#awaitingGrants.delete(subscription)) return;
    this.#readyToStart.add(subscription);
    clearTimeout(this.#startTimer);
    // Without a WebSocket, each start needs a new stream, so subscriptions that were opened together start together.
    const startAll = () => this.#readyToStart.forEach((each) => this.#start(each));
    if (this.#awaitingGrants.size === 0 || this.#listener.areStartsCheap()) startAll();
    else this.#startTimer = setTimeout(startAll, startTogetherWithin);
  }

  #start(subscription) {
    this.#readyToStart.delete(subscription);
    this.dispatcher.add(subscription.createReader());
    this.#listener.onChange();
  }

  // -- Rooms

  addRoom(room) {
    if (this.rooms.has(room.topic)) throw new TypeError(`the presence of '${room.topic}' is already watched`);
    this.rooms.set(room.topic, room);
    closeOnAbort(room, () => room.close());
    this.#admitRoom(room);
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
    if (!room || message.events === false) return;
    if (message.code) this.refuse(room, errorOf(message));
    else room.apply(message);
  }

  async #admitRoom(room) {
    room.awaitsGrant = this.#grants.missing(room.filters).length > 0;
    if (room.awaitsGrant) await this.#grants.obtain(room.filters, room.lifetime.signal);
    room.awaitsGrant = false;
    this.reviseRoom(room);
  }

  // -- Refusals and failures

  /** Lets the interests of these topics wait for new grants outside the connection. Returns whether that frees others. */
  setAside(topics) {
    const { interests } = this;
    const affected = withAnyFilter(interests, topics);
    if (affected.length === 0 || affected.length === interests.length) return false;
    this.#grants.forget(topics);
    for (const subscription of withAnyFilter(this.subscriptions, topics).filter(({ reader }) => reader)) {
      this.#suspend(subscription);
      this.#admit(subscription);
    }
    for (const room of withAnyFilter(this.readyRooms, topics)) this.#admitRoom(room);
    return true;
  }

  /** Ends a room. The subscription of a reader continues without the `refused` filters, if it has others. */
  refuse(interest, error, refused = error.problem?.topics) {
    if (interest instanceof Room) return this.#refuseRoom(interest, error);
    const subscription = this.#subscriptionOf(interest);
    if (!subscription) return;
    this.#suspend(subscription);
    if (refused) this.#dropFilters(subscription, error, refused);
    else if (error instanceof ForbiddenError && interest.filters.length > 1) this.#dropUnlisted(subscription, error);
    else this.endRefused(subscription, error);
  }

  endRefused(subscription, error, topics = subscription.filters) {
    this.removeSubscription(subscription);
    subscription.isRefused = true;
    this.report(copyOf(error, { topics }), subscription);
  }

  /** Tells the handler of a subscription or a room, or else that of the client. */
  report(error, owner) {
    const { onError, onRefusal } = owner?.options ?? {};
    const own = (error instanceof RefusedError && onRefusal) || onError;
    callHandler(own ?? this.#options.onError ?? logError, error, owner);
  }

  /** The function `token` or `grants` has failed. The client's handler is told once, however many need the answer. */
  reportCredentialsFailure(error) {
    for (const owner of error.topics ? withAnyFilter(this.all, error.topics) : this.all) {
      callHandler(owner.options.onError, error, owner);
    }
    this.report(error);
  }

  #refuseRoom(room, error) {
    if (room.lifetime.hasEnded) return;
    room.isEntered = false;
    // A client that cannot enter a full topic still receives its members.
    if (error.problem?.code !== "presence-full") this.removeRoom(room);
    this.report(copyOf(error, { topics: filtersOf([room]) }), room);
  }

  #dropFilters(subscription, error, refused) {
    const isRefused = new Set(refused);
    const lost = subscription.filters.filter((filter) => isRefused.has(filter));
    const kept = subscription.filters.filter((filter) => !isRefused.has(filter));
    if (lost.length === 0 || kept.length === 0) return this.endRefused(subscription, error);
    subscription.filters = kept;
    if (subscription.ended) return this.endRefused(subscription, error, lost);
    this.#admit(subscription);
    this.report(copyOf(error, { topics: lost }), subscription);
  }

  /** A node lists no filters for a bad grant in a header, or for very many bad grants. So this tries each alone. */
  async #dropUnlisted(subscription, error) {
    const { filters, lifetime } = subscription;
    const refused = [];
    const tryAlone = (filter) => {
      const poll = (signal) => this.#http.poll([filter], { limit: 1 }, { signal, keepsGrants: true });
      return this.#http.retry(poll, lifetime.signal, Infinity).catch(() => refused.push(filter));
    };
    await Promise.all(filters.map(tryAlone));
    if (!lifetime.hasEnded) this.#dropFilters(subscription, error, refused);
  }
}

/** Follows the option `signal` of a subscription or a room, for as long as that lives. */
function closeOnAbort({ options, lifetime }, close) {
  onAbort(lifetime.signal, onAbort(options.signal, close));
}
