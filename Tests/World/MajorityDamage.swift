internal import Core
internal import Placement
internal import Raft
internal import Replica

/// Checks what happens when the disks of a majority are damaged. A shard may then stop, until an operator decides which data to keep.
/// It must not continue with less than was acknowledged, and the status must report it.
extension SimulatedCluster {
  /// Returns whether a fault may damage the disk of this broker now, and counts it as damaged. If a majority can be affected, each disk is
  /// damaged only once: two faults on one disk can hide a loss, and the other brokers could not repair it.
  func allowDamage(to broker: SimulatedBroker) -> Bool {
    guard plan.damagesMajority else { return true }
    defer { broker.wasDamaged = true }
    return !broker.wasDamaged
  }

  /// Whether too few voters are undamaged to elect a leader. A replica in repair votes only when it has everything again.
  func isStoppedByDamage(_ shard: Int) -> Bool {
    guard plan.damagesMajority else { return false }
    let sound = brokers.compactMap { broker in broker.replicas[shard].query { (broker.node, $0.status) } }.filter { $0.1.condition == .ok }
    guard let membership = sound.max(by: { $0.1.raft.last < $1.1.raft.last })?.1.raft.membership else { return true }
    return !membership.isQuorum { voter in sound.contains { $0.0 == voter } }
  }

  /// Checks that the shards that are stopped by damage have no leader, and that the status reports them.
  func checkStoppedShards() throws(CheckError) {
    let stopped = (0..<plan.shards).filter { isStoppedByDamage($0) }
    guard !stopped.isEmpty else { return }
    report.stoppedShards += stopped.count
    let statuses = brokers.flatMap { broker in broker.replicas.compactMap { host in host.query { (broker.node, $0.status) } } }
    for (node, status) in statuses where stopped.contains(status.shard.index) && status.isServing {
      throw CheckError("broker \(SimulatedBroker.machine(of: node)) serves shard \(status.shard), although a majority of its replicas is damaged")
    }
    let reports = statuses.map { node, status in status.view(on: node) }
    let nodes = brokers.map { NodeView(id: $0.node, name: "broker-\($0.index + 1)") }
    let health = ClusterHealth(shards: plan.shards, replicas: plan.replicas, nodes: nodes, reports: reports)
    guard health.state != .healthy, !health.isSafeToContinue else {
      throw CheckError("the status reports that all is well, although a majority of the replicas of shards \(stopped) is damaged")
    }
  }
}

extension ReplicaStatus {
  /// What the broker `node` reports about this replica.
  func view(on node: NodeID) -> ReplicaView {
    ReplicaView(
      node: node, shard: shard, term: raft.term, condition: reportedCondition, leaderStatus: situation(on: node),
      leader: isServing ? node : raft.leader)
  }

  /// The state of a replica for the log, if the cluster does not recover.
  var summary: String {
    "shard \(shard): condition \(condition), \(raft.role) in term \(raft.term), committed up to offset \(committed) of \(raft.last), "
      + "members (node IDs) \(raft.membership)"
  }
}
