public import Core

/// Reads everything that is intact in the log of a shard, and changes nothing. It is used to export messages, and to
/// restore from a data directory.
///
/// Opening a log stops at the first damage, because a replica must not serve an incomplete log. This type also finds
/// the intact entries after the damage, because every entry contains its offset and a checksum.
public struct LogSalvage {
  /// A part of the log. The parts are returned in order.
  public enum Finding: Hashable, Sendable {
    /// Complete, checked, consecutive entries.
    case entries(Bytes)
    /// Entries that existed, or must have existed, but cannot be read.
    case lost(from: Offset, through: Offset)
  }

  /// The approximate size of the entries that are returned together.
  private static let pieceBytes = 1 << 20

  /// The first offsets of the segments, ascending.
  private var segmentOffsets: [Offset] = []
  /// The newest version of each segment.
  private var segmentFiles: [Offset: (version: UInt32, file: DiskFile)] = [:]
  /// The newest intact snapshot.
  public private(set) var snapshot: Snapshot?
  /// The offset up to which entries are known to have been durable.
  private var provenDurable = Offset.zero
  private var expected: Offset?
  private var segment = Bytes()
  private var position = 0
  private var segmentIndex = 0
  private var isSegmentLoaded = false

  public init(disk: inout some Disk & ~Copyable) throws(DiskError) {
    var snapshots: [Offset] = []
    for file in try disk.list() {
      switch file.name {
      case .segment(let first, let version):
        if let known = segmentFiles[first], known.version > version { continue }
        segmentFiles[first] = (version, file)
      case .snapshot(let offset): snapshots.append(offset)
      case .mark:
        let mark = try Self.readFile(file, &disk).withUnsafeBytes { DurableMark.slots(of: $0).last }
        if let mark, !mark.isResetting { provenDurable = max(provenDurable, mark.durable) }
      case .hardState:
        let found = try Self.readFile(file, &disk).withUnsafeBytes { HardStateFile.decode($0) }
        provenDurable = max(provenDurable, found?.committed ?? .zero)
      case .index, .topics, .divergence, .doubt: break
      }
    }
    segmentOffsets = segmentFiles.keys.sorted()
    for offset in snapshots.sorted(by: >) {
      let file = try disk.list().first { $0.name == .snapshot(offset) }
      guard snapshot == nil, let file else { continue }
      snapshot = SnapshotFile.decode(try Self.readFile(file, &disk), offset: offset)
    }
  }

  private static func readFile(_ file: DiskFile, _ disk: inout some Disk & ~Copyable) throws(DiskError) -> Bytes {
    var buffer = ByteBuffer(capacity: file.size)
    try disk.read(file.name, at: 0, count: file.size, into: &buffer)
    return buffer.freeze()
  }

  /// The first offset of the log, or nil if there is no log.
  public var first: Offset? { segmentOffsets.first }

  /// The file of the entries that `next` has just returned, and the position after them.
  public var place: (file: JournalFileName, end: Int) {
    (segmentFiles[segmentOffsets[segmentIndex]]!.file.name, position)
  }

  /// Starts with the segment that contains `offset`. Call this before `next`.
  public mutating func skip(to offset: Offset) { segmentIndex = segmentOffsets.lastIndex { $0 <= offset } ?? 0 }

  /// Returns the next part of the log, or nil at the end.
  public mutating func next(disk: inout some Disk & ~Copyable) throws(DiskError) -> Finding? {
    while true {
      if !isSegmentLoaded {
        guard segmentIndex < segmentOffsets.count else { return missingEnd() }
        let first = segmentOffsets[segmentIndex]
        segment = try Self.readFile(segmentFiles[first]!.file, &disk)
        position = 0
        isSegmentLoaded = true
        let start = expected ?? first
        expected = max(start, first)
        if first > start { return .lost(from: start, through: Offset(first.value - 1)) }
      }
      if let found = validEntries() { return .entries(found) }
      if let gap = skipDamage() { return gap }
      isSegmentLoaded = false
      segmentIndex += 1
    }
  }

  /// Returns the intact entries from the current position on.
  private mutating func validEntries() -> Bytes? {
    let start = position
    segment.withUnsafeBytes { all in
      while position < all.count, position - start < Self.pieceBytes,
        case .valid(let length) = RecordView.check(UnsafeRawBufferPointer(rebasing: all[position...])),
        all.number(position + RecordLayout.offset) == expected!.value
      {
        expected = RecordView(trusting: all.baseAddress.unsafelyUnwrapped + position).lastOffset.next
        position += length
      }
    }
    return position > start ? segment.slice(start..<position) : nil
  }

  /// Continues with the next intact entry after the damage. Returns the missing entries, or nil if this segment has no
  /// more.
  private mutating func skipDamage() -> Finding? {
    let start = expected!
    // Offsets can leap where entries were erased, but only in a segment that has a successor.
    let successors = segmentOffsets.dropFirst(segmentIndex + 1)
    let limit = max(start.value + UInt64(segment.count), successors.first?.value ?? 0)
    let found: (position: Int, offset: Offset)? = segment.withUnsafeBytes { all in
      let end = all.countWithoutTrailingZeroes
      var at = position + 1
      while at + RecordLayout.entryHeaderSize <= end {
        let offset = all.number(at + RecordLayout.offset)
        if offset > start.value, offset <= limit,
          case .valid = RecordView.check(UnsafeRawBufferPointer(rebasing: all[at...]))
        {
          return (at, Offset(offset))
        }
        at += 1
      }
      return nil
    }
    guard let found else { return nil }
    position = found.position
    expected = found.offset
    return .lost(from: start, through: Offset(found.offset.value - 1))
  }

  private mutating func missingEnd() -> Finding? {
    let next = expected ?? Offset(1)
    guard next <= provenDurable else { return nil }
    expected = provenDurable.next
    return .lost(from: next, through: provenDurable)
  }
}
