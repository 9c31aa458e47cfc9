internal import Broker
internal import Core
internal import Disks
internal import Hosting
internal import Logging

/// What a broker has learned about its cluster, and needs at its next start before it has heard from any other node.
struct ClusterKnowledge: Equatable, Sendable {
  var settings: StoredSettings
  var shardMap: ShardMap
  var brokerCount: Int
  var brokerAddresses: [String]
  var brokerNames: Bytes?
}

extension ClusterKnowledge {
  init(_ state: NodeState) {
    self.init(
      settings: StoredSettings(state) ?? StoredSettings(.unknown), shardMap: state.shardMap,
      brokerCount: state.brokerCount, brokerAddresses: state.brokerAddresses, brokerNames: state.brokerNames)
  }

  /// The addresses of brokers that have stopped stay while there is room, because they may return first.
  mutating func remember(brokers running: [String]) {
    let limit = NodeState.maximumBrokerAddresses
    guard running.count(where: brokerAddresses.contains) < min(running.count, limit) else { return }
    brokerAddresses = Array((running + brokerAddresses.filter { !running.contains($0) }).prefix(limit))
  }

  func store(in state: inout NodeState) {
    settings.store(in: &state)
    state.learn(shardMap)
    state.brokerCount = brokerCount
    state.brokerAddresses = brokerAddresses
    state.brokerNames = brokerNames
  }
}

/// Keeps the `ClusterKnowledge` in the data directory up to date. Another thread writes it, because a slow disk would
/// stop the event loop of the links.
final class KnowledgeSaver {
  private let plan: NodePlan
  /// Nil on a node without a disk or a cluster.
  private(set) var saved: ClusterKnowledge?
  /// The format level of the data directory.
  private(set) var level: FormatLevel
  private var isSaving = false
  private var retry = RetrySchedule(first: .seconds(1), longest: .seconds(8))
  private var attemptedAt = Instant.zero

  init(_ plan: NodePlan) {
    self.plan = plan
    level = plan.store?.directory.state.level ?? .baseline
    saved = plan.hasCluster ? plan.store.map { ClusterKnowledge($0.directory.state) } : nil
  }

  func saveIfDue(_ knowledge: ClusterKnowledge, at now: Instant) {
    guard knowledge != saved, !isSaving, retry.isDue(at: now), let store = plan.store else { return }
    isSaving = true
    attemptedAt = now
    store.change(knowledge.store) { [mailboxes = plan.mailboxes] error in
      for mailbox in mailboxes { mailbox.post(.stateSaved(knowledge, problem: error?.description)) }
    }
  }

  func finish(_ knowledge: ClusterKnowledge, problem: String?) {
    isSaving = false
    guard let problem else {
      saved = knowledge
      level = knowledge.settings.settings.level
      return retry.succeeded()
    }
    retry.failed(at: attemptedAt)
    plan.log.warning(
      "settings", "This node cannot save its copy of the settings and the members; retrying. Check the disk.",
      ["error": LogValue(problem)])
  }
}
