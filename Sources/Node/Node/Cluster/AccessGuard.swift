internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Gossip
internal import Links
internal import Logging
internal import Wire

/// Keeps a node without access rules from serving a cluster in which other nodes have them.
///
/// Every node announces in its gossip profile and in the hello of each link whether it knows of access rules. The hello
/// comes before the first message of its link, so a node that was away locks out its clients before it gets any private
/// message.
///
/// ```
///   a node has rules ─▶ each broker stores that, and passes it on ─▶ nodes without rules refuse clients
/// ```
///
/// Such a node keeps running, and a broker keeps its replicas. Otherwise adding rules to one broker after the other
/// would stop the cluster.
///
/// The node with the rules may have run for only a second. So brokers also store its name and pass it on in the hello,
/// and each node that refuses clients names it. The profile has no room for a second name.
final class AccessGuard {
  /// What one run of another node has said.
  private struct Announcement {
    let node: NodeID
    let boot: UInt64
    let isBroker: Bool
    let control: MemberProfile.AccessControl?
    /// The name of the node that has or had the rules, if the announcement says it.
    let rulesFrom: String?
  }

  private let peers: Peers
  /// Only on an edge, which has no disk and follows its brokers: whether the newest run of each is secured.
  private var brokers: [NodeID: (boot: UInt64, isSecured: Bool)] = [:]

  /// Only on a broker: the newest run of each other broker that it has seen without access control.
  private var openRuns: [NodeID: UInt64] = [:]

  /// The links whose other end has said nothing about access control.
  private var openLinks: [ConnectionID] = []

  init(_ peers: Peers) { self.peers = peers }

  private var plan: NodePlan { peers.plan }

  func linked(_ hello: NodeHello, connection: ConnectionID) {
    guard plan.hasCluster, plan.access == nil else { return }
    if hello.accessControl == nil { openLinks.append(connection) }
    guard hello.cluster == plan.cluster else { return }
    let isBroker = hello.roles.contains(.broker)
    hear(
      Announcement(
        node: hello.node, boot: hello.incarnation, isBroker: isBroker, control: hello.accessControl,
        rulesFrom: hello.accessControl == .onThisNode ? hello.name : hello.rulesFrom))
  }

  func unlinked(_ connection: ConnectionID) { openLinks.removeAll { $0 == connection } }

  func updated(_ member: Member) {
    let profile = member.profile
    guard plan.hasCluster, plan.access == nil, profile.cluster == plan.cluster else { return }
    hear(
      Announcement(
        node: member.id, boot: profile.boot, isBroker: profile.role.ownsShards, control: profile.accessControl,
        rulesFrom: profile.accessControl == .onThisNode ? profile.name : nil))
  }

  private func hear(_ other: Announcement) {
    if let store = plan.store { return remember(other, in: store.directory) }
    guard other.isBroker else { return }
    // Within one run, a broker can only become secured. So it does not matter whether gossip or the hello is older.
    let known = brokers[other.node]
    if known.map({ other.boot > $0.boot || (other.boot == $0.boot && !$0.isSecured) }) ?? true {
      brokers[other.node] = (other.boot, other.control != nil)
    }
    followBrokers(rulesFrom: other.rulesFrom)
  }

  /// A broker that has ended no longer counts. But an edge admits clients again only when another broker reports that
  /// the cluster is open.
  func forget(_ node: NodeID) {
    guard brokers.removeValue(forKey: node) != nil, !brokers.isEmpty else { return }
    followBrokers(rulesFrom: nil)
  }

  private func followBrokers(rulesFrom source: String?) {
    let isSecured = brokers.values.contains { $0.isSecured }
    setRefusing(isSecured, rulesFrom: isSecured ? plan.sharedState.rulesFrom ?? source : nil)
  }

  private func remember(_ other: Announcement, in directory: DataDirectory) {
    if other.isBroker, other.control == nil { openRuns[other.node] = max(other.boot, openRuns[other.node] ?? 0) }
    let bringsMissingName = plan.sharedState.rulesFrom == nil && other.rulesFrom != nil
    guard !plan.sharedState.lacksRules || bringsMissingName, secures(other, directory.state) else { return }
    setRefusing(true, rulesFrom: other.rulesFrom)
    // This waits for the disk, at most twice. After a crash, the broker must not have private messages without the mark.
    do throws(DataDirectoryError) {
      try directory.change {
        $0.access = .onOtherNodes
        $0.rulesFrom = other.rulesFrom
      }
    } catch {
      plan.sharedState.failed("The node stops, because it cannot write to its data directory: \(error)")
    }
    peers.announceProfile()
    // Gossip is slower than the next message on a link. A new link begins with a hello that has the news.
    for link in exchange(&openLinks, with: []) {
      peers.port?.accepted.close(link, because: "the cluster has access control now")
    }
  }

  /// Brokers are opened one after the other. So an opened broker must ignore what the others have said since before
  /// `tidings access open`, but nothing that may be newer.
  private func secures(_ other: Announcement, _ state: NodeState) -> Bool {
    guard let control = other.control else { return false }
    let openedSince = state.openedSince ?? state.incarnation
    guard state.access == .opened, other.boot <= openedSince else { return true }
    switch control {
    // A node gets its rules when it starts, so these are older than the opening.
    case .onThisNode: return false
    // A broker can hear of rules at any time. That is news if this broker has seen the same run without access control,
    // and it may be news if this broker has been down since it was opened.
    case .onOtherNodes: return openRuns[other.node] == other.boot || state.incarnation > openedSince
    }
  }

  private func setRefusing(_ isRefusing: Bool, rulesFrom source: String?) {
    guard isRefusing != plan.sharedState.lacksRules || source != plan.sharedState.rulesFrom else { return }
    plan.sharedState.setLacksRules(isRefusing, from: source)
    peers.postToAll(.rulesDemandChanged)
    plan.sharedState.statusChanged()
    guard let reason = plan.missingRules else {
      return plan.log.warning("access", "All brokers were opened, so this node serves everyone again.")
    }
    plan.log.error("access", reason)
  }
}

extension NodePlan {
  /// What this node tells the others. An edge without rules says nothing, or it would undo `tidings access open`.
  var accessControl: MemberProfile.AccessControl? {
    access != nil ? .onThisNode : store != nil && sharedState.lacksRules ? .onOtherNodes : nil
  }

  /// Why the node refuses all clients, or nil.
  var missingRules: String? {
    sharedState.lacksRules ? Self.describeMissingRules(of: configuration.name, from: sharedState.rulesFrom) + "." : nil
  }

  static func describeMissingRules(of name: String, from source: String?) -> String {
    "\(name) refuses all clients, because it was started without rules, and \(source.map { "the node '\($0)'" } ?? "another node")"
      + " has brought access rules into the cluster. To keep access control, restart \(name) with --access or the keys for"
      + " tokens. To let everyone in again, stop the nodes that have rules; then, one broker at a time, stop the broker, run"
      + " 'tidings access open --data DIR', and start the broker. Edges without rules need no restart"
  }
}
