import type {
  Client,
  Filters,
  Gap,
  LoadContext,
  Member,
  Run,
  RunOptions,
  Start,
  StateOptions,
  TidingsError,
  TidingsEvent,
} from "./tidings.js";

export interface Live {
  /** Why the hook receives nothing more, or nothing more of `error.topics`. */
  error?: TidingsError;
  /** Starts again with an empty state, for example after the user was given access. */
  retry(): void;
}

export interface SubscriptionHookOptions<Data> extends Start {
  /** How many of the latest events the hook returns; 1,000 by default. With 0, events cause no render. */
  keep?: number;
  onEvent?(event: TidingsEvent<Data>): void;
  onGap?(gap: Gap): void;
}

/** Returns the events of these filters, oldest first. Like the other hooks, it does nothing while the client or the topic is null. */
export function useSubscription<Data = unknown>(
  client: Client | null,
  filters: Filters | null,
  options?: SubscriptionHookOptions<Data>,
): Live & { events: readonly TidingsEvent<Data>[]; ended: boolean };

/**
 * Returns the current values of a filter by topic, and keeps them equal to the node's. Each change brings a new view of
 * the same map, so `values` works as a dependency. To keep the values of one moment, copy them with `new Map(values)`.
 */
export function useLiveState<Data = unknown>(
  client: Client | null,
  filter: string | null,
  options?: Pick<StateOptions<Data>, "decode" | "maxBytes">,
): Live & { values: ReadonlyMap<string, TidingsEvent<Data>>; isComplete: boolean };

/** Returns the data of `load`, with all later events applied to it. It loads again after a gap, and when `key` changes. */
export function useLoaded<State, Data = unknown>(
  client: Client | null,
  filters: Filters | null,
  options: {
    load(context: LoadContext): Promise<{ data: State; cursor: string }>;
    apply(data: State, event: TidingsEvent<Data>): State;
    key?: unknown;
    /** Milliseconds after which a call of `load` is given up and repeated; 30,000 by default. */
    loadTimeout?: number;
  },
): Live & { data?: State };

/** Returns the latest events of one topic and all that follow, oldest first, without those that were removed. `loadOlder` puts the previous page before them. */
export function useHistory<Data = unknown>(
  client: Client | null,
  topic: string | null,
  options?: { pageSize?: number },
): Live & {
  events: readonly TidingsEvent<Data>[];
  hasOlder: boolean;
  isLoading: boolean;
  loadOlder(): Promise<void>;
  /** Why the last page could not be loaded. New events still arrive. */
  loadError?: TidingsError;
};

/** Returns the members of a topic. With `enter`, the client's `member` is one of them while the component is mounted. */
export function usePresence<Data = unknown>(
  client: Client | null,
  topic: string | null,
  options?: { enter?: boolean },
): Live & { members: readonly Member<Data>[]; count: number };

/** Returns what a producer writes to a topic, from its beginning. It fails if nothing arrives for `timeout` milliseconds. */
export function useRun(
  client: Client | null,
  topic: string | null,
  options?: Omit<RunOptions, "signal">,
): Live & Run & { stop(): Promise<void> };
