internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Hosting
internal import Links
internal import Logging
internal import Wire

/// Passes new settings and new maps of the shards on: to the other nodes, and to the data directory. It runs on the
/// first event loop.
///
/// Every hello has both, and every node sends newer ones once on each of its links. So they need no leader to
/// spread.
final class SettingsService {
  private let peers: Peers
  private var announced: ClusterSettings
  /// The versions with which a broker would start again.
  private var savedVersion: UInt64
  private var savedMapVersion: Int
  private var isSaving = false
  private var saveRetry = RetrySchedule(first: .seconds(1), longest: .seconds(60))
  /// The links that this node has opened.
  private var dialledLinks: [ConnectionID] = []

  init(_ peers: Peers) {
    self.peers = peers
    announced = peers.plan.broker.cluster
    savedVersion = peers.plan.settings.versionAtStart
    savedMapVersion = peers.shardMap.version
  }

  private var plan: NodePlan { peers.plan }

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    guard plan.hasCluster, let theirs = hello.settings, let map = hello.shards else { return }
    if dialled { dialledLinks.append(connection) }
    // They can have changed since this node has sent its hello.
    if theirs.version < announced.version { peers.port?.links.answer(.settings(announced), on: connection) }
    if map.version < peers.shardMap.version { peers.port?.links.answer(.shardMap(peers.shardMap), on: connection) }
    received(theirs)
    received(map)
  }

  func unlinked(_ connection: ConnectionID) { dialledLinks.removeAll { $0 == connection } }

  func received(_ settings: ClusterSettings) {
    if plan.hasCluster, plan.settings.learn(settings) { peers.postToAll(.settingsChanged) }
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
    guard settings.version > announced.version else { return }
    let changes = Setting.describeChanges(from: exchange(&announced, with: settings), to: settings)
    if !changes.isEmpty {
      plan.log.info("settings", "The settings have changed: \(changes).", ["version": LogValue(Int(settings.version))])
    }
    peers.port?.links.own.settings = settings
    spread(.settings(settings))
  }

  private func spread(_ news: NodeMessage) {
    plan.sharedState.statusChanged()
    saveIfDue()
    guard let port = peers.port else { return }
    for connection in dialledLinks + port.acceptedLinks.map(\.connection) { port.links.answer(news, on: connection) }
  }

  func saveIfDue() {
    guard !isSaving, saveRetry.isDue(at: peers.now), plan.hasCluster, let store = plan.store else { return }
    if savedVersion < announced.version {
      saveSettings(in: store)
    } else if savedMapVersion < peers.shardMap.version {
      saveMap(in: store)
    }
  }

  private func saveMap(in store: BrokerStore) {
    isSaving = true
    store.save(peers.shardMap) { [mailbox = plan.mailboxes[0], version = peers.shardMap.version] error in
      mailbox.post(.shardMapSaved(version, problem: error?.description))
    }
  }

  private func saveSettings(in store: BrokerStore) {
    isSaving = true
    let file = plan.settings.file
    store.write(.settings, file.text) { [mailboxes = plan.mailboxes] error in
      for mailbox in mailboxes { mailbox.post(.settingsSaved(file.settings.version, problem: error?.description)) }
    }
  }

  func saved(_ version: UInt64, problem: String?) {
    if problem == nil { savedVersion = version }
    finishSaving("settings", problem: problem)
  }

  func saved(map version: Int, problem: String?) {
    if problem == nil { savedMapVersion = version }
    finishSaving("map of the shards", problem: problem)
  }

  private func finishSaving(_ subject: String, problem: String?) {
    isSaving = false
    guard let problem else { return saveRetry.succeeded() }
    saveRetry.failed(at: peers.now)
    plan.log.warning(
      "settings", "This node uses the new \(subject), but cannot save its copy; retrying. Check the disk.",
      ["error": LogValue(problem)])
  }
}
