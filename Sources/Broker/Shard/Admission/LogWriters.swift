internal import Core
internal import ShardAPI

/// Who has most of the messages under a retention rule, and the percentage that it has at least.
public struct LargestWriter: Equatable, Sendable {
  public let name: String
  public let percent: Int
}

/// Who has written the messages that a shard keeps under one retention rule.
///
/// A rule can have millions of writers, and only the large ones matter. So the log is cut into some dozen slices, and
/// each counts its largest writers. A slice counts until its last record has expired. No command depends on this, so
/// a replica of an older release can lack it.
struct LogWriters: StateTable, Equatable, Sendable {
  struct Slice: Equatable {
    var last: Offset
    var counts = WriterCounts()
    /// The owner that has most of the slice. The counts have only hashes, and the status needs a name.
    var largestOwner = Bytes()

    var largestBytes: Int {
      largestOwner.isEmpty ? 0 : counts.bytes(of: largestOwner.withUnsafeBytes(LogWriters.writer))
    }
  }

  /// A slice ends when it has this part of the rule's bytes.
  private static let resolution = 32
  private static let smallestSlice = 4096
  static let maximumSlices = 48
  /// More than any log has. It stands for messages whose writers were not counted.
  private static let unknownBytes = 1 << 48

  /// Oldest first.
  private(set) var slices: [Slice] = []

  var memory: Int { slices.reduce(0) { $0 + MemoryLayout<Slice>.stride + $1.counts.memory + $1.largestOwner.count } }

  /// A client can get any number of guest tokens, so all clients without a user are one writer.
  static func writer(of owner: UnsafeRawBufferPointer) -> UInt64 {
    Owner.isGuest(owner) ? 0 : StableHash.of(owner)
  }

  /// Notes that the rule has messages up to this offset, and that anybody may have written them.
  mutating func addUnknown(upTo offset: Offset) {
    slices.append(Slice(last: offset))
    slices[slices.count - 1].counts.add(Self.unknownBytes, by: nil)
  }

  /// `stored` is the size of the rule's messages.
  mutating func add(_ record: RecordView, bytes: Int, stored: Int) {
    if slices.isEmpty || slices[slices.count - 1].counts.total >= max(Self.smallestSlice, stored / Self.resolution) {
      if slices.count == Self.maximumSlices { mergeSmallestSlices() }
      slices.append(Slice(last: record.offset))
    }
    let owner = record.owner
    slices[slices.count - 1].last = record.offset
    // Every cluster has events of its nodes. If they were somebody's history, no writer would ever be alone.
    guard bytes > 0, !owner.isEmpty || !Topic.isSystem(record.topic) else { return }
    let (newest, writer) = (slices.count - 1, owner.isEmpty ? nil : Self.writer(of: owner))
    slices[newest].counts.add(bytes, by: writer)
    guard let writer, !slices[newest].largestOwner.withUnsafeBytes({ $0.isEqual(to: owner) }),
      slices[newest].counts.bytes(of: writer) > slices[newest].largestBytes
    else { return }
    slices[newest].largestOwner = Bytes(copying: owner)
  }

  private mutating func mergeSmallestSlices() {
    func bytes(_ index: Int) -> Int { slices[index - 1].counts.total + slices[index].counts.total }
    let index = slices.indices.dropFirst().min { bytes($0) < bytes($1) } ?? 1
    let earlier = slices[index - 1]
    if earlier.largestBytes > slices[index].largestBytes { slices[index].largestOwner = earlier.largestOwner }
    slices[index].counts.add(earlier.counts)
    slices.remove(at: index - 1)
  }

  mutating func removeExpired(upTo offset: Offset) { slices.removeAll { $0.last <= offset } }

  private var total: Int { slices.reduce(0) { $0 + $1.counts.total } }
  private func bytes(of writer: UInt64) -> Int { slices.reduce(0) { $0 + $1.counts.bytes(of: writer) } }

