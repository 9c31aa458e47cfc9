internal import Core
internal import FeatureKit
internal import ShardAPI

/// How many bytes of the log each owner has published, so that a leader can limit them.
///
/// The log is not read again when retention deletes a part of it. Instead, messages are counted in a few groups, and a
/// group counts until its last message is gone. Each is small beside the owner's limit, so the total is only a little
/// too high.
///
/// - A `Sum` has messages on any topics. Most owners stay far below their limit, and need only one.
/// - A `Run` has the messages on one topic, so deleting that topic makes room. An owner gets runs for what exceeds a
///   sixteenth of its limit. If their memory is used up, it gets further sums instead.
///
/// An owner at its limit is refused: deleting its oldest messages would cut holes into topics that others share. Each
/// shard counts for itself. No command depends on the counts, so a replica of 0.3.0, which has only runs, stays equal to
/// the others.
struct OwnedBytes: StateTable {
  struct Run {
    /// See `account(of:under:)`.
    let owner: Bytes
    var last: Offset
    var bytes: Int
  }

  struct Sum {
    var last: Offset
    var bytes: Int
  }

  /// A run ends when it has this size, and this part of the owner's total.
  private static let (smallestRun, runsPerOwner) = (1024, 16)
  /// A sum ends with this part of the limit.
  private static let sumsPerOwner = 16

  /// By topic, sorted by owner and then by offset.
  private(set) var runs = PagedTable<[Run]>()
  /// The bytes that each account has in runs, and the memory of these runs.
  private var runTotals = ByteKeyTable<Int>()
  private var runMemoryByAccount = ByteKeyTable<Int>()
  private(set) var runMemory = 0
  /// By account, oldest first.
  private(set) var sums = PagedTable<[Sum]>()
  /// It counts for `ShardMemory.topics`, so the gate bounds the number of accounts.
  private(set) var sumMemory = 0

  var memory: Int { runMemory + sumMemory }

  /// With its first sum.
  static func memory(ofAccount name: UnsafeRawBufferPointer, sums: Int = 1) -> Int {
    128 + name.count + sums * MemoryLayout<Sum>.stride
  }

  /// A snapshot has the topic again with each run.
  private static func memory(ofRunOn topic: UnsafeRawBufferPointer) -> Int { 256 + topic.count }

