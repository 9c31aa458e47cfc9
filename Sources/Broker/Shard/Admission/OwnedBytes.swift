internal import Core
internal import FeatureKit
internal import ShardAPI

/// How many bytes of the log each owner has published, so that a leader can limit them.
///
/// The log is not read again when retention deletes a part of it. Instead, messages are counted in a few groups, and a
/// group counts until its last message is gone. Each group is small beside the owner's limit, so the total is only a
/// little too high. Each message is in exactly one group:
///
/// - The first 1/16 of the limit is in `Sums`, which need little memory. Most owners never have more.
/// - The rest is in `Runs`, by topic, so that deleting a topic makes room. If their memory is used up, it is in further
///   sums.
///
/// An owner at its limit is refused: deleting its oldest messages would cut holes into topics that others share. Each
/// shard counts for itself. No command depends on the counts, so replicas may differ in them.
struct OwnedBytes: StateTable {
  private static let sumsPerLimit = 16

  var sums = Sums()
  var runs = Runs()

  var memory: Int { sums.memory + runs.memory }

  /// An owner has an account for each rule. Its name begins with a checksum of the rule's filter, so it stays when
  /// other rules change.
  static func account(of owner: UnsafeRawBufferPointer, under rule: RetentionRules.Rule) -> Bytes {
    var name = ByteBuffer(capacity: 4 + owner.count)
    name.append(littleEndian: checksum(of: rule))
    name.append(owner)
    return name.freeze()
  }

  static func checksum(of rule: RetentionRules.Rule) -> UInt32 {
    rule.topics.filter?.bytes.withUnsafeBytes { CRC32C.of($0) } ?? 0
  }

  /// The messages of the account's rule up to `expired` are gone.
  func total(of account: UnsafeRawBufferPointer, expired: Offset) -> Int {
    sums.total(of: account, expired: expired) + runs.total(of: account)
  }

  /// `room` is the memory for the runs of all owners.
  mutating func add(
    _ record: RecordView, bytes: Int, under rule: RetentionRules.Rule, limit: Int, expired: Offset, room: Int,
    topicExists: Bool
  ) {
    guard !record.owner.isEmpty else { return }
    let topic = topicExists ? record.topic : Runs.deleted
    let sumSize = limit / Self.sumsPerLimit
    Self.account(of: record.owner, under: rule).withUnsafeBytes { account in
      sums.remove(of: account, upTo: expired)
      let isSmall = sums.total(of: account, expired: expired) + bytes <= sumSize
      if !isSmall, runs.add(bytes, of: account, on: topic, at: record.offset, room: room) { return }
      sums.add(bytes, of: account, at: record.offset, sumSize: sumSize)
    }
  }
}

extension OwnedBytes {
  /// Consecutive messages of one account, on any topics.
  struct Sum {
    var last: Offset
    var bytes: Int
  }

  /// The sums of all accounts. A sum is gone when the retention of its rule has passed its last message.
  struct Sums: StateTable {
    /// No list is empty, and each is sorted by `last`.
    private(set) var byAccount = PagedTable<[Sum]>()
    /// The total of `memory(ofAccount:sums:)`. It counts for `ShardMemory.topics`, so the gate bounds the number of
    /// accounts.
    private(set) var memory = 0

    static func memory(ofAccount name: UnsafeRawBufferPointer, sums: Int) -> Int {
      128 + name.count + sums * MemoryLayout<Sum>.stride
    }

    func total(of account: UnsafeRawBufferPointer, expired: Offset) -> Int {
      (byAccount[account] ?? []).reduce(0) { $1.last > expired ? $0 + $1.bytes : $0 }
    }

    /// Adds to the account's newest sum, or begins another if the newest has reached `sumSize`.
    mutating func add(_ bytes: Int, of account: UnsafeRawBufferPointer, at offset: Offset, sumSize: Int) {
      let (index, isNew) = byAccount.insert(account, default: [])
      if isNew { memory += Self.memory(ofAccount: account, sums: 0) }
      if let newest = byAccount[at: index].last, newest.bytes < sumSize {
        let position = byAccount[at: index].count - 1
        byAccount[at: index][position] = Sum(last: offset, bytes: newest.bytes + bytes)
      } else {
        byAccount[at: index].append(Sum(last: offset, bytes: bytes))
        memory += MemoryLayout<Sum>.stride
      }
    }

