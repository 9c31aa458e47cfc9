internal import Broker
internal import Clocks
internal import Core
internal import Disks
internal import Gossip
internal import Placement
internal import Hosting
internal import Wire

/// Compares the clocks of the nodes. Each node sends its time when a link opens, before any vote, so that no leader uses a
/// clock that is known to be wrong.
extension ClusterService {
  /// The time that this node sends to others: the agreed time, or the system clock while there is no agreed time.
  var clock: WallTime { timekeeper.clock.isSettled ? timekeeper.clock.time(at: now) : plan.machine.systemTime() }

  func recordClock(of hello: NodeHello) {
    guard hello.roles.contains(.broker), let clock = hello.clock else { return }
    initialClocks[hello.node] = NodeClock.Peer(name: hello.name, clock: NodeClock.offset(of: clock, at: now))
    compareClocks()
  }

  /// Compares the clocks in the latest reports. Runs once a second, and when a link to a broker opens.
  func compareClocks() {
    var peers = initialClocks
    let clocks = reports.clocks(at: now)
    for member in brokers {
      if let clock = clocks[member.id] { peers[member.id] = NodeClock.Peer(name: member.profile.name, clock: clock.system, time: clock.time) }
    }
    let count = brokerCount
    save(brokerCount: count)
    timekeeper.compare(
      with: peers.sorted { $0.key < $1.key }.map(\.value), brokers: count, isBroker: cluster.isBroker, of: plan
    ) { offset, isUsable in
      for reactor in 0..<plan.reactors { post(.setTime(offset: offset, isUsable: isUsable), reactor) }
    }
  }

  private func save(brokerCount count: Int) {
    guard port != nil, plan.hasCluster, count > 0, exchange(&savedBrokerCount, with: count) != count else { return }
    do throws(DataDirectoryError) {
      try plan.store?.directory.write(.brokerCount, String(count))
    } catch {
      plan.log.warning(
        "clock", "This node cannot save the number of brokers. After a restart, it may trust too few clocks. Check the disk.",
        ["error": LogValue(error.description)])
    }
  }

  private var brokers: [Member] {
    members.filter { $0.profile.role.ownsShards && $0.profile.cluster == plan.cluster && !membership.state.removed.contains($0.id) }
  }

  /// The number of brokers in the cluster: those that store the same shards as this node, and all others that are known. A
  /// node without shards may not know all brokers yet. 0 while nothing is known.
  private var brokerCount: Int {
    guard let voters else { return 0 }
    var known = voters.union(brokers.filter { !isReplaced($0) && $0.status != .left }.map(\.id))
    if cluster.isBroker { known.insert(plan.node) }
    // After a restart, gossip knows only the brokers that run. Two wrong clocks must not look like half of all, or like a majority.
    let earlier = now - plan.started < NodeClock.jumpDelay ? cluster.earlierBrokerCount : 0
    return max(known.count, earlier, voters.isEmpty ? plan.replicas : 0)
  }
}
