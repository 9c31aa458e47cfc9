internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Gossip
internal import Hosting
internal import Links
internal import Logging
internal import Placement
internal import Wire

/// Takes a node with an empty data directory into a cluster: brokers form a new one together, or join one that exists.
final class JoinService {
  private let peers: Peers
  private var sharedUnrelated: ClusterID?
  /// nil on edges and standalone nodes.
  private var formation: ClusterFormation?
  /// An existing cluster, as one of its brokers described it.
  private var existingCluster: ClusterDescription?
  /// Checks whether this broker can replace an earlier one.
  private var replacementCheck = ReplacementCheck()
  /// Whether the other nodes were told that this broker has had `tidings init`.
  private var hasAnnouncedInit = false
  /// Whether enough empty brokers were there to create a cluster. One that appears afterwards is their work.
  private var hasSeenFounders = false
  /// Since when this edge has had no link to any broker of its cluster.
  private var unlinkedSince: RunningInstant?
  /// A link that only broke is normally open again by then.
  private static let lostBrokersDelay = TimeSpan.seconds(5)

  init(_ peers: Peers) {
    self.peers = peers
    guard cluster.isBroker, cluster.port != nil else { return }
    formation = ClusterFormation(
      id: plan.node, settings: cluster.formationSettings, record: cluster.formationRecord, seed: plan.seed, at: now)
    formation?.mayCreate = !plan.configuration.needsInit
  }

  private var plan: NodePlan { peers.plan }
  private var cluster: ClusterPlan { plan.clusterPlan }
  private var now: Instant { peers.now }

  func tick() {
    followInit()
    tickFormation()
    awaitBrokers()
    followReplacedBrokers()
  }

  /// This node, which has no cluster, has opened a link to a broker.
  func linked(to hello: NodeHello) {
    guard let found = hello.cluster, let shards = hello.shards, let settings = hello.settings else { return }
    // An edge that has left its cluster for a restored one must not end up in a third.
    if let served = cluster.servedCluster, found != served, !settings.replaces(served) { return }
    let secured = peers.members.first { ($0.status.isLive || $0.id == hello.node) && demandsAccessControl($0.profile) }
    let existing = ClusterDescription(
      cluster: found, shards: shards, settings: settings, securedBroker: secured?.profile, rulesFrom: hello.rulesFrom)
    // A broker may be about to form this cluster itself. The formation decides when it can join.
    if cluster.isBroker { existingCluster = existing } else { plan.sharedState.setJoinedCluster(existing) }
  }

  /// A broker that joins others without rules may start like them. `AccessGuard` then keeps its clients out.
  private func demandsAccessControl(_ other: MemberProfile) -> Bool {
    other.role.ownsShards && (cluster.isBroker ? other.accessControl == .onThisNode : other.accessControl != nil)
  }

  /// Runs once a second in a cluster. An edge that has lost all its brokers asks the addresses in `--join` again.
  func watchBrokerLinks() {
    guard !cluster.isBroker else { return }
    let now = peers.runningTime
    unlinkedSince = peers.isLinkedToBroker ? nil : unlinkedSince ?? now
    peers.port?.gossip?.setHasLostBrokers(now - (unlinkedSince ?? now) >= Self.lostBrokersDelay)
  }

  /// An edge follows its `--join` to brokers that were restored from its cluster, or from its parent. While one of these addresses is
  /// silent, its own cluster may only be cut off. It never follows to an unrelated cluster: brokers that have lost their
  /// volumes can form one, which has neither the messages nor the revocations.
  private func followReplacedBrokers() {
    guard !cluster.isBroker, plan.hasCluster, let port = peers.port else { return }
    let unrelated = port.gossip?.unrelatedCluster
    guard unrelated != nil || port.leadsOnlyToRestoredCluster, port.gossip?.node.hasLostBrokers == true,
      !peers.isLinkedToBroker
    else { return share(unrelated: nil) }
    if let unrelated { share(unrelated: unrelated) } else { plan.sharedState.clusterWasReplaced() }
  }

  /// This runs in every tick, and the shared state has a lock, so only a change is stored.
  private func share(unrelated cluster: ClusterID?) {
    if cluster != exchange(&sharedUnrelated, with: cluster) { plan.sharedState.setUnrelatedCluster(cluster) }
  }

  /// `tidings init` on one broker counts for all that see it.
  private func followInit() {
    guard !plan.hasCluster, cluster.port != nil else { return }
    let others = peers.members.filter(\.status.isLive).compactMap(\.profile.bootstrap)
    guard cluster.isBroker else {
      guard !others.isEmpty else { return }
      let status =
        others.contains(.hasInit) ? "its brokers are creating it" : ClusterFormationStatus.waitingForInit.description
      return reportWaiting("This node is not in a cluster yet: \(status).")
    }
    let hasInit = plan.sharedState.hasInit
    if exchange(&hasAnnouncedInit, with: hasInit) != hasInit { peers.announceProfile() }
    formation?.mayCreate = !plan.configuration.needsInit || hasInit || others.contains(.hasInit)
  }

  /// A request that stayed would create a cluster later, as soon as the brokers with data are down.
  private func refuseInit(beside existing: ClusterID) {
    guard hasAnnouncedInit, !hasSeenFounders else { return }
    let names = peers.members.filter { $0.profile.role.ownsShards && $0.profile.cluster == existing }.map(
      \.profile.name)
    let reason =
      "\(plan.configuration.name) creates no new cluster, because cluster \(existing) has data on \(names.min() ?? "another broker")."
      + " An empty broker joins that cluster by itself, as soon as that is safe"
    do throws(DataDirectoryError) { try plan.initRequest.write(.refused(reason)) } catch {
      return plan.sharedState.failed("The node stops, because it cannot write to its data directory: \(error)")
    }
    plan.sharedState.setHasInit(false)
    plan.log.error("init", reason + ".")
  }

