internal import Core
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// What a replica knows about the disks of its shard.
struct ShardSpace {
  struct Report {
    var node: NodeID
    var level: DiskSpace.Level
    var logBytes: UInt64
    var receivedAt: Instant
  }

  /// The other members whose disks are full.
  var reports: [Report] = []
  /// The lowest level that a majority of the members does not exceed.
  var majorityLevel = DiskSpace.Level.ample
  /// As the leader with a full disk: a voter that can lead instead, and accept messages.
  var successor: NodeID?
  var reportedAt: Instant?
  /// The state that the last fact has announced.
  var isFull = false

  func level(of node: NodeID) -> DiskSpace.Level { reports.first { $0.node == node }?.level ?? .ample }
}

/// Full disks.
///
/// A shard accepts messages while a majority has space. It stops before that majority has used its reserves, so deletions can always be committed.
/// A minority can fall behind with logs that cannot grow. Such a replica cannot receive the deletions that would make space. So the others erase
/// without it, and it copies their log when that has become smaller than its own.
extension ShardReplica {
  private static var reportInterval: TimeSpan { .milliseconds(400) }
  /// A report, or the last answer of a member, is valid for this time.
  private static var validity: TimeSpan { .seconds(1) }

  /// The size of the appends that the disk does not have yet.
  public var undurableBytes: Int { log.undurableBytes }

  /// The size of the newest snapshot on the disk, and an estimate for the next one that is not smaller.
  public var snapshotSizes: (stored: Int, next: Int) {
    (log.snapshotBytes, max(log.snapshotBytes, snapshots.lastSize, stateStorage.state.estimatedSnapshotBytes))
  }

  /// Whether any member waits for disk space, so that deleted messages are erased at once.
  var isSpaceNeeded: Bool { diskSpace.level != .ample || !space.reports.isEmpty }

  /// Why a request that needs a disk below `level` is refused, or nil.
  func spaceRefusal(from level: DiskSpace.Level, bytes: Int = 0) -> ShardError? {
    guard diskSpace.level >= level || space.majorityLevel >= level || bytes > diskSpace.freeBytes else { return nil }
    return space.successor == nil ? .diskFull : .electing
  }

  func tickSpace(into output: inout ReplicaOutput) {
    log.growthBytes = diskSpace.growthBytes
    announceSpace(into: &output)
    let now = clock
    space.reports.removeAll { now - $0.receivedAt >= ShardReplica.validity }
    (space.majorityLevel, space.successor) = (.ample, nil)
    guard failure == nil, repair == nil else { return }
    if diskSpace.level != .ample { reportSpace(into: &output) }
    guard isServing, !isOnlyReplica else { return }
    if isSpaceNeeded { assessMembers(into: &output) }
    // Another replica may have space.
    if !isClosing, space.successor != nil || log.admission == .full { _ = group.transferLeadership(to: space.successor, at: now, into: &consensus) }
  }

  func announceSpace(into output: inout ReplicaOutput) {
    let isFull = diskSpace.level != .ample || log.admission == .full
    guard isFull != space.isFull else { return }
    space.isFull = isFull
    output.facts.append(isFull ? .full : .spaceAvailable)
    // When the log cannot grow any more, it is too late for the snapshot that retention needs.
    if diskSpace.level != .ample { wantsSnapshot = true }
  }

  /// Tells all members, because any of them can be the next leader.
  private func reportSpace(into output: inout ReplicaOutput) {
    if let reportedAt = space.reportedAt, clock - reportedAt < ShardReplica.reportInterval { return }
    space.reportedAt = clock
    let level = log.admission == .full ? .exhausted : diskSpace.level
    let report = RepairMessage.diskFull(level, logBytes: UInt64(log.retainedBytes - log.undurableBytes))
    for member in group.membership.members where member != settings.node {
      output.messages.append(AddressedReplicaMessage(to: member, message: .repair(report)))
    }
  }

  func noteFullDisk(of node: NodeID, _ level: DiskSpace.Level, logBytes: UInt64) {
    guard group.membership.contains(node) else { return }
    space.reports.removeAll { $0.node == node }
    space.reports.append(ShardSpace.Report(node: node, level: level, logBytes: logBytes, receivedAt: clock))
  }

  private func assessMembers(into output: inout ReplicaOutput) {
    let (now, membership, known, own) = (clock, group.membership, space, (node: settings.node, level: diskSpace.level))
    let present = group.status.members.filter { $0.node != own.node && now - $0.heardAt < ShardReplica.validity }
    func hasMajority(atMost level: DiskSpace.Level) -> Bool {
      membership.isQuorum { node in node == own.node ? own.level <= level : present.contains { $0.node == node } && known.level(of: node) <= level }
    }
    space.majorityLevel = hasMajority(atMost: .ample) ? .ample : hasMajority(atMost: .low) ? .low : .scarce
    if own.level != .ample, space.majorityLevel == .ample {
      space.successor = present.filter { $0.isVoter && known.level(of: $0.node) == .ample }.max { $0.match < $1.match }?.node
    }

    // One member at a time, and only while the others can commit its new membership.
    let bytes = UInt64(log.retainedBytes)
    guard let stuck = known.reports.filter({ $0.level == .exhausted && bytes < $0.logBytes / 8 * 7 }).min(by: { $0.node < $1.node }),
      !membership.isJoint, membership.learners.allSatisfy({ $0 == stuck.node }), hasMajority(atMost: .scarce)
    else { return }
    output.messages.append(AddressedReplicaMessage(to: stuck.node, message: .repair(.startOver(term: group.term))))
  }

  /// Whether all members have the log up to `offset` on their disks, except those whose logs cannot grow.
  func isOnAllWritableDisks(_ offset: Offset) -> Bool {
    if group.offsetOnAllMembers >= offset { return true }
    let (known, own) = (space, settings.node)
    guard !known.reports.isEmpty, log.durable >= offset else { return false }
    return group.status.members.allSatisfy { $0.node == own || $0.match >= offset || known.level(of: $0.node) == .exhausted }
  }

  /// Removes the older snapshot, which is only needed if the newest one is damaged.
  func removeFallbackSnapshot(into output: inout ReplicaOutput) {
    log.removeOlderSnapshots(into: &output.disk)
    snapshots.olderRemoved()
  }

  /// Refuses the records of a batch that need disk space, and returns the others. A record that belongs to a larger request is always refused.
  func refuseMessages(
    of batch: PublishBatch, from edge: EdgeReactorID, _ refusal: ShardError, into output: inout ReplicaOutput
  ) -> PublishBatch {
    let (rest, entries, acceptsChanges) = (PublishBatch(), batch.entries, spaceRefusal(from: .scarce) == nil)
    var results: [PublishResult] = []
    batch.records.withUnsafeBytes { memory in
      for (index, record) in zip(entries.indices, RecordSequence(trusting: memory)) {
        let isAlone = !entries[index].continuesRequest && !(index + 1 < entries.count && entries[index + 1].continuesRequest)
        let isChange = record.isSilent || record.flags.contains(.clear)
        // While the leader changes, the edge sends everything again, in order.
        if refusal == .diskFull, isAlone, isChange, acceptsChanges || StreamChange(record)?.deletesMessages == true {
          rest.records.append(record.encoded)
          rest.entries.append(entries[index])
        } else if entries[index].wantsAnswer {
          results.append(PublishResult(ticket: entries[index].ticket, outcome: .refused(refusal)))
        }
      }
    }
    counters.refused += UInt64(entries.count - rest.entries.count)
    answer(edge, results)
    flushAnswers(into: &output)
    return rest
  }
}
