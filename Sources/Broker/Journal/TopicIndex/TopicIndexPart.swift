internal import Core

/// An index by topic for consecutive entries of one segment. It never changes.
struct TopicIndexPart: Hashable, Sendable {
  /// Differs between indexes for different entries. The header and the checksums of the index must agree with it.
  let identity: UInt64
  let last: Offset
  /// Where the entries are in the segment.
  let positions: Range<Int>
  /// The index, or nil if it is in the segment's `topics` file.
  let bytes: Bytes?

  static func == (a: TopicIndexPart, b: TopicIndexPart) -> Bool { a.identity == b.identity && a.last == b.last }

  func hash(into hasher: inout Hasher) { hasher.combine(identity) }
}

/// One step of indexing a segment: read `plan`, `run` on any thread, and pass the result to `JournalLog.finish`.
public struct IndexingStep: Sendable {
  /// The entries to add. Nil if the segment is complete, and only its file is missing.
  public let plan: ReadPlan?
  /// The segment as it was at the start of the step.
  let segment: Segment
  let cuts: UInt64
  /// Later entries may still be truncated.
  let limit: Offset
  let hasher: TopicHasher
  let nodeBytes: Int

  public var file: JournalFileName { segment.file }

  public struct Result: Sendable {
    let step: IndexingStep
    /// The new parts of the segment's index, which replace the old ones.
    let parts: [TopicIndexPart]
  }

  /// `entries` is the result of `plan`.
  public func run(_ entries: ReadEntries?) -> Result {
    var parts = segment.topics.parts
    guard let plan else { return Result(step: self, parts: [merge(parts[...], identity: segment.identity)]) }
    guard let entries, let new = index(entries.bytes, at: plan.position) else {
      return Result(step: self, parts: parts)
    }
    parts.append(new)
    // Merge until each part is more than twice as large as the next. That keeps the parts few, and a row is rarely
    // rewritten.
    var first = parts.count - 1
    while first > 0,
      parts[first - 1].positions.count <= 2 * (new.positions.upperBound - parts[first].positions.lowerBound)
    {
      first -= 1
    }
    if first < parts.count - 1 {
      let identity = segment.identity(of: parts[first].positions.lowerBound..<new.positions.upperBound)
      parts.replaceSubrange(first..., with: [merge(parts[first...], identity: identity)])
    }
    return Result(step: self, parts: parts)
  }

  private func encoder(identity: UInt64, capacity: Int) -> TopicIndexEncoder {
    let header = TopicIndexHeader(identity: identity, hasher: hasher, base: segment.first)
    return TopicIndexEncoder(header, nodeBytes: nodeBytes, capacity: capacity)
  }

  private func index(_ entries: Bytes, at start: Int) -> TopicIndexPart? {
    var rows: [IndexRow] = []
    var runs: [IndexRow] = []
    var end = start
    let commands = TopicHasher.commands.bytes.withUnsafeBytes(hasher.key)
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.lastOffset <= limit {
        if entry.kind == .record || entry.kind == .command {
          let key = entry.kind == .record ? hasher.key(of: entry.topic) : commands
          rows.append(IndexRow(key: key, offset: entry.offset, position: end, length: entry.length))
        }
        if runs.isEmpty || runs[runs.count - 1].length + entry.length > nodeBytes {
          runs.append(IndexRow(key: .runs, position: end))
        }
        runs[runs.count - 1].offset = entry.lastOffset
        runs[runs.count - 1].length += entry.length
        end += entry.length
      }
    }
    guard let last = runs.last?.offset else { return nil }
    rows.sort { $0.key == $1.key ? $0.offset < $1.offset : $0.key < $1.key }
    let identity = segment.identity(of: start..<end)
    var encoder = encoder(identity: identity, capacity: 16 * (runs.count + rows.count))
    for run in runs { encoder.add(run) }
    for row in rows { encoder.add(row) }
    return TopicIndexPart(identity: identity, last: last, positions: start..<end, bytes: encoder.finish())
  }

  /// The parts follow each other in the log, so the rows of one key are in order if each part gives all of its own in turn.
  private func merge(_ parts: ArraySlice<TopicIndexPart>, identity: UInt64) -> TopicIndexPart {
    var sources = parts.map { PartRows($0) }
    var encoder = encoder(identity: identity, capacity: parts.reduce(0) { $0 + ($1.bytes?.count ?? 0) })
    while true {
      var smallest: TopicKey?
      for index in sources.indices {
        if let key = sources[index].row?.key, smallest.map({ key < $0 }) ?? true { smallest = key }
      }
      guard let smallest else { break }
      for index in sources.indices {
        while let row = sources[index].row, row.key == smallest {
          encoder.add(row)
          sources[index].advance()
        }
      }
    }
    let (oldest, newest) = (parts[parts.startIndex], parts[parts.endIndex - 1])
    return TopicIndexPart(
      identity: identity, last: newest.last, positions: oldest.positions.lowerBound..<newest.positions.upperBound,
      bytes: encoder.finish())
  }
}

/// All rows of a part in memory, in order.
private struct PartRows {
  private let bytes: Bytes
  private let header: TopicIndexHeader
  /// The leaves that are left, the next one last.
  private var leaves: [IndexRow]
  private var rows: [IndexRow] = []
  private var next = 0
  /// Nil at the end.
  private(set) var row: IndexRow?

  init(_ part: TopicIndexPart) {
    guard let bytes = part.bytes else { preconditionFailure("the file of a segment is complete, and is not merged") }
    self.bytes = bytes
    header = Self.intact { () throws(TopicIndexError) in
      try bytes.slice(0..<TopicIndexHeader.size).withUnsafeBytes(TopicIndexHeader.decode)
    }
    leaves = [header.root]
    for _ in 0..<header.depth {
      rows = []
      for node in leaves { decode(node) }
      leaves = rows
    }
    leaves.reverse()
    rows = []
    advance()
  }

  mutating func advance() {
    if next == rows.count, let leaf = leaves.popLast() {
      rows.removeAll(keepingCapacity: true)
      next = 0
      decode(leaf)
    }
    row = next < rows.count ? rows[next] : nil
    if row != nil { next += 1 }
  }

  private mutating func decode(_ node: IndexRow) {
    let (content, header) = (bytes.slice(node.position..<node.position + node.length), header)
    Self.intact { () throws(TopicIndexError) in
      try content.withUnsafeBytes { memory throws(TopicIndexError) in
        var decoder = try IndexNodeDecoder(memory, at: node.position, in: header)
        while let row = try decoder.next() { rows.append(row) }
      }
    }
  }

  private static func intact<Value>(_ body: () throws(TopicIndexError) -> Value) -> Value {
    do { return try body() } catch { preconditionFailure("an index that this process has encoded is damaged") }
  }
}
