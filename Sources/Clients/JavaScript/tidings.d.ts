/** Creates a client for the node at `url`, by default the one that served this page. It connects with the first subscription. */
export function connect(url?: Addresses, options?: ClientOptions): Client;

/** Returns whether a filter, which can contain `+` and `#`, matches a topic. */
export function matches(filter: string, topic: string): boolean;

/** Return this from the function of `update` to clear the value. */
export const CLEAR: unique symbol;

/** With the addresses of several nodes, the client changes to the next when one fails. */
export type Addresses = string | URL | readonly (string | URL)[];
export type Filters = string | readonly string[];
export type Grants = Record<string, string | null | undefined>;
export type Transport = "websocket" | "sse" | "longpoll";

/** A route of your application, with options for `fetch`. The status 401 means that the user has logged out. */
export interface Route extends Pick<RequestInit, "method" | "headers" | "credentials" | "redirect"> {
  url: string | URL;
}

export interface ClientOptions {
  /** A token, or a route or function that returns one. The client asks again before the token expires, and after a refusal. */
  token?: string | Route | (() => string | null | Promise<string | null>);
  /**
   * Returns the user's grants by topic, and leaves out the topics that it gets none for. The client calls it when it first uses topics that the token does
   * not allow, with up to 500 at once, and again like `token`. A route gets the topics as a JSON array in a POST.
   */
  grants?: Route | ((topics: string[]) => Grants | null | Promise<Grants | null>);
  /** Sends the browser's cookies to a node on another origin, for `--access-cookie`. */
  withCredentials?: boolean;
  /** The transports to try, in order. */
  transports?: readonly Transport[];
  /** The name and data with which this client enters topics. Without `id`, it has the name of its user. */
  member?: { id?: string; data?: unknown };
  /** Milliseconds for which a publish, `get`, `update`, `values`, `add` or `history` is retried; 60,000 by default. */
  retryFor?: number;
  /** While the client is behind, all its subscriptions get only the newest message of each topic. */
  newest?: boolean;
  /** Replaces the global class, for example with that of the package `ws`. */
  WebSocket?: new (url: string, protocol: string) => unknown;
  /** Without it, the client logs each retry while a subscription or a state waits for its start. */
  onStatus?(status: Status): void;
  /** Reports refused subscriptions and rooms that have no `onError` of their own, and each failure of `token` or `grants`. */
  onError?(error: TidingsError, refused?: Subscription | Room): void;
}

export interface Status {
  /** `catching-up` while missed messages arrive, and `closed` while the client has no subscription, state or room. */
  state: "connecting" | "catching-up" | "live" | "closed";
  transport?: Transport;
  node?: string;
  cluster?: string;
  /** After a failure, the milliseconds until the next attempt. */
  retryIn?: number;
  error?: TidingsError;
}

export class Client {
  constructor(url?: Addresses, options?: ClientOptions);
  readonly status: Status;
  /** Calls the handler for every message, once and in order. `Data` is your claim about the messages; nothing checks it. */
  subscribe<Data = unknown>(
    filters: Filters,
    handler: (event: TidingsEvent<Data>, subscription: Subscription) => void,
    options?: SubscribeOptions,
  ): Subscription;
  /** Keeps a map of the current values of a filter equal to the node's. Changes that arrive together cause one call of the handler. */
  state<Data = unknown>(
    filter: string,
    handler?: (state: State<Data>, changes: StateChanges<Data>) => void,
    options?: StateOptions<Data>,
  ): State<Data>;
  /** Returns the same events for `for await`. The loop ends when all topics are closed. */
  events<Data = unknown>(
    filters: Filters,
    options?: EventsOptions,
  ): AsyncGenerator<TidingsEvent<Data>, void, undefined>;
  /** Returns the newest events of a topic, or those before a position, oldest first. There are fewer than `limit` only at the beginning. */
  history<Data = unknown>(topic: string, options?: HistoryOptions): Promise<TidingsEvent<Data>[]>;
  /** Reads a run from its beginning, and yields all that has arrived after each message. The last value has the ending. */
  readRun(topic: string, options?: RunOptions): AsyncGenerator<Run, void, undefined>;
  /**
   * Publishes text, bytes or JSON, and resolves when the message is on disk. The messages of a topic are stored in the
   * order of the calls, whether or not you wait for each. Retries store no duplicates.
   */
  publish(topic: string, data?: unknown, options?: PublishOptions): Promise<Published>;
  /** Returns the current value of a topic, if it has one, and the version to pass as `ifMatch`. */
  get<Data = unknown>(topic: string, options?: Abortable): Promise<{ value?: TidingsEvent<Data>; version: string }>;
  /** Publishes a message that becomes the topic's current value. With `ifMatch`, a lost race is a `ConflictError`. */
  set(topic: string, data: unknown, options?: Omit<PublishOptions, "retain" | "stored">): Promise<Published>;
  /** Takes the current value from a topic. */
  clear(topic: string, options?: ClearOptions): Promise<Published>;
  /**
   * Changes a current value without overwriting another writer's change. `change` gets the data, or undefined if the topic
   * has none. It returns the new data, `CLEAR`, or undefined to keep the value. After a conflict, it is called again.
   */
  update<Data = unknown>(
    topic: string,
    change: (data: Data | undefined, event?: TidingsEvent) => Edit<Data> | Promise<Edit<Data>>,
    options?: UpdateOptions<Data>,
  ): Promise<Updated<Data>>;
  /** Reads the current values of a filter once. To follow their changes, use `state`. */
  values<Data = unknown>(filter: string, options?: ValuesOptions<Data>): Promise<Map<string, TidingsEvent<Data>>>;
  /** Asks the producer of a topic to stop. */
  stop(topic: string, options?: Abortable): Promise<Published>;
  /** Watches the members of a topic. A client can watch each topic once. */
  presence<Data = unknown>(
    topic: string,
    handler?: (room: Room<Data>, changes: { joined: Member<Data>[]; left: { id: string }[] }) => void,
    options?: PresenceOptions,
  ): Room<Data>;
  /** Changes the data of this client's member. */
  describe(data: unknown): void;
  /**
   * Says that the network may have changed, or that the application has returned to the foreground. The client replaces
   * its connection if that is dead. In a browser, it notices these events by itself.
   */
  checkConnection(): void;
  /** Ends all subscriptions, leaves all rooms, and fails the publishes that have no result yet. */
  close(): void;
}

