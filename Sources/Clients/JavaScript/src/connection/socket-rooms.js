// Keeps the presence of a WebSocket in line with the rooms of its client.

import { errorOf } from "../errors.js";

export class SocketRooms {
  #session;
  #requests = new Map(); // the latest for each room, as `{id, revision, isEntered, isRepeat}`

  constructor(session) {
    this.#session = session;
  }

  update() {
    for (const room of this.leaveRemoved()) this.#session.send({ op: "presence", topic: room.topic, events: false });
    for (const room of this.#session.context.registry.readyRooms) {
      if (this.#requests.get(room)?.revision !== room.revision) this.#request(room);
    }
  }

  /** Returns the rooms that are closed, and leaves them. Otherwise the node would wait for the member to return. */
  leaveRemoved() {
    const removed = [...this.#requests.keys()].filter((room) => room.lifetime.hasEnded);
    for (const room of removed) {
      if (this.#requests.get(room).isEntered) this.#session.send({ op: "presence", topic: room.topic, leave: true });
      this.#requests.delete(room);
    }
    return removed;
  }

  receive(item) {
    if (item.op !== "revoked" && !item.code) return;
    for (const [room, request] of [...this.#requests]) {
      const isNamed = item.op === "error" ? item.id === request.id : (item.topics ?? [item.topic]).includes(room.topic);
      if (!isNamed) continue;
      request.isEntered = false;
      if (item.op === "revoked") {
        // Asking again ends the room if it is still refused.
        this.#request(room);
      } else if (item.op === "error") {
        const repeat = () => this.#isLatest(room, request) && this.#request(room, { isRepeat: true });
        this.#session.refuse(room, errorOf(item), request.isRepeat ? null : repeat);
      }
    }
  }

  async #request(room, { isRepeat = false } = {}) {
    const session = this.#session;
    const { grants, options } = session.context;
    const wasEntered = this.#requests.get(room)?.isEntered ?? false;
    const request = { id: session.newID("r"), revision: room.revision, isEntered: wasEntered, isRepeat };
    this.#requests.set(room, request);
    if (grants.missing(room.filters).length > 0) await grants.obtain(room.filters, room.lifetime.signal);
    if (!this.#isLatest(room, request)) return;
    request.isEntered = room.isEntered;
    const change = room.isEntered ? { member: options.member ?? {} } : wasEntered && { leave: true };
    session.sendGrants(room.filters);
    session.send({ op: "presence", id: request.id, topic: room.topic, ...change, events: true });
  }

  #isLatest(room, request) {
    return this.#requests.get(room) === request && !room.lifetime.hasEnded;
  }
}
