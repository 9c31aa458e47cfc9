public import Core

/// The entries that a read wants from the rest of a segment, and the index that can find them.
struct Selection: Hashable, Sendable {
  enum Wanted: Hashable, Sendable {
    /// The records that these filters may match. Hashes collide, so there can be others among them.
    case topics([Filter])
    /// All entries up to this one, and a few around them.
    case entries(upTo: Offset)
    /// The first entry of the plan, and the records of its topic before it.
    case backwards(Filter)
  }

  let wanted: Wanted
  /// Consecutive parts of the index. The first part covers the first offset of the plan, unless the read goes
  /// backwards.
  let parts: [TopicIndexPart]
  let topicsFile: JournalFileName
  /// Limits the size of the result. The first row is read even if it is larger.
  let maximumBytes: Int
  let maximumRows: Int
}

extension JournalLog {
  /// Lets a plan skip the records that none of these filters matches, as far as an index covers the log.
  ///
  /// After a restart, an index file can cover entries that are not known to be committed yet. Such a file is not used,
  /// because a reader must not skip past `committed`.
  public func narrow(_ plan: ReadPlan, to filters: [Filter], committed: Offset, maximumBytes: Int, maximumRecords: Int)
    -> ReadPlan
  {
    guard TopicHasher.canNarrow(filters) else { return plan }
    return narrow(plan, to: .topics(filters), upTo: committed, maximumBytes: maximumBytes, maximumRows: maximumRecords)
  }

  /// Lets a plan read little more than its entries up to `last`, if an index covers them.
  public func narrow(_ plan: ReadPlan, upTo last: Offset, maximumBytes: Int) -> ReadPlan {
    guard isIndexed(last) else { return plan }
    return narrow(plan, to: .entries(upTo: last), upTo: durable, maximumBytes: maximumBytes, maximumRows: maximumBytes)
  }

  /// Extends a plan for one record to the earlier records of the same topic in its segment, so that a history needs few
  /// disk reads.
  public func narrow(_ plan: ReadPlan, backwardsTo topic: Filter, maximumBytes: Int, maximumRecords: Int) -> ReadPlan {
    narrow(plan, to: .backwards(topic), upTo: durable, maximumBytes: maximumBytes, maximumRows: maximumRecords)
  }

  /// Whether the index by topic covers this entry.
  public func isIndexed(_ offset: Offset) -> Bool {
    let number = segments.lowerBound { $0.first <= offset } - 1
    return number >= 0 && (segments[number].topics.parts.last?.last ?? .zero) >= offset
  }

  private func narrow(
    _ plan: ReadPlan, to wanted: Selection.Wanted, upTo limit: Offset, maximumBytes: Int, maximumRows: Int
  ) -> ReadPlan {
    guard let number = number(of: plan.file) else { return plan }
    let first = if case .backwards = wanted { Offset.zero } else { plan.from }
    let parts = segments[number].topics.parts.filter { $0.last >= first && $0.last <= limit }
    guard !parts.isEmpty else { return plan }
    var plan = plan
    plan.selection = Selection(
      wanted: wanted, parts: parts, topicsFile: segments[number].topicsFile, maximumBytes: maximumBytes,
      maximumRows: maximumRows)
    return plan
  }
}

/// The disk work that a read has caused.
public struct ReadCost: Sendable {
  public var bytes = 0
  public var calls = 0
  /// The filters, and the nodes of an index in memory.
  public var bytesInMemory = 0
  /// Whether a read that could have used the index has read the plain range instead.
  public var hasPassedOverIndex = false

  public init() {}

  public mutating func add(_ other: ReadCost) {
    bytes += other.bytes
    calls += other.calls
    bytesInMemory += other.bytesInMemory
    hasPassedOverIndex = hasPassedOverIndex || other.hasPassedOverIndex
  }
}

extension ReadPlan {
  /// Returns up to `count` bytes of a file.
  public typealias ReadBytes = (JournalFileName, _ position: Int, _ count: Int) throws(DiskError) -> Bytes

  /// The same plan without the index.
  public var plain: ReadPlan {
    var plan = self
    plan.selection = nil
    return plan
  }

  /// Whether the result has every record that these filters match.
  public func serves(_ filters: [Filter]) -> Bool { selection.map { $0.wanted == .topics(filters) } ?? true }

  /// Reads the selected entries with `read`. If the plan has no selection, or if anything about it fails, `readPlain`
  /// reads the plan's range instead. So only a plain read ever finds damage in the log.
  public func perform(with read: ReadBytes, orPlain readPlain: () -> Result<Bytes, DiskError>)
    -> Result<CheckedRead, DiskError>
  {
    var cost = ReadCost()
    var isIndexUnusable = false
    if let selection {
      do throws(TopicIndexError) {
        if let entries = try select(selection, with: read, &cost) { return .success(CheckedRead(entries, cost: cost)) }
        cost.hasPassedOverIndex = true
      } catch {
        isIndexUnusable = !error.isPassing
      }
    }
    return readPlain().map { bytes in
      var result = CheckedRead(bytes, of: self)
      result.cost.add(cost)
      result.isIndexUnusable = isIndexUnusable
      return result
    }
  }

  /// Performs the plan on a disk that needs no special care for errors.
  public func perform(on disk: inout some Disk) -> Result<CheckedRead, DiskError> {
    func read(_ file: JournalFileName, _ position: Int, _ count: Int) throws(DiskError) -> Bytes {
      var buffer = ByteBuffer()
      try disk.read(file, at: position, count: count, into: &buffer)
      return buffer.freeze()
    }
    return perform(with: read) { Result { () throws(DiskError) in try read(file, position, length) } }
  }

