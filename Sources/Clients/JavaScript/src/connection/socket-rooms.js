// Keeps the presence of a WebSocket in line with the rooms of its client.

import { errorOf, isAboutAccess } from "../errors.js";

export class SocketRooms {
  #session;
  #requests = new Map(); // the latest for each room, as `{id, revision, isEntered}`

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
      if (item.op !== "error") continue;
      const error = errorOf(item);
      if (isAboutAccess(error)) this.#session.refuse([room], [{ ...item, topic: room.topic }]);
      else this.#session.context.registry.refuseWhole(room, error);
    }
  }

  #request(room) {
    const session = this.#session;
    const wasEntered = this.#requests.get(room)?.isEntered;
    const request = { id: session.newID("r"), revision: room.revision, isEntered: room.isEntered };
    this.#requests.set(room, request);
    const change = room.isEntered ? { member: session.context.options.member ?? {} } : wasEntered && { leave: true };
    session.sendGrants(room.filters);
    session.send({ op: "presence", id: request.id, topic: room.topic, ...change, events: true });
  }
}
