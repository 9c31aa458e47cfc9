internal import Core
internal import FeatureKit
internal import ShardAPI

/// How many bytes of the log each owner has published, so that a leader can limit them.
///
/// The log is not read again when retention deletes a part of it. Instead, the messages of one owner on one topic are
/// counted in a few runs, and a run counts until its last message is gone. Each run is small beside the owner's total,
/// which is therefore only a little too high.
///
/// An owner at its limit is refused: deleting its oldest messages would cut holes into topics that others share. Each
/// shard counts for itself.
struct OwnedBytes {
  struct Run {
    /// See `account(of:under:)`.
    let owner: Bytes
    var last: Offset
    var bytes: Int
  }

  /// A run ends when it has this size, and this part of the owner's total.
  private static let (smallestRun, runsPerOwner) = (1024, 16)

  /// By topic, sorted by owner and then by offset.
  private(set) var runs = PagedTable<[Run]>()
  private(set) var totals = ByteKeyTable<Int>()

  /// The runs of deleted topics have this name. They count until they are erased, because they fill the log until then.
  static var deleted: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: ("" as StaticString).utf8Start, count: 0) }

  /// An owner has a total for each rule. Its name begins with a checksum of the filter, so it stays when other rules change.
  static func account(of owner: UnsafeRawBufferPointer, under rule: RetentionRules.Rule) -> Bytes {
    var name = ByteBuffer(capacity: 4 + owner.count)
    name.append(littleEndian: rule.topics.filter?.bytes.withUnsafeBytes { CRC32C.of($0) } ?? 0)
    name.append(owner)
    return name.freeze()
  }

  mutating func add(_ record: RecordView, bytes: Int, under rule: RetentionRules.Rule, topicExists: Bool) {
    guard !record.owner.isEmpty else { return }
    Self.account(of: record.owner, under: rule).withUnsafeBytes {
      add(bytes, of: $0, on: topicExists ? record.topic : Self.deleted, at: record.offset)
    }
  }

  mutating func delete(_ topic: UnsafeRawBufferPointer, at offset: Offset) {
    for run in runs[topic] ?? [] { run.owner.withUnsafeBytes { add(run.bytes, of: $0, on: Self.deleted, at: offset) } }
    release(topic, before: offset)
  }

  private mutating func add(
    _ bytes: Int, of owner: UnsafeRawBufferPointer, on name: UnsafeRawBufferPointer, at offset: Offset
  ) {
    totals.add(bytes, to: owner)
    let topic = runs.insert(name, default: []).index
    let end = runs[at: topic].lowerBound { $0.owner.withUnsafeBytes { !owner.lexicographicallyPrecedes($0) } }
    let full = max(Self.smallestRun, (totals[owner] ?? 0) / Self.runsPerOwner)
    if end > 0, runs[at: topic][end - 1].bytes < full,
      runs[at: topic][end - 1].owner.withUnsafeBytes({ $0.isEqual(to: owner) })
    {
      runs[at: topic][end - 1].last = offset
      runs[at: topic][end - 1].bytes += bytes
    } else {
      runs[at: topic].insert(Run(owner: Bytes(copying: owner), last: offset, bytes: bytes), at: end)
    }
  }

  /// Adds the next run of a snapshot.
  mutating func restore(_ run: Run, of topic: UnsafeRawBufferPointer) {
    let index = runs.insert(topic, default: []).index
    runs[at: index].append(run)
    run.owner.withUnsafeBytes { totals.add(run.bytes, to: $0) }
  }

  /// The messages of the topic before this offset are gone.
  mutating func release(_ topic: UnsafeRawBufferPointer, before first: Offset) {
    // A change that removes nothing would still copy a page during a snapshot.
    guard let index = runs.index(of: topic), runs[at: index].contains(where: { $0.last < first }) else { return }
    for run in runs[at: index] where run.last < first { run.owner.withUnsafeBytes { totals.add(-run.bytes, to: $0) } }
    runs[at: index].removeAll { $0.last < first }
    if runs[at: index].isEmpty { runs.remove(at: index) }
  }
}
