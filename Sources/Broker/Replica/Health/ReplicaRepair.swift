internal import Core
internal import Journal
internal import Raft

/// Why a replica ends its participation in its shard.
enum RepairCause {
  /// The log, or the stored term and vote, cannot be trusted.
  case damaged(String)
  case outdated(OutdatedReason)
  /// The disk is not damaged, but the leader lacks entries that are committed here.
  case diverged(Divergence)
}

/// Repairs this replica when it may have lost acknowledged entries or its vote. During the repair, the replica does not
/// vote, acknowledge or serve. The leader removes its vote, and the replica copies the whole log again.
///
/// A replica has diverged if its leader lacks entries which are committed here. This happens only if at least half of a
/// shard's replicas have lost what they acknowledged, and have elected a leader without the others. This replica would
/// delete the last copy if it followed that leader. It therefore keeps its log unchanged, also after a restart, until
/// an operator discards this version. Then it is repaired like a damaged one.
final class ReplicaRepair {
  private struct Incident {
    let reason: String
    let number: UInt64
    var divergence: Divergence?
    var requestedAt: Instant?
    /// The leader that was heard of since then.
    var leader: NodeID?
    /// The leader has agreed, and the log is being deleted.
    var isRestarting = false
  }

  private let settings: ReplicaSettings
  private let store: ReplicaStore
  private var random: SeededGenerator
  private var incident: Incident? { didSet { isActive = incident != nil } }
  /// Whether the replica has stopped, and waits for its repair or for an operator.
  private(set) var isActive = false
  /// The term and vote with which the deleted log starts again.
  private var restartState: HardState?
  /// The log was deleted. The replica has no vote until a membership after this offset returns it.
  private var repairsUntil: Offset?
  /// The number under which the leader knows this replica, see `MemberRepairs`.
  var incarnation: UInt32 = 0
  /// The disk had no space for the record of a divergence. Without it, the replica would have to detect the divergence
  /// again after a restart.
  private var divergenceSaveAt: Instant?

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, seed: UInt64) {
    self.settings = settings
    self.store = store
    random = SeededGenerator(seed: seed)
  }

  /// The replica waits for an operator. It requests no repair and deletes nothing.
  private var isDiverged: Bool { incident?.divergence?.acceptsClusterVersion == false }

  /// Nil if the replica has its whole log.
  var condition: ReplicaStatus.Condition? {
    if isDiverged, let divergence = incident?.divergence { return .diverged(divergence) }
    if let incident { return .repairing(incident.reason) }
    return repairsUntil == nil ? nil : .repairing("the log is being copied from the other replicas")
  }

  /// Whether `begin` would change anything. A divergence stops a repair that is in progress, because that would delete
  /// the log.
  func isNew(_ cause: RepairCause) -> Bool { if case .diverged = cause { !isDiverged } else { !isActive } }

  /// Decides what a conflict with the leader's log means: a divergence if only this replica has some messages, and
  /// otherwise ordinary damage.
  func cause(of divergence: Divergence) -> RepairCause {
    if store.hasUniqueData(from: divergence.offset) { return .diverged(divergence) }
    return .damaged("the other replicas have lost election entries that this replica has; no messages are lost")
  }

  /// `isStored` is true for a divergence that was found on the disk at the start, and for damage that was reported
  /// before.
  func begin(_ cause: RepairCause, isStored: Bool, into output: inout ReplicaOutput) {
    switch cause {
    case .damaged(let reason):
      incident = Incident(reason: reason, number: random.next())
      if !isStored { output.facts.append(.damaged(reason)) }
    case .outdated(let reason):
      incident = Incident(reason: reason.description, number: random.next())
      output.facts.append(.outdated(reason))
    case .diverged(let divergence):
      let reason = "its version was discarded in favor of the other replicas"
      incident = Incident(reason: reason, number: random.next(), divergence: divergence)
      output.facts.append(divergence.acceptsClusterVersion ? .damaged(reason) : .diverged(divergence))
      if !isStored { store.log.saveDivergence(divergence, into: &output.disk) }
    }
  }

  func divergenceRefused(at now: Instant) { divergenceSaveAt = now + settings.repairRequestInterval }

  func saveDivergenceIfDue(at now: Instant, into output: inout JournalOutput) {
    guard let due = divergenceSaveAt, now >= due, let divergence = incident?.divergence else { return }
    divergenceSaveAt = nil
    store.log.saveDivergence(divergence, into: &output)
  }

  func noteLeader(_ node: NodeID) { incident?.leader = node }

  /// Requests the repair from the other replicas. The leader starts it by removing this replica's vote.
  func request(from members: Membership, at now: Instant, into output: inout ReplicaOutput) {
    guard let known = incident, !known.isRestarting, !isDiverged else { return }
    if let requestedAt = known.requestedAt, now - requestedAt < settings.repairRequestInterval { return }
    incident?.requestedAt = now
    var others = members.members
    for member in settings.members.members where !others.contains(member) { others.append(member) }
    if let leader = known.leader, !others.contains(leader) { others.append(leader) }
    for member in others where member != settings.node { output.send(.request(incident: known.number), to: member) }
  }

  /// Deletes the log, because the leader no longer relies on anything that this replica had. Returns a divergence if
  /// the log must be kept instead.
  func wipeLog(
    _ term: Term, after last: Offset, under leader: NodeID, _ number: UInt64, ownTerm: Term,
    into output: inout JournalOutput
  ) -> Divergence? {
    guard let known = incident, known.number == number, !known.isRestarting, !isDiverged else { return nil }
    // The disk is damaged, but only this replica has some of what was acknowledged, so the log is not deleted. A leader
    // with an older term than this replica has seen may not know about these entries.
    if known.divergence == nil, term >= ownTerm, last < store.log.provenCommitted {
      return Divergence(offset: last.next, leader: leader, term: term)
    }
    precondition(!store.births.isInProgress, "another thread is linking the files that would be deleted")
    incident?.isRestarting = true
    // The replica follows this leader, so its vote in this term belongs to the leader. If the replica has seen a later
    // term, it may have voted for any node in it. It then votes only for itself.
    let state = HardState(term: max(term, ownTerm), vote: term >= ownTerm ? leader : settings.node)
    restartState = state
    repairsUntil = last
    store.log.reset(after: .zero, snapshot: nil, hardState: state, into: &output)
    return nil
  }

  /// The journal had no space to delete the log. The request for the repair is repeated.
  func wipeRefused() { incident?.isRestarting = false }

  /// Returns the consensus with which the replica joins the shard again, after its log was deleted.
  func rejoin(at now: Instant, into output: inout ReplicaOutput) -> RaftGroup {
    guard let hardState = restartState.take() else { preconditionFailure("the log was deleted without a request") }
    precondition(store.committed == .zero && store.queue.isEmpty, "entries of the deleted log would stay in effect")
    incident = nil
    incarnation = 0
    output.facts.append(.rebuilding)
    let summary = LogSummary(membership: Membership(voters: []), time: WallTime(milliseconds: 0))
    return RaftGroup(settings.raft, hardState: hardState, log: summary, seed: random.next(), at: now)
  }

  /// Ends the repair if the membership returns this replica's vote.
  func membershipCommitted(_ membership: Membership, at offset: Offset, into output: inout ReplicaOutput) {
    guard let last = repairsUntil, offset > last, membership.isVoter(settings.node), !membership.isJoint else { return }
    repairsUntil = nil
    output.facts.append(.repaired)
  }
}