  /// Records with fewer bytes between them are read together, because a system call costs as much as copying this many
  /// bytes.
  private static var largestHole: Int { 1 << 10 }

  /// Reads the selected entries through the index. Returns nil if a scan costs less.
  private func select(_ selection: Selection, with read: ReadBytes, _ cost: inout ReadCost) throws(TopicIndexError)
    -> ReadEntries?
  {
    if case .backwards(let topic) = selection.wanted { return try select(selection, of: topic, with: read, &cost) }
    var search = TopicIndexSearch(selection, from: from, at: position)
    if case .topics(let filters) = selection.wanted { cost.bytesInMemory += filters.reduce(0) { $0 + $1.bytes.count } }
    var searched: TopicIndexPart?
    for part in selection.parts where search.omitted == nil {
      let isWorthIt = try search.search(part) { position, count throws(TopicIndexError) in
        try Self.readIndex(part, of: selection, position..<position + count, with: read, &cost)
      }
      guard isWorthIt else { break }
      searched = part
    }
    guard let searched else { return nil }
    let rows = search.rows
    var entries = ByteBuffer()
    var count = try append(rows, upTo: searched, to: &entries, with: read, &cost)
    var next = ReadPosition(offset: searched.last.next, file: file, position: searched.positions.upperBound)
    if let omitted = search.omitted, let last = rows.last {
      next = ReadPosition(
        offset: last.key == .runs ? last.offset.next : omitted.offset, file: file, position: omitted.position)
    }
    let passed = rows.last?.offset.next ?? from
    if passed < next.offset {
      entries.append(erased: passed...Offset(next.offset.value - 1), time: .distantPast, term: 0)
      count += 1
    }
    return ReadEntries(bytes: entries.freeze(), first: from, count: count, next: next)
  }

  /// Returns nil if the first entry of the plan is no record of this topic.
  private func select(_ selection: Selection, of topic: Filter, with read: ReadBytes, _ cost: inout ReadCost)
    throws(TopicIndexError) -> ReadEntries?
  {
    var search = BackwardIndexSearch(selection, of: topic, from: from)
    for part in selection.parts.reversed() where !search.isFull {
      try search.search(part) { position, count throws(TopicIndexError) in
        try Self.readIndex(part, of: selection, position..<position + count, with: read, &cost)
      }
    }
    guard let newest = search.rows.first, newest.offset == from, let last = selection.parts.last else { return nil }
    var entries = ByteBuffer()
    let count = try append(search.rows.reversed(), upTo: last, to: &entries, with: read, &cost)
    let next = ReadPosition(offset: from.next, file: file, position: newest.end)
    return ReadEntries(bytes: entries.freeze(), first: from, count: count, next: next)
  }

  /// Reads and checks the entries of these rows, and returns their number.
  private func append(
    _ rows: [IndexRow], upTo searched: TopicIndexPart, to entries: inout ByteBuffer, with read: ReadBytes,
    _ cost: inout ReadCost
  ) throws(TopicIndexError) -> Int {
    guard rows.allSatisfy({ $0.position + $0.length <= searched.positions.upperBound }) else { throw TopicIndexError() }
    _ = entries.reserve(rows.reduce(RecordLayout.entryHeaderSize) { $0 + $1.length })
    var count = 0
    var first = 0
    while first < rows.count {
      var last = first
      while last + 1 < rows.count, (0...Self.largestHole).contains(rows[last + 1].position - rows[last].end) {
        last += 1
      }
      let start = rows[first].position
      let bytes = try Self.readWhole(file, start..<rows[last].end, with: read, &cost)
      try bytes.withUnsafeBytes { memory throws(TopicIndexError) in
        for row in rows[first...last] {
          let named = UnsafeRawBufferPointer(rebasing: memory[row.position - start..<row.end - start])
          count += try row.countEntries(in: named)
          entries.append(named)
        }
      }
      first = last + 1
    }
    return count
  }

  private static func readIndex(
    _ part: TopicIndexPart, of selection: Selection, _ range: Range<Int>, with read: ReadBytes, _ cost: inout ReadCost
  ) throws(TopicIndexError) -> Bytes {
    guard let bytes = part.bytes else { return try readWhole(selection.topicsFile, range, with: read, &cost) }
    cost.bytesInMemory += range.count
    return bytes.slice(range)
  }

  private static func readWhole(
    _ file: JournalFileName, _ range: Range<Int>, with read: ReadBytes, _ cost: inout ReadCost
  )
    throws(TopicIndexError) -> Bytes
  {
    let bytes: Bytes
    do { bytes = try read(file, range.lowerBound, range.count) } catch {
      throw TopicIndexError(isPassing: error.kind == .shortage)
    }
    cost.bytes += bytes.count
    cost.calls += 1
    guard bytes.count == range.count else { throw TopicIndexError() }
    return bytes
  }
}

extension IndexRow {
  fileprivate var end: Int { position + length }

  /// Checks that the bytes are intact entries, of which the last one ends at the row's offset.
  fileprivate func countEntries(in bytes: UnsafeRawBufferPointer) throws(TopicIndexError) -> Int {
    var (at, count) = (0, 0)
    var last: Offset?
    while at < bytes.count {
      guard case .valid(let length) = RecordView.check(UnsafeRawBufferPointer(rebasing: bytes[at...])) else {
        throw TopicIndexError()
      }
      let entry = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped + at)
      guard last == nil || last?.next == entry.offset else { throw TopicIndexError() }
      last = entry.lastOffset
      at += length
      count += 1
    }
    guard last == offset else { throw TopicIndexError() }
    return count
  }
}
