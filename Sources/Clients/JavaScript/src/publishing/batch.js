// The messages of one request.

export const maxBatchBytes = 256 << 10;
const maxBatchMessages = 1_000;
const maxGrantHeader = 6_000; // bytes; proxies refuse a header line of 8 KiB
// A batch beyond these goes over HTTP. A node allows a WebSocket 1,024 unanswered publishes, and closes it for a
// message that is too large.
const maxSocketMessages = 256;
const maxSocketBytes = 64 << 10;

export class Batch {
  /** The messages by their `TopicQueue`, in order. */
  messages = new Map();
  /** The JSON of each message. */
  events = [];
  grants = [];
  bytes = 1;
  #maxBytes;
  #maxMessages = maxBatchMessages;
  #grantBytes = 0;
  #avoidsSocket = false;

  constructor(maxBytes) {
    this.#maxBytes = maxBytes;
  }

  get size() {
    return this.events.length;
  }

  get fitsSocket() {
    return !this.#avoidsSocket && this.size <= maxSocketMessages && this.bytes <= maxSocketBytes;
  }

  /** Adds the messages that fit from the front of a topic's queue, and returns whether there were any. */
  take(queue, grant = "") {
    if (this.size > 0 && this.#grantBytes + grant.length > maxGrantHeader) return false;
    const taken = [];
    let predecessor = null;
    for (const message of queue.messages) {
      // The node passes an unstored message on at once, while a stored one before it still waits for the disk.
      if (predecessor && !message.isStored) break;
      // With `ifStored`, a message cannot overtake one that the node has refused for now.
      const condition = predecessor ? `"ifStored":${JSON.stringify(predecessor.key)},` : "";
      if (!this.#add(message, condition)) break;
      taken.push(message);
      if (message.isStored) predecessor = message;
    }
    if (taken.length === 0) return false;
    this.messages.set(queue, taken);
    if (grant) this.grants.push(grant);
    this.#grantBytes += grant ? grant.length + 1 : 0;
    queue.markSent(taken);
    return true;
  }

  #add(message, condition) {
    const bytes = this.bytes + message.bytes + condition.length + 1;
    const maxMessages = Math.min(this.#maxMessages, message.maxBatchSize);
    if (this.size > 0 && (bytes > this.#maxBytes || this.size >= maxMessages)) return false;
    this.bytes = bytes;
    this.#maxMessages = maxMessages;
    this.#avoidsSocket ||= message.avoidsSocket;
    this.events.push(condition ? `{${condition}${message.json.slice(1)}` : message.json);
    return true;
  }
}
