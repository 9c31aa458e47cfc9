public import Core
internal import FeatureKit
internal import ShardAPI

/// Questions about all topics of a shard.
extension ShardState {
  /// How many current values `findsExpiredValue` examines.
  private static var examinedValues: Int { 10_000 }

  /// About the size of a snapshot, without features.
  public var estimatedSnapshotBytes: Int {
    topics.retainedBytes + topics.nameBytes + 43 * topics.count + 64 * (keys.publisherCount + keys.edges.runCount)
      + topics.ownedBytes.memory / 3
  }

  /// About the memory of the whole state.
  public var estimatedBytes: Int {
    let ofTopics =
      topics.memory + visibility.memory + leases.memory + forgottenTopics.memory + recentDeletions.memory
      + hiddenChanges.memory
    return ofTopics + expiry.memory + keys.memory + tables.memory + nonMessages.memory + gapMarks.memory
  }

  /// What counts for `ShardMemory.topics`.
  public var topicMemory: Int { topics.accounts.total + topics.ownedBytes.sums.memory }

  /// Whether a `forgetTopics` would remove a current value. Each call examines another part of them.
  public mutating func findsExpiredValue(at time: WallTime) -> Bool {
    topics.findsExpiredValue(at: time, examining: Self.examinedValues)
  }

  /// Continues a search for about this many steps. Returns whether it is complete. Names include the topics that only a
  /// feature keeps.
  public func advance(_ search: inout TopicSearch, by allowed: Int) -> Bool {
    guard search.advance(in: topics, by: allowed) else { return false }
    guard case .names = search.goal, let table = tables.ofTopics else { return true }
    return search.advance(inKept: table, besides: topics, by: allowed)
  }

  /// The page of a complete search for names, as records without content. The next page starts after `upTo`, which is
  /// `applied` at the end. A topic that changes between two pages can appear twice, but it cannot be missed.
  public func names(of search: TopicSearch) -> (records: Bytes, upTo: Offset) {
    var records = ByteBuffer()
    for item in search.page.items {
      let position = records.count
      item.bytes.withUnsafeBytes { RecordDraft().encode(topic: $0.bytes, payload: RawSpan(), into: &records) }
      let stamp = RecordStamp(offset: Offset(item.rank), previous: .zero, time: time, term: 0)
      records.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped + position) }
    }
    return (records.freeze(), search.hasMore ? Offset(search.page.highestRank) : applied)
  }
}
