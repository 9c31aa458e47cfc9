// The client: it builds the parts, and passes each call to the one that does it. tidings.d.ts describes the calls.

import { Connection } from "./connection/connection.js";
import { Grants, Token } from "./credentials.js";
import { clearedType, decodeEvent } from "./encoding.js";
import { InvalidRequestError } from "./errors.js";
import { HTTP } from "./http.js";
import { checkPlatform, baseOf } from "./platform.js";
import { Publisher } from "./publishing/publisher.js";
import { iterateEvents, readHistory } from "./reading.js";
import { Registry } from "./registry.js";
import { Room } from "./room.js";
import { tokenSource } from "./routes.js";
import { iterateRun } from "./runs.js";
import { State } from "./state.js";
import { Subscription } from "./subscription.js";
import { readValues, updateValue } from "./values.js";

/** @type {typeof Public.connect} */
export function connect(url, options) {
  return new Client(url, options);
}

/** @implements {Public.Client} */
export class Client {
  #context;
  #registry;
  #connection;
  #publisher;

  /**
   * @param {Public.Addresses} url
   * @param {Public.ClientOptions} options
   */
  constructor(url = globalThis.location?.href, options = {}) {
    checkPlatform();
    const addresses = [url].flat();
    this.options = options;
    const onFailure = (error) => this.#registry.reportCredentialsFailure(error);
    const token = new Token(options.token, { onFailure, onChange: () => this.#connection.socket?.sendToken() });
    const grants = new Grants(options.grants, token, {
      onFailure,
      onWait: (error) => this.#connection.setStatus({ error }),
      topicsInUse: () => this.#registry.filters,
    });
    const http = new HTTP([...new Set((addresses.length > 0 ? addresses : [""]).map(baseOf))], options, token, grants);
    this.#registry = new Registry(
      { options, http, token, grants },
      {
        onChange: () => this.#connection.update(),
        areStartsCheap: () => this.#connection.socket !== null,
        lastError: () => this.status.error,
      },
    );
    this.#context = { options, http, token, grants, registry: this.#registry };
    this.#connection = new Connection(this.#context);
    this.#open();
  }

  get status() {
    return this.#connection.status;
  }

  /** @param {Public.SubscribeOptions} options */
  subscribe(filters, handler, options = {}) {
    if ("consumer" in options) {
      throw new InvalidRequestError({
        detail: "A subscription cannot be a consumer. Use 'consume' of tidings/server.",
      });
    }
    this.#open();
    const subscription = new Subscription(this.#registry, [filters].flat(), handler, options);
    if (options.signal?.aborted) subscription.lifetime.end();
    else this.#registry.addSubscription(subscription);
    return subscription;
  }

  state(filter, handler, options = {}) {
    return new State(this, filter, handler, options);
  }

  events(filters, options = {}) {
    return iterateEvents(this, this.#registry, filters, options);
  }

  history(topic, options = {}) {
    return readHistory(this, topic, options);
  }

  readRun(topic, options = {}) {
    return iterateRun(this, this.#context.http, topic, options);
  }

  publish(topic, data, options = {}) {
    return this.#publisher.publish(topic, data, options);
  }

  /**
   * @param {Public.Abortable} options
   * @returns {Promise<any>}
   */
  get(topic, options = {}) {
    const { http } = this.#context;
    return http.retry((signal) => http.currentValue(topic, signal), options.signal);
  }

  set(topic, data, options = {}) {
    return this.publish(topic, data, { ...options, retain: true });
  }

  /** @param {Public.ClearOptions} options */
  clear(topic, options = {}) {
    const { ifMatch, key, signal } = options;
    return this.publish(topic, undefined, { type: clearedType, ifMatch, key, signal });
  }

  update(topic, change, options = {}) {
    return updateValue(this, this.#registry.retryFor, topic, change, options);
  }

  values(filter, options = {}) {
    return readValues(this, this.#registry.retryFor, filter, options);
  }

  /** @param {Public.Abortable} options */
  stop(topic, options = {}) {
    return this.publish(`${topic}/stop`, "", { signal: options.signal });
  }

  /** @param {Public.PresenceOptions} options */
  presence(topic, handler, options = {}) {
    this.#open();
    const room = new Room(this.#registry, topic, handler, options);
    if (!options.signal?.aborted) this.#registry.addRoom(room);
    return room;
  }

  describe(data) {
    this.options.member = { ...this.options.member, data };
    for (const room of this.rooms.values()) if (room.isEntered) this.#registry.reviseRoom(room);
  }

  checkConnection() {
    this.#connection.check();
  }

  close() {
    this.#publisher.close();
    this.#registry.clear();
    this.#connection.reconnect();
  }

  /** A subscription or a room opens a closed client again, because React's StrictMode runs each cleanup once early. */
  #open() {
    if (this.#publisher && !this.#publisher.isClosed) return;
    this.#publisher = new Publisher(this.#context, () => this.#connection.socket);
  }

  // -- For the other files of this package, and for its tests. These are not public.

  static tokenSource = tokenSource;

  /** The address that it uses now. */
  get base() {
    return this.#context.http.origin;
  }

  get subscriptions() {
    return this.#registry.subscriptions;
  }

  get rooms() {
    return this.#registry.rooms;
  }

  get http() {
    return this.#context.http;
  }

  decode(event) {
    return decodeEvent(event);
  }

  /** Sends a request that is safe to repeat, until a node answers or `retryFor` has passed. */
  call(method, path, parameters, field, signal) {
    const { http } = this.#context;
    return http.retry((attempt) => http.call(method, path, parameters, field, attempt), signal);
  }

  /** Like `call`, for a request that starts a subscription: it is repeated until `signal` is aborted. */
  callToStart(method, path, parameters, field, signal) {
    const { http } = this.#context;
    const request = (attempt) => http.call(method, path, parameters, field, attempt);
    return http.retry(request, signal, Infinity, (error) => this.warn(error));
  }

  /** Reports a failure that ends nothing. */
  warn(error) {
    this.#registry.report(error);
  }
}
