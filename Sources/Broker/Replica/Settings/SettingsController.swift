internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Reads and changes the cluster settings. A change takes effect when it is committed in the log of shard 0. The leader
/// of each shard uses the newest settings that it knows.
final class SettingsController {
  private let store: ReplicaStore
  private let role: ReplicaRole
  private let writer: LogWriter
  private let features: FeatureSet
  private let retention: RetentionController
  /// Whether a command with settings is not applied yet.
  private var hasProposedSettings = false

  init(_ role: ReplicaRole, _ writer: LogWriter, _ features: FeatureSet, _ retention: RetentionController) {
    store = role.store
    self.role = role
    self.writer = writer
    self.features = features
    self.retention = retention
  }

  /// Uses these settings, unless it knows newer ones.
  func learn(_ new: ClusterSettings) {
    if new.isNewer(than: store.cluster) { store.cluster = new }
  }

  func learnSettingsOfLog(into output: inout ReplicaOutput) {
    guard store.state.settings?.isNewer(than: store.cluster) == true, let stored = store.state.settings else { return }
    learn(stored)
    output.facts.append(.settingsLearned(stored))
  }

  /// A standalone node can get new settings from its options. If it then lost its settings file, the old ones would
  /// return from the log. So the log gets the new ones, too.
  func refreshSettingsInLog(into output: inout ReplicaOutput) {
    guard store.state.settings != nil, store.state.settings != store.cluster, !hasProposedSettings,
      role.appendRefusal == nil
    else {
      return
    }
    propose(store.cluster) { _ in }
    writer.appendCommands(into: &output)
  }

  /// As the leader of shard 0: see `ClusterSettings.allowedShards`.
  func allowNextSplit() {
    let count = store.map.count
    guard store.shard == SettingsRequest.shard, store.cluster.allowedShards <= count, store.map.isComplete,
      store.cluster.plannedMap.count > count, !hasProposedSettings
    else { return }
    var new = store.cluster
    new.version += 1
    new.allowedShards = count + 1
    propose(new) { _ in }
  }

  private func propose(_ new: ClusterSettings, then: @escaping CommandCompletion) {
    hasProposedSettings = true
    // An operator frees a full disk by lowering the retention, so a full disk must not refuse this command.
    writer.addCommand(.useSettings(new), for: .removal) { [unowned self] outcome in
      hasProposedSettings = false
      then(outcome)
    }
  }

  func handle(_ encoded: FeatureRequest, from requester: Requester, into output: inout ReplicaOutput) {
    let host = features.host
    func reply(_ result: Result<SettingsAnswer, ShardError>) {
      host.send(.answer(FeatureAnswer(shard: host.shard, ticket: requester.ticket, result: result)), to: requester.edge)
    }
    if let refusal = host.refusal(unless: .upToDate) { return reply(.failure(refusal)) }
    let request: SettingsRequest
    do throws(CodingError) { request = try encoded.message.decode(as: SettingsRequest.self) } catch {
      return reply(.failure(.invalid("\(error)")))
    }
    learnSettingsOfLog(into: &output)
    switch request {
    case .preview(let new):
      retention.preview(new) { [store] count in
        let result = count?.map(Optional.some) ?? .success(nil)
        reply(result.map { SettingsAnswer(settings: store.cluster, deletedMessages: $0) })
      }
    case .change(let new) where new.version > store.cluster.version:
      change(to: new.withBackup(of: store.cluster), then: reply)
    case .read, .change: reply(.success(SettingsAnswer(settings: store.cluster)))
    case .reportBackup(let report):
      var new = store.cluster
      new.record(backup: BackupRecord.after(report, to: store.cluster.backup, at: role.time))
      if report.hasMetLivingOwner { new.record(hasMetLivingOwner: true) }
      recordBackup(of: new, then: reply)
    case .endBackup:
      var new = store.cluster
      new.record(backup: nil)
      recordBackup(of: new, then: reply)
    }
  }

  private func recordBackup(
    of new: ClusterSettings, then reply: @escaping (Result<SettingsAnswer, ShardError>) -> Void
  ) {
    guard new != store.cluster else { return reply(.success(SettingsAnswer(settings: store.cluster))) }
    guard !store.cluster.areUnknown else {
      return reply(.failure(.invalid("the settings are lost; give all of them with 'tidings settings apply FILE'")))
    }
    change(to: new, then: reply)
  }

  private func change(to new: ClusterSettings, then reply: @escaping (Result<SettingsAnswer, ShardError>) -> Void) {
    // The router asks again, when the other change has its outcome.
    guard !hasProposedSettings else { return reply(.failure(.electing)) }
    propose(new) { reply($0.map { _ in SettingsAnswer(settings: new) }) }
  }
}