export interface Abortable {
  signal?: AbortSignal;
}

/** Where a subscription starts. The first option that is set applies; without any, it starts with new messages. */
export interface Start {
  cursor?: string | null;
  /** With `cursor`: the filters that this cursor was not made for. They start with new messages. */
  added?: Filters;
  /** The current value of each topic first. */
  retained?: boolean;
  /** This number of recent messages of each topic first. */
  last?: number;
  /** `"earliest"`, a duration such as `"5m"`, or an RFC 3339 time. */
  since?: string;
}

export interface LoadContext {
  /** The cursor after all messages that exist now. */
  now(): Promise<string>;
  /** It is aborted after `loadTimeout`, or if the subscription ends before. The result of this call is then ignored. */
  signal: AbortSignal;
}

export interface SubscribeOptions extends Start, Abortable {
  /**
   * The handler also gets an event of the type `tidings.deleted` when a topic is deleted: drop that topic's earlier messages. The
   * subscription then stays open when its topics are closed.
   */
  deletions?: boolean;
  /** A key of `localStorage` under which the cursor is kept between visits. */
  storage?: string;
  /**
   * Shows the application's state, and returns the cursor after it: that of `tidings.cursor()` in PostgreSQL, or that of `now()` before it
   * loads, with which messages can repeat. It is called at the start, after each gap, and until it succeeds.
   */
  load?(context: LoadContext): Promise<string>;
  /** Milliseconds after which a call of `load` is reported to `onError` and repeated; 30,000 by default. */
  loadTimeout?: number;
  /** The node has confirmed the start. With `retained`, the handler has received all current values. */
  onStart?(subscription: Subscription): void;
  onGap?(gap: Gap, subscription: Subscription): void;
  onClose?(topic: string, subscription: Subscription): void;
  /** After `RefusedError`, the subscription continues without `error.topics`, unless it has `ended`. After `UnavailableError`, the client tries again. */
  onError?(error: RefusedError | UnavailableError, subscription: Subscription): void;
}

export interface EventsOptions extends Omit<SubscribeOptions, "onError"> {
  /** Milliseconds without an event after which the loop throws a `TimeoutError`. */
  timeout?: number;
}

export type AddOptions = Pick<Start, "retained" | "last" | "since"> & Abortable;

export interface Subscription {
  readonly filters: readonly string[];
  /** Pass it as `cursor` to resume after the last event. It is null before the start, and among the current values. */
  readonly cursor: string | null;
  /** Whether all topics are closed or refused. One that began empty, or has used `add` or `remove`, stays open then. */
  readonly ended: boolean;
  /**
   * Adds a filter, whose messages go to the same handler. Resolves when the handler has got its start, with the cursor
   * for `history({ upTo })`. If it rejects, the filter was not added, and the other filters are not affected.
   */
  add(filter: string, options?: AddOptions): Promise<string>;
  /** Removes a filter at once. If its `add` is still waiting, that rejects with an `AbortError`. */
  remove(filter: string): void;
  unsubscribe(): void;
}

