internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Hosting
internal import Links
internal import Logging
internal import Wire

/// Passes new settings on: to the other nodes, and to the data directory. It runs on the first event loop.
///
/// Every hello has the settings, and every node sends newer ones once on each of its links. So they need no leader to
/// spread.
final class SettingsService {
  private let peers: Peers
  private var announced: ClusterSettings
  /// The version with which a broker would start again.
  private var savedVersion: UInt64
  private var isSaving = false
  private var saveRetry = RetrySchedule(first: .seconds(1), longest: .seconds(60))
  /// The links that this node has opened.
  private var dialledLinks: [ConnectionID] = []

  init(_ peers: Peers) {
    self.peers = peers
    announced = peers.plan.broker.cluster
    savedVersion = peers.plan.settings.versionAtStart
  }

  private var plan: NodePlan { peers.plan }

  func linked(_ hello: NodeHello, dialled: Bool, connection: ConnectionID) {
    guard plan.hasCluster, let theirs = hello.settings else { return }
    if dialled { dialledLinks.append(connection) }
    // They can have changed since this node has sent its hello.
    if theirs.version < announced.version { peers.port?.links.answer(.settings(announced), on: connection) }
    received(theirs)
  }

  func unlinked(_ connection: ConnectionID) { dialledLinks.removeAll { $0 == connection } }

  func received(_ settings: ClusterSettings) {
    if plan.hasCluster, plan.settings.learn(settings) { peers.postToAll(.settingsChanged) }
  }

  func announce(_ settings: ClusterSettings) {
    guard settings.version > announced.version else { return }
    let changes = Setting.describeChanges(from: exchange(&announced, with: settings), to: settings)
    if !changes.isEmpty {
      plan.log.info("settings", "The settings have changed: \(changes).", ["version": LogValue(Int(settings.version))])
    }
    plan.sharedState.statusChanged()
    saveIfDue()
    guard let port = peers.port else { return }
    port.links.own.settings = settings
    for connection in dialledLinks + port.acceptedLinks.map(\.connection) {
      port.links.answer(.settings(settings), on: connection)
    }
  }

  func saveIfDue() {
    guard savedVersion < announced.version, !isSaving, saveRetry.isDue(at: peers.now), plan.hasCluster,
      let store = plan.store
    else { return }
    isSaving = true
    let file = plan.settings.file
    store.write(.settings, file.text) { [mailboxes = plan.mailboxes] error in
      for mailbox in mailboxes { mailbox.post(.settingsSaved(file.settings.version, problem: error?.description)) }
    }
  }

  func saved(_ version: UInt64, problem: String?) {
    isSaving = false
    guard let problem else {
      savedVersion = version
      return saveRetry.succeeded()
    }
    saveRetry.failed(at: peers.now)
    plan.log.warning(
      "settings", "This node uses the new settings, but cannot save its copy; retrying. Check the disk.",
      ["error": LogValue(problem)])
  }
}
