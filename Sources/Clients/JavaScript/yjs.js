// A provider for Yjs. docs/guides/yjs.md explains why it loses no edit.
//
// Retention deletes messages, but never a current value. So every edit is part of a current value from the moment it is stored:
//
//   TOPIC/updates/ID      a Yjs update, or a manifest `{pieces}` if the update is too large for one message
//   TOPIC/updates/ID/N    the pieces of such an update
//   TOPIC/updates/claim   says that an editor has begun a snapshot, so that the others do not
//   TOPIC/awareness/ID    the awareness state of one editor, which expires
//
// The document is the sum of all updates, in any order. A value is only replaced by one that contains it, and only cleared after another
// one that contains it is stored. Both happen with `ifMatch`, so they fail if the value has changed meanwhile.

import * as Y from "yjs";
import { Awareness, applyAwarenessUpdate, encodeAwarenessUpdate, outdatedTimeout } from "y-protocols/awareness";

const TAIL_SIZE = 1_024; // bytes up to which an editor adds edits to its latest value; each edit sends that value again
const PIECE_SIZE = 256 * 1_024; // bytes of one message; in base64, they fit well into the default of --max-message
const SMALLEST_PIECE = 64; // bytes; a node that refuses even these has another reason
const ENVELOPE_SIZE = 384; // bytes of a publish besides its data and the topic of the document, at most
const FULL_RETRY_DELAY = 60_000; // ms after which a node that was full is tried again
const PARALLEL_CLEARS = 32; // one after the other, a distant editor would clear values more slowly than others add them
const SNAPSHOT_VALUES = 100; // values that make a snapshot worthwhile
const QUEUED_UPDATES = 100; // unsaved updates that are kept apart before they are merged into one
const MANIFEST = "manifest";
const UNFINISHED = { pieces: 0 }; // the manifest while its pieces are written or cleared
const CLAIM = "claim"; // the ID of the claim
const CLEARED = "tidings.cleared";
const NO_MESSAGE = "0"; // for `ifMatch`

/** Keeps a `Y.Doc` in the topics below `topic`, and in step with all other editors. */
export class TidingsProvider {
  status = { isLoaded: false, isSaved: true };
  #client;
  #topic;
  #options;
  #subscription;
  #values; // what the node has, by ID
  #claim; // the latest claim, as `{position, time}`. Only values that are newer count towards the next snapshot
  #pieceSize;
  #queue = []; // updates that wait for those in `#saving`
  #saving = null;
  #savedWhileLoading = []; // updates that may be missing from the loaded values, although the node has them
  #tail = null; // the latest value that this editor has written, as `{id, update, position}`
  #waiters = []; // of `whenSynced`
  #ending = null; // why the provider receives nothing more
  #wasRefused = false; // the queue begins with an update that the node has refused
  #pastes = []; // unsaved insertions that need pieces, as `{size, client, from, to}` with the clocks of their content
  #wasOutgrown = false; // the node has stored the manifest of the latest update in pieces, but had no room for all
  #fullTimer = null;
  #isSnapshotting = false;
  #isDamaged = false; // Yjs has failed in the middle of an update
  #hasAnnounced = false;
  #announcing = null; // `{isOutdated}` while an awareness state is on its way

