internal import Core
internal import Disks
internal import Hosting
internal import Raft
internal import Replica

/// An operator who restarts, replaces, removes and adds brokers and restores backups, as the documentation describes:
/// with signals and requests. Each procedure starts only after a node has reported that it is safe to continue.
final class SimulatedOperator {
  enum Procedure: CaseIterable {
    case restart
    /// The broker returns with an empty disk, half of the time at a new address.
    case replace
    /// `tidings leave`, then a new broker on the same machine.
    case removeAndAdd
    /// Stops all nodes, then copies or restores their data directories.
    case backup
  }

  private static let interval = TimeSpan.milliseconds(250)

  var backup: SimulatedBackup?
  private(set) var isBusy = false

  /// Waits until a node reports that it is safe to continue, and then does the next procedure.
  func begin(_ cluster: SimulatedCluster) {
    isBusy = false
    guard cluster.injectsFaults else { return }
    guard let node = cluster.randomEdge else { return cluster.after(Self.interval) { self.begin(cluster) } }
    let committed = cluster.ledger.shards.map(\.entries.count)
    cluster.request("GET", "/readyz/cluster?wait=20", to: node) { response throws(CheckError) in
      guard response?.status == 200, cluster.injectsFaults else {
        return cluster.after(Self.interval) { self.begin(cluster) }
      }
      try cluster.checkSafety(reportedBy: node, committed: committed)
      self.perform(
        Procedure.allCases[cluster.random.below(Procedure.allCases.count)],
        cluster.brokers[cluster.random.below(cluster.plan.brokers)], cluster)
    }
  }

  private func perform(_ procedure: Procedure, _ broker: SimulatedMachine, _ cluster: SimulatedCluster) {
    isBusy = true
    cluster.log("the operator starts the procedure '\(procedure)' with \(broker.name)")
    switch procedure {
    case .restart:
      cluster.report.restarts += 1
      stop([broker], cluster) {}
    case .replace where cluster.plan.replicas >= 3:
      cluster.report.replacements += 1
      cluster.kill(broker)
      stop([broker], cluster) { cluster.replaceDisk(of: broker, atNewAddress: cluster.random.below(2) == 0) }
    // The other brokers must suffice for all replicas.
    case .removeAndAdd where cluster.plan.brokers > cluster.plan.replicas:
      cluster.report.removals += 1
      remove(broker, cluster)
    // The simulated MQTT clients cannot return to an earlier state.
    case .backup where cluster.clients.isEmpty:
      stop(cluster.machines, cluster) {
        if let backup = self.backup { cluster.restore(backup) } else { self.backup = cluster.makeBackup() }
      }
    default: begin(cluster)
    }
  }

  /// Stops the nodes, does something, and starts them again.
  private func stop(_ machines: [SimulatedMachine], _ cluster: SimulatedCluster, then action: @escaping () -> Void) {
    for machine in machines where !exchange(&machine.isHeld, with: true) { machine.process?.signal(.terminate) }
    guard !machines.contains(where: \.isUp) else {
      return cluster.after(Self.interval) { self.stop(machines, cluster, then: action) }
    }
    action()
    cluster.after(.milliseconds(100 + cluster.random.below(3000))) {
      for machine in machines {
        machine.isHeld = false
        cluster.start(machine)
      }
      self.begin(cluster)
    }
  }

  /// Repeats the command until the broker has left. It can be killed and start again meanwhile.
  private func remove(_ broker: SimulatedMachine, _ cluster: SimulatedCluster) {
    broker.isLeaving = true
    guard !broker.hasLeft else {
      return stop([broker], cluster) { cluster.replaceDisk(of: broker, atNewAddress: false) }
    }
    if let node = cluster.randomEdge, let identity = broker.disk.nodeID {
      cluster.request("POST", "/v1/cluster/nodes/\(identity)/leave?confirm=true", to: node)
    }
    cluster.after(.seconds(2)) { self.remove(broker, cluster) }
  }
}

extension SimulatedDisk {
  /// The newest intact copy in the node's data directory.
  var nodeState: NodeState? {
    let files = StateCopies.names.compactMap { folder(at: SimulationPlan.dataPath)?.entries[$0] as? DiskContent }
    return files.compactMap { try? StateCopies.decode($0.content, of: "", upTo: NextRelease.level) }.max {
      $0.number < $1.number
    }?.state
  }

  private var currentIdentity: (node: NodeID, cluster: ClusterID?)? {
    if identity?.cluster == nil { identity = nodeState.map { ($0.node, $0.cluster) } }
    return identity
  }

  var nodeID: NodeID? { currentIdentity?.node }
  var clusterID: ClusterID? { currentIdentity?.cluster }
}

extension SimulatedCluster {
  /// Nil until the cluster is formed.
  var id: ClusterID? { brokers.lazy.compactMap(\.disk.clusterID).first }

  /// Gives a stopped machine an empty disk, which makes it a new node.
  func replaceDisk(of broker: SimulatedMachine, atNewAddress: Bool) {
    log("\(broker.name) gets an empty disk\(atNewAddress ? " and a new address" : "")")
    broker.disk = SimulatedDisk(capacity: plan.diskBytes)
    broker.isLeaving = false
    broker.hasLeft = false
    if atNewAddress { broker.address = nextAddress() }
  }

  /// Checks what "safe to continue" guarantees: each shard has enough replicas with everything that was committed at
  /// the time of the request.
  fileprivate func checkSafety(reportedBy node: SimulatedMachine, committed: [Int]) throws(CheckError) {
    for shard in committed.indices {
      guard let voters = leader(of: shard)?.status.raft.membership.voters else { continue }
      // The disk of a member can have been replaced. A member that has just stopped cannot be asked.
      let complete = brokers.count { broker in
        broker.disk.nodeID.map(voters.contains) == true
          && broker.process?.checker.status(of: shard).map { $0.raft.durable.value >= committed[shard] } ?? true
      }
      guard complete >= plan.replicas else {
        throw CheckError(
          "\(node.name) reports that it is safe to continue, but only \(complete) replicas of shard \(shard) have everything"
        )
      }
    }
  }
}