    mutating func remove(of account: UnsafeRawBufferPointer, upTo expired: Offset) {
      if let index = byAccount.index(of: account) { remove(at: index, upTo: expired) }
    }

    private mutating func remove(at index: Int, upTo expired: Offset) {
      let count = byAccount[at: index].lowerBound { $0.last <= expired }
      guard count > 0 else { return }
      memory -= count * MemoryLayout<Sum>.stride
      guard count == byAccount[at: index].count else { return byAccount[at: index].removeFirst(count) }
      memory -= byAccount.withKey(at: index) { Self.memory(ofAccount: $0, sums: 0) }
      byAccount.remove(at: index)
    }

    /// Removes the expired sums from one slice of the accounts. `expired` has each rule that limits its owners, by its
    /// checksum. The sums of other rules are removed entirely.
    ///
    /// The offset of the command chooses the slice. A `Sweep` cannot get a step for the accounts, because the sweeps in
    /// existing logs would then forget their topics at other entries. Expired sums that stay only take memory.
    mutating func sweep(expired: [UInt32: Offset], at offset: Offset) {
      let sliceSize = ShardCommand.workPerSweep
      let slices = (byAccount.count + sliceSize - 1) / sliceSize
      guard slices > 0 else { return }
      let start = sliceSize * Int(offset.value % UInt64(slices))
      // Backwards, because removing an account changes the index of a later one.
      for index in (start..<min(start + sliceSize, byAccount.count)).reversed() {
        let rule = byAccount.withKey(at: index) { $0.bytes.littleEndian(UInt32.self, at: 0) }
        remove(at: index, upTo: expired[rule] ?? Offset(.max))
      }
    }

    /// Adds the next account of a snapshot. Returns false if it is invalid.
    mutating func restore(_ list: [Sum], of account: UnsafeRawBufferPointer) -> Bool {
      guard account.count > MemoryLayout<UInt32>.size, !list.isEmpty,
        list.allSatisfy({ $0.bytes < Int.max / 4 / list.count }), byAccount.insert(account, default: list).inserted
      else { return false }
      memory += Self.memory(ofAccount: account, sums: list.count)
      return true
    }
  }

  /// Consecutive messages of one account on one topic.
  struct Run {
    let account: Bytes
    var last: Offset
    var bytes: Int
  }

  /// The runs of all accounts. A run is gone when its topic has lost the run's last message.
  struct Runs: StateTable {
    /// A run ends when it has 1 KiB, and 1/16 of what its account has in runs.
    private static let (smallestRun, runsPerAccount) = (1024, 16)

    /// The runs of deleted topics move to this empty name. They count until they are erased, because they fill the log
    /// until then.
    static var deleted: UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(start: ("" as StaticString).utf8Start, count: 0)
    }

    /// No list is empty, and each is sorted by account and then by `last`.
    private(set) var byTopic = PagedTable<[Run]>()
    /// These three are totals over `byTopic`.
    private var bytesByAccount = ByteKeyTable<Int>()
    private var memoryByAccount = ByteKeyTable<Int>()
    private(set) var memory = 0

    /// A snapshot has the topic again with each run.
    private static func memory(ofRunOn topic: UnsafeRawBufferPointer) -> Int { 256 + topic.count }

    func total(of account: UnsafeRawBufferPointer) -> Int { bytesByAccount[account] ?? 0 }

