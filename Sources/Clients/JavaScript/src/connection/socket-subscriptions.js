// Keeps the subscriptions of a WebSocket in line with the readers of its client. To tell them from those of the
// application, they are called wires here. Several readers can share one.

import { filtersOf, maximumFiltersPerRequest, withAnyFilter } from "../core/filters.js";
import { errorOf, RefusedError } from "../errors.js";
import { firstBackoff, pause } from "../time.js";

const maximumUnansweredRequests = 100; // The node closes a WebSocket on which 256 wait.

export class SocketSubscriptions {
  #session;
  #dispatcher;
  #wires = new Map(); // by ID, `{id, filters, readers, successor, predecessor, resumes, refused}`
  #placed = new WeakSet(); // the readers that have a wire, or will get one
  #waitingRequests = [];
  #unanswered = new Set(); // as `OP ID`

  constructor(session) {
    this.#session = session;
    this.#dispatcher = session.context.registry.dispatcher;
  }

  /** The readers that have a cursor share one wire: a connection reads each shard once, and a second wire again. */
  resume() {
    const readers = [];
    let count = 0;
    for (const reader of this.#dispatcher.readers) {
      if (!reader.cursor) continue;
      count += reader.filters.length;
      // One request has no room for more. The others catch up one by one.
      if (count <= maximumFiltersPerRequest) readers.push(reader);
      else this.#join(reader);
    }
    if (readers.length > 0) this.#openWire(readers, { cursor: this.#dispatcher.requestFor(readers).cursor });
  }

  update() {
    for (const reader of this.#dispatcher.readers) {
      if (this.#placed.has(reader)) continue;
      if (reader.beginsNow) this.#openWire([reader]);
      else this.#join(reader);
    }
    for (const wire of [...this.#wires.values()]) {
      if (wire.successor || wire.predecessor) continue;
      wire.readers = wire.readers.filter((reader) => !reader.isStopped);
      if (wire.readers.length === 0) {
        this.#closeWire(wire);
      } else if (filtersOf(wire.readers).length < wire.filters.length) {
        // The node confirms the successor when this wire has caught up, and sends a message that matches both once.
        wire.successor = this.#openWire(wire.readers, { predecessor: wire });
      }
    }
  }

  receive(item) {
    if (["subscribed", "unsubscribed", "error"].includes(item.op)) this.#noteAnswer(item.id);
    // These are for the whole connection, and name no wire.
    if (["event", "cursor", "stale"].includes(item.op)) return this.#dispatcher.receive(item, this.#dispatcher.readers);
    if (item.op === "revoked") return this.#revoke(item.topics);
    const wire = this.#wires.get(item.id);
    if (!wire) return;
    if (item.op === "refused") wire.refused.push(item);
    if (item.op === "subscribed") this.#confirm(wire, item);
    if (item.op === "error") this.#refuse(wire, errorOf(item));
    if (item.op === "live") this.#session.markLive(wire.readers);
    if (item.op === "gap") {
      this.#dispatcher.receive(item, wire.readers);
      // A stream has everything in order, so all that it has before `to` has come.
      this.#dispatcher.receive({ op: "cursor", cursor: item.gap.to }, wire.readers, wire.filters);
    }
    if (item.op === "closed") {
      this.#wires.delete(wire.id);
      this.#dispatcher.receive(item, wire.readers);
    }
  }

  /**
   * Starts a reader in the past, without disturbing the others. The WebSocket cannot send its older messages, because
   * it leaves out those that it has sent for another wire. So polls read up to where its wire begins.
   */
  async #join(reader) {
    this.#placed.add(reader);
    reader.startJoining();
    await this.#session.persist((signal) => this.#session.startReader(reader, signal));
    if (this.#isWanted(reader)) this.#openWire([reader]);
  }

  async #catchUp(reader) {
    const session = this.#session;
    while (this.#isWanted(reader)) {
      if (!reader.isBehindStream) {
        reader.finishJoining();
        return session.markLive([reader]);
      }
      const before = String(reader.cursor);
      const { cursor } = this.#dispatcher.requestFor([reader]);
      await session.persist((signal) => session.pollFor(reader, { cursor }, signal));
      // A node that has lost its leader can be behind the WebSocket.
      if (String(reader.cursor) === before) await pause(firstBackoff, session.scope.signal);
    }
  }

  #isWanted(reader) {
    return !reader.isStopped && !this.#session.scope.hasEnded;
  }