  /// Nil without access control, and while some messages were not counted.
  var largest: LargestWriter? {
    let owners = slices.map(\.largestOwner).filter { !$0.isEmpty }
    let candidates = owners.map { (owner: $0, bytes: bytes(of: $0.withUnsafeBytes(Self.writer))) }
    guard total < Self.unknownBytes, let (owner, bytes) = candidates.max(by: { $0.bytes < $1.bytes }) else {
      return nil
    }
    let name = owner.withUnsafeBytes(Owner.isGuest) ? "the crowd of clients without a user" : owner.text
    return LargestWriter(name: name, percent: min(bytes, total) * 100 / max(1, total))
  }

  /// The bytes that a writer must not push out of a log of this size, and how many of them are its own.
  ///
  /// The oldest messages go first. So if one writer has all of the oldest slices, it harms nobody by displacing them.
  /// Others may displace them too, as far as that writer has more than it could have taken beside them.
  func protectedBytes(from writer: UInt64, largestShare: Int) -> (all: Int, own: Int) {
    let (all, own) = (total, bytes(of: writer))
    guard let oldest = slices.first(where: { $0.counts.total > 0 })?.counts.onlyWriter else { return (all, own) }
    let alone = slices.prefix { $0.counts.bytes(of: oldest) == $0.counts.total }.reduce(0) { $0 + $1.counts.total }
    if oldest == writer { return (all - alone, own - alone) }
    return (all - min(alone, max(0, bytes(of: oldest) - largestShare)), own)
  }
}

extension LogWriters: Coded {
  static let blanks = [LogWriters()]

  func coded(by c: Coder) -> Self {
    var writers = self
    writers.slices = c.list(slices, atMost: Self.maximumSlices, blank: Slice(last: .zero)) {
      Slice(
        last: c.value($0.last), counts: $0.counts.coded(by: c),
        largestOwner: c.bytes($0.largestOwner, atMost: Owner.maximumLength))
    }
    return writers
  }
}

/// Adds up bytes by writer in bounded memory (the summary of Misra and Gries).
///
/// A count is never too high, so nobody is refused for the bytes of others. It is too low by at most 1/256 of the total.
struct WriterCounts: StateTable, Equatable, Sendable {
  private struct Counter: Equatable {
    let writer: UInt64
    var bytes: Int
  }

  static let maximumCounters = 512

  private(set) var total = 0
  /// Sorted by writer.
  private var counters: [Counter] = []

  var memory: Int { MemoryLayout<Counter>.stride * counters.count }
  var onlyWriter: UInt64? { counters.first.flatMap { $0.bytes == total ? $0.writer : nil } }

  func bytes(of writer: UInt64) -> Int {
    let index = counters.lowerBound { $0.writer < writer }
    return index < counters.count && counters[index].writer == writer ? counters[index].bytes : 0
  }

  /// Without a writer, the bytes count only for the total.
  mutating func add(_ bytes: Int, by writer: UInt64?) {
    total += bytes
    if let writer { count(bytes, for: writer) }
  }

  mutating func add(_ other: WriterCounts) {
    total += other.total
    for counter in other.counters { count(counter.bytes, for: counter.writer) }
  }

  private mutating func count(_ bytes: Int, for writer: UInt64) {
    let index = counters.lowerBound { $0.writer < writer }
    if index < counters.count, counters[index].writer == writer { return counters[index].bytes += bytes }
    counters.insert(Counter(writer: writer, bytes: bytes), at: index)
    guard counters.count > Self.maximumCounters else { return }
    let median = counters.map(\.bytes).sorted()[counters.count / 2]
    counters = counters.compactMap { $0.bytes > median ? Counter(writer: $0.writer, bytes: $0.bytes - median) : nil }
  }

  func coded(by c: Coder) -> Self {
    func size(_ bytes: Int) -> Int { Int(c.number(UInt64(bytes)) & (1 << 54 - 1)) }
    var counts = self
    counts.total = size(total)
    counts.counters = c.list(counters, atMost: Self.maximumCounters, blank: Counter(writer: 0, bytes: 0)) {
      Counter(writer: c.number($0.writer), bytes: size($0.bytes))
    }
    return counts
  }
}