export interface State<Data = unknown> {
  readonly filter: string;
  /** The message that is the current value, by topic. It is empty until the first load is complete. */
  readonly values: ReadonlyMap<string, TidingsEvent<Data>>;
  /** It is false while the values are loaded, at first and after a gap. An outage shows in `client.status`. */
  readonly isComplete: boolean;
  /** Why the state has ended: a `RefusedError` or a `TooLargeError`. */
  readonly error?: TidingsError;
  /** Resolves when `isComplete` is true, and rejects if the state ends before. */
  whenComplete(): Promise<this>;
  close(): void;
}

export interface StateChanges<Data = unknown> {
  /** The values that are new or have changed. */
  changed: TidingsEvent<Data>[];
  /** The topics that no longer have a valid value. */
  removed: string[];
  /** One error for each value that `decode` has rejected. */
  invalid: InvalidValueError[];
}

export interface StateOptions<Data = unknown> extends Abortable {
  /** Checks or converts the data of each value. If it throws, the topic is left out until it has another value. */
  decode?(data: unknown, event: TidingsEvent): Data;
  /** If the values need more memory, the state ends with a `TooLargeError`; 64 MiB by default. */
  maxBytes?: number;
  /** Gets the error that ends the state, each `InvalidValueError`, and failures of `token` or `grants`, which are retried. */
  onError?(error: TidingsError, state: State<Data>): void;
}

export interface ValuesOptions<Data = unknown> extends Pick<StateOptions<Data>, "maxBytes" | "signal"> {
  /** Checks or converts the data of each value. If it throws, the call fails with an `InvalidValueError`. */
  decode?(data: unknown, event: TidingsEvent): Data;
}

export type Edit<Data> = Data | typeof CLEAR | undefined;

/** Like `set`, an update without `ttl` makes the value permanent. */
export interface UpdateOptions<Data = unknown>
  extends
    Pick<PublishOptions, "ttl" | "type" | "contentType" | "properties" | "signal">,
    Pick<ValuesOptions<Data>, "decode"> {}

export interface Updated<Data = unknown> {
  /** Whether the call has set or cleared the value. */
  changed: boolean;
  /** The data of the value that the call has stored or kept. */
  data: Data | undefined;
  /** The position of the write, if there was one. */
  position?: string;
}

/** What travels beside the data of a message, on every transport. */
export interface MessageProperties {
  /** Trace context, CloudEvents attributes, user properties of MQTT. A name that is repeated has an array. */
  properties?: Record<string, string | string[]>;
  /** Where the receiver should publish its answer. */
  responseTopic?: string;
  /** What the receiver should send with its answer. It arrives as a string if it is UTF-8. */
  correlationData?: string | Uint8Array;
}

export interface TidingsEvent<Data = unknown> extends MessageProperties {
  topic: string;
  /** An unstored message has none. */
  position?: string;
  stored?: false;
  time: string;
  /** The user that has published the message, if a rule or its token has `stamp` for the topic. No client can forge it. */
  sender?: string;
  type?: string;
  datacontenttype?: string;
  /** A value for JSON, a string for text, and otherwise a `Uint8Array`. */
  data: Data;
  /** The message has set the current value of its topic. */
  retain?: true;
  /** The message is a current value, and was sent as a part of the start. */
  retained?: boolean;
  /** The time to live that was left when the node sent the message, such as `"29950ms"`. */
  ttl?: string;
}

/** Says that an earlier message of this topic was removed. `removed` is its position. */
export interface RemovedEvent extends TidingsEvent {
  type: "tidings.removed";
  properties: { removed: string };
}

/** Some messages after the cursor may be gone. The same gap can be reported again. */
export interface Gap {
  /** `stale` needs `deletions` and a wildcard: a topic may have been deleted during a long absence. It does not call `load`. */
  reason: "expired" | "deleted" | "restored" | "foreign" | "future" | "truncated" | "stale";
  from: string;
  to: string;
  skipped?: number;
  /** The filters that may have lost something. */
  topics: string[];
}

export interface HistoryOptions extends Abortable {
  /** The `position` of an event of this topic. */
  before?: string;
  /** The cursor of a new subscription, from `onStart`. The events end exactly where that subscription begins. */
  upTo?: string;
  /** 50 by default. */
  limit?: number;
}

export interface Run {
  state: "running" | "complete" | "stopped" | "failed" | "expired";
  /** The pieces of the type `text`, joined. */
  text: string;
  /** The usual types are `text`, `reasoning`, `tool-call` and `tool-result`. */
  pieces: readonly { type: string; data: unknown }[];
  /** Why it has failed or expired. */
  reason?: string;
  /** True if the run has `failed` because the producer has disappeared. Its work may still have succeeded. */
  lost?: boolean;
}

export interface RunOptions extends Abortable {
  /** Milliseconds after which a run that is not stored counts as expired; 5,000 by default. */
  startWithin?: number;
  /** Milliseconds without a message after which the loop throws a `TimeoutError`. */
  timeout?: number;
}

