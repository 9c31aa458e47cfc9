public import Core

/// The topics whose producers have a lease. Their number needs no limit of its own: an entry is smaller than that of a topic, and ends by itself.
struct LeaseTable {
  struct Entry {
    var lease: Lease
    /// The time of the record that contained the lease.
    var renewed: WallTime
  }

  private(set) var table = ByteKeyTable<Entry>()

  @inline(__always) mutating func apply(_ record: RecordView) {
    if record.flags.contains(.close) {
      remove(record.topic)
    } else if let lease = Lease(in: record) {
      set(record.topic, Entry(lease: lease, renewed: record.time))
    }
  }

  /// Returns whether the topic had no lease.
  @discardableResult mutating func set(_ topic: UnsafeRawBufferPointer, _ entry: Entry) -> Bool {
    let (index, isNew) = table.insert(topic, default: entry)
    table[at: index] = entry
    return isNew
  }

  mutating func remove(_ topic: UnsafeRawBufferPointer) { if !table.isEmpty { table.remove(topic) } }
}

extension ShardState {
  @inline(__always) public var hasLeases: Bool { !leases.table.isEmpty }

  /// Up to `limit` topics that had neither a message nor a renewal for the time of their lease. Producers could reach the shard for the last
  /// `reachable`, so longer leases have not run out.
  public func expiredLeases(at time: WallTime, reachable: TimeSpan, limit: Int) -> [Bytes] {
    var found: [Bytes] = []
    for index in 0..<leases.table.count where found.count < limit {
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
