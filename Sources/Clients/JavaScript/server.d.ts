import { RefusedError } from "./tidings.js";
import type {
  Abortable,
  Addresses,
  Client,
  ClientOptions,
  EventsOptions,
  Filters,
  Gap,
  Member,
  PublishOptions,
  TidingsError,
  TidingsEvent,
} from "./tidings.js";

/** Creates a client that also has the calls of a server. One is enough for a process. */
export function connect(url: Addresses, options?: ClientOptions): ServerClient;

/** Signs a token that says who the user is, and what it may do. It lasts 600 seconds by default. */
export function createToken(secret: Secret, user: User, options?: TokenOptions): Promise<string>;

/** Signs a grant for each topic, and returns them as the option `grants` of a page expects them. They last 3,600 seconds by default, and a day at most. */
export function createGrants(secret: Secret, user: User, options: GrantOptions): Promise<Record<string, string>>;

/** The content of the node's `--jwt-secret-file`. If it has several lines, the first one signs. */
export type Secret = string | Uint8Array;
export type User = string | number | bigint;

export interface GrantOptions {
  subscribe?: Filters;
  /** A grant to publish also allows subscribing; a token does not. */
  publish?: Filters;
  expiresInSeconds?: number;
  /** Further claims, such as `iss` and `aud`. */
  claims?: Record<string, unknown>;
}

export interface TokenOptions extends GrantOptions {
  /** Includes `publish`. It also allows writing runs, closing and deleting topics, and removing messages. */
  manage?: Filters;
  /** On these topics, the user's messages have its name as their `sender`. */
  stamp?: Filters;
  /** Frees your application from the limits of users, and lets it remove users from the topics in `manage`. Never give such a token to a page. */
  server?: boolean;
  /** Allows administering the whole cluster. Never give such a token to a page. */
  admin?: boolean;
}

export interface ServerClient extends Client {
  /**
   * Publishes what the source yields as a run, and then closes the topic. It throws if the node refuses the run, before it reads the source, and if
   * the source throws. No other trouble with publishing ends the source; see `error` of the result. It needs `manage`.
   */
  relay(
    topic: string,
    source: Source | ((signal: AbortSignal) => Source | Promise<Source>),
    options?: RelayOptions,
  ): Promise<Relayed>;
  /**
   * Stores a framework's streamed response as a new run below `topic`, and announces that run on `topic`. It resolves as soon as pages can
   * read the run: send the result as JSON, for `tidings/ai`. `respond` is called only then, and its signal is aborted by a page's Stop
   * button and at a limit. Later failures go to the pages, and to the client's `onError`. It needs `manage` and `subscribe` for `topic/#`.
   */
  resumable(
    topic: string,
    respond: (signal: AbortSignal) => ResponseBody | PromiseLike<ResponseBody>,
    options?: ResumableOptions,
  ): Promise<{ run: string }>;
  /** Calls the job, and shows what it reports as a run, which ends with the job. It throws like `relay`, and `value` is what the job has returned. */
  writeRun<Value>(
    topic: string,
    job: (run: RunWriter) => Value | Promise<Value>,
    options?: RelayOptions,
  ): Promise<Relayed & { value: Value }>;
  /**
   * Calls the handler for this worker's share of the messages, until `signal` is aborted or the client is closed, and the running handlers have
   * finished. Workers with the same user, group and filter share the jobs. A job is done when its handler returns, however long that takes.
   * If the handler throws, the client's `onError` is told, and the job comes back later. It rejects if the node refuses the worker.
   */
  work<Data = unknown>(
    group: string,
    filter: string,
    handler: (job: Job<Data>, context: { signal: AbortSignal }) => unknown,
    options?: WorkOptions,
  ): Promise<void>;
  /**
   * Reads as a durable consumer, whose place the cluster stores. `event.ack()` acknowledges that event and all before it, and the
   * next loop with this name begins after the last acknowledgement. Other filters than those of the first call are a `ConflictError`.
   */
  consume<Data = unknown>(
    name: string,
    filters: Filters,
    options?: Pick<EventsOptions, "since" | "signal" | "timeout" | "onStart" | "onGap">,
  ): AsyncGenerator<TidingsEvent<Data> & { ack(): Promise<void> }, void, undefined>;
  /** Returns the number of members that are present in a topic, and the first 1,000. */
  members<Data = unknown>(topic: string, options?: Abortable): Promise<{ count: number; members: Member<Data>[] }>;
  /**
   * Removes one message for all readers, and later from the disks. Subscribers get a `RemovedEvent`. It needs `manage`.
   * Resolves with false if the topic has no such message, which can also follow an attempt whose answer was lost.
   */
  removeMessage(topic: string, position: string, options?: Abortable): Promise<boolean>;
  /** Deletes all messages of a topic, and its current value. It needs `manage`, and resolves like `removeMessage`. */
  deleteTopic(topic: string, options?: Abortable): Promise<boolean>;
  /** Revokes the user's grants for a topic, or with `/#` also for those below. Refuse new grants first. It needs `server` and `manage`. */
  removeFromRoom(user: User, topic: string, options?: Abortable): Promise<void>;
  /** Revokes all tokens and grants that the user has got so far. It needs `admin`. */
  signOut(user: User, options?: Abortable): Promise<void>;
  /** Ends the user's connections to topics that this client may manage. They can come back. `missing` names the nodes that have not answered. It needs `server`. */
  disconnect(user: User, options?: Abortable): Promise<{ connections: number; missing: string[] }>;
}

