internal import Broker
internal import Clocks
internal import Configuration
internal import Core
internal import Gossip
internal import Hosting
internal import Logging
internal import Placement
internal import Wire

/// Keeps the node's time. It compares the system clock with those of the brokers, and informs all reactors when the
/// offset changes. Each node sends its time when a link opens, before any vote, so that no leader uses a clock that is
/// known to be wrong.
final class Timekeeper {
  /// The time in which a node accepts and reads the connections that have waited for it.
  private static let catchUpTime = TimeSpan.milliseconds(200)

  /// The brokers that store the same shards as this one; nil until its shards have reported them.
  var voters: Set<NodeID>?
  private let peers: Peers
  private let membership: MembershipService
  private var clock: NodeClock
  private var last: (offset: Int64, isUsable: Bool)?
  private var readings = ClockReadings()
  private var linkedAt: [NodeID: Instant] = [:]
  private var tickedAt = Instant.zero
  private var caughtUpAt = Instant.zero

  init(_ peers: Peers, _ membership: MembershipService) {
    self.peers = peers
    self.membership = membership
    let machine = peers.plan.machine
    clock = NodeClock(system: machine.systemTime(), at: machine.monotonicTime(), suspendedTime: machine.suspendedTime())
  }

  private var plan: NodePlan { peers.plan }
  private var now: Instant { peers.now }

  /// It is sent with the system clock, so it is read now too, and not at the start of the turn.
  var agreedTime: WallTime? { clock.isSettled ? clock.time(at: plan.machine.monotonicTime()) : nil }

  /// Runs every 50 ms.
  func tick() {
    if wasPaused { caughtUpAt = now + Self.catchUpTime }
    tickedAt = now
  }

  private var wasPaused: Bool { (now - tickedAt).milliseconds >= NodeClock.tolerance }

  func linked(_ hello: NodeHello, dialled: Bool) {
    guard hello.roles.contains(.broker), let clock = hello.clock else { return }
    linkedAt[hello.node] = now
    let reading = NodeClock.Peer(
      name: hello.name, clock: NodeClock.offset(of: clock, at: now),
      time: hello.agreedTime.map { NodeClock.offset(of: $0, at: now) })
    // The answer to this node's own greeting has a time limit, but after a pause it can be read before the timer runs.
    let hasWaited = wasPaused || !dialled && now < caughtUpAt
    // Until its own time is settled, the node could not tell a greeting that has waited from a clock that is behind.
    if !hasWaited || self.clock.isSettled {
      readings.linked(to: hello.node, reading: reading, isPrompt: dialled && !wasPaused)
    }
    compare()
  }

  func unlinked(_ node: NodeID) { linkedAt[node] = nil }

  /// Compares the clocks in the latest reports. Runs once a second, and when a link to a broker opens.
  func compare() {
    let brokers = brokers
    var reported: [NodeID: NodeClock.Peer] = [:]
    let clocks = peers.reports.clocks(at: now)
    for member in brokers {
      // An older report can be from before a restart.
      guard linkedAt[member.id].map({ $0 <= peers.reports.lastHeard(from: member.id) ?? .zero }) ?? true else {
        continue
      }
      if let clock = clocks[member.id] {
        reported[member.id] = NodeClock.Peer(name: member.profile.name, clock: clock.system, time: clock.time)
      }
    }
    let count = brokerCount
    let linked = Set(linkedAt.keys)
    readings.note(suspendedTime: plan.machine.suspendedTime())
    readings.keep(only: linked.union(brokers.map(\.id)))
    let others = readings.update(with: reported, linked: linked, at: now)
    compare(with: others, brokers: count)
  }

  private var brokers: [Member] {
    peers.members.filter {
      $0.profile.role.ownsShards && $0.profile.cluster == plan.cluster && !membership.state.removed.contains($0.id)
    }
  }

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

  private func compare(with others: [NodeClock.Peer], brokers: Int) {
    let machine = plan.machine
    let isBroker = plan.clusterPlan.isBroker
    let before = (trouble: clock.finding, offset: clock.offset, wasSettled: clock.isSettled)
    clock.compare(
      system: machine.systemTime(), at: machine.monotonicTime(), slept: machine.suspendedTime(), peers: others,
      brokers: brokers, isBroker: isBroker)
    readings.ownOffset = clock.isSettled ? clock.offset : nil
    let current = (offset: clock.offset, isUsable: clock.isUsable)
    if last == nil || last! != current {
      last = current
      peers.postToAll(.setTime(offset: clock.offset, isUsable: clock.isUsable))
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
    plan.sharedState.setClock(problem: trouble, isSettled: clock.isSettled)
    guard clock.finding.kind != before.trouble.kind else { return }
    if let trouble {
      plan.log.error("clock", trouble)
    } else {
      plan.log.info("clock", "The clock of \(name) is correct again.")
    }
    plan.sharedState.statusChanged()
  }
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
