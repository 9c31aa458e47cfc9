public import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// The settings of the cluster. The log of shard 0 decides each change. The leader of each shard acts on the newest ones
/// that it knows.
extension ShardReplica {
  /// Uses these settings, unless it knows newer ones.
  public func learn(_ new: ClusterSettings) {
    if new.version > store.cluster.version { store.cluster = new }
  }

  func learnSettingsOfLog(into output: inout ReplicaOutput) {
    guard state.settings?.version ?? 0 > store.cluster.version, let stored = state.settings else { return }
    learn(stored)
    output.facts.append(.settingsLearned(stored))
  }

  /// A standalone node can get new settings from its options. Outdated ones would return from the log if it lost its own
  /// copy.
  func refreshSettingsInLog(wall: WallTime, into output: inout ReplicaOutput) {
    guard state.settings != nil, state.settings != store.cluster, !hasProposedSettings, appendRefusal == nil else {
      return
    }
    propose(store.cluster) { _ in }
    appendCommands(wall: wall, into: &output)
  }

  /// As the leader of shard 0: see `ClusterSettings.allowedShards`.
  func allowNextSplit() {
    let count = store.map.count
    guard settings.shard == SettingsRequest.shard, store.cluster.allowedShards <= count, store.map.isComplete,
      store.cluster.plannedMap.count > count, !hasProposedSettings
    else { return }
    var new = store.cluster
    new.version += 1
    new.allowedShards = count + 1
    propose(new) { _ in }
  }

  private func propose(_ new: ClusterSettings, then: @escaping CommandCompletion) {
    hasProposedSettings = true
    // A lower retention is a way out of a full disk.
    addCommand(.useSettings(new), for: .removal) { [unowned self] outcome in
      hasProposedSettings = false
      then(outcome)
    }
  }

  func handleSettings(_ encoded: FeatureRequest, from requester: Requester, into output: inout ReplicaOutput) {
    let host = featureHost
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
      preview(new) { [store] count in
        let result = count?.map(Optional.some) ?? .success(nil)
        reply(result.map { SettingsAnswer(settings: store.cluster, deletedMessages: $0) })
      }
    case .change(let new) where new.version > store.cluster.version:
      // The router asks again, when the other change has its outcome.
      guard !hasProposedSettings else { return reply(.failure(.electing)) }
      propose(new) { reply($0.map { _ in SettingsAnswer(settings: new) }) }
    case .read, .change: reply(.success(SettingsAnswer(settings: store.cluster)))
    }
  }
}
