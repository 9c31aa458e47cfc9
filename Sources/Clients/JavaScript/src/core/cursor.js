// The text of a cursor: `v1~CLUSTER`, the positions, perhaps a snapshot of a database, and then the node's notes.

const packedDigits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const fewestPackedShards = 5; // Fewer stay readable.

/** The offsets in all shards. Offsets have 64 bits, which is more than a JavaScript number can represent. */
export class Cursor {
  /** @param {string} text */
  constructor(text) {
    const [version, cluster, ...parts] = text.slice(0, text.length - notesOf(text).length).split("~");
    if (version !== "v1" || !cluster) throw new TypeError(`not a valid cursor: ${text}`);
    this.cluster = cluster;
    /** @type {Map<number, bigint>} */
    this.places = new Map(parts.filter((part) => !part.startsWith("db-")).flatMap(placesIn));
  }

  toString() {
    const places = [...this.places].sort(([a], [b]) => a - b);
    const plain = places.map(([shard, offset]) => `~${shard}.${offset}`).join("");
    const packed = places.length >= fewestPackedShards ? pack(this.places, places[0][0], places.at(-1)[0]) : plain;
    return `v1~${this.cluster}${packed.length < plain.length ? packed : plain}`;
  }

  /** Returns whether the shard has been received up to `offset`. A missing shard contains no matching topics. */
  has(shard, offset) {
    const known = this.places.get(shard);
    return known === undefined || known >= offset;
  }

  advance(shard, offset) {
    if (!this.has(shard, offset)) this.places.set(shard, offset);
  }

  /** Returns the lowest offset in each shard that any of these cursors contains. */
  static smallest(cursors) {
    const smallest = new Cursor(cursors[0].toString());
    for (const [shard, offset] of cursors.flatMap((cursor) => [...cursor.places])) {
      if (!(smallest.places.get(shard) <= offset)) smallest.places.set(shard, offset);
    }
    return smallest;
  }
}

/** Returns what a node has appended to a cursor for itself: everything from the first part that is a word. */
export function notesOf(cursor) {
  return /^v1~[^~]*(?:~(?:\d|db-)[^~]*)*(~[a-zA-Z].*)?$/.exec(cursor)?.[1] ?? "";
}

/** Returns whether a page with this cursor has ended before the last current value. */
export function isAmongCurrentValues(cursor) {
  return cursor.includes("~values:");
}

/**
 * Returns the shard and the offset of a position, `SHARD.OFFSET`.
 * @returns {[number, bigint]}
 */
export function parsePosition(text) {
  const [, shard, offset] = /^(\d+)\.(\d+)$/.exec(text) ?? [];
  if (!offset) throw new TypeError(`not a valid position: ${text}`);
  return [Number(shard), BigInt(offset)];
}

/**
 * Returns a function that gives the cursor after the event of a page with this index. The indexes must not decrease.
 * Current values have no order, so there is no cursor before the last of them.
 */
export function cursorsWithin({ events, cursor, origins = {} }) {
  const lastRetained = events.map(({ retained }) => Boolean(retained)).lastIndexOf(true);
  const splits = Object.entries(origins).map(([child, origin]) => ({
    child: Number(child),
    at: parsePosition(origin),
  }));
  const remaining = new Map(); // by shard, as `{index, offset}`, the first one last
  for (let index = events.length - 1; index > lastRetained; index--) {
    const { position } = events[index];
    // An unstored message has no position, and the notice that a topic is closed shares that of the last message.
    if (!position || position === events[index - 1]?.position) continue;
    const [shard, offset] = parsePosition(position);
    // The shards that have split from it since then have the message too.
    const heirs = [shard];
    for (const { child, at } of splits) if (heirs.includes(at[0]) && offset <= at[1]) heirs.push(child);
    for (const heir of heirs) {
      if (!remaining.has(heir)) remaining.set(heir, []);
      remaining.get(heir).push({ index, offset });
    }
  }
  return (index) => {
    if (index < lastRetained) return null;
    const result = new Cursor(cursor);
    for (const [shard, list] of remaining) {
      while (list[list.length - 1]?.index <= index) list.pop();
      if (list.length > 0) result.places.set(shard, list[list.length - 1].offset - 1n);
    }
    return result;
  };
}

/** @returns {[number, bigint][]} */
function placesIn(part) {
  return part.includes(".") ? [parsePosition(part)] : unpack(part);
}

/** Writes many offsets as one part: `FIRST-WIDTH`, then WIDTH digits for each shard, which are its offset plus one. */
function pack(places, first, last) {
  const numbers = [];
  for (let shard = first; shard <= last; shard++) {
    let text = "";
    for (let rest = BigInt(places.get(shard) ?? -1) + 1n; rest > 0n; rest /= 64n) {
      text = packedDigits[Number(rest % 64n)] + text;
    }
    numbers.push(text);
  }
  const width = Math.max(...numbers.map((number) => number.length));
  return `~${first}-${width}${numbers.map((number) => number.padStart(width, "A")).join("")}`;
}

/** @returns {any[]} */
function unpack(part) {
  const [, first, width, digits] = /^(\d+)-([1-9])([\w-]+)$/.exec(part) ?? [];
  if (!digits || digits.length % Number(width)) throw new TypeError(`not a valid part of a cursor: ${part}`);
  const numberIn = (text) => [...text].reduce((sum, digit) => sum * 64n + BigInt(packedDigits.indexOf(digit)), 0n);
  return digits
    .match(new RegExp(`.{${width}}`, "g"))
    .map((text, index) => [Number(first) + index, numberIn(text) - 1n])
    .filter(([, offset]) => offset >= 0n);
}

/**
 * The transactions that an application had seen when it selected `tidings.cursor()`. Subscriptions share a stream, so
 * each skips its own.
 */
export class Snapshot {
  /** Returns the snapshot in a cursor, or null. */
  static of(cursor) {
    const text = /~db(-\d+){3,}/.exec(cursor)?.[0];
    return text ? new Snapshot(text) : null;
  }

  constructor(text) {
    const [source, lastRow, end, ...open] = text.split("-").slice(1).map(BigInt);
    this.text = text;
    this.source = source;
    this.lastRow = lastRow;
    this.end = end;
    this.open = open;
  }

  has({ properties }) {
    // Any publisher can set this property.
    const commit = /^(\d+)-(\d+)-(\d+)/.exec(properties?.["tidings-commit"]);
    if (!commit) return false;
    const [source, transaction, row] = commit.slice(1).map(BigInt);
    const hadEnded = transaction > 0n && transaction < this.end && !this.open.includes(this.end - transaction);
    return source === this.source && row <= this.lastRow && hadEnded;
  }
}
