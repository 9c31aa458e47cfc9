internal import Core
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Tracks the free disk space of a shard's replicas, and decides which writes to refuse when disks are full.
///
/// A shard accepts messages while a majority of its replicas has space. It stops before that majority has used up its
/// reserves, so that deletions can always be committed.
///
/// A replica in the minority can get stuck with a log that cannot grow, and then cannot receive the deletions that
/// would free space. The other replicas erase without it. Once their log is smaller than its own, the stuck replica
/// discards its log and copies theirs.
struct ShardSpace {
  private struct Report {
    var node: NodeID
    var level: DiskLevel
    var logBytes: UInt64
    var receivedAt: Instant
  }

  private static var reportInterval: TimeSpan { .milliseconds(400) }
  /// A report, or the last answer of a member, is valid for this time.
  private static var validity: TimeSpan { .seconds(1) }

  /// The disk of this broker.
  var disk = DiskSpace()
  /// The other members whose disks are full.
  private var reports: [Report] = []
  /// The lowest level that a majority of the members does not exceed.
  private var majorityLevel = DiskLevel.ample
  /// As the leader with a full disk: a voter that can lead instead, and accept messages.
  private(set) var successor: NodeID?
  private var reportedAt: Instant?
  /// Whether the disk was full when its state was last reported as a `ReplicaFact`.
  private var isFull = false

  /// Whether any member waits for disk space, so that deleted messages are erased at once.
  var isNeeded: Bool { disk.level != .ample || !reports.isEmpty }

  /// The other members that have reported a full disk.
  var fullMembers: [NodeID] { reports.map(\.node) }

  private func level(of node: NodeID) -> DiskLevel { reports.first { $0.node == node }?.level ?? .ample }

  /// Whether so many logs cannot grow, this one among them, that the shard can commit nothing.
  func blocksCommits(_ store: ReplicaStore, _ group: borrowing RaftGroup) -> Bool {
    guard store.log.isFull else { return false }
    let own = group.node
    return !group.membership.isQuorum { $0 != own && level(of: $0) != .exhausted }
  }

  /// Why a request that needs a disk below `level` is refused, or nil.
  func refusal(from level: DiskLevel, bytes: Int = 0) -> ShardError? {
    guard disk.level >= level || majorityLevel >= level || bytes > disk.freeBytes else { return nil }
    return successor == nil ? .diskFull : .electing
  }

  /// Forgets what is out of date. Returns whether a disk is still full, so that `assess` has work to do.
  mutating func tick(_ store: ReplicaStore, at now: Instant, into output: inout ReplicaOutput) -> Bool {
    store.log.growthBytes = disk.growthBytes
    announce(store, into: &output)
    if !reports.isEmpty { reports.removeAll { now - $0.receivedAt >= ShardSpace.validity } }
    majorityLevel = .ample
    successor = nil
    return isFull || !reports.isEmpty
  }

  /// Reports a full disk to the other members. With `leadsOthers`, it also works out what a majority can still store,
  /// and returns whether to transfer the leadership to a replica that may have space.
  mutating func assess(
    _ store: ReplicaStore, _ group: borrowing RaftGroup, leadsOthers: Bool, at now: Instant,
    into output: inout ReplicaOutput
  ) -> Bool {
    if disk.level != .ample { report(store, to: group, at: now, into: &output) }
    guard leadsOthers else { return false }
    if isNeeded { assessMembers(of: group, logBytes: UInt64(store.log.retainedBytes), at: now, into: &output) }
    return successor != nil || store.log.isFull
  }

  mutating func announce(_ store: ReplicaStore, into output: inout ReplicaOutput) {
    guard isFull != (disk.level != .ample || store.log.isFull) else { return }
    isFull.toggle()
    output.facts.append(isFull ? .full : .spaceAvailable)
    // When the log cannot grow any more, it is too late for the snapshot that retention needs.
    if disk.level != .ample { store.snapshots.isWanted = true }
  }

  /// Tells all members, because any of them can be the next leader.
  private mutating func report(
    _ store: ReplicaStore, to group: borrowing RaftGroup, at now: Instant, into output: inout ReplicaOutput
  ) {
    if let reportedAt, now - reportedAt < ShardSpace.reportInterval { return }
    reportedAt = now
    let level = store.log.isFull ? .exhausted : disk.level
    let report = RepairMessage.diskFull(level, logBytes: UInt64(store.log.retainedBytes - store.log.undurableBytes))
    for member in group.membership.members where member != group.node { output.send(report, to: member) }
  }

  mutating func noteFullDisk(of node: NodeID, _ level: DiskLevel, logBytes: UInt64, at now: Instant) {
    reports.removeAll { $0.node == node }
    reports.append(Report(node: node, level: level, logBytes: logBytes, receivedAt: now))
  }

  private mutating func assessMembers(
    of group: borrowing RaftGroup, logBytes bytes: UInt64, at now: Instant, into output: inout ReplicaOutput
  ) {
    let membership = group.membership
    let known = self
    let own = (node: group.node, level: disk.level)
    let present = group.status.members.filter { $0.node != own.node && now - $0.heardAt < ShardSpace.validity }
    func hasMajority(atMost level: DiskLevel) -> Bool {
      membership.isQuorum { node in
        node == own.node ? own.level <= level : present.contains { $0.node == node } && known.level(of: node) <= level
      }
    }
    majorityLevel = hasMajority(atMost: .ample) ? .ample : hasMajority(atMost: .low) ? .low : .critical
    if own.level != .ample, majorityLevel == .ample {
      successor = present.filter { $0.isVoter && known.level(of: $0.node) == .ample }.max { $0.match < $1.match }?.node
    }

    // One member at a time, and only while the others can commit its new membership.
    guard
      let stuck = known.reports.filter({ $0.level == .exhausted && bytes < $0.logBytes / 8 * 7 }).min(by: {
        $0.node < $1.node
      }), !membership.isJoint, membership.learners.allSatisfy({ $0 == stuck.node }), hasMajority(atMost: .critical)
    else { return }
    output.send(.startOver(term: group.term), to: stuck.node)
  }

  /// Refuses the records of a batch that need disk space, and returns the others. A record that belongs to a larger
  /// request is always refused.
  func refuseMessages(of batch: PublishBatch, _ refusal: ShardError) -> (rest: PublishBatch, refused: [PublishResult]) {
    let rest = PublishBatch()
    rest.predecessorKeys = batch.predecessorKeys
    let entries = batch.entries
    let acceptsChanges = self.refusal(from: .critical) == nil
    var results: [PublishResult] = []
    batch.records.withUnsafeBytes { memory in
      for (index, record) in zip(entries.indices, RecordSequence(trusting: memory)) {
        let isAlone =
          !entries[index].continuesRequest && !(index + 1 < entries.count && entries[index + 1].continuesRequest)
        let isChange = record.isSilent || record.flags.contains(.clear)
        // While the leader changes, the edge sends everything again, in order.
        if refusal == .diskFull, isAlone, isChange, acceptsChanges || TopicChange(record)?.effect == .delete {
          rest.records.append(record.encoded)
          rest.entries.append(entries[index])
        } else if entries[index].wantsAnswer {
          results.append(PublishResult(ticket: entries[index].ticket, outcome: .refused(refusal)))
        }
      }
    }
    return (rest, results)
  }
}
