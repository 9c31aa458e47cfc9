// What a session does on every transport.

import { filtersOf } from "../core/filters.js";
import { tokenRenewalMargin } from "../credentials.js";
import { RefusedError } from "../errors.js";
import { backoff, firstBackoff, pause, throwIfAborted } from "../time.js";
import { Watchdog } from "../transports/watchdog.js";

/**
 * Serves the interests of the registry over one transport, until that fails. A subclass has:
 *
 * - `run(token)`, which returns or throws when the session has ended;
 * - `update()`, which follows a change of the interests;
 * - `check()`, which replaces or ends what has died silently;
 * - `applyGrants(haveChanged)`, which passes on renewed grants.
 */
export class Session {
  hasOpened = false;
  /** The delay before the next session, if the node has asked for one. */
  reconnectAfter = null;
  /** The interests of a request that was refused, if these are not all. */
  suspects = null;
  #grantRenewal = { at: Infinity, cancel: () => {} };

  /** `connection` has `onOpen(facts)`, `onWait(error)` and `reconnect()`. */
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
    while (!reader.cursor && !reader.isStopped) await this.pollFor(reader, reader.start, signal);
  }

  async pollFor(reader, parameters, signal) {
    const { http, registry } = this.context;
    try {
      const page = await http.poll(reader.filters, parameters, { signal });
      throwIfAborted(signal);
      registry.dispatcher.receivePage(page, reader);
    } catch (error) {
      if (!(error instanceof RefusedError)) throw error;
      registry.refuse(reader, error);
    }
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
  receiveNotice(item, scope) {
    if (item.op === "presence") this.context.registry.receivePresence(item);
    if (item.op === "drain") this.reconnectAfter = item.reconnectAfter;
    if (item.op === "auth-expires") {
      // The application may issue tokens that expire within a minute. Each of them is announced at once.
      const delay = Math.min(tokenRenewalMargin, (Date.parse(item.at) - Date.now()) / 2);
      scope.after(delay, () => this.#renewToken(item.stream, scope.signal));
    }
  }

  planGrantRenewal(topics = filtersOf(this.context.registry.interests)) {
    const at = this.context.grants.dueAt(topics);
    if (at >= this.#grantRenewal.at) return;
    this.#grantRenewal.cancel();
    const cancel = this.scope.after(Math.max(firstBackoff, at - Date.now()), () => this.#renewGrants());
    this.#grantRenewal = { at, cancel };
  }

  /** @param {boolean} _haveChanged */
  applyGrants(_haveChanged) {}

  /** Also renews the grants that are due a little later, because an event stream needs a new request for them. */
  async #renewGrants() {
    const { grants, registry } = this.context;
    const before = grants.changes;
    try {
      await grants.load(grants.stale(filtersOf(registry.interests)));
    } catch (error) {
      this.connection.onWait(error);
      await pause(backoff(3), this.scope.signal);
    }
    if (this.scope.hasEnded) return;
    this.#grantRenewal.at = Infinity;
    this.applyGrants(grants.changes !== before);
    this.planGrantRenewal();
  }

  /** Gets a new token before the current one expires, so the connection can stay. An event stream has a number. */
  async #renewToken(stream, signal) {
    const { http, token } = this.context;
    if (!token.isRenewable) return;
    try {
      await token.renew();
      // The response sets a cookie, which must not outlive this client.
      if (stream) await http.send({ method: "POST", path: `v1/session?stream=${stream}`, credentials: "omit", signal });
    } catch {
      // The node closes the connection when the token expires, and the client signs in again.
    }
  }
}
