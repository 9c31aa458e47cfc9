// What a session does on every transport.

import { filtersOf } from "../core/filters.js";
import { tokenRenewalMargin } from "../credentials.js";
import { errorOf, RefusedError } from "../errors.js";
import { backoff, firstBackoff, pause, throwIfAborted } from "../time.js";
import { Watchdog } from "../transports/watchdog.js";

/**
 * Serves the interests of the registry over one transport, until that fails. A subclass has:
 *
 * - `run(token)`, which returns or throws when the session has ended;
 * - `update()`, which follows a change of the interests;
 * - `check()`, which replaces or ends what has died silently;
 * - `applyGrants()`, which passes on renewed grants.
 */
export class Session {
  hasOpened = false;
  /** The delay before the next session, if the node has asked for one. */
  reconnectAfter = null;
  /** The interests of a request that was refused, if these are not all. */
  suspects = null;
  /** When its readers had caught up, or null. */
  liveSince = null;
  #behind = null; // the readers that it has had since it opened, and that have not caught up
  #live = new WeakSet();
  #grantRenewal = { at: Infinity, cancel: () => {} };

  /** `connection` has `onOpen(facts)`, `onLive()`, `onWait(error)` and `reconnect()`. */
  constructor(context, transport, scope, connection) {
    this.context = context;
    this.transport = transport;
    this.scope = scope;
    this.connection = connection;
  }

  get isOpen() {
    return this.hasOpened && !this.scope.hasEnded;
  }

  /** The transport works. */
  markOpen(facts = {}) {
    // An answer that had arrived completely is still delivered after its request was aborted.
    if (this.hasOpened || this.scope.hasEnded) return;
    this.hasOpened = true;
    this.planGrantRenewal();
    this.connection.onOpen(facts);
    this.#behind = this.context.registry.readers;
    this.markLive([]);
  }

  /** These readers have caught up. Those that come after the session has opened do not hold it back. */
  markLive(readers) {
    for (const reader of readers) {
      this.#live.add(reader);
      reader.reportLive();
    }
    if (this.liveSince !== null || !this.isOpen) return;
    this.#behind = this.#behind.filter((reader) => !reader.isStopped && !this.#live.has(reader));
    if (this.#behind.length > 0) return;
    this.liveSince = Date.now();
    this.connection.onLive();
  }

  /** Returns what a request for these readers says besides their filters and their start. */
  parametersFor(readers, ...notices) {
    const hasState = readers.some((reader) => reader.keepsState);
    const notify = hasState ? [...notices, "stale"] : notices;
    return {
      skipRefused: true,
      ...(notify.length > 0 && { notify }),
      // The newest message of a topic need not be the one that has set its value.
      ...(this.context.options.newest && !hasState && { newest: true }),
    };
  }

  /** Before the transport opens, runs `start(reader)` for many. Only the time without any answer is limited. */
  async startAll(readers, start) {
    const watchdog = new Watchdog(this.scope);
    watchdog.expectAnswer();
    await Promise.all(readers.map((reader) => start(reader).then(() => watchdog.expectAnswer())));
    watchdog.hear();
    if (this.context.registry.isEmpty) this.connection.reconnect();
    throwIfAborted(this.scope.signal);
  }

  /** Reads the older messages or the current values with which a reader starts, and the cursor after them. */
  async startReader(reader, signal) {
    let page;
    while (!reader.cursor && !reader.isStopped) page = await this.pollFor(reader, reader.start, signal);
    // A value that is replaced while the pages are read comes after them.
    while (reader.keepsState && !reader.isStopped && !page?.live) {
      page = await this.pollFor(
        reader,
        { cursor: this.context.registry.dispatcher.requestFor([reader]).cursor },
        signal,
      );
      // A node that has lost its leader does not know where the log ends.
      if (page && !page.live && page.events.length === 0) await pause(firstBackoff, signal);
    }
  }

  /** Hands one page to a reader, and returns the page unless the reader was refused. */
  async pollFor(reader, start, signal) {
    const { http, registry } = this.context;
    const parameters = { ...start, ...this.parametersFor([reader], ...(reader.keepsState ? ["live"] : [])) };
    try {
      const page = await http.poll(reader.filters, parameters, { signal });
      throwIfAborted(signal);
      if (page.refused) return void this.refuse([reader], page.refused);
      registry.dispatcher.receivePage(page, reader);
      return page;
    } catch (error) {
      // The session may have ended with the refusal of another request, which says nothing about this reader.
      throwIfAborted(signal);
      if (!(error instanceof RefusedError)) throw error;
      registry.refuseWhole(reader, error);
    }
  }

  /** The node has left topics out of a request. A refusal that concerns nobody would be repeated without a pause. */
  refuse(interests, refusals) {
    if (!this.context.registry.refuse(interests, refusals)) throw errorOf(refusals[0]);
  }

  /** Repeats `request(signal)` until it succeeds or the session ends. The next session then continues the work. */
  async persist(request) {
    try {
      await this.context.http.retry(request, this.scope.signal, Infinity);
    } catch (error) {
      this.scope.end(error);
    }
  }

  /** Handles the items that are not from the log. `scope` is that of their connection. */
  receiveNotice(item, scope, onNewToken = () => {}) {
    if (item.op === "presence") this.context.registry.receivePresence(item);
    if (item.op === "drain") this.reconnectAfter = item.reconnectAfter;
    if (item.op === "auth-expires") {
      // The application may issue tokens that expire within a minute. Each of them is announced at once.
      const delay = Math.min(tokenRenewalMargin, (Date.parse(item.at) - Date.now()) / 2);
      const { token } = this.context;
      const expiring = token.current;
      // If this fails, the node closes the connection when the token expires, and the client signs in again.
      const renew = async () => token.replace(expiring);
      if (token.isRenewable) scope.after(delay, () => renew().then(onNewToken, () => {}));
    }
  }

  planGrantRenewal(topics = filtersOf(this.context.registry.interests)) {
    const at = this.context.grants.dueAt(topics);
    if (at >= this.#grantRenewal.at) return;
    this.#grantRenewal.cancel();
    const cancel = this.scope.after(Math.max(firstBackoff, at - Date.now()), () => this.#renewGrants());
    this.#grantRenewal = { at, cancel };
  }

  applyGrants() {}

  /** Also renews the grants that are due a little later, because an event stream needs a request for them. */
  async #renewGrants() {
    const { grants, registry } = this.context;
    try {
      await grants.load(grants.stale(filtersOf(registry.interests)));
    } catch (error) {
      this.connection.onWait(error);
      // The call for other topics may have succeeded.
      if (!this.scope.hasEnded) this.applyGrants();
      await pause(backoff(3), this.scope.signal);
    }
    if (this.scope.hasEnded) return;
    this.#grantRenewal.at = Infinity;
    this.applyGrants();
    this.planGrantRenewal();
  }
}