  private func tickFormation() {
    guard formation != nil else { return }
    var output = ClusterFormationOutput()
    formation?.updateCandidates(candidates, at: now, into: &output)
    execute(output)
    guard !plan.hasCluster, let status = formation?.status else { return }
    switch status {
    case .proposing, .waitingForProposal, .promised: hasSeenFounders = true
    case .waitingToJoin(let existing): refuseInit(beside: existing)
    case .formed, .waitingForInit, .waitingForBrokers: break
    }
    if case .waitingToJoin(let cluster) = status, let existing = existingCluster, existing.cluster == cluster {
      return joinExistingCluster(existing)
    }
    let description = status.describe { id in peers.members.first { $0.id == id }?.profile.name ?? "node \(id)" }
    reportWaiting("This node is not in a cluster yet: \(description).")
  }

  /// Lets a restored broker serve when the brokers that it expects are there.
  private func awaitBrokers() {
    guard let missing = plan.missingBrokers else { return }
    guard candidates.count + 1 >= cluster.formationSettings.expectedBrokers else { return reportWaiting(missing + ".") }
    do throws(DataDirectoryError) {
      try plan.store?.directory.change { $0.origin = .cluster }
    } catch {
      return plan.sharedState.failed("The node stops, because it cannot write to its data directory: \(error)")
    }
    plan.sharedState.metBrokers()
    peers.postToAll(.brokerLink(plan.node, isUp: true))
  }

  private func reportWaiting(_ message: String, isProblem: Bool = false) {
    guard plan.sharedState.formationStatus != message else { return }
    plan.sharedState.setFormationStatus(message)
    if isProblem { plan.log.error("waiting", message) } else { plan.log.info("waiting", message) }
  }

  /// Joins an existing cluster, unless the cluster still needs the data of the broker that this one would replace.
  private func joinExistingCluster(_ existing: ClusterDescription) {
    let replaced = peers.members.first { member in
      // A broker that was killed within seconds of joining has no cluster in its profile.
      member.profile.role.ownsShards && [nil, existing.cluster].contains(member.profile.cluster)
        && (SocketAddress(member.address) == cluster.port?.advertisedAddress
          || (member.profile.name == peers.profile.name && !peers.reports.isRecent(member.id, at: now)))
    }
    guard let replaced else { return plan.sharedState.setJoinedCluster(existing) }
    let name = replaced.profile.name
    switch replacementCheck.evaluate(health(of: existing), at: now) {
    case .join:
      plan.log.info(
        "replaces",
        "This broker has an empty data directory and replaces \(name). It copies its shards from the other brokers."
          + " Do not stop another broker before 'tidings status --wait 10m' succeeds.")
      plan.sharedState.setJoinedCluster(existing)
    case .wait:
      reportWaiting("This broker will replace \(name). It first checks that no shard needs the old data of \(name).")
    case .needsOldData(let shards):
      reportWaiting(
        "This broker has an empty data directory, and \(shards) of \(existing.shards.count) shards have no majority without the old data of \(name)."
          + " Start it with the old directory, or start the other brokers that are down. Until then, it does not join and changes nothing."
          + " If that data is gone for good, see 'If most brokers are lost' in docs/operate/backup.md.",
        isProblem: true)
    }
  }

  /// The state of the cluster without this broker, according to the reports of the others.
  private func health(of existing: ClusterDescription) -> ClusterHealth {
    let freshReports = peers.reports.fresh(at: now).filter { $0.node != plan.node }
    let nodes = peers.members.filter { SocketAddress($0.address) != cluster.port?.advertisedAddress }.map { member in
      NodeView(
        id: member.id, name: member.profile.name, isBroker: member.profile.role.ownsShards,
        state: member.status.isLive ? .alive : .dead)
    }
    return ClusterHealth(
      shards: existing.shards.count, replicas: existing.settings.replicas, nodes: nodes,
      reports: freshReports.flatMap(\.replicas))
  }

  func received(_ message: ClusterFormationMessage, from node: NodeID) {
    guard formation != nil else { return }
    var output = ClusterFormationOutput()
    formation?.receive(message, from: node, at: now, into: &output)
    execute(output)
  }

  private var candidates: [ClusterFormationCandidate] {
    peers.members.filter { $0.profile.role.ownsShards && $0.status.isLive }.map {
      ClusterFormationCandidate(
        id: $0.id, expectedBrokers: Int($0.profile.bootstrapExpect), cluster: $0.profile.cluster)
    }
  }

  private func execute(_ output: ClusterFormationOutput) {
    if let record = output.record {
      do throws(DataDirectoryError) {
        try plan.store?.directory.change { $0.formation = record.encodedWithinLimits() }
      } catch {
        // The node runs for a few more turns. It must not tell anybody of a decision that it will have forgotten.
        formation = nil
        return plan.sharedState.failed(
          "The node stops, because it cannot save the new cluster in its data directory: \(error)")
      }
    }
    for (node, message) in output.messages { peers.send(.formation(message), to: node) }
    if let formed = output.formed {
      var description = ClusterDescription(formed)
      description.hasSecuredFounder = peers.members.contains {
        formed.members.contains($0.id) && $0.profile.accessControl != nil
      }
      plan.sharedState.setJoinedCluster(description)
    }
  }
}
