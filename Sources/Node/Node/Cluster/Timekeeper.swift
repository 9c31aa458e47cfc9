internal import Broker
internal import Clocks
internal import Configuration
internal import Core
internal import Gossip
internal import Hosting
internal import Logging
internal import Placement
internal import Wire

/// Keeps the node's time. It compares the system clock with those of the brokers, and informs all event loops when the
/// offset changes.
///
/// A new link begins with a ping, and its answer is compared at once. So a node knows a broker's clocks before it gets
/// messages with that broker's time, and a broker that starts does not wait for the next second before it may lead.
final class Timekeeper {
  /// The brokers that store the same shards as this one; nil until its shards have reported them.
  var voters: Set<NodeID>?
  private let peers: Peers
  private let membership: MembershipService
  private var clock: NodeClock
  private var last: (offset: Int64, isUsable: Bool, doubtedSince: WallTime?)?
  private var readings = ClockReadings()
  /// The brokers of this cluster to which this node has opened a link.
  private var links: [NodeID: (name: String, hasReading: Bool)] = [:]

  init(_ peers: Peers, _ membership: MembershipService) {
    self.peers = peers
    self.membership = membership
    let machine = peers.plan.machine
    clock = NodeClock(system: machine.systemTime(), at: machine.monotonicTime(), suspendedTime: machine.suspendedTime())
  }

  private var plan: NodePlan { peers.plan }
  private var now: Instant { peers.now }

  func linked(to broker: NodeHello) { links[broker.node] = (broker.name, false) }

  func unlinked(from node: NodeID) { links[node] = nil }

  func received(_ clocks: PeerClocks, from node: NodeID, roundTrip: Range<Instant>) {
    guard let link = links[node], readings.record(clocks, of: node, named: link.name, roundTrip: roundTrip) else {
      return
    }
    links[node]?.hasReading = true
    if !link.hasReading { compare() }
  }

  private var brokers: [Member] { peers.brokers.filter { !membership.state.removed.contains($0.id) } }

  /// The number of brokers in the cluster: those that store the same shards as this node, and all others that are
  /// known. A node without shards may not know all brokers yet. 0 while nothing is known.
  var brokerCount: Int {
    guard let voters else { return 0 }
    var known = voters.union(brokers.filter { !peers.isReplaced($0) && $0.status != .left }.map(\.id))
    if plan.clusterPlan.isBroker { known.insert(plan.node) }
    // After a restart, gossip knows only the brokers that run. Two wrong clocks must not look like half of all, or like
    // a majority.
    let earlier = now - plan.started < NodeClock.jumpDelay ? plan.clusterPlan.earlierBrokerCount : 0
    return max(known.count, earlier, voters.isEmpty ? plan.replicas : 0)
  }

  /// Runs once a second, and with the first reading of a link.
  func compare() {
    let machine = plan.machine
    let brokers = brokerCount
    let slept = machine.suspendedTime()
    let others = readings.current(at: plan.uptime, suspendedTime: slept)
    let isBroker = plan.clusterPlan.isBroker
    let before = (trouble: clock.finding, offset: clock.offset, wasSettled: clock.isSettled)
    clock.compare(
      system: machine.systemTime(), at: machine.monotonicTime(), slept: slept, peers: others,
      brokers: brokers, isBroker: isBroker)
    let current = (offset: clock.offset, isUsable: clock.isUsable, doubtedSince: clock.doubtedSince)
    if last == nil || last! != current {
      last = current
      peers.postToAll(.setTime(offset: clock.offset, isUsable: clock.isUsable, doubtedSince: clock.doubtedSince))
    }
    let name = plan.configuration.name
    let isAlone = brokers == 1 && isBroker
    let moved = clock.offset - before.offset
    if before.wasSettled, abs(moved) > NodeClock.tolerance {
      plan.log.warning(
        "clock",
        "The time of \(name) has changed by \(moved / 1000) s, because \(isAlone ? "its system clock" : "most brokers' clocks") jumped."
          + " Make sure that \(isAlone ? "this clock is" : "these clocks are") correct.",
        ["milliseconds": LogValue(moved)])
    }
    let trouble = clock.finding.message(on: name, isAlone: isAlone)
    plan.sharedState.setClock(clock, problem: trouble)
    guard clock.finding.kind != before.trouble.kind else { return }
    if let trouble {
      plan.log.error("clock", trouble)
    } else {
      plan.log.info("clock", "The clock of \(name) is correct again.")
    }
    plan.sharedState.statusChanged()
  }
}

/// What a link needs for pings, on any event loop. See `LinkHost`.
extension NodePlan {
  var clocks: PeerClocks {
    PeerClocks(system: machine.systemTime(), agreed: sharedState.settledClock?.time(at: machine.monotonicTime()))
  }

  var uptime: Instant { machine.monotonicTime() + machine.suspendedTime() }
}

extension NodeClock.Finding {
  /// The kind of problem, regardless of its size. Each kind is logged once.
  fileprivate var kind: Int {
    switch self {
    case .agrees: 0
    case .isOff: 1
    case .differs: 2
    case .jumped: 3
    }
  }
}
