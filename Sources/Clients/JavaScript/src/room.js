// The members of a topic.

import { callHandler } from "./errors.js";
import { Scope } from "./time.js";

/** @implements {Public.Room} */
export class Room {
  /** The members by ID, as far as the node lists them. */
  members = new Map();
  count = 0;
  /** It grows whenever the node must be told something new about this client. */
  revision = 0;
  /** While it waits for a grant, it is no part of the connection. */
  isSetAside = false;
  /** How often a node has refused it since its last list of members. */
  refusals = 0;
  hasNewCredentials = false;
  lifetime = new Scope();
  #registry;
  #isPartial = false;
  #hasReported = false;

  /** @param {Public.PresenceOptions} options */
  constructor(registry, topic, handler, options) {
    this.#registry = registry;
    this.topic = topic;
    this.filters = [topic];
    this.handler = handler;
    this.options = options;
    this.isEntered = options.enter ?? false;
  }

  enter() {
    this.isEntered = true;
    this.#registry.reviseRoom(this);
  }

  leave() {
    this.isEntered = false;
    this.#registry.reviseRoom(this);
  }

  close() {
    this.#registry.removeRoom(this);
  }

  /** Applies a full list, or changes: members in `joined` are new or have new data. */
  apply({ count, members, partial, truncated, joined = members, left = [] }) {
    // While a node or a leader is new, the list is partial: those who are missing may still be reconnecting.
    if (members && !partial) {
      const listed = new Set(members.map(({ id }) => id));
      const missing = [...this.members.values()].filter(({ id }) => !listed.has(id));
      for (const { id } of missing) this.members.delete(id);
      // A truncated list does not say whether those after its end are still there.
      left = missing.filter(({ id }) => !truncated || id < members.at(-1).id);
    }
    const changed = joined.filter((member) => !this.#knows(member));
    for (const { id } of left) this.members.delete(id);
    for (const member of changed) this.members.set(member.id, member);
    if (members) this.#isPartial = partial;
    const countBefore = this.count;
    this.count = this.#isPartial ? Math.max(count, this.members.size) : count;
    // A reconnect and each long-poll bring the whole list again.
    if (this.#hasReported && this.count === countBefore && changed.length + left.length === 0) return;
    this.#hasReported = true;
    callHandler(this.handler, this, { joined: changed, left });
  }

  #knows({ id, data }) {
    return this.members.has(id) && JSON.stringify(this.members.get(id).data) === JSON.stringify(data);
  }
}
