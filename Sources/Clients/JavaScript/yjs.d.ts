import type { Awareness } from "y-protocols/awareness";
import type { Doc } from "yjs";
import type { Client } from "./tidings.js";

export interface ProviderStatus {
  /** Whether the document has what the node had stored. After a gap, it is false until the document is loaded again. */
  readonly isLoaded: boolean;
  /** Whether the node has stored all edits that were made here. Until then, closing the page can lose them. */
  readonly isSaved: boolean;
}

export interface ProviderError extends Error {
  /** If the provider has removed a paste for which the node has no room: the whole document before that, as a Yjs update. */
  readonly update?: Uint8Array;
}

export interface ProviderOptions {
  /** The most bytes in one message; 262,144 by default. The provider lowers it to what the node accepts. */
  pieceSize?: number;
  onStatus?(status: ProviderStatus): void;
  /** Reports refusals, a node that has been away for the client's `retryFor`, and values that are not valid. The default logs them. */
  onError?(error: ProviderError): void;
}

/** Keeps a `Y.Doc` in the topics below `topic`, and in step with all other editors. */
export class TidingsProvider {
  constructor(client: Client, topic: string, doc: Doc, options?: ProviderOptions);
  readonly doc: Doc;
  /** The cursors and names of all editors. Pass it to the binding of your editor. */
  readonly awareness: Awareness;
  readonly status: ProviderStatus;
  /** Resolves when the document is loaded and all its edits are stored. Rejects if the node refuses either. */
  whenSynced(): Promise<void>;
  /** Stops receiving. Edits that are not yet stored are still sent, until the client's `retryFor` has passed. */
  destroy(): void;
}