  /// The runs of deleted topics have this name. They count until they are erased, because they fill the log until then.
  static var deleted: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: ("" as StaticString).utf8Start, count: 0) }

  /// An owner has a total for each rule. Its name begins with a checksum of the filter, so it stays when other rules change.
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
    (sums[account] ?? []).reduce(runTotals[account] ?? 0) { $1.last > expired ? $0 + $1.bytes : $0 }
  }

  /// `room` is the memory for the runs of all owners.
  mutating func add(
    _ record: RecordView, bytes: Int, under rule: RetentionRules.Rule, limit: Int, expired: Offset, room: Int,
    topicExists: Bool
  ) {
    guard !record.owner.isEmpty else { return }
    let topic = topicExists ? record.topic : Self.deleted
    let full = limit / Self.sumsPerOwner
    Self.account(of: record.owner, under: rule).withUnsafeBytes { account in
      if let index = sums.index(of: account) { removeSums(at: index, upTo: expired) }
      let isSmall = (sums[account] ?? []).reduce(bytes) { $0 + $1.bytes } <= full
      if !isSmall, addRun(bytes, of: account, on: topic, at: record.offset, room: room) { return }
      addSum(bytes, of: account, at: record.offset, full: full)
    }
  }

  // MARK: Sums

  private mutating func addSum(_ bytes: Int, of account: UnsafeRawBufferPointer, at offset: Offset, full: Int) {
    let (index, isNew) = sums.insert(account, default: [])
    if isNew { sumMemory += Self.memory(ofAccount: account, sums: 0) }
    if let newest = sums[at: index].last, newest.bytes < full {
      let position = sums[at: index].count - 1
      sums[at: index][position] = Sum(last: offset, bytes: newest.bytes + bytes)
    } else {
      sums[at: index].append(Sum(last: offset, bytes: bytes))
      sumMemory += MemoryLayout<Sum>.stride
    }
  }

  private mutating func removeSums(at index: Int, upTo expired: Offset) {
    let count = sums[at: index].lowerBound { $0.last <= expired }
    guard count > 0 else { return }
    sumMemory -= count * MemoryLayout<Sum>.stride
    guard count == sums[at: index].count else { return sums[at: index].removeFirst(count) }
    sumMemory -= sums.withKey(at: index) { Self.memory(ofAccount: $0, sums: 0) }
    sums.remove(at: index)
  }

  /// Removes the sums that have expired, of a part of the accounts. `expired` has each rule that limits its owners, by
  /// its checksum.
  ///
  /// A `Sweep` cannot get another part, because a replica of 0.3.0 would then forget its topics at other entries. So the
  /// offset of the command chooses the accounts. Those that stay meanwhile only take memory.
  mutating func removeSums(expired: [UInt32: Offset], at offset: Offset) {
    let total = sums.count
    guard total > 0 else { return }
    let count = min(total, ShardCommand.workPerSweep)
    let end = count * (1 + Int(offset.value % UInt64((total + count - 1) / count)))
    for index in (end - count..<min(end, total)).reversed() {
      let rule = sums.withKey(at: index) { UInt32(littleEndian: $0.loadUnaligned(as: UInt32.self)) }
      removeSums(at: index, upTo: expired[rule] ?? Offset(.max))
    }
  }

  /// Adds the next account of a snapshot. Returns false if it is invalid.
  mutating func restore(_ list: [Sum], of account: UnsafeRawBufferPointer) -> Bool {
    guard account.count > MemoryLayout<UInt32>.size, !list.isEmpty,
      list.allSatisfy({ $0.bytes < Int.max / 4 / list.count }), sums.insert(account, default: list).inserted
    else { return false }
    sumMemory += Self.memory(ofAccount: account, sums: list.count)
    return true
  }

  // MARK: Runs

  mutating func delete(_ topic: UnsafeRawBufferPointer, at offset: Offset) {
    for run in runs[topic] ?? [] {
      run.owner.withUnsafeBytes { _ = addRun(run.bytes, of: $0, on: Self.deleted, at: offset, room: .max) }
    }
    release(topic, before: offset)
  }

  /// Returns false if that needs another run, and there is no room for it.
  private mutating func addRun(
    _ bytes: Int, of owner: UnsafeRawBufferPointer, on name: UnsafeRawBufferPointer, at offset: Offset, room: Int
  ) -> Bool {
    var end = 0
    if let topic = runs.index(of: name) {
      end = runs[at: topic].lowerBound { $0.owner.withUnsafeBytes { !owner.lexicographicallyPrecedes($0) } }
      let full = max(Self.smallestRun, ((runTotals[owner] ?? 0) + bytes) / Self.runsPerOwner)
      if end > 0, runs[at: topic][end - 1].bytes < full,
        runs[at: topic][end - 1].owner.withUnsafeBytes({ $0.isEqual(to: owner) })
      {
        runs[at: topic][end - 1].last = offset
        runs[at: topic][end - 1].bytes += bytes
        runTotals.add(bytes, to: owner)
        return true
      }
    }
    let needed = Self.memory(ofRunOn: name)
    let own = (runMemoryByAccount[owner] ?? 0) + needed
    guard Quota.allows(own, total: runMemory + needed, of: room, for: .application) else { return false }
    let run = Run(owner: Bytes(copying: owner), last: offset, bytes: bytes)
    let topic = runs.insert(name, default: []).index
    runs[at: topic].insert(run, at: end)
    count(run, on: name, times: 1)
    return true
  }

  private mutating func count(_ run: Run, on topic: UnsafeRawBufferPointer, times: Int) {
    let memory = times * Self.memory(ofRunOn: topic)
    runMemory += memory
    run.owner.withUnsafeBytes { owner in
      runTotals.add(times * run.bytes, to: owner)
      runMemoryByAccount.add(memory, to: owner)
    }
  }

  /// Adds the next run of a snapshot.
  mutating func restore(_ run: Run, of topic: UnsafeRawBufferPointer) {
    let index = runs.insert(topic, default: []).index
    runs[at: index].append(run)
    count(run, on: topic, times: 1)
  }

  /// The messages of the topic before this offset are gone.
  mutating func release(_ topic: UnsafeRawBufferPointer, before first: Offset) {
    // A change that removes nothing would still copy a page during a snapshot.
    guard let index = runs.index(of: topic), runs[at: index].contains(where: { $0.last < first }) else { return }
    for run in runs[at: index] where run.last < first { count(run, on: topic, times: -1) }
    runs[at: index].removeAll { $0.last < first }
    if runs[at: index].isEmpty { runs.remove(at: index) }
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
    let oldest = topics.ownedBytes.sums[account]?.first { $0.last > gone }?.last ?? .zero
    return expiry.accounts[rule].tally.end(of: oldest, at: expiry.rules.all[rule].ageMilliseconds, expiry.doubts)
  }

  mutating func removeExpiredSums() {
    var starts: [UInt32: Offset] = [:]
    for (index, rule) in expiry.rules.all.enumerated() where rule.bytesPerOwner != nil || expiry.rules.separatesEvents {
      starts[OwnedBytes.checksum(of: rule)] = expired(underRule: index)
    }
    topics.ownedBytes.removeSums(expired: starts, at: applied)
  }
}
