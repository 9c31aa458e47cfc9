internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// The leader's housekeeping: appends the entries that expire, erase and forget data, and that close topics whose lease
/// has expired.
///
/// If each replica did this by its own clock, their states would diverge. So the leader decides, and replicates the
/// decision through the log.
final class LeaderUpkeep {
  /// The minimum time between two passes over the topics for expired current values.
  private static var expiryInterval: TimeSpan { .seconds(5) }
  /// The time before a leader repeats a command that was lost.
  private static var repetition: TimeSpan { .seconds(5) }
  /// Limits how often all topics are swept: the pause between two passes is 1 s for this many topics.
  private static var topicsPerSecond: Int { 2000 }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let writer: LogWriter
  private let features: FeatureSet
  private let maintenance: ReplicaMaintenance
  private let retention: RetentionController
  private let cluster: SettingsController
  private var leaseWatch = LeaseWatch()
  /// Whether a command that visits whole tables is not applied yet.
  private var hasProposedSweep = false
  /// When the leader last proposed to erase deleted messages.
  private var requestedAt: Instant?
  /// When the last pass over the topics began.
  private var sweptAt = Instant.zero

  init(
    _ role: ReplicaRole, _ writer: LogWriter, _ features: FeatureSet, _ maintenance: ReplicaMaintenance,
    _ retention: RetentionController, _ cluster: SettingsController
  ) {
    store = role.store
    self.role = role
    self.writer = writer
    self.features = features
    self.maintenance = maintenance
    self.retention = retention
    self.cluster = cluster
  }

  /// Does the work of one tick. `hasTrimmed` is true about once a second.
  func run(hasTrimmed: Bool, into output: inout ReplicaOutput) {
    guard role.isServing, store.log.isAccepting else { return }
    retention.tick(into: &output)
    if hasTrimmed { proposeDueEntries(into: &output) }
    if hasTrimmed { features.host.announce(.maintenance) }
    if let changes = features.removeChanges() { writer.publish(changes, from: EdgeLoopID(0), into: &output) }
    if !hasProposedSweep, let command = store.state.unfinishedCommand, role.appendRefusal == nil {
      propose(sweep: command, into: &output)
    }
  }

  private func proposeDueEntries(into output: inout ReplicaOutput) {
    if let command = eraseCommand(isSpaceNeeded: role.space.isNeeded, at: role.now, wall: role.time) {
      writer.addCleanup(command)
      writer.appendCommands(into: &output)
    }
    if !writer.hasCommands, role.appendRefusal == nil, let command = sweepCommand(at: role.now, wall: role.time) {
      propose(sweep: command, into: &output)
    }
    cluster.refreshSettingsInLog(into: &output)
    if maintenance.needsEmptyEntry(at: role.now), role.appendRefusal == nil {
      writer.appendEmptyEntry(into: &output)
    }
  }

  private func propose(sweep command: ShardCommand, into output: inout ReplicaOutput) {
    hasProposedSweep = true
    writer.addCleanup(command) { [unowned self] _ in hasProposedSweep = false }
    writer.appendCommands(into: &output)
  }

  private func eraseCommand(isSpaceNeeded: Bool, at now: Instant, wall: WallTime) -> ShardCommand? {
    guard requestedAt.map({ now - $0 >= Self.repetition }) ?? true,
      let command = maintenance.eraser.request(isSpaceNeeded: isSpaceNeeded, wall: wall)
    else { return nil }
    requestedAt = now
    return command
  }

  /// The command that removes expired current values and topics without messages, so that all replicas
  /// remove the same ones.
  private func sweepCommand(at now: Instant, wall: WallTime) -> ShardCommand? {
    guard !store.state.isForgetting, !hasProposedSweep else { return nil }
    let pause = TimeSpan.seconds(store.state.topics.count / Self.topicsPerSecond)
    let hasExpired = store.state.expiry.isChanging || (store.state.expiry.needsSweep && now - sweptAt >= pause)
    guard hasExpired || (now - sweptAt >= Self.expiryInterval && store.state.findsExpiredValue(at: wall)) else {
      return nil
    }
    sweptAt = now
    return .forgetTopics(before: store.state.oldestNeeded)
  }

  // MARK: Leases

  func restartLeases() { leaseWatch = LeaseWatch() }

  func edgeLost() { leaseWatch.edgeLost(at: role.now) }

  /// Closes the topics whose producers have disappeared.
  func tickLeases(into output: inout ReplicaOutput) {
    guard role.isServing, role.isReachable, leaseWatch.isDue(at: role.now), role.appendRefusal == nil,
      role.space.refusal(from: .low) == nil
    else { return }
    guard let reachable = leaseWatch.beginCheck(at: role.now) else { return }
    let part = leaseWatch.nextPart(of: store.state.leaseCount)
    if !part.isEmpty { closeExpiredTopics(in: part, reachable: reachable, into: &output) }
  }

  /// The compiler copies the whole state for this, which a shard without leases must not pay for.
  @inline(never) private func closeExpiredTopics(
    in part: Range<Int>, reachable: TimeSpan, into output: inout ReplicaOutput
  ) {
    let expired = store.state.expiredLeases(in: part, at: role.time, reachable: reachable)
    guard !expired.isEmpty else { return }
    let batch = PublishBatch()
    var draft = RecordDraft()
    draft.flags = [.text, .close]
    for topic in expired {
      if topic.withUnsafeBytes({ writer.admission.gate.hasRecords(of: $0) }) { continue }
      let before = batch.records.count
      draft.encode(topic: topic.text, type: Lease.failedType, payload: [], into: &batch.records)
      batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count - before, wantsAnswer: false))
    }
    if !batch.entries.isEmpty { writer.publish(batch, from: EdgeLoopID(0), into: &output) }
  }
}
