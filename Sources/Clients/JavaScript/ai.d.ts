import { TidingsError } from "./tidings.js";
import type { Abortable, Client } from "./tidings.js";

/**
 * Like `fetch`, for a route that calls `resumable`. The body has the bytes of the framework's response, is read from Tidings, and fails
 * with an `IncompleteError` unless it is complete. Aborting `signal` stops the model. An error status is returned as it is.
 */
export function fetchResumable(
  client: Client,
  url: string | URL,
  init?: RequestInit & { fetch?: typeof fetch },
): Promise<Response>;

/**
 * Returns the newest response of a topic from its beginning, if it is running or has failed, and otherwise null. Once this
 * has resolved, aborting `signal` stops the model.
 */
export function resume(client: Client, topic: string, options?: ResumeOptions): Promise<Response | null>;

export interface ResumeOptions extends Abortable {
  /** Also returns a response that is complete or stopped. Set it if the page does not have the answer to its last question. */
  replayFinished?: boolean;
}

/** A transport for `useChat` and `Chat` of Vercel's AI SDK, for a route that calls `resumable`. `stop()` stops the model. */
export class ChatTransport<Message = unknown> {
  constructor(client: Client, options: ChatTransportOptions<Message>);
  readonly resumeStreamIsReplay: boolean;
  sendMessages<Chunk = unknown>(options: {
    chatId: string;
    messages: Message[];
    trigger: "submit-message" | "regenerate-message";
    messageId?: string | undefined;
    abortSignal?: AbortSignal | undefined;
    headers?: HeadersInit;
    body?: object;
    metadata?: unknown;
  }): Promise<ReadableStream<Chunk>>;
  reconnectToStream<Chunk = unknown>(options: {
    chatId: string;
    abortSignal?: AbortSignal | undefined;
  }): Promise<ReadableStream<Chunk> | null>;
}

export type Resolvable<Value> = Value | PromiseLike<Value> | (() => Value | PromiseLike<Value>);

export interface ChatRequest {
  api?: string;
  headers?: HeadersInit;
  body: object;
  credentials?: RequestCredentials;
}

/** Except for `topic` and `replayFinished`, these are the options of the SDK's `DefaultChatTransport`. */
export interface ChatTransportOptions<Message = unknown> extends Pick<ResumeOptions, "replayFinished"> {
  /** Returns the topic that your backend passes to `resumable` for this chat. */
  topic(chatId: string): string;
  /** `"/api/chat"` by default. */
  api?: string;
  headers?: Resolvable<HeadersInit>;
  body?: Resolvable<object>;
  credentials?: Resolvable<RequestCredentials>;
  fetch?: typeof fetch;
  prepareSendMessagesRequest?(
    request: ChatRequest & {
      api: string;
      id: string;
      messages: Message[];
      trigger: "submit-message" | "regenerate-message";
      messageId: string | undefined;
      requestMetadata: unknown;
    },
  ): ChatRequest | PromiseLike<ChatRequest>;
}

/** A response has ended before it was complete. The message says why. */
export class IncompleteError extends TidingsError {
  name: "IncompleteError";
  state: "stopped" | "failed" | "expired";
}