    /// Adds to the account's newest run on the topic, or begins another. Returns false if `room` does not allow that.
    mutating func add(
      _ bytes: Int, of account: UnsafeRawBufferPointer, on topic: UnsafeRawBufferPointer, at offset: Offset, room: Int
    ) -> Bool {
      // The place after the account's newest run.
      let end =
        byTopic[topic]?.lowerBound { $0.account.withUnsafeBytes { !account.lexicographicallyPrecedes($0) } } ?? 0
      let runSize = max(Self.smallestRun, (total(of: account) + bytes) / Self.runsPerAccount)
      if end > 0, let index = byTopic.index(of: topic), byTopic[at: index][end - 1].bytes < runSize,
        byTopic[at: index][end - 1].account.withUnsafeBytes({ $0.isEqual(to: account) })
      {
        byTopic[at: index][end - 1].last = offset
        byTopic[at: index][end - 1].bytes += bytes
        bytesByAccount.add(bytes, to: account)
        return true
      }
      let needed = Self.memory(ofRunOn: topic)
      let own = (memoryByAccount[account] ?? 0) + needed
      guard Quota.allows(own, total: memory + needed, of: room, for: .application) else { return false }
      insert(Run(account: Bytes(copying: account), last: offset, bytes: bytes), on: topic, at: end)
      return true
    }

    /// Adds the next run of a snapshot.
    mutating func restore(_ run: Run, of topic: UnsafeRawBufferPointer) {
      insert(run, on: topic, at: byTopic[topic]?.count ?? 0)
    }

    private mutating func insert(_ run: Run, on topic: UnsafeRawBufferPointer, at place: Int) {
      let index = byTopic.insert(topic, default: []).index
      byTopic[at: index].insert(run, at: place)
      count(run, on: topic, times: 1)
    }

    private mutating func count(_ run: Run, on topic: UnsafeRawBufferPointer, times: Int) {
      let change = times * Self.memory(ofRunOn: topic)
      memory += change
      run.account.withUnsafeBytes { account in
        bytesByAccount.add(times * run.bytes, to: account)
        memoryByAccount.add(change, to: account)
      }
    }

    /// Moves the topic's runs to `deleted`.
    mutating func delete(_ topic: UnsafeRawBufferPointer, at offset: Offset) {
      for run in byTopic[topic] ?? [] {
        run.account.withUnsafeBytes { _ = add(run.bytes, of: $0, on: Self.deleted, at: offset, room: .max) }
      }
      release(topic, before: offset)
    }

    /// The messages of the topic before this offset are gone.
    mutating func release(_ topic: UnsafeRawBufferPointer, before first: Offset) {
      // A change that removes nothing would still copy a page during a snapshot.
      guard let index = byTopic.index(of: topic), byTopic[at: index].contains(where: { $0.last < first }) else {
        return
      }
      for run in byTopic[at: index] where run.last < first { count(run, on: topic, times: -1) }
      byTopic[at: index].removeAll { $0.last < first }
      if byTopic[at: index].isEmpty { byTopic.remove(at: index) }
    }
  }
}

extension ShardState {
  /// The messages of the rule with this index are gone up to the result.
  func expired(underRule index: Int) -> Offset {
    let filter = expiry.rules.all[index].topics.filter
    // A rule begins a new tally when an earlier one takes some of its topics.
    return expiry.formerLosses.reduce(max(visibility.goneUpTo, expiry.accounts[index].tally.start)) {
      $1.topics.filter == filter ? max($0, $1.start) : $0
    }
  }

  /// What an account has stored under the rule of a topic.
  func ownedBytes(of account: UnsafeRawBufferPointer, on topic: UnsafeRawBufferPointer) -> Int {
    topics.ownedBytes.total(of: account, expired: expired(underRule: expiry.rules.index(of: topic)))
  }

  /// The earliest time at which the age of the rule can free some of an account's bytes; nil if it has no age.
  func firstExpiry(of account: UnsafeRawBufferPointer, on topic: UnsafeRawBufferPointer) -> WallTime? {
    let rule = expiry.rules.index(of: topic)
    let gone = expired(underRule: rule)
    let oldest = topics.ownedBytes.sums.byAccount[account]?.first { $0.last > gone }?.last ?? .zero
    return expiry.accounts[rule].tally.end(of: oldest, at: expiry.rules.all[rule].ageMilliseconds, expiry.doubts)
  }

  mutating func removeExpiredSums() {
    var starts: [UInt32: Offset] = [:]
    for (index, rule) in expiry.rules.all.enumerated() where rule.bytesPerOwner != nil || expiry.rules.separatesEvents {
      starts[OwnedBytes.checksum(of: rule)] = expired(underRule: index)
    }
    topics.ownedBytes.sums.sweep(expired: starts, at: applied)
  }
}
