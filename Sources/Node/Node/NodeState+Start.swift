package import Configuration
package import Core
package import Disks
internal import Gossip
internal import Hosting
internal import Logging
internal import Wire

/// Checks the command-line options against the data directory, so that neither a copied directory nor a forgotten
/// option does harm.
extension NodeState {
  /// Why a node with this state would not start, for `tidings check-config`.
  package func objection(to configuration: NodeConfiguration) -> String? {
    do throws(NodeStartError) { try check(configuration) } catch { return error.message }
    return nil
  }

  /// Returns the old and the new settings if a start with these options could lower the retention.
  /// A restored directory has no `optionDigests` yet, and refuses such options altogether.
  package func lowerRetention(by configuration: NodeConfiguration) -> (old: ClusterSettings, new: ClusterSettings)? {
    guard cluster != nil, origin != .cluster else { return nil }
    guard var stored = StoredSettings(self) else {
      // A restore has found no settings. Without rules, the node does not start anyway.
      let starts = hasCreatedShards && configuration.givenSettings.contains(.topicRetention)
      return starts ? (ClusterSettings.unknown, configuration.settings) : nil
    }
    guard !optionDigests.isEmpty else { return nil }
    let old = stored.settings
    stored.obey(configuration)
    return stored.settings.mayKeepLess(than: old) ? (old, stored.settings) : nil
  }

  /// A standalone node needs no option for the name that a restore has given it. In a cluster, all nodes need the same
  /// option, so a broker that took the stored name would lock the others out.
  func clusterName(with configuration: NodeConfiguration) -> String? {
    configuration.clusterName ?? (configuration.isClustered ? nil : clusterName)
  }

  func check(_ configuration: NodeConfiguration) throws(NodeStartError) {
    let path = configuration.dataDirectory
    // A name never changes, because a node cannot tell a cluster that is being renamed from a copy of it. Standalone and
    // restored directories have no other members yet, but a copy must not start with the options of its original.
    let isNameFixed = origin == .cluster ? configuration.isClustered : settings?.isCopy == true
    if cluster != nil, isNameFixed, clusterName != clusterName(with: configuration) {
      throw NodeStartError(
        event: "data-directory",
        message:
          "This data directory belongs to \(ClusterName.describe(clusterName)), but the node was started for"
          + " \(ClusterName.describe(configuration.clusterName)). Nothing was changed. Start it"
          + " \(clusterName.map { "with --cluster-name \($0)" } ?? "without --cluster-name"), or make a separate cluster"
          + " from its data: 'tidings restore --data NEW --copy NAME \(path)'.",
        fields: ["path": LogValue(path)], isConfiguration: true)
    }
    if access == .onThisNode, configuration.access.isEmpty {
      throw NodeStartError(
        event: "access",
        message:
          "This data directory has had access control, but the node was started without it. Nothing was changed. Give"
          + " --access or the keys for tokens as before. To let everyone read and change everything, first run"
          + " 'tidings access open --data \(path)'.",
        fields: ["path": LogValue(path)], isConfiguration: true)
    }
  }

  /// Forgets the addresses of the other brokers if this broker has moved. It may be a copy, which would otherwise
  /// contact the original cluster. A change of the broker's own address counts too, because the same name in `--join`
  /// means different brokers in another namespace or project.
  mutating func move(to address: SocketAddress, joining join: [Endpoint]) {
    let digest = StableHash.of(text: ([address.description] + join.map(\.description).sorted()).joined(separator: " "))
    if exchange(&placeDigest, with: digest) != digest { brokerAddresses = [] }
  }
}

extension NodeStartError {
  init(lacksAccessControlOf broker: MemberProfile, rulesFrom source: String?) {
    self.init(
      event: "access",
      message:
        "The cluster of \(broker.name) has access control, but this node was started without it, so it does not join."
        + (source.map { " The node '\($0)' has brought the access rules into the cluster." } ?? "")
        + " Give this node --access or the keys for tokens, like the others. To let everyone read and change everything, stop"
        + " each broker, run 'tidings access open --data DIR' there, and start it without them.", isConfiguration: true)
  }
}
