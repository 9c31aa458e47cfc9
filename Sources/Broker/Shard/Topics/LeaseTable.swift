public import Core
internal import FeatureKit
internal import ShardAPI

/// The topics whose producers have a lease.
///
/// A producer can take a lease before its first message. When the lease runs out, the leader closes the topic, which
/// creates it, also in a full shard. So the producer pays for the topic's memory in advance.
///
/// Leases are in the log, because the producer's node and the leader can fail together. They are not a feature, because
/// each message would then cost a call through the `TopicTable` whenever any producer of the shard has a lease.
struct LeaseTable {
  struct Entry {
    var lease: Lease
    /// The time of the record that contained the lease.
    var renewed: WallTime
    /// The owner that is charged for the lease, if the lease has begun before its topic.
    var creator: Bytes?
  }

  private(set) var table = PagedTable<Entry>()

  /// Call this before the record is applied to the topics.
  @inline(__always) mutating func apply(_ record: RecordView, _ topics: inout TopicHeads) {
    if record.flags.contains(.close) {
      // If the leader closes the topic of a producer that has gone, the record has no owner. The topic must count for
      // the producer's quota all the same.
      remove(record.topic, &topics)?.withUnsafeBytes { _ = topics.insertTopic(of: record, creator: $0) }
    } else if let lease = MessageProperties.lease(in: record) {
      let creator = record.isSilent && topics.newest(record.topic) == .zero ? Bytes(copying: record.owner) : nil
      set(record.topic, Entry(lease: lease, renewed: record.time, creator: creator), &topics)
    }
  }

  /// Returns whether the topic had no lease.
  @discardableResult mutating func set(_ topic: UnsafeRawBufferPointer, _ entry: Entry, _ topics: inout TopicHeads)
    -> Bool
  {
    let (index, isNew) = table.insert(topic, default: entry)
    table[at: index].lease = entry.lease
    table[at: index].renewed = entry.renewed
    if isNew {
      entry.creator?.withUnsafeBytes { _ = topics.accounts.charge(TopicHeads.memory(ofTopic: topic), to: $0) }
    }
    return isNew
  }

  mutating func keep(_ half: ShardHalf, _ topics: inout TopicHeads) {
    table.keep(half) { topic, entry in
      entry.creator?.withUnsafeBytes { topics.accounts.release(TopicHeads.memory(ofTopic: topic), of: $0) }
    }
  }

  /// Returns the owner that was charged for the lease.
  @discardableResult mutating func remove(_ topic: UnsafeRawBufferPointer, _ topics: inout TopicHeads) -> Bytes? {
    guard !table.isEmpty, let creator = table.remove(topic)?.creator else { return nil }
    creator.withUnsafeBytes { topics.accounts.release(TopicHeads.memory(ofTopic: topic), of: $0) }
    return creator
  }
}

extension ShardState {
  /// Returns whether the topic had no lease.
  @discardableResult mutating func restore(_ lease: LeaseTable.Entry, of topic: UnsafeRawBufferPointer) -> Bool {
    leases.set(topic, lease, &topics)
  }

  @inline(__always) public var leaseCount: Int { leases.table.count }

  /// Of the leases at these indices, the topics that had neither a message nor a renewal for the time of their lease.
  ///
  /// A producer cannot renew during an election. So a lease runs out only if the shard has been `reachable` for all of
  /// its time.
  public func expiredLeases(in indices: Range<Int>, at time: WallTime, reachable: TimeSpan) -> [Bytes] {
    var found: [Bytes] = []
    for index in indices {
      let entry = leases.table[at: index]
      let start = WallTime(milliseconds: time.milliseconds - Int64(entry.lease.milliseconds))
      guard entry.lease.span <= reachable, entry.renewed <= start else { continue }
      leases.table.withKey(at: index) { topic in
        if (topics.head(topic)?.time ?? start) <= start { found.append(Bytes(copying: topic)) }
      }
    }
    return found
  }
}

extension LeaseTable: StateTable {
  var memory: Int { 192 * table.count }
}
