// A session over SSE or long-polling. The filters are part of the request, so a change needs a new one.

import { itemsOfPage } from "../core/dispatcher.js";
import { filtersOf, groupForRequests } from "../core/filters.js";
import { Room } from "../room.js";
import { abortable, backoff, Scope, throwIfAborted } from "../time.js";
import { Watchdog } from "../transports/watchdog.js";
import { Session } from "./session.js";

/** One event stream or one series of long-polls. A session has several if its topics do not fit into one request. */
class Part {
  hasAnswered = false;
  isReplaced = false;
  /** The filters of its latest request. */
  filters = [];

  constructor(interests, parent) {
    this.interests = interests;
    this.readers = interests.filter((each) => !(each instanceof Room));
    this.rooms = interests.filter((each) => each instanceof Room);
    this.revisions = this.rooms.map((room) => room.revision);
    this.scope = new Scope(parent.signal);
  }

  /** Whether its request is still the right one. A closed topic brings no more messages, so it may stay in it. */
  isCurrent(interests) {
    const open = this.interests.filter((each) => !each.hasEnded);
    const isUnchanged = this.rooms.every((room, index) => room.revision === this.revisions[index]);
    return isUnchanged && open.length > 0 && open.every((each) => interests.has(each));
  }
}

export class RequestSession extends Session {
  #parts = new Set();
  #changing = Promise.resolve(); // the latest change of the parts
  #cancelCheck = () => {};
  #finish = () => {};

  async run() {
    const { signal } = this.scope;
    // More readers can come meanwhile.
    while (this.#unstarted.length > 0) {
      await this.startAll(this.#unstarted, (reader) => this.startReader(reader, signal));
      await this.startAll(this.#groupsAtGap, (group) => this.#passGap(group, signal));
    }
    if (this.context.registry.interests.length === 0) this.connection.reconnect();
    throwIfAborted(signal);
    const finished = new Promise((resolve) => {
      this.#finish = () => resolve(undefined);
    });
    this.#arrange();
    await abortable(finished, signal);
  }

  update() {
    const interests = new Set(this.context.registry.interests);
    if (interests.size === 0) return this.connection.reconnect();
    if (this.#parts.size === 0) return;
    const placed = new Set([...this.#parts].flatMap((part) => part.interests));
    const areAllPlaced = [...interests].every((each) => placed.has(each));
    if (areAllPlaced && [...this.#parts].every((part) => part.isCurrent(interests))) return;
    if (!this.hasOpened || this.#parts.size === 1) return this.connection.reconnect();
    // The other parts can stay.
    this.#changing = this.#changing.then(async () => {
      await Promise.all(this.#unstarted.map((reader) => this.persist((signal) => this.startReader(reader, signal))));
      await Promise.all(this.#groupsAtGap.map((group) => this.persist((signal) => this.#passGap(group, signal))));
      if (this.scope.hasEnded) return;
      this.#arrange();
      this.planGrantRenewal();
    });
  }

  /** A request cannot be asked whether it is alive, so each is replaced. The status changes only if that fails. */
  check() {
    this.#cancelCheck();
    this.#cancelCheck = this.scope.after(backoff(0), () => {
      // Another request may have found a living connection meanwhile, and left dead ones.
      this.context.http.doubtPath();
      this.reconnectAfter = null;
      for (const part of this.#parts) this.#drop(part);
      this.#arrange();
    });
  }

  applyGrants(haveChanged) {
    if (haveChanged && this.transport.holdsGrants) this.connection.reconnect();
  }

  get #unstarted() {
    return this.context.registry.readers.filter((reader) => !reader.cursor);
  }

  get #groupsAtGap() {
    return groupForRequests(this.context.registry.readers.filter((reader) => reader.isAtGap));
  }

  /**
   * Moves readers past a gap, before others share a request with them. A quiet stream would leave them before it until
   * its next heartbeat. A subscription that has loaded after that gap would then get it again, and load again.
   */
  async #passGap(readers, signal) {
    const { http, registry } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const page = await http.poll(filters, { cursor }, { signal, keepsGrants: true });
    throwIfAborted(signal);
    for (const item of itemsOfPage(page)) registry.dispatcher.receive(item, readers, filters);
    for (const reader of readers) reader.isAtGap = false;
  }

  /** Gives each room and each reader that has started a part, and replaces the parts that have lost one. */
  #arrange() {
    const { readers, readyRooms } = this.context.registry;
    const unplaced = new Set([...readers.filter((reader) => reader.cursor), ...readyRooms]);
    for (const part of this.#parts) {
      if (part.isCurrent(unplaced)) part.interests.forEach((each) => unplaced.delete(each));
      else this.#drop(part);
    }
    let groups = groupForRequests(unplaced);
    // Browsers have few connections, so a part with enough room is replaced as well.
    for (const part of this.#parts) {
      const merged = groupForRequests([...part.interests.filter((each) => !each.hasEnded), ...groups.flat()]);
      if (merged.length > groups.length) continue;
      groups = merged;
      this.#drop(part);
    }
    for (const group of groups) this.#follow(new Part(group, this.scope));
    // What is left has not started yet.
    if (this.#parts.size === 0) this.connection.reconnect();
  }

  #drop(part) {
    this.#parts.delete(part);
    part.isReplaced = true;
    part.scope.end();
  }

  /** The session ends with the first part that ends by itself. */
  async #follow(part) {
    this.#parts.add(part);
    const watchdog = new Watchdog(part.scope);
    watchdog.expectAnswer();
    watchdog.expectHeartbeats();
    const onAnswer = () => {
      watchdog.hear();
      part.hasAnswered = true;
      if ([...this.#parts].every((each) => each.hasAnswered)) this.markOpen();
    };
    try {
      await this.transport.follow({
        http: this.context.http,
        request: () => this.#requestOf(part),
        signal: part.scope.signal,
        watchdog,
        onAnswer,
        onItem: (item) => this.#receive(item, part),
      });
      if (!part.isReplaced) this.#finish();
    } catch (error) {
      if (part.isReplaced) return;
      this.suspects ??= part.interests;
      this.scope.end(error);
    }
  }

  #requestOf(part) {
    const { registry, options } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(part.readers.filter((reader) => !reader.isStopped));
    part.filters = filters;
    const presence = filtersOf(part.rooms);
    const enter = filtersOf(part.rooms.filter((room) => room.isEntered));
    return {
      // A request needs at least one filter.
      filters: filters.length > 0 ? filters : presence,
      cursor,
      ...(presence.length > 0 && { presence }),
      ...(enter.length > 0 && { enter, member: options.member?.id, memberData: options.member?.data }),
    };
  }

  #receive(item, part) {
    if (part.scope.hasEnded) return;
    // The next request shows which interests are still refused.
    if (item.op === "revoked") return this.connection.reconnect();
    this.context.registry.dispatcher.receive(item, part.readers, part.filters);
    this.receiveNotice(item, part.scope);
  }
}
