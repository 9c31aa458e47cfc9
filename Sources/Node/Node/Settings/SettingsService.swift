internal import Broker
internal import Configuration
internal import Core
internal import Hosting
internal import Links
internal import Logging
internal import Wire

/// Spreads new settings and shard maps to the other nodes. It runs on the first event loop.
///
/// Every hello carries both, and a node that learns a newer version sends it once on each of its links. So they spread
/// without a leader.
final class SettingsService {
  private let peers: Peers
  private(set) var announced: ClusterSettings
  /// The highest format level that entries from other nodes can have. It includes the level that this node has
  /// announced, because a leader does not send new settings to a node whose hello already has them.
  private(set) var levelOfPeers = FormatLevel.baseline
  /// The links that this node has opened.
  private var dialledLinks: [ConnectionID] = []

  init(_ peers: Peers) {
    self.peers = peers
    announced = peers.plan.broker.cluster
  }

  private var plan: NodePlan { peers.plan }

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    guard plan.hasCluster, let theirs = hello.settings, let map = hello.shards else { return }
    if dialled { dialledLinks.append(connection) }
    // The settings and the map may have changed since this node sent its hello.
    if announced.isNewer(than: theirs) { peers.port?.accepted.answer(.settings(announced), on: connection) }
    if map.version < peers.shardMap.version { peers.port?.accepted.answer(.shardMap(peers.shardMap), on: connection) }
    received(theirs)
    received(map)
  }

  func unlinked(_ connection: ConnectionID) { dialledLinks.removeAll { $0 == connection } }

  func received(_ settings: ClusterSettings) {
    guard plan.hasCluster else { return }
    levelOfPeers = max(levelOfPeers, settings.level)
    if plan.adopt(settings) { peers.postToAll(.settingsChanged) }
  }

  func received(_ map: ShardMap) {
    guard plan.hasCluster else { return }
    plan.learn(map)
    // At once, because the next message of the link can be for the new shard.
    peers.post(.shardMapChanged, 0)
  }

  func announce(_ map: ShardMap) {
    let before = exchange(&peers.shardMap, with: map)
    if map.count > before.count {
      plan.log.info("split", "The cluster has \(map.count) shards now.", ["shards": LogValue(map.count)])
    }
    peers.port?.links.own.shards = map
    spread(.shardMap(map))
  }

  func announce(_ settings: ClusterSettings) {
    guard settings.isNewer(than: announced) else { return }
    if settings.level > announced.level {
      levelOfPeers = max(levelOfPeers, settings.level)
      plan.log.info(
        "upgrade", "The upgrade is finished. All nodes need release \(settings.level.release) or newer from now on.",
        ["format-level": LogValue(Int(settings.level.number))])
    }
    let changes = Setting.describeChanges(from: exchange(&announced, with: settings), to: settings)
    if !changes.isEmpty {
      plan.log.info("settings", "The settings have changed: \(changes).", ["version": LogValue(Int(settings.version))])
    }
    peers.port?.links.own.settings = settings
    spread(.settings(settings))
  }

  private func spread(_ news: NodeMessage) {
    plan.sharedState.statusChanged()
    guard let port = peers.port else { return }
    for connection in dialledLinks + port.accepted.all.map(\.peer.connection) {
      port.accepted.answer(news, on: connection)
    }
  }
}
