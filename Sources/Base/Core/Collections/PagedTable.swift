/// A hash table for large state, with byte strings as keys. It is to `ByteKeyTable` what `PagedArray` is to an array:
/// no change moves or copies more than a few pages.
///
/// Rows are in the order of their insertion, and a removal moves the last row to the index of the removed one. So the
/// order is the same on all replicas, and a loop that goes backwards misses no row, whatever changes between its steps.
public struct PagedTable<Value> {
  @usableFromInline struct Row {
    /// Where the key is in the `keys` of the page.
    @usableFromInline var start: UInt32
    @usableFromInline var length: UInt32
    @usableFromInline var value: Value

    @inlinable init(start: Int, length: Int, value: Value) {
      self.start = UInt32(start)
      self.length = UInt32(length)
      self.value = value
    }
  }

  @usableFromInline struct Page {
    @usableFromInline var rows: [Row] = []
    @usableFromInline var keys: [UInt8] = []
    /// The part of `keys` that belongs to removed rows.
    @usableFromInline var wastedBytes = 0

    @inlinable init() {}
  }

  /// Pages have 128 rows. They are small because each message of a batch can touch, and so copy, a different page.
  @inlinable static var pageBits: Int { 7 }
  @inlinable static var pageSize: Int { 1 &<< pageBits }

  /// All pages but the last are full, and none is empty.
  @usableFromInline var pages: [Page] = []
  @usableFromInline var lookup = PagedLookup()
  @usableFromInline var used = 0
  /// The last result of `insert`. The next call often has the same key, which then need not be hashed.
  @usableFromInline var lastIndex = 0

  @inlinable public init() {}

  @inlinable public var count: Int { used }
  @inlinable public var isEmpty: Bool { used == 0 }

  @inlinable @inline(__always) static func page(_ index: Int) -> Int { index &>> pageBits }
  @inlinable @inline(__always) static func row(_ index: Int) -> Int { index & (pageSize &- 1) }
  @inlinable @inline(__always) static func hash(_ key: UnsafeRawBufferPointer) -> UInt32 {
    UInt32(truncatingIfNeeded: KeyedHash.of(key))
  }

  @inlinable public subscript(at index: Int) -> Value {
    @inline(__always) _read { yield pages[Self.page(index)].rows[Self.row(index)].value }
    @inline(__always) _modify { yield &pages[Self.page(index)].rows[Self.row(index)].value }
  }

  @inlinable public subscript(key: UnsafeRawBufferPointer) -> Value? {
    guard let index = index(of: key) else { return nil }
    return self[at: index]
  }

  @inlinable @inline(__always) public func withKey<R>(at index: Int, _ body: (UnsafeRawBufferPointer) -> R) -> R {
    let range = pages[Self.page(index)].keyRange(of: Self.row(index))
    return pages[Self.page(index)].keys.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[range])) }
  }

  @inlinable public func key(at index: Int) -> Bytes { withKey(at: index) { Bytes(copying: $0) } }

  /// The index is valid until the next removal.
  @inlinable public func index(of key: UnsafeRawBufferPointer) -> Int? {
    isEmpty ? nil : index(of: key, hash: Self.hash(key))
  }

  @inlinable @inline(__always) func index(of key: UnsafeRawBufferPointer, hash: UInt32) -> Int? {
    lookup.row(withHash: hash) { index in withKey(at: index) { key.isEqual(to: $0) } }
  }

  /// Returns the index of the row with this key. If there is none, it inserts one with `value`.
  @inlinable @discardableResult public mutating func insert(
    _ key: UnsafeRawBufferPointer, default value: @autoclosure () -> Value
  ) -> (index: Int, inserted: Bool) {
    if lastIndex < used, withKey(at: lastIndex, { key.isEqual(to: $0) }) { return (lastIndex, false) }
    let hash = Self.hash(key)
    lastIndex = index(of: key, hash: hash) ?? used
    if lastIndex < used { return (lastIndex, false) }
    if Self.row(used) == 0 {
      pages.append(Page())
      if used > 0 { pages[pages.count - 1].rows.reserveCapacity(Self.pageSize) }
    }
    pages[pages.count - 1].append(key, value())
    lookup.add(used, hash: hash)
    used += 1
    return (lastIndex, true)
  }

  /// Inserts or replaces the value of a key.
  @inlinable public mutating func set(_ key: UnsafeRawBufferPointer, _ value: Value) {
    let (index, inserted) = insert(key, default: value)
    if !inserted { self[at: index] = value }
  }

  @inlinable @discardableResult public mutating func remove(_ key: UnsafeRawBufferPointer) -> Value? {
    guard let index = index(of: key) else { return nil }
    return remove(at: index)
  }

  @inlinable @discardableResult public mutating func remove(at index: Int) -> Value {
    let removed = self[at: index]
    let last = used - 1
    let hash = withKey(at: index, Self.hash)
    lookup.remove(index, hash: hash)
    if index < last {
      let moved = self[at: last]
      key(at: last).withUnsafeBytes { key in
        lookup.move(last, to: index, hash: Self.hash(key))
        pages[Self.page(index)].replace(Self.row(index), with: key, moved)
      }
    }
    if Self.row(last) == 0 { pages.removeLast() } else { pages[Self.page(last)].removeLast() }
    used = last
    return removed
  }

  /// Drops the hash index from a copy that is only read by position. The original can then add rows without copying any
  /// page of its hash index.
  public mutating func dropLookup() { lookup = PagedLookup() }

  /// After a split, removes the rows whose topics belong to other shards, and passes each one to `release`. The keys
  /// must be topics.
  ///
  /// This builds new pages. The old pages are shared with the other shard, so removing rows in place would first copy
  /// nearly all of them.
  @inlinable public mutating func keep(
    _ half: ShardHalf, release: (_ topic: UnsafeRawBufferPointer, Value) -> Void = { _, _ in }
  ) {
    let whole = exchange(&self, with: PagedTable())
    for index in 0..<whole.count {
      whole.withKey(at: index) { topic in
        if half.has(topic: topic) { insert(topic, default: whole[at: index]) } else { release(topic, whole[at: index]) }
      }
    }
  }
}

extension PagedTable.Page {
  @inlinable @inline(__always) func keyRange(of row: Int) -> Range<Int> {
    Int(rows[row].start)..<Int(rows[row].start) &+ Int(rows[row].length)
  }

  @inlinable mutating func append(_ key: UnsafeRawBufferPointer, _ value: Value) {
    rows.append(PagedTable.Row(start: keys.count, length: key.count, value: value))
    keys.append(contentsOf: key)
  }

  @inlinable mutating func replace(_ row: Int, with key: UnsafeRawBufferPointer, _ value: Value) {
    let old = exchange(&rows[row], with: PagedTable.Row(start: keys.count, length: key.count, value: value))
    keys.append(contentsOf: key)
    releaseKey(of: old)
  }

  @inlinable mutating func removeLast() {
    let last = rows.removeLast()
    releaseKey(of: last)
  }

  @inlinable mutating func releaseKey(of removed: PagedTable.Row) {
    wastedBytes += Int(removed.length)
    guard wastedBytes > keys.count / 2 else { return }
    var kept: [UInt8] = []
    kept.reserveCapacity(keys.count - wastedBytes)
    for row in rows.indices {
      let range = keyRange(of: row)
      rows[row].start = UInt32(kept.count)
      kept.append(contentsOf: keys[range])
    }
    keys = kept
    wastedBytes = 0
  }
}