export interface PublishOptions extends Abortable, MessageProperties {
  /** A duration such as `"30s"`. */
  ttl?: string;
  contentType?: string;
  /** Milliseconds without a message or a renewal after which the node closes the topic as `failed`. */
  lease?: number;
  type?: string;
  /** Makes the message the current value of its topic. */
  retain?: boolean;
  /** The idempotency key; random by default. */
  key?: string;
  /** Publishes only if the topic still has this `version` from `get`, or this newest position. `"0"` is an empty topic. */
  ifMatch?: string;
  /** Makes the message the last one of its topic. */
  close?: boolean;
  /** With `false`, the message only reaches those who are subscribed now. It is sent within a second, or dropped. */
  stored?: boolean;
}

export type ClearOptions = Pick<PublishOptions, "ifMatch" | "key" | "signal">;

export interface Published {
  /** An unstored message has none. */
  position?: string;
  stored?: false;
  /** A dropped message has none. */
  time?: string;
  duplicate?: boolean;
  /** An unstored message was not sent, or the node has not confirmed it. */
  dropped?: true;
}

export interface PresenceOptions extends Abortable {
  /** Also enters the topic as the client's `member`. */
  enter?: boolean;
  onError?(error: RefusedError | UnavailableError, room: Room): void;
}

export interface Member<Data = unknown> {
  id: string;
  data?: Data;
  since: string;
}

export interface Room<Data = unknown> {
  readonly topic: string;
  readonly members: ReadonlyMap<string, Member<Data>>;
  /** The number of members, also if the node does not list them all. */
  readonly count: number;
  enter(): void;
  leave(): void;
  /** Leaves the topic and stops the notifications. */
  close(): void;
}

/** The offsets in all shards. */
export class Cursor {
  constructor(text: string);
  cluster: string;
  places: Map<number, bigint>;
  has(shard: number, offset: bigint): boolean;
  advance(shard: number, offset: bigint): void;
  toString(): string;
  static smallest(cursors: readonly Cursor[]): Cursor;
}

export class TidingsError extends Error {
  /** For a publish: `refused` if the message was certainly not stored. */
  outcome?: "refused" | "unknown";
  /** For a publish: its idempotency key. Publish again with this key to avoid a duplicate. */
  key?: string;
  /** For `onError`: the filters that are refused, or whose grants could not be fetched. */
  topics?: string[];
}
/** The node or the token is not available now. A later attempt can succeed. */
export class UnavailableError extends TidingsError {
  name: "UnavailableError" | "LimitError";
  /** The node's answer, if it has given one. */
  problem?: RefusedError["problem"];
}
/** The account has reached a limit, and has room again only after `retryFor`. The message names the limit. */
export class LimitError extends UnavailableError {
  name: "LimitError";
  /** In how many seconds the account has room again. */
  retryAfter: number;
}
/** `events` has waited too long for the next event. */
export class TimeoutError extends TidingsError {
  name: "TimeoutError";
}
/** A publish was never sent: the client is closed, or an earlier message of its topic has the outcome `unknown`. */
export class NotSentError extends TidingsError {
  name: "NotSentError";
}
/** 32 MiB of messages wait to be published. */
export class QueueFullError extends TidingsError {
  name: "QueueFullError";
}
/** A filter has more current values than the client may hold. */
export class TooLargeError extends TidingsError {
  name: "TooLargeError";
}
/** `decode` has rejected the value of the topic in `topics`. `cause` is what it has thrown. */
export class InvalidValueError extends TidingsError {
  name: "InvalidValueError";
}
/** The base of the errors that a retry would cause again. */
export class RefusedError extends TidingsError {
  /** The node's answer. It has `status` over HTTP, and `code` over a WebSocket. */
  problem: { status?: number; code?: string; title?: string; detail?: string; topics?: string[]; retryAfter?: number };
}
/** The address is not that of a node. */
export class AddressError extends RefusedError {
  name: "AddressError";
}
/** The token is missing or not valid. */
export class AuthenticationError extends RefusedError {
  name: "AuthenticationError";
}
/** The topic has changed since the version in `ifMatch`, or the request contradicts what the cluster has. */
export class ConflictError extends RefusedError {
  name: "ConflictError";
}
/** Neither the token nor a rule allows the request. */
export class ForbiddenError extends RefusedError {
  name: "ForbiddenError";
}
/** A topic, filter, cursor or option is not valid, or exceeds a limit. */
export class InvalidRequestError extends RefusedError {
  name: "InvalidRequestError";
}
/** The event at `before` and all older ones have been removed. */
export class PositionGoneError extends RefusedError {
  name: "PositionGoneError";
}
/** The topic accepts no more messages. */
export class TopicClosedError extends RefusedError {
  name: "TopicClosedError";
}