export interface Job<Data = unknown> extends TidingsEvent<Data> {
  /** 1 for the first delivery. A failover can reset it. */
  attempt: number;
}

export interface WorkOptions extends Abortable {
  /** How many handlers run at once; 1 by default, and 256 at most. */
  concurrency?: number;
  /** If this process dies, another worker gets its jobs within this many milliseconds; 30,000 by default. */
  ackWait?: number;
  /** After this many failed attempts, a job moves to the dead-letter queue; 10 by default, and 0 means no limit. */
  attempts?: number;
  /** Where a new group starts: `"earliest"` (the default), `"latest"`, a duration such as `"5m"`, or an RFC 3339 time. */
  since?: string;
  /** Milliseconds before the second attempt; 1,000 by default. The delay doubles with each attempt, up to five minutes. */
  retryDelay?: number;
  /**
   * Milliseconds after which an attempt has failed, and the handler's `signal` is aborted; no limit by default. A handler that goes on uses
   * one of the `concurrency` places until it ends.
   */
  timeLimit?: number;
  /** Jobs have expired before a worker got them. Without this option, `onError` is told. */
  onGap?: (gap: Gap) => void;
}

/** A handler throws this for a job that can never succeed. The job moves to the dead-letter queue, with this message. */
export class DeadLetter extends Error {
  name: "DeadLetter";
}

/** Its methods return at once, and throw nothing. */
export interface RunWriter {
  /** Reports how far the job is, as any JSON value. Up to five reports per second are sent, and always the last one. */
  progress(value: unknown): void;
  /** Adds text, or a `Piece` with another type. */
  write(piece: unknown): void;
  /** Whether somebody has called `stop`. After a `true`, the run ends as `stopped` instead of `complete`. */
  shouldStop(): boolean;
}

export type Source = Iterable<unknown> | AsyncIterable<unknown>;

export type ResponseBody =
  | Response
  | ReadableStream<string | Uint8Array>
  | AsyncIterable<string | Uint8Array>
  | Iterable<string | Uint8Array>;

export interface ResumableOptions extends Pick<PublishOptions, "ttl"> {
  /** The ID of the user's last message. A page resumes the response only if that is its own last question. */
  question?: string | number;
  /** Milliseconds after which the response fails; one hour by default. */
  timeLimit?: number;
  /** A larger response fails; 64 MiB by default. */
  maxBytes?: number;
  /** Gets a promise of the response's end, to keep a serverless function running: `after` in Next.js. */
  waitUntil?(done: Promise<unknown>): void;
}

/** `lease` is 20,000 by default, and the relay renews it. Aborting `signal` is the same as `stop`, but with a `RunError` as the reason, the run fails. */
export interface RelayOptions extends Pick<PublishOptions, "ttl" | "contentType" | "lease" | "signal"> {
  /** Milliseconds for which the work waits for a node that stores nothing; 10,000 by default. */
  wait?: number;
}

export interface Relayed {
  messages: number;
  stopped: boolean;
  /** Why the readers may not get the whole run. */
  error?: TidingsError;
}

/** A part of a run. The usual types are `text`, `reasoning`, `tool-call` and `tool-result`. */
export class Piece<Data = unknown> {
  constructor(type: string, data: Data);
  readonly type: string;
  readonly data: Data;
}

/** A source throws this to tell the readers why its run has failed. */
export class RunError extends Error {
  name: "RunError";
}
/** The run has another writer, or has ended. This happens when a queue delivers a job twice. */
export class RunTakenError extends RefusedError {
  name: "RunTakenError";
}
