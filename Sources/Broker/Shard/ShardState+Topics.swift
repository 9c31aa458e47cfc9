public import Core
internal import FeatureKit

/// Questions about all topics of a shard.
extension ShardState {
  /// The most names in one page.
  private static var namesPerPage: Int { 4096 }
  /// How many current values `findsExpiredValue` examines.
  private static var examinedValues: Int { 10_000 }

  /// About the size of a snapshot, without features.
  public var estimatedSnapshotBytes: Int { topics.retainedBytes + topics.nameBytes + 35 * topics.count + 64 * keys.count }

  /// Whether a `forgetTopics` would remove a current value. Each call examines another part of them.
  public mutating func findsExpiredValue(at time: WallTime) -> Bool { topics.findsExpiredValue(at: time, examining: Self.examinedValues) }

  /// One page of the matching topics, as records without content, in the order of their newest offsets. The next page starts after
  /// `upTo`, which is `applied` at the end. A topic that changes between two pages can appear twice, but it cannot be missed.
  public func topicNames(matching filters: [Filter], after start: Offset, maximumBytes: Int) -> (records: Bytes, upTo: Offset) {
    var found: [(offset: Offset, name: Bytes)] = []
    var upTo = applied
    func keepOldest() {
      found.sort { $0.offset < $1.offset }
      guard found.count > Self.namesPerPage else { return }
      found.removeLast(found.count - Self.namesPerPage)
      upTo = found[found.count - 1].offset
    }
    func add(_ name: UnsafeRawBufferPointer, at offset: Offset) {
      guard offset > start, offset <= upTo else { return }
      found.append((offset, Bytes(copying: name)))
      if found.count >= 2 * Self.namesPerPage { keepOldest() }
    }
    for index in topics.indices(matching: filters) { topics.withTopic(at: index) { add($0, at: topics.head(at: index).newest) } }
    tables.ofTopics?.forEachKept { name, offset in
      if topics.newest(name) == .zero, filters.contains(where: { $0.matches(name) }) { add(name, at: offset) }
    }
    keepOldest()

    var records = ByteBuffer()
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    for (offset, name) in found {
      let position = records.count
      name.withUnsafeBytes {
        RecordDraft().encode(topic: $0, type: nothing, contentType: nothing, key: nothing, properties: nothing, payload: nothing, into: &records)
      }
      let stamp = RecordStamp(offset: offset, previous: .zero, time: time, term: 0)
      records.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped + position) }
      if records.count >= maximumBytes {
        upTo = offset
        break
      }
    }
    return (records.freeze(), upTo)
  }
}
