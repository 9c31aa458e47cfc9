internal import Configuration
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Placement
internal import Replica
internal import Security
internal import ShardAPI

/// Administrators read and change the settings of the cluster, which include the plan for its shards.
struct SettingsRoutes: Plugin {
  let plan: NodePlan

  func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let saves = registry.add(SettingsSaves(registry, plan))
    let status = registry.add(StatusSource())
    http.add([.get, .head], "/v1/settings", for: .admin, show)
    http.add([.post], "/v1/settings", for: .admin) { request throws(Problem) in
      try SettingsChange(SettingsTransaction(request, plan, saves, status), resetsOthers: false).begin()
    }
    http.add([.put], "/v1/settings", for: .admin) { request throws(Problem) in
      try SettingsChange(SettingsTransaction(request, plan, saves, status), resetsOthers: true).begin()
    }
    http.add([.get, .head], "/v1/cluster/shards", for: .admin) { request throws(Problem) in
      try request.parameters { name, _ in Problem(unknownParameter: name) }
      status.collect { request.respond(json: $0.writeShardMap) }
    }
    http.add([.post], "/v1/cluster/shards", for: .admin) { request throws(Problem) in
      try SplitRequest(SettingsTransaction(request, plan, saves, status)).begin()
    }
  }

  private func show(_ request: Request) throws(Problem) {
    try request.parameters { name, _ in Problem(unknownParameter: name) }
    let settings = plan.settings.current
    request.respond(json: { json in
      json.member("version", Int(settings.version))
      json.member("settings", json: Setting.json(Setting.allCases.map { ($0.rawValue, $0.text(in: settings)) }))
    })
  }
}

/// One request to change settings.
///
/// ```
///   read from shard 0 ─▶ check ─▶ count what each shard would delete ─▶ store in shard 0, if the version is free
/// ```
private final class SettingsChange {
  private let transaction: SettingsTransaction
  /// The values of the request, and the defaults of all others.
  private var wanted: ClusterSettings
  private var affected: [Setting] = []
  private var new = ClusterSettings.unknown
  private var deletedMessages: UInt64 = 0

  private var plan: NodePlan { transaction.plan }
  private var old: ClusterSettings { transaction.old }

  init(_ transaction: SettingsTransaction, resetsOthers: Bool) throws(Problem) {
    self.transaction = transaction
    wanted = transaction.plan.configuration.isClustered ? ClusterSettings() : ClusterSettings(replicas: 1)
    do throws(UsageError) { try readBody(resetsOthers: resetsOthers) } catch {
      throw Problem(.badRequest, "Nothing was changed: \(error)" + (error.description.hasSuffix("?") ? "" : "."))
    }
  }

  private func readBody(resetsOthers: Bool) throws(UsageError) {
    let body = try ConfigurationFile(reading: transaction.request.body, name: "the body")
    let given = try body.clusterSettings(skipsOptions: false)
    for (setting, text) in given { try setting.set(text, in: &wanted, at: setting.rawValue) }
    affected = resetsOthers ? Setting.allCases : given.map(\.setting)
  }

  func begin() { transaction.read(replacesAll: affected == Setting.allCases, then: check) }

  private func check() throws(Problem) {
    new = old
    for setting in affected { setting.copy(from: wanted, to: &new) }
    guard new != old else { return respond(isApplied: false) }
    new.version += 1
    if new.replicas > old.replicas { try checkBrokers() }
    do throws(TopicError) { try new.planRules(after: transaction.map) } catch {
      throw Problem(.badRequest, "Nothing was changed: \(error).")
    }
    try transaction.checkSplits(of: new) { [self] () throws(Problem) in
      try countDeletions(in: mayDelete ? transaction.map.all[...] : [])
    }
  }

  /// A higher retention needs no answer from the other shards, so it can be set while they are down.
  private var mayDelete: Bool {
    let map = new.finalMap(after: transaction.map)
    return new.timesToLive != old.timesToLive || new.rules.map(\.filter) != old.rules.map(\.filter)
      || map.all.contains { new.keepsLess(than: old, of: $0, in: map) }
  }

  /// With fewer than three replicas, a majority is all of them.
  private var risk: String? {
    guard new.replicas < min(old.replicas, 3) else { return nil }
    return new.replicas == 1
      ? "with 1 replica, messages are lost for good if one broker loses its disk"
      : "with 2 replicas, publishing stops while one broker is down"
  }

  private func checkBrokers() throws(Problem) {
    let others = plan.sharedState.peers.members.count { $0.isBroker && $0.status == .alive && !$0.isDraining }
    let brokers = others + (plan.clusterPlan.isBroker && !plan.sharedState.isDraining ? 1 : 0)
    guard brokers < new.replicas else { return }
    throw Problem(
      .conflict,
      "Nothing was changed: \(new.replicas) replicas need \(new.replicas) brokers, but the cluster has \(brokers) in service. Add brokers first."
    )
  }

  /// Asks one shard after the other, because each answer can take its leader some milliseconds.
  private func countDeletions(in shards: ArraySlice<ShardID>) throws(Problem) {
    guard let next = shards.first else { return try store() }
    // An event loop adopts a split a moment after its node has learned of it.
    guard next.index < transaction.request.edge.shardMap.count else {
      throw Problem(.unavailable, "Nothing was changed: shard \(next) is just being created. Try again.")
    }
    transaction.ask(.preview(new), of: next) { [self] answer throws(Problem) in
      deletedMessages &+= answer.deletedMessages
      try countDeletions(in: shards.dropFirst())
    }
  }

  private func store() throws(Problem) {
    guard !transaction.isDryRun else { return respond(isApplied: false) }
    let costs = [deletedMessages > 0 ? "it deletes about \(deletedMessages) messages" : nil, risk].compactMap { $0 }
    guard costs.isEmpty || transaction.isConfirmed else {
      throw Problem(
        .preconditionFailed,
        "This needs your confirmation: \(costs.joined(separator: "; ")). Repeat it with confirm=true.")
    }
    transaction.store(new, as: "change the settings: " + Setting.describeChanges(from: old, to: new)) {
      self.respond(isApplied: true)
    }
  }

  private func respond(isApplied: Bool) {
    transaction.request.respond(json: { json in
      json.member("version", Int(isApplied ? new.version : old.version))
      json.member("applied", isApplied)
      json.array("changes") { json in
        for setting in Setting.allCases where setting.differs(old, new) {
          json.object { json in
            json.member("name", setting.rawValue)
            json.member("from", setting.text(in: old))
            json.member("to", setting.text(in: new))
          }
        }
      }
      json.member("deletes", Int(clamping: deletedMessages))
      if let risk { json.member("risk", risk) }
      if new.plannedMap != old.plannedMap {
        json.array("order", of: SplitPlan(from: transaction.map, to: new.plannedMap).lostOrder)
      }
    })
  }
}
