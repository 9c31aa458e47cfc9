// A session over a WebSocket, which stays open while subscriptions and rooms come and go.

import { filtersOf } from "../core/filters.js";
import { errorOf, RefusedError } from "../errors.js";
import { abortable, onAbort } from "../time.js";
import { Session } from "./session.js";
import { SocketRooms } from "./socket-rooms.js";
import { SocketSubscriptions } from "./socket-subscriptions.js";

export class SocketSession extends Session {
  #socket = null;
  #subscriptions = new SocketSubscriptions(this);
  #rooms = new SocketRooms(this);
  #sentToken = "";
  #sentGrants = new Map(); // by topic, `{token, id, error}`
  #publishes = new Map(); // by reference, the functions that take the results
  #lastID = 0;

  async run(token) {
    const { http, options, registry } = this.context;
    const { signal } = this.scope;
    // Readers that start with new messages get their cursor over the WebSocket. All others need it first.
    const past = registry.readers.filter((reader) => !reader.cursor && !reader.beginsNow);
    await this.startAll(past, (reader) => this.startReader(reader, signal));
    // A poll may have replaced the token.
    this.#sentToken = past.length > 0 ? this.context.token.current : token;
    this.#socket = new this.transport.Socket({
      origin: http.origin,
      options,
      token: this.#sentToken,
      scope: this.scope,
      listener: {
        onOpen: (welcome) => this.#open(welcome),
        onItem: (item) => this.#receive(item),
        onClosing: () => this.#rooms.leaveRemoved(),
        isPresent: () => registry.isPresent,
      },
    });
    onAbort(signal, () => {
      for (const reader of registry.readers) reader.cancelJoining();
    });
    await abortable(new Promise(() => {}), signal);
  }

  /** A WebSocket that is still opening takes the changes when it is open. */
  update() {
    if (!this.isOpen) return;
    this.#subscriptions.update();
    this.#rooms.update();
    this.markLive([]);
  }

  check() {
    this.#socket.probe();
  }

  applyGrants() {
    this.sendGrants(filtersOf(this.context.registry.interests));
  }

  /** Sends the JSON texts in `events`, and returns the result for each, as `/v1/publish` would. */
  async publish(events, topics, signal) {
    const refs = events.map(() => this.newID("p"));
    const results = refs.map((ref) => new Promise((resolve) => this.#publishes.set(ref, resolve)));
    this.sendGrants(topics, "publish");
    events.forEach((event, index) => this.#socket.sendText(`{"op":"publish","ref":"${refs[index]}",${event.slice(1)}`));
    try {
      return await abortable(abortable(Promise.all(results), this.scope.signal), signal);
    } finally {
      for (const ref of refs) this.#publishes.delete(ref);
    }
  }

  send(message) {
    this.#socket.send(message);
  }

  newID(prefix) {
    this.#lastID += 1;
    return `${prefix}${this.#lastID}`;
  }

  // -- Credentials. The node applies them before the operations that follow.

  /** Keeps the WebSocket signed in with the newest token. */
  sendToken() {
    const token = this.context.token.current;
    if (token === this.#sentToken) return;
    this.#sentToken = token;
    // Only a new connection can be without a user again.
    if (token) this.send({ op: "auth", token });
    else this.connection.reconnect();
  }

  /** Sends the grants that the WebSocket does not have. */
  sendGrants(topics, action) {
    for (const topic of topics) {
      const [token] = this.context.grants.tokens([topic], action);
      if (!token || this.#sentGrants.get(topic)?.token === token) continue;
      const id = this.newID("g");
      this.#sentGrants.set(topic, { token, id });
      this.send({ op: "grant", id, token });
    }
    this.planGrantRenewal(topics);
  }

  /** The connection stays, so the client does not leave other rooms. */
  refuse(interests, refusals) {
    const explained = refusals.map((refusal) => {
      // If a grant was refused, only that error says why.
      const { error } = this.#sentGrants.get(refusal.topic) ?? {};
      this.#sentGrants.delete(refusal.topic);
      return error instanceof RefusedError ? { ...error.problem, topic: refusal.topic } : refusal;
    });
    super.refuse(interests, explained);
  }

  // -- What the node sends

  #open({ node, cluster }) {
    this.sendToken();
    this.#subscriptions.resume();
    this.markOpen({ node, cluster });
    this.update();
  }

  #receive(item) {
    if (item.op === "published" || (item.op === "error" && item.ref)) return this.#finishPublish(item);
    if (item.op === "revoked") {
      for (const topic of item.topics) this.#sentGrants.delete(topic);
      this.context.registry.revoke(this.context.registry.interests, item.topics);
    }
    if (item.op === "error" && item.id?.startsWith("g")) {
      for (const sent of this.#sentGrants.values()) if (sent.id === item.id) sent.error = errorOf(item);
    }
    this.#subscriptions.receive(item);
    this.#rooms.receive(item);
    this.receiveNotice(item, this.scope);
  }

  #finishPublish({ op, ref, ...result }) {
    this.#publishes.get(ref)?.(op === "error" ? { error: result } : result);
  }
}