  constructor(client, topic, doc, { pieceSize = PIECE_SIZE, ...options } = {}) {
    if (typeof topic !== "string" || !/^[^+#]+$/.test(topic))
      throw new TypeError("The topic of a document must be a name without wildcards, such as 'docs/42'.");
    if (!Number.isInteger(pieceSize) || pieceSize < TAIL_SIZE)
      throw new TypeError(`'pieceSize' must be a number of bytes, at least ${TAIL_SIZE}.`);
    this.#client = client;
    this.#topic = topic;
    this.#options = options;
    this.#pieceSize = pieceSize;
    this.doc = doc;
    doc.on("update", this.#onUpdate);
    doc.on("destroy", this.#onDestroy);
    this.awareness = new Awareness(doc);
    this.awareness.on("update", (_, origin) => origin === "local" && this.#announce());
    globalThis.addEventListener?.("pagehide", this.#onPageHide);
    this.#load();
  }

  /** Resolves when the document is loaded and all its edits are stored. Rejects if the node refuses either. */
  whenSynced() {
    if (this.#ending) return Promise.reject(this.#ending);
    return new Promise((resolve, reject) => {
      this.#waiters.push({ resolve, reject });
      this.#save();
    });
  }

  /** Stops receiving. Edits that are not yet stored are still sent, until the client's `retryFor` has passed. */
  destroy() {
    this.#subscription.unsubscribe();
    this.doc.off("update", this.#onUpdate);
    this.doc.off("destroy", this.#onDestroy);
    globalThis.removeEventListener?.("pagehide", this.#onPageHide);
    this.awareness.destroy();
    clearTimeout(this.#fullTimer);
    this.#ending ??= new Error("The provider was destroyed.");
    this.#reject(this.#ending);
  }

  #onDestroy = () => this.destroy();

  // -- Reading

  /** Reads all values, and then their changes. */
  #load() {
    this.#subscription?.unsubscribe();
    this.#values = new Map();
    this.#savedWhileLoading = [];
    this.#claim = { position: NO_MESSAGE, time: 0 };
    // A subscription that has ended still delivers the rest of a response.
    const whileCurrent = (action) => (argument) =>
      this.#subscription === subscription && !this.#ending && action(argument);
    const filters = [`${this.#topic}/updates/#`, `${this.#topic}/awareness/+`];
    const subscription = this.#client.subscribe(
      filters,
      whileCurrent((event) => this.#receive(event)),
      {
        retained: true,
        onStart: whileCurrent(() => this.#finishLoading()),
        // The values contain all that the missing messages did.
        onGap: whileCurrent(() => this.#load()),
        onError: whileCurrent((error) => {
          // If `token` fails, the client tries again, and tells its own `onError`.
          if (error.name === "UnavailableError") return;
          // The client would continue with the filter that is not refused.
          subscription.unsubscribe();
          this.#ending = error;
          this.#fail(error);
        }),
      },
    );
    this.#subscription = subscription;
    this.#setStatus({ isLoaded: false });
  }

  #finishLoading() {
    const own = this.doc.store.clients.size > 0 ? Y.encodeStateAsUpdate(this.doc) : null;
    // In another order, Yjs would have to set most updates aside until those that they build on have come.
    const values = [...this.#values.values()].sort((a, b) => a.time - b.time);
    for (const value of values) this.#apply(value);
    // The document may have edits from an earlier visit, or from before a backup was restored.
    if (own) {
      const underWay = [...this.#savedWhileLoading.splice(0), this.#saving, ...this.#queue];
      const stored = values.filter(({ isApplied }) => isApplied).map(({ update }) => update);
      this.#queue.push(...missingFrom([...stored, ...underWay].filter(Boolean), own));
    }
    this.#save();
    this.#setStatus({ isLoaded: true });
  }

  #receive(event) {
    const [kind, id, piece] = event.topic.slice(this.#topic.length + 1).split("/");
    if (kind === "awareness") return this.#receiveAwareness(event, id);
    if (id === undefined) return;
    if (id === CLAIM && piece === undefined) {
      this.#claim = { position: event.position, time: Date.parse(event.time) };
      return;
    }
    const value = this.#values.get(id) ?? new Value(id);
    value.receive(event, piece);
    if (value.isGone) this.#values.delete(id);
    else this.#values.set(id, value);
    if (this.status.isLoaded) this.#apply(value);
  }

  #apply(value) {
    if (value.isApplied || !value.isComplete) return;
    let update;
    try {
      update = value.update;
      // Yjs would apply the beginning of a broken update before it notices the rest.
      Y.decodeUpdate(update);
    } catch (cause) {
      return this.#report(
        new Error(`The value of '${this.#topicOf(value.id)}' is not a Yjs update, and is ignored. Clear it.`, {
          cause,
        }),
      );
    }
    try {
      Y.applyUpdate(this.doc, update, this);
      value.isApplied = true;
      value.weight = Math.max(update.length, TAIL_SIZE);
    } catch (cause) {
      // The document may now lack parts of other updates, so it must not replace them.
      this.#isDamaged = true;
      this.#report(
        new Error(
          `Yjs or an observer threw an error on the value of '${this.#topicOf(value.id)}'. This editor stops writing snapshots.`,
          { cause },
        ),
      );
    }
  }

  // -- Saving edits

  #onUpdate = (update, origin, _, { local, deleteSet }) => {
    // Another provider, such as y-indexeddb, begins with the whole document. `#finishLoading` sends only what the node lacks of it.
    if (origin === this || (!local && !this.status.isLoaded)) return;
    if (this.#queue.push(update) > QUEUED_UPDATES) this.#queue = [Y.mergeUpdates(this.#queue)];
    const hasDeleted = deleteSet.clients.size > 0;
    // An undo brings back work that was saved before. And without `onError`, nobody would keep what is removed.
    const mayBeRemoved = local && !hasDeleted && !(origin instanceof Y.UndoManager) && this.#options.onError;
    if (mayBeRemoved && update.length > this.#pieceSize) this.#pastes.push(pasteOf(update, this.doc.clientID));
    // A node that is full would only get the same pieces again, unless the edit has deleted something or can replace a paste.
    if (!this.#fullTimer || hasDeleted || (this.#wasOutgrown && this.#pastes.length > 0)) this.#save();
  };

  /** Stores one update at a time. The edits that are made meanwhile become the next one. */
  async #save() {
    if (this.#saving) return;
    clearTimeout(this.#fullTimer);
    this.#fullTimer = null;
    while (this.#queue.length > 0) {
      const update = this.#takeQueue();
      const pastes = this.#pastes.length;
      this.#saving = update;
      this.#wasOutgrown = false;
      this.#setStatus({ isSaved: false });
      try {
        await this.#append(update);
        this.#wasRefused = false;
        this.#pastes.splice(0, pastes);
        if (!this.status.isLoaded) this.#savedWhileLoading.push(update);
      } catch (error) {
        const pasted = this.#pastes.reduce((sum, { size }) => sum + size, 0);
        const arePastesTooLarge = this.#wasRefused && this.#wasOutgrown && pasted > update.length / 2;
        this.#wasRefused = true;
        this.#queue.unshift(update);
        if (arePastesTooLarge && this.#takeBackPaste(error)) continue;
        this.#queue = [this.#takeQueue()];
        // The user has deleted most of it while the client was still trying.
        if (this.#queue[0].length < update.length / 2) continue;
        this.#saving = null;
        if (isFull(error) && !this.#ending) this.#fullTimer = setTimeout(() => this.#save(), FULL_RETRY_DELAY);
        return this.#fail(error);
      }
    }
    this.#saving = null;
    this.#setStatus({ isSaved: true });
  }

  /**
   * Deletes the largest paste if later edits wait for it, and returns whether it has. The node has refused it twice,
   * although it had room for a small value, so this is no disk that is full for a moment.
   */
  #takeBackPaste(cause) {
    if (this.#isDamaged || this.#ending) return false;
    const [paste] = this.#pastes.sort((a, b) => b.size - a.size);
    if (!paste || paste.to === Y.getState(this.doc.store, paste.client)) return false;
    const update = Y.encodeStateAsUpdate(this.doc);
    // Each paste is examined once, because that takes a copy of the document.
    this.#pastes.shift();
    if (!canDeleteAlone(paste, update)) return false;
    this.#queue.push(deletionOf(paste));
    Y.applyUpdate(this.doc, deletionOf(paste), this);
    const message = `A large insertion was removed from the document, so that later edits can be saved. ${cause.message}`;
    this.#fail(Object.assign(new Error(message, { cause }), { update }));
    return true;
  }

  /** Later edits build on a refused one, so it cannot be left out. But its content can, once the user has deleted it. */
  #takeQueue() {
    const update = Y.mergeUpdates(this.#queue.splice(0));
    return this.#wasRefused && !this.#isDamaged && update.length > TAIL_SIZE
      ? withoutDeleted(update, this.doc)
      : update;
  }

  /** Adds the update to the tail, because a topic for each key press would fill the memory of the node. */
  async #append(update) {
    const tail = this.#tail;
    if (tail && tail.update.length + update.length <= Math.min(TAIL_SIZE, this.#pieceSize)) {
      const longer = Y.mergeUpdates([tail.update, update]);
      const position = await this.#put(tail.id, longer, { ifMatch: tail.position });
      if (position) return void Object.assign(tail, { update: longer, position });
    }
    this.#tail = await this.#create(update);
    if (this.#needsSnapshot) this.#snapshot();
  }

  /** The page cannot wait for its turn any longer. An update that is stored twice does no harm. */
  #onPageHide = () => {
    const report = (error) => this.#report(error);
    if (this.#saving && this.#queue.length > 0)
      this.#create(Y.mergeUpdates([this.#saving, ...this.#queue])).catch(report);
    // The local state stays, because the browser may show the page again.
    if (this.#hasAnnounced) this.#publishAwareness(new Map()).catch(report);
  };

  /** Stores an update as a new value. */
  async #create(update) {
    for (;;) {
      const id = randomId();
      const position = await (update.length <= this.#pieceSize ? this.#put(id, update) : this.#putPieces(id, update));
      if (position) return { id, update, position };
    }
  }

  /**
   * Returns null if the pieces are too large, or if another editor has taken the update for abandoned. That editor
   * changes the manifest before it clears a piece.
   */
  async #putPieces(id, update) {
    const size = this.#pieceSize;
    const pieces = Math.ceil(update.length / size);
    const written = { id, position: await this.#put(id, UNFINISHED, { type: MANIFEST }), pieces: [] };
    const giveUp = () => this.#clear(written).catch((error) => this.#report(error));
    try {
      for (let index = 0; index < pieces; index++) {
        if (!(await this.#put(`${id}/${index}`, update.subarray(index * size, (index + 1) * size)))) {
          await giveUp();
          return null;
        }
        written.pieces.push(index);
      }
      return await this.#put(id, { pieces }, { type: MANIFEST, ifMatch: written.position });
    } catch (error) {
      if (update === this.#saving) this.#wasOutgrown = isFull(error);
      // The pieces would use up the room that later edits need.
      if (!isAway(error)) await giveUp();
      throw error;
    }
  }

  /** Makes pieces smaller than one that was too large. Returns false if that is not possible. */
  #shrinkPieces(refusedSize, { limit }) {
    const envelope = ENVELOPE_SIZE + bytesOf(JSON.stringify(this.#topic)).length;
    const fitting = Math.floor(((limit - envelope) * 3) / 4); // The data travels in base64.
    // A proxy does not tell its limit.
    const size = fitting < refusedSize ? fitting : Math.floor(refusedSize / 2);
    if (size < SMALLEST_PIECE) return false;
    this.#pieceSize = Math.min(this.#pieceSize, size);
    return true;
  }

  // -- Snapshots

  /** A large document waits for more edits, so that snapshots do not write much more than the edits do. */
  get #needsSnapshot() {
    if (this.#isSnapshotting || this.#isDamaged || this.#ending) return false;
    const applied = [...this.#values.values()].filter(({ isApplied }) => isApplied);
    const added = applied.filter(({ time }) => time > this.#claim.time);
    if (added.length < SNAPSHOT_VALUES) return false;
    const largest = applied.reduce((a, b) => (b.weight > a.weight ? b : a));
    return added.reduce((sum, value) => (value === largest ? sum : sum + value.weight), 0) >= largest.weight;
  }

  /** Stores the whole document as one value, and then clears the values that it contains. */
  async #snapshot() {
    this.#isSnapshotting = true;
    try {
      if (await this.#claimSnapshot()) await this.#writeSnapshot();
    } catch (error) {
      this.#report(error);
    }
    this.#isSnapshotting = false;
  }

  /**
   * All editors see at about the same time that a snapshot is due, and the node lets one of them replace the claim.
   * Nobody releases it: if that editor disappears, further edits make the next snapshot due.
   */
  #claimSnapshot() {
    const ifMatch = this.#claim.position;
    // The winner's claim replaces this. None arrives if somebody had cleared it, and the next has no condition.
    this.#claim = { time: [...this.#values.values()].reduce((newest, { time }) => Math.max(newest, time), 0) };
    return this.#put(CLAIM, UNFINISHED, { type: MANIFEST, ifMatch });
  }

  async #writeSnapshot() {
    if (this.#isDamaged) return;
    // The values can change while the snapshot is written. It contains them as they are now.
    const replaced = [...this.#values.values()]
      .filter(({ isApplied, seemsAbandoned }) => isApplied || seemsAbandoned)
      .map(({ id, position, pieces }) => ({ id, position, pieces: [...pieces.keys()] }));
    const snapshot = Y.encodeStateAsUpdate(this.doc);
    // It will be the only copy, so make sure that others can read it.
    Y.applyUpdate(new Y.Doc(), snapshot);
    await this.#create(snapshot);
    while (replaced.length > 0)
      await Promise.all(replaced.splice(0, PARALLEL_CLEARS).map((value) => this.#remove(value)));
  }

  /** Clears a value, unless it has changed. If this is interrupted, what remains seems abandoned to the next editor. */
  async #remove({ id, position, pieces }) {
    const latest =
      pieces.length > 0 ? await this.#put(id, UNFINISHED, { type: MANIFEST, ifMatch: position }) : position;
    if (latest) await this.#clear({ id, position: latest, pieces });
  }

  /** A node allows this even when it is full. */
  async #clear({ id, position, pieces }) {
    for (const piece of pieces) await this.#put(`${id}/${piece}`, "", { type: CLEARED, retain: false });
    await this.#put(id, "", { type: CLEARED, retain: false, ifMatch: position });
  }

  /**
   * Sets or clears a value, however long the node is away. Returns its position, or null if `ifMatch` has failed or the
   * update has to be divided into smaller pieces.
   */
  async #put(id, data, options = {}) {
    for (let key; ; ) {
      try {
        return (await this.#client.publish(this.#topicOf(id), data, { retain: true, ...options, key })).position;
      } catch (error) {
        const { problem } = error;
        if (options.ifMatch && ["ConflictError", "TopicClosedError"].includes(error.name)) return null;
        if (problem?.status === 413 && data instanceof Uint8Array && this.#shrinkPieces(data.length, problem))
          return null;
        if (!isAway(error) || this.#ending) throw error;
        this.#report(error);
        key = error.key;
      }
    }
  }

  #topicOf(id) {
    return `${this.#topic}/updates/${id}`;
  }

  // -- Awareness

  /** Sends one state at a time, and then the newest. After a failure, Yjs renews the state by itself. */
  async #announce() {
    if (this.#announcing) {
      this.#announcing.isOutdated = true;
      return;
    }
    // A reader that has never shown itself needs no permission to publish.
    this.#hasAnnounced ||= this.awareness.getLocalState() !== null;
    if (!this.#hasAnnounced) return;
    do {
      this.#announcing = { isOutdated: false };
      await this.#publishAwareness(this.awareness.getStates()).catch((error) => this.#report(error));
    } while (this.#announcing.isOutdated);
    this.#announcing = null;
  }

  async #publishAwareness(states) {
    const { clientID } = this.awareness;
    const update = encodeAwarenessUpdate(this.awareness, [clientID], states);
    await this.#client.publish(`${this.#topic}/awareness/${clientID}`, update, {
      retain: true,
      ttl: `${outdatedTimeout}ms`,
    });
  }

  #receiveAwareness({ topic, type, data }, id) {
    if (type === CLEARED || id === String(this.awareness.clientID)) return;
    try {
      const update = bytesOf(data);
      // Yjs would take a state with this editor's ID for its own, and publish it from then on.
      if (!isStateOf(id, update)) throw new TypeError("The state must belong only to the editor named in the topic.");
      // The topic gives the order. After a forged clock, Yjs would ignore all true states of that editor.
      const known = this.awareness.meta.get(Number(id));
      if (known) known.clock = -1;
      applyAwarenessUpdate(this.awareness, update, this);
    } catch (cause) {
      this.#report(new Error(`The awareness state in '${topic}' could not be applied, and is ignored.`, { cause }));
    }
  }

  // -- Status

  #setStatus(news) {
    const isNew = Object.entries(news).some(([name, value]) => this.status[name] !== value);
    const status = { ...this.status, ...news };
    this.status = status;
    if (status.isLoaded && status.isSaved) for (const { resolve } of this.#waiters.splice(0)) resolve();
    // The application runs later, so that neither its edits nor its errors interrupt the provider.
    if (isNew) queueMicrotask(() => this.#options.onStatus?.(status));
  }

  #fail(error) {
    this.#reject(error);
    this.#report(error);
  }

  #reject(error) {
    for (const { reject } of this.#waiters.splice(0)) reject(error);
  }

  #report(error) {
    const { onError = () => console.error(`tidings: ${this.#topic}: ${error.message}`) } = this.#options;
    queueMicrotask(() => onError(error));
  }
}

/** The current value of one topic below `updates`, with its pieces. They can arrive in any order, because topics can be in different shards. */
class Value {
  position = NO_MESSAGE;
  time = 0;
  pieces = new Map();
  isApplied = false;
  weight = 0; // about the memory that it takes in a node, once it is applied
  #event = null;
  #isQuiet = true; // nothing has arrived since the document was loaded

  constructor(id) {
    this.id = id;
  }

  receive(event, piece) {
    const isCleared = event.type === CLEARED;
    this.#isQuiet &&= event.retained === true;
    if (piece !== undefined) return void (isCleared ? this.pieces.delete(piece) : this.pieces.set(piece, event.data));
    this.#event = isCleared ? null : event;
    Object.assign(this, { position: event.position, time: Date.parse(event.time), isApplied: false });
  }

  get isGone() {
    return !this.#event && this.pieces.size === 0;
  }

  get #isUnfinished() {
    return !this.#event || (this.#event.type === MANIFEST && !this.#event.data?.pieces);
  }

  /** This is only a guess. If it is wrong, the writer stores its update again. */
  get seemsAbandoned() {
    return this.#isUnfinished && this.#isQuiet;
  }

  get isComplete() {
    return !this.#isUnfinished && (this.#event.type !== MANIFEST || this.#event.data.pieces === this.pieces.size);
  }

  get update() {
    if (this.#event.type !== MANIFEST) return bytesOf(this.#event.data);
    const pieces = Array.from({ length: this.pieces.size }, (_, index) => bytesOf(this.pieces.get(String(index))));
    const update = new Uint8Array(pieces.reduce((sum, { length }) => sum + length, 0));
    let offset = 0;
    for (const piece of pieces) {
      update.set(piece, offset);
      offset += piece.length;
    }
    return update;
  }
}

/** Returns the part of `update` that the stored updates lack, as a list that is empty if they have all of it. */
function missingFrom(stored, update) {
  const doc = new Y.Doc();
  const missing = [];
  try {
    for (const each of stored) Y.applyUpdate(doc, each);
    doc.on("update", (news) => missing.push(news));
    Y.applyUpdate(doc, update);
  } catch {
    // A stored update contradicts the others. It is always safe to send everything.
    return [update];
  }
  return missing;
}

/** Returns an update with the same effect, but without the content that has since been deleted from the document. */
function withoutDeleted(update, doc) {
  // An `UndoManager` keeps deleted content in the document, but not in a copy.
  const copy = new Y.Doc({ gc: doc.gc });
  Y.applyUpdate(copy, Y.encodeStateAsUpdate(doc));
  const before = new Map([...Y.decodeStateVector(Y.encodeStateVector(copy)), ...Y.parseUpdateMeta(update).from]);
  const shorter = Y.encodeStateAsUpdate(copy, Y.encodeStateVector(before));
  return shorter.length < update.length ? shorter : update;
}

/** Returns the size of an update, and the clocks between which a client has added its content. */
function pasteOf(update, client) {
  const { from, to } = Y.parseUpdateMeta(update);
  return { size: update.length, client, from: from.get(client), to: to.get(client) };
}

/** Returns an update without content, which deletes one range of one client. */
function deletionOf({ client, from, to }) {
  return Uint8Array.from([0, 1, client, 1, from, to - from].flatMap(encodeNumber));
}

/** Returns whether a range still has content, and deleting it takes nothing else along, such as text typed into a pasted paragraph. */
function canDeleteAlone(range, state) {
  const copy = new Y.Doc();
  Y.applyUpdate(copy, state);
  let deleted = [];
  copy.on("afterTransaction", ({ deleteSet }) => {
    deleted = [...deleteSet.clients].flatMap(([client, items]) => items.map((item) => ({ client, ...item })));
  });
  Y.applyUpdate(copy, deletionOf(range));
  const isInRange = ({ client, clock, len }) =>
    client === range.client && clock >= range.from && clock + len <= range.to;
  return deleted.length > 0 && deleted.every(isInRange);
}

/** Returns whether an awareness update has one state, with this client ID. Both numbers begin it. */
function isStateOf(id, update) {
  const client = Number(id) >>> 0;
  return String(client) === id && [1, client].flatMap(encodeNumber).every((byte, index) => update[index] === byte);
}

/** Yjs writes a number with seven bits to a byte. */
function encodeNumber(number) {
  return number < 0x80 ? [number] : [0x80 | (number & 0x7f), ...encodeNumber(number >>> 7)];
}

/** Returns whether the node has no room, on its disk or in a quota. The last answer can be that of a WebSocket. */
function isFull({ problem }) {
  return problem?.status === 507 || ["disk-full", "user-full", "memory-full"].includes(problem?.code);
}

function isAway(error) {
  return error.name === "UnavailableError" && !isFull(error);
}

/** The node sends a payload as text if it happens to be UTF-8. */
function bytesOf(data) {
  if (data instanceof Uint8Array) return data;
  if (typeof data !== "string") throw new TypeError("The payload is not binary.");
  return new TextEncoder().encode(data);
}

function randomId() {
  // Node.js 18 has no global `crypto`. An ID must be unique, but need not be secret.
  const numbers =
    globalThis.crypto?.getRandomValues(new Uint32Array(3)) ??
    Uint32Array.from({ length: 3 }, () => Math.random() * 2 ** 32);
  return Array.from(numbers, (number) => number.toString(36).padStart(7, "0")).join("");
}
