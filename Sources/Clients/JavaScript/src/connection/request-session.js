// A session over SSE or long-polling. The filters are part of the request, so a change needs a new one.

import { itemsOfPage } from "../core/dispatcher.js";
import { filtersOf, groupForRequests } from "../core/filters.js";
import { ForbiddenError } from "../errors.js";
import { maxGrantWait } from "../registry.js";
import { Room } from "../room.js";
import { abortable, backoff, Scope, throwIfAborted } from "../time.js";
import { Watchdog } from "../transports/watchdog.js";
import { Session } from "./session.js";

const keepAliveRetryFor = 20_000; // The node waits one heartbeat for the answer to a ping.
const maxGrantsPerKeepAlive = 100;

/** One event stream or one series of long-polls. A session has several if its topics do not fit into one request. */
class Part {
  hasAnswered = false;
  isReplaced = false;
  /** The filters of its latest request. */
  filters = [];
  /** The grants that its latest request has. */
  grants = new Set();
  /** The name by which any node finds its event stream, once the stream has told it. */
  stream = null;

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
  #hasArranged = false;
  #starting = new Set(); // the readers that read their start while the parts continue
  #cancelArrangement = null;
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
    this.#hasArranged = true;
    this.#arrange();
    await abortable(finished, signal);
  }

  update() {
    const interests = new Set(this.context.registry.interests);
    if (interests.size === 0) return this.connection.reconnect();
    if (!this.#hasArranged) return;
    this.markLive([]);
    for (const reader of this.#unstarted) if (!this.#starting.has(reader)) this.#start(reader);
    this.#planArrangement();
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

  applyGrants() {
    if (!this.transport.holdsCredentials) return;
    for (const part of [...this.#parts].filter((each) => this.#newGrantsFor(each).length > 0)) {
      if (part.stream) this.#keepAlive(part);
      else this.#replace(part);
    }
  }

  get #unstarted() {
    return this.context.registry.readers.filter((reader) => !reader.cursor);
  }

  get #groupsAtGap() {
    return groupForRequests(this.context.registry.readers.filter((reader) => reader.isAtGap));
  }

  async #start(reader) {
    this.#starting.add(reader);
    await this.persist((signal) => this.startReader(reader, signal));
    this.#starting.delete(reader);
    this.#planArrangement();
  }

  /** Readers that start together get one new request, but one that is slow delays the others only briefly. */
  #planArrangement() {
    const arrange = () => {
      this.#cancelArrangement?.();
      this.#cancelArrangement = null;
      this.#changing = this.#changing.then(async () => {
        if (this.#isArranged) return;
        await Promise.all(this.#groupsAtGap.map((group) => this.persist((signal) => this.#passGap(group, signal))));
        if (this.scope.hasEnded) return;
        this.#arrange();
        this.planGrantRenewal();
      });
    };
    if (this.#starting.size === 0) arrange();
    else this.#cancelArrangement ??= this.scope.after(maxGrantWait, arrange);
  }

  /** The rooms, and the readers that have started. */
  get #placeable() {
    const { readers, readyRooms } = this.context.registry;
    return new Set([...readers.filter((reader) => reader.cursor && !this.#starting.has(reader)), ...readyRooms]);
  }

  get #isArranged() {
    const placeable = this.#placeable;
    const placed = new Set([...this.#parts].flatMap((part) => part.interests));
    return (
      [...placeable].every((each) => placed.has(each)) && [...this.#parts].every((part) => part.isCurrent(placeable))
    );
  }

  /**
   * Moves readers past a gap, before others share a request with them. A quiet stream would leave them before it until
   * its next heartbeat. A subscription that has loaded after that gap would then get it again, and load again.
   */
  async #passGap(readers, signal) {
    const { http, registry } = this.context;
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const page = await http.poll(filters, { cursor, ...this.parametersFor(readers) }, { signal });
    throwIfAborted(signal);
    if (page.refused) return this.refuse(readers, page.refused);
    for (const item of itemsOfPage(page)) registry.dispatcher.receive(item, readers, filters);
    for (const reader of readers) reader.isAtGap = false;
  }

  /** Gives each room and each reader that has started a part, and replaces the parts that have lost one. */
  #arrange() {
    const unplaced = this.#placeable;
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
    // What is left has not started yet. A new session shows the application whether that fails.
    if (this.#parts.size === 0) this.connection.reconnect();
  }

  #replace(part) {
    if (part.isReplaced || this.scope.hasEnded) return;
    this.#drop(part);
    this.#planArrangement();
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
      // The advice of a stream is for its orderly end.
      this.reconnectAfter = null;
      this.scope.end(error);
    }
  }

  #requestOf(part) {
    const { registry, options, grants } = this.context;
    const readers = part.readers.filter((reader) => !reader.isStopped);
    // An event stream continues with a new request, and all its readers may have stopped since the last one.
    if (readers.length === 0 && part.rooms.length === 0) this.#replace(part);
    throwIfAborted(part.scope.signal);
    const { filters, cursor } = registry.dispatcher.requestFor(readers);
    const presence = filtersOf(part.rooms);
    const enter = filtersOf(part.rooms.filter((room) => room.isEntered));
    Object.assign(part, { filters, grants: new Set(grants.tokens([...filters, ...presence])), stream: null });
    const needsPings = enter.length > 0 && this.transport.holdsCredentials;
    return {
      filters,
      cursor,
      ...this.parametersFor(readers, "live", ...(needsPings ? ["ping"] : [])),
      ...(presence.length > 0 && { presence }),
      ...(enter.length > 0 && { enter, member: options.member?.id, memberData: options.member?.data }),
    };
  }

  #receive(item, part) {
    if (part.scope.hasEnded) return;
    const { registry } = this.context;
    if (item.op === "refused") this.refuse(part.interests, item.refused);
    if (item.op === "revoked") registry.revoke(part.interests, item.topics);
    if (item.op === "refused" || item.op === "revoked") return this.#replace(part);
    if (item.op === "ping" || item.op === "auth-expires") part.stream = item.stream;
    if (item.op === "ping") this.#keepAlive(part);
    if (item.op === "live" || item.op === "closed") this.markLive(part.readers);
    registry.dispatcher.receive(item, part.readers, part.filters);
    this.receiveNotice(item, part.scope, () => this.#keepAlive(part));
  }

  #newGrantsFor(part) {
    return this.context.grants.tokens(filtersOf(part.interests)).filter((grant) => !part.grants.has(grant));
  }

  /** A small request keeps a member present and renews the credentials of its stream, which is not opened again. */
  async #keepAlive(part) {
    const { http } = this.context;
    const { stream } = part;
    if (!stream || part.scope.hasEnded) return;
    const unsent = this.#newGrantsFor(part);
    part.grants = new Set(this.context.grants.tokens(filtersOf(part.interests)));
    do {
      const grants = unsent.splice(0, maxGrantsPerKeepAlive);
      try {
        await http.retry((signal) => http.keepAlive(stream, grants, signal), part.scope.signal, keepAliveRetryFor);
      } catch (error) {
        // The stream itself says when a topic has lost its grant. After any other failure, it may be dead.
        if (!(error instanceof ForbiddenError)) return part.stream === stream && this.#replace(part);
      }
    } while (unsent.length > 0);
  }
}
