public import Core

/// The bytes to read for some entries, or for a part of a snapshot.
public struct ReadPlan: Hashable, Sendable {
  public let file: JournalFileName
  public let position: Int
  public let length: Int
  /// The first requested entry.
  public let from: Offset
  /// The first entry in the bytes. It can be before the requested one, by at most the spacing of the index.
  let begins: Offset
  /// Whether an entry ends where the bytes end.
  let endsWhole: Bool
  /// The maximum number of entries to return.
  var maximumCount = Int.max
  /// The bytes must come from the disk itself, not from the page cache.
  public var bypassesCache = false
  /// What to read instead of the bytes above, if the index by topic can be used. See `perform`.
  var selection: Selection?

  init(file: JournalFileName, position: Int, length: Int, from: Offset, begins: Offset, endsWhole: Bool) {
    precondition(length > 0, "a plan that reads nothing")
    self.file = file
    self.position = position
    self.length = length
    self.from = from
    self.begins = begins
    self.endsWhole = endsWhole
  }

  /// Creates a plan for a part of a snapshot. The bytes need no parsing, but fewer than `length` are damage.
  init(snapshot: Offset, position: Int, length: Int) {
    precondition(position >= 0 && length >= 0)
    file = .snapshot(snapshot)
    self.position = position
    self.length = length
    from = snapshot
    begins = snapshot
    endsWhole = true
  }

  /// Returns the requested entries from the bytes that were read, after checking all of them.
  ///
  /// It throws an error if an entry is damaged or missing. It never skips one.
  public func parse(_ bytes: Bytes) throws(JournalDamage) -> ReadEntries {
    try bytes.withUnsafeBytes { all throws(JournalDamage) in
      var at = 0
      var offset = begins
      while offset < from {
        let skipped = try skip(all, at: at, expected: offset)
        // The requested entry was erased together with earlier ones.
        if skipped.last >= from { break }
        at += skipped.length
        offset = skipped.last.next
      }
      let start = at
      var count = 0
      while count < maximumCount, let found = try entry(all, at: at, expected: offset, isFirst: count == 0) {
        at += found.length
        offset = found.last.next
        count += 1
      }
      return ReadEntries(
        bytes: bytes.slice(start..<at), first: from, count: count,
        next: ReadPosition(offset: offset, file: file, position: position + at))
    }
  }

  /// Returns the first entry whose time is `time` or later, or the entry after these bytes.
  public func parse(_ bytes: Bytes, time: WallTime) throws(JournalDamage) -> Offset {
    let entries = try parse(bytes)
    return entries.bytes.withUnsafeBytes { all in
      for entry in RecordSequence(trusting: all) where entry.time >= time { return entry.offset }
      return entries.next.offset
    }
  }

  private func skip(_ all: UnsafeRawBufferPointer, at: Int, expected: Offset) throws(JournalDamage) -> (
    length: Int, last: Offset
  ) {
    guard all.count - at >= RecordLayout.entryHeaderSize else { throw damage(at: at, expected) }
    let length = Int(all.number(at, UInt32.self))
    guard all.number(at + RecordLayout.offset) == expected.value, length >= RecordLayout.entryHeaderSize,
      length <= all.count - at
    else { throw damage(at: at, expected) }
    return (length, RecordView(trusting: all.baseAddress.unsafelyUnwrapped + at).lastOffset)
  }

  /// Returns the length and the last offset of the entry at `at`, or nil at the end of the bytes.
  private func entry(
    _ all: UnsafeRawBufferPointer, at: Int, expected: Offset, isFirst: Bool
  ) throws(JournalDamage) -> (length: Int, last: Offset)? {
    if at == all.count, !isFirst, at == length || !endsWhole { return nil }
    switch RecordView.check(UnsafeRawBufferPointer(rebasing: all[at...])) {
    case .valid(let length):
      let entry = RecordView(trusting: all.baseAddress.unsafelyUnwrapped + at)
      guard entry.offset == expected else { throw damage(at: at, expected) }
      return (length, entry.lastOffset)
    case .incomplete where !isFirst && !endsWhole && all.count == length: return nil
    case .incomplete, .damaged: throw damage(at: at, expected)
    }
  }

  private func damage(at: Int, _ expected: Offset) -> JournalDamage {
    .badEntry(file, at: position + at, expected: expected)
  }
}

/// The position of an entry, known from reading the one before it. A plan that continues here needs no search.
public struct ReadPosition: Hashable, Sendable {
  public let offset: Offset
  let file: JournalFileName
  let position: Int
}

/// The result of a read.
public struct ReadEntries: Sendable {
  /// Complete, checked, consecutive entries, beginning with the requested one. A plan that was narrowed to some topics
  /// leaves out the others, and an `erased` entry stands for those at the end. One that was narrowed to some offsets can
  /// begin earlier.
  public let bytes: Bytes
  public let first: Offset
  public let count: Int
  /// The position at which the next read continues.
  public let next: ReadPosition
}

/// The result of a search for the first entry at or after a time.
public enum TimeSearch: Hashable, Sendable {
  /// The offset is known. It is the end of the log if there is no such entry yet.
  case found(Offset)
  /// Read this plan and pass the bytes to `ReadPlan.parse(_:time:)`.
  case read(ReadPlan)
}

/// The result of a read, with its entries already verified. The reading thread creates it, so that no event loop has to
/// compute the checksums.
public struct CheckedRead: Sendable {
  public let bytes: Bytes
  private let checked: Result<ReadEntries, JournalDamage>?
  public internal(set) var cost = ReadCost()
  /// The plan had a selection, but the index or a record that it names has failed a check.
  public internal(set) var isIndexUnusable = false

  init(_ selected: ReadEntries, cost: ReadCost) {
    bytes = selected.bytes
    checked = .success(selected)
    self.cost = cost
  }

  public init(_ bytes: Bytes, of plan: ReadPlan) {
    self.bytes = bytes
    checked = if case .segment = plan.file { Result { () throws(JournalDamage) in try plan.parse(bytes) } } else { nil }
    cost.bytes = bytes.count
    cost.calls = 1
  }

  /// See `ReadPlan.parse`.
  public func entries() throws(JournalDamage) -> ReadEntries {
    guard let checked else { preconditionFailure("a snapshot has no entries") }
    return try checked.get()
  }
}