  #confirm(wire, item) {
    if (wire.refused.length > 0) this.#leaveOut(wire, wire.refused);
    const unstarted = wire.readers.filter((reader) => !reader.cursor);
    this.#dispatcher.confirm(item, unstarted);
    if (!wire.resumes) this.#session.markLive(wire.readers.filter((reader) => reader.isFollowing));
    if (wire.predecessor) {
      this.#closeWire(wire.predecessor);
      wire.predecessor = null;
      return this.update();
    }
    for (const reader of wire.readers.filter((each) => each.isJoining)) {
      reader.joinAt(item.cursor);
      this.#catchUp(reader);
    }
  }

  #refuse(wire, error) {
    const session = this.#session;
    // The node has no room for both. A new connection needs only the successor.
    if (wire.predecessor) return session.connection.reconnect();
    this.#wires.delete(wire.id);
    if (error.problem.refused) return this.#leaveOut(wire, error.problem.refused);
    const readers = wire.readers.filter((reader) => !reader.isStopped);
    const [reader] = readers;
    if (!reader) return;
    if (!reader.isFollowing && error instanceof RefusedError)
      return session.context.registry.refuseWhole(reader, error);
    // The session must end now, because its other events would move the cursors of these readers.
    session.suspects = readers;
    session.scope.end(error);
  }

  /** The readers of these topics stop before any further event can move their cursors. */
  #leaveOut(wire, refusals) {
    const topics = new Set(refusals.map(({ topic }) => topic));
    wire.filters = wire.filters.filter((filter) => !topics.has(filter));
    if (withAnyFilter(wire.readers, topics).length > 0) this.#session.refuse(wire.readers, refusals);
  }

  /** The node has ended these topics, and each wire that had no others. The registry has stopped their readers. */
  #revoke(topics) {
    const lost = new Set(topics);
    for (const wire of withAnyFilter(this.#wires.values(), topics)) {
      // In the middle of a change, it is unknown what the node has ended.
      if (wire.successor) return this.#session.connection.reconnect();
      wire.filters = wire.filters.filter((filter) => !lost.has(filter));
      if (wire.filters.length === 0 && !this.#unanswered.has(`subscribe ${wire.id}`)) this.#wires.delete(wire.id);
    }
  }

  #openWire(readers, { cursor = undefined, predecessor = null } = {}) {
    const session = this.#session;
    const id = session.newID("s");
    const wire = { id, filters: filtersOf(readers), readers, predecessor, resumes: Boolean(cursor), refused: [] };
    this.#wires.set(id, wire);
    for (const reader of readers) this.#placed.add(reader);
    session.sendGrants(wire.filters);
    const parameters = session.parametersFor(readers, ...(cursor ? ["live"] : []));
    this.#enqueue({ op: "subscribe", id, topics: wire.filters, cursor, ...parameters });
    return wire;
  }

  #closeWire({ id }) {
    if (this.#wires.delete(id)) this.#enqueue({ op: "unsubscribe", id });
  }

  #enqueue(request) {
    this.#waitingRequests.push(request);
    this.#sendWaiting();
  }

  #noteAnswer(id) {
    if (this.#unanswered.delete(`subscribe ${id}`) || this.#unanswered.delete(`unsubscribe ${id}`)) this.#sendWaiting();
  }

  #sendWaiting() {
    while (this.#waitingRequests.length > 0 && this.#unanswered.size < maximumUnansweredRequests) {
      const request = this.#waitingRequests.shift();
      this.#unanswered.add(`${request.op} ${request.id}`);
      this.#session.send(request);
    }
  }
}
