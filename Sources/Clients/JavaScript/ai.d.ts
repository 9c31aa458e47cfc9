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
 * Returns the newest response of a topic from its beginning, if it answers the last question in `messages`, and otherwise null. A
 * finished response is returned only if `messages` ends with that question. Once this has resolved, aborting `signal` stops the model.
 */
export function resume(client: Client, topic: string, options?: ResumeOptions): Promise<Response | null>;

export interface ResumeOptions extends Abortable {
  /** The messages that the page shows. Leave them out only if the topic has a single question, and `resumable` gets none. */
  messages?: readonly ChatMessage[] | (() => readonly ChatMessage[]);
}

export interface ChatMessage {
  id: string | number;
  role: string;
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

/** Except for `topic` and `messages`, these are the options of the SDK's `DefaultChatTransport`. */
export interface ChatTransportOptions<Message = unknown> extends Pick<ResumeOptions, "messages"> {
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
