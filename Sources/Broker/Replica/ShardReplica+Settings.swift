public import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// The settings of the cluster in one shard. The leader acts on the newest ones that it knows, and tells its followers
/// through the log.
///
/// A follower deletes by the settings and the time of its log: one that is cut off does not learn that the retention
/// was raised, and may lead later. An entry for each trim would also be safe, but a full disk could not store it.
extension ShardReplica {
  /// Uses these settings, unless it knows newer ones.
  public func learn(_ new: ClusterSettings) {
    guard new.version > store.cluster.version else { return }
    if new.keepsLess(than: store.cluster, of: settings.shard, in: store.map) { maintenance.hurry(at: clock) }
    store.cluster = new
    store.updateRetention(undivided: maintenance.eraser.undivided, disk: space.disk.level)
    admission.gate.bytesPerOwner = new.limits(of: settings.shard, in: store.map).bytesPerUser
  }

  func learnSettingsOfLog(into output: inout ReplicaOutput) {
    guard state.settings?.version ?? 0 > store.cluster.version, let stored = state.settings else { return }
    learn(stored)
    output.facts.append(.settingsLearned(stored))
  }

  /// The time by which the retention deletes messages; nil if this replica must delete nothing.
  ///
  /// A replica that is cut off does not learn that the retention was raised. By its own clock, it would delete what the
  /// others keep, and could lead later. So it uses the time of its log, which stops when the news stop. Only a shard
  /// whose disks take no entry cannot wait for one.
  func expiryTime(_ wall: WallTime) -> WallTime? {
    if knowsNewestOffset || space.blocksCommits(store, group) { return wall }
    return state.settings == store.cluster ? state.time : nil
  }

  /// As the leader. Until something must be deleted, the followers need no settings, and the log of an idle shard stays
  /// empty.
  func tellFollowersSettings(wall: WallTime, into output: inout ReplicaOutput) {
    guard state.settings != store.cluster, !hasProposedSettings, appendRefusal == nil else { return }
    let followersNeedThem = !isOnlyReplica && (store.beforeFirst > .zero || space.isNeeded)
    // Outdated ones would return from the log if the node lost its own copy.
    guard state.settings != nil || followersNeedThem else { return }
    propose(store.cluster) { _ in }
    appendCommands(wall: wall, into: &output)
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
      reply(.success(SettingsAnswer(settings: store.cluster, deletedMessages: messagesDeleted(by: new))))
    case .change(let new) where new.version > store.cluster.version:
      // The router asks again, when the other change has its outcome.
      guard !hasProposedSettings else { return reply(.failure(.electing)) }
      propose(new) { reply($0.map { _ in SettingsAnswer(settings: new) }) }
    case .read, .change: reply(.success(SettingsAnswer(settings: store.cluster)))
    }
  }

  /// An estimate, which is 0 only if nothing is deleted.
  private func messagesDeleted(by new: ClusterSettings) -> UInt64 {
    let old = store.cluster
    let time = features.time
    var count = messagesDeleted(byRetentionOf: new)
    if new.timesToLive != old.timesToLive, !new.timesToLive.isEmpty {
      count += state.messagesOfExpiredTopics(examining: Self.examinedTopics) {
        new.timesToLive.isExpired($0, lastUsed: $1, at: time)
      }
    }
    return min(count, state.mostMessages(after: store.beforeFirst, upTo: committed))
  }
}
