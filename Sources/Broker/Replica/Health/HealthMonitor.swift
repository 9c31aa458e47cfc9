internal import Core
internal import Journal
internal import Placement
internal import Raft
internal import ShardAPI

/// Watches this replica's files and the other members, and moves the leadership and the votes away from those that are
/// damaged, full or slow. Raft alone would keep any leader that still sends heartbeats.
final class HealthMonitor {
  /// This is the time of ten heartbeats.
  private static var longestSilence: TimeSpan { .seconds(1) }
  /// A member may lack this much of the log, and lack it for this long. The rest is in transit.
  private static var largestLagBytes: Int { 16 << 20 }
  private static var longestLag: TimeSpan { .seconds(5) }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let service: ShardService
  private let transfers: ReplicaTransfers
  var check: DiskCheck
  private(set) var damagedMembers = DamagedMembers()
  private var handOver = HandOver()

  init(_ role: ReplicaRole, _ service: ShardService, _ transfers: ReplicaTransfers) {
    store = role.store
    self.role = role
    self.service = service
    self.transfers = transfers
    check = DiskCheck(role.settings, role.store, at: role.now)
  }

  // MARK: Members

  var healthierBrokers: [[NodeID]] {
    get { handOver.healthierBrokers }
    set { handOver.healthierBrokers = newValue }
  }

  /// The members that the leader considers unhealthy, with the reasons. See `UnhealthyReason`.
  var unhealthyMembers: [UnhealthyMember] {
    let others = role.group.status.members.compactMap { member in
      unhealthyReason(of: member).map { UnhealthyMember(member.node, $0) }
    }
    return others + (check.segmentDamage == nil ? [] : [UnhealthyMember(role.node, .damaged)])
  }

  private func unhealthyReason(of member: RaftStatus.Member) -> UnhealthyReason? {
    if role.now - member.heardAt > Self.longestSilence { return .silent }
    if role.space.fullMembers.contains(member.node) { return .full }
    // A member that has confirmed nothing to this leader may be gone, however short the log is.
    if member.match == .zero || member.lag >= Self.longestLag { return .behind }
    let lacking = store.log.bytes(from: member.match.next) - store.log.bytes(from: store.committed.next)
    if lacking > Self.largestLagBytes { return .behind }
    return damagedMembers.contains(member.node) ? .damaged : nil
  }

  func damageReported(by node: NodeID) { damagedMembers.note(node, at: role.now) }

  func repairRequested(by node: NodeID) { damagedMembers.remove(node) }

  func tickHandOver() {
    let unhealthy = handOver.healthierBrokers.isEmpty ? [] : unhealthyMembers
    handOver.tick(&role.group, excluding: unhealthy, at: role.now, into: &role.consensus)
  }

  func tickSpace(into output: inout ReplicaOutput) {
    guard role.space.tick(store, at: role.now, into: &output), role.isParticipating else { return }
    if role.space.assess(
      store, role.group, leadsOthers: role.isServing && !role.isOnlyReplica, at: role.now, into: &output),
      !store.isClosing
    {
      _ = role.group.transferLeadership(to: role.space.successor, at: role.now, into: &role.consensus)
    }
  }

  // MARK: Files

  var mayCheck: Bool { role.isParticipating && !transfers.isInstalling && !store.isClosing }

  /// Looks for damage in the result of any read. Returns whether the read was only for the check of the files.
  func examine(_ read: inout FinishedRead, into output: inout ReplicaOutput) -> Bool {
    let wasForCheck = check.note(&read, at: role.now, into: &output)
    if case .damaged(let reason, let offset) = read.outcome, case .segment = read.plan.file {
      if !wasForCheck { damagedMembers.isDataNeeded = true }
      // The leader may count this replica's acknowledgement towards a commit, although the entry is lost here. So the
      // replica stops at once. With damage in committed entries it continues, see `DamagedMembers`.
      if offset > store.committed, !role.isOnlyReplica {
        service.beginRepair(.damaged(reason), isStored: true, into: &output)
      }
    }
    return wasForCheck
  }

  func tickCheck(into output: inout ReplicaOutput) {
    damagedMembers.expire(at: role.now)
    guard mayCheck else { return }
    check.tick(at: role.now, into: &output)
    guard let damage = check.segmentDamage else {
      guard role.isServing, !damagedMembers.isEmpty else { return }
      let unhealthy = unhealthyMembers
      guard damagedMembers.removeVote(in: &role.group, avoiding: unhealthy, at: role.now, &role.consensus) else {
        return
      }
      if role.appendRefusal == nil { service.writer.appendEmptyEntry(into: &output) }
      return
    }
    let membership = role.group.membership
    if membership.learners.contains(role.node), !membership.isJoint, role.group.isMembershipCommitted {
      return service.beginRepair(.damaged(damage), isStored: true, into: &output)
    }
    damagedMembers.report(to: role.group, at: role.now, into: &output)
    if role.group.role == .leader {
      let unhealthy = unhealthyMembers
      damagedMembers.handOverLeadership(of: &role.group, avoiding: unhealthy, at: role.now, &role.consensus)
    } else {
      damagedMembers.isDataNeeded = false
    }
  }
}
