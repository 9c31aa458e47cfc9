internal import Broker
internal import Configuration
internal import Core
internal import Gossip
internal import Logging
internal import Placement
internal import Replica
internal import Wire

/// Runs the `PlacementController` while this broker leads shard 0. The controller gives every shard its replicas, and
/// balances them across the brokers.
final class PlacementService {
  private let peers: Peers
  private let membership: MembershipService
  /// nil while another broker controls placement. If this one takes over again, all its timers must start from zero.
  private var control: (since: Instant, controller: PlacementController)?
  /// Kept outside `control`, because even a failed transfer of shard 0 resets `control`.
  private var transfers = TransferWatch()

  init(_ peers: Peers, _ membership: MembershipService) {
    self.peers = peers
    self.membership = membership
  }

  private var plan: NodePlan { peers.plan }

  func update(from own: NodeReport) {
    let now = peers.now
    if transfers.awaitsOutcome { transfers.observe(peers.reports.fresh(at: now).flatMap(\.replicas), at: now) }
    guard own.shards.contains(where: { $0.id == MembershipService.shard && $0.isLeader }) else { return control = nil }
    let settings = plan.settings.current
    guard !settings.areUnknown else { return }
    let policy = PlacementPolicy(replicas: settings.replicas, replaceAfter: settings.replaceAfter)
    var (since, controller) = control ?? (now, PlacementController(policy: policy))
    controller.policy = policy
    defer { control = (since, controller) }
    // Membership state from before this broker became the leader may be out of date. A leaving broker could get new
    // shards.
    guard let known = membership.currentAsOf, known > since else { return }
    // A report can arrive before the map that has its newest shard.
    let shardCount = plan.shardCount
    let replicas = peers.reports.fresh(at: now).flatMap(\.replicas).filter { $0.shard.index < shardCount }
    for node in controller.brokersWithoutReplicas(
      among: membership.state.leaving, reports: replicas, shards: shardCount, at: now)
    {
      membership.submit(.remove(node), for: nil)
    }
    let orders = controller.nextOrders(brokers: brokerObservations, reports: replicas, transfers: &transfers, at: now)
    for (node, shard, order) in orders {
      plan.log.debug(
        "placement", nil, ["shard": LogValue(Int(shard.value)), "order": LogValue("\(order)"), "to": LogValue(node)])
      if node == plan.node {
        peers.post(.broker(.order(shard, order)), peers.owner(of: shard))
      } else {
        peers.send(.order(shard, order), to: node)
      }
    }
  }

  /// All brokers of this cluster, including this one.
  private var brokerObservations: [BrokerObservation] {
    // A removed broker that is still running must not get shards either.
    func leaves(_ node: NodeID) -> Bool {
      membership.state.leaving.contains(node) || membership.state.removed.contains(node)
    }
    var sightings = [
      BrokerObservation(
        id: plan.node, rack: plan.configuration.rack, isDraining: plan.sharedState.isDraining,
        isLeaving: membership.isLeaving || leaves(plan.node))
    ]
    for member in peers.brokers {
      sightings.append(
        BrokerObservation(
          id: member.id, rack: member.profile.rack, isAlive: member.status.isLive,
          isDraining: member.profile.isDraining || membership.state.draining.contains(member.id),
          isLeaving: leaves(member.id), isReplaced: peers.isReplaced(member)))
    }
    // Gossip knows nothing of a broker that was lost before the others started, but the shards still list it.
    for node in membership.state.leaving where !sightings.contains(where: { $0.id == node }) {
      sightings.append(BrokerObservation(id: node, isAlive: false, isLeaving: true))
    }
    let reports = Dictionary(peers.reports.fresh(at: peers.now).map { ($0.node, $0) }) { first, _ in first }
    for index in sightings.indices {
      guard let report = reports[sightings[index].id] else { continue }
      sightings[index].health = report.health
      if let disk = report.disk { sightings[index].freeBytes = disk.isFull ? 0 : disk.freeBytes }
    }
    return sightings
  }
}
