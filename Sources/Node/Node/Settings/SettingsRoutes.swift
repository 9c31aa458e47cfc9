internal import Configuration
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Replica
internal import Security
internal import ShardAPI

/// `/v1/settings`: administrators read and change the settings of the cluster.
struct SettingsRoutes: Plugin {
  let plan: NodePlan

  func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let saves = registry.add(SettingsSaves(registry, plan))
    http.add([.get, .head], "/v1/settings", for: .admin, show)
    http.add([.post], "/v1/settings", for: .admin) { request throws(Problem) in
      try SettingsChange(request, plan, saves, resetsOthers: false).begin()
    }
    http.add([.put], "/v1/settings", for: .admin) { request throws(Problem) in
      try SettingsChange(request, plan, saves, resetsOthers: true).begin()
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
  private let request: Request
  private let plan: NodePlan
  private let saves: SettingsSaves
  private var isDryRun = false
  private var isConfirmed = false
  private var expectedVersion: UInt64?
  /// The values of the request, and the defaults of all others.
  private var wanted: ClusterSettings
  private var affected: [Setting] = []
  private var old = ClusterSettings.unknown
  private var new = ClusterSettings.unknown
  private var deletedMessages: UInt64 = 0

  init(_ request: Request, _ plan: NodePlan, _ saves: SettingsSaves, resetsOthers: Bool) throws(Problem) {
    self.request = request
    self.plan = plan
    self.saves = saves
    wanted = plan.configuration.isClustered ? ClusterSettings() : ClusterSettings(replicas: 1)
    try request.parameters(readParameter)
    guard request.body.count <= Route.adminBodyBytes else {
      throw Problem(.contentTooLarge, "The body can have at most \(Route.adminBodyBytes) bytes.")
    }
    let shards: ShardMap
    do throws(UsageError) { shards = try readBody(resetsOthers: resetsOthers) } catch {
      throw Problem(.badRequest, "Nothing was changed: \(error)" + (error.description.hasSuffix("?") ? "" : "."))
    }
    guard shards == plan.shardMap else {
      let rules = Setting.topicRetention.text(in: plan.settings.current)
      throw Problem(
        .conflict,
        "Nothing was changed: topic-retention is \(rules), and only its limits can change. For other filters or shards, restore a backup."
      )
    }
  }

  private func readParameter(_ name: String, _ value: String) -> Problem? {
    switch name {
    case "dry-run", "confirm":
      guard let truth = Bool(value) else { return Problem(.badRequest, "\(name) must be true or false.") }
      if name == "confirm" { isConfirmed = truth } else { isDryRun = truth }
    case "version":
      guard let number = UInt64(value) else {
        return Problem(.badRequest, "version must be the number that GET /v1/settings shows.")
      }
      expectedVersion = number
    default: return Problem(unknownParameter: name)
    }
    return nil
  }

  /// Returns the shards that the request would need.
  private func readBody(resetsOthers: Bool) throws(UsageError) -> ShardMap {
    let given = try ConfigurationFile(reading: request.body, name: "the body").clusterSettings(skipsOptions: false)
    for (setting, text) in given { try setting.set(text, in: &wanted, at: setting.rawValue) }
    affected = resetsOthers ? Setting.allCases : given.map(\.setting)
    guard affected.contains(.topicRetention) else { return plan.shardMap }
    let name = Setting.topicRetention.rawValue
    var options = ShardOptions()
    try options.set(name, to: given.first { $0.setting == .topicRetention }?.text ?? "none", at: name)
    return try options.map(replacing: plan.shardMap, at: name)
  }

  func begin() {
    ask(.read, of: SettingsRequest.shard) { [self] _ throws(Problem) in
      old = plan.settings.current
      guard expectedVersion ?? old.version == old.version else { throw Self.overtaken }
      guard old.version > ClusterSettings.unknown.version || affected == Setting.allCases else {
        throw Problem(
          .conflict, "Nothing was changed: the settings are lost. Give all of them with 'tidings settings apply'.")
      }
      new = changed(old)
      guard new != old else { return respond(isApplied: false) }
      new.version += 1
      if new.replicas > old.replicas { try checkBrokers() }
      try countDeletions(from: 0)
    }
  }

  private func changed(_ settings: ClusterSettings) -> ClusterSettings {
    var result = settings
    for setting in affected { setting.copy(from: wanted, to: &result) }
    return result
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
  private func countDeletions(from first: Int) throws(Problem) {
    let next = (first..<plan.shardCount).first {
      new.timesToLive != old.timesToLive || new.keepsLess(than: old, inPool: plan.shardMap.pool(of: ShardID($0)))
    }
    guard let next else { return try store() }
    ask(.preview(new), of: ShardID(next)) { [self] answer throws(Problem) in
      deletedMessages &+= answer.deletedMessages
      try countDeletions(from: next + 1)
    }
  }

  private func store() throws(Problem) {
    guard !isDryRun else { return respond(isApplied: false) }
    let costs = [deletedMessages > 0 ? "it deletes about \(deletedMessages) messages" : nil, risk].compactMap { $0 }
    guard costs.isEmpty || isConfirmed else {
      throw Problem(
        .preconditionFailed,
        "This needs your confirmation: \(costs.joined(separator: "; ")). Repeat it with confirm=true.")
    }
    // Like other commands, it is recorded before its outcome is known, because the client may not wait for that.
    request.client.recordCommand("change the settings: " + Setting.describeChanges(from: old, to: new))
    ask(.change(new), of: SettingsRequest.shard) { [self] answer throws(Problem) in
      guard answer.settings == new else { throw Self.overtaken }
      saves.wait(for: new.version) { self.respond(isApplied: true) }
    }
  }

  private static var overtaken: Problem {
    Problem(.conflict, "Nothing was changed, because another change came first. Look at the settings, and try again.")
  }

  private func ask(
    _ question: SettingsRequest, of shard: ShardID, then: @escaping (SettingsAnswer) throws(Problem) -> Void
  ) {
    let proceed = request.onSuccess(then)
    request.client.ask(shard, .feature(FeatureRequest(question, .forClient))) {
      [self] (result: Result<SettingsAnswer, ShardError>) in
      if case .success(let answer) = result { plan.learn(answer.settings) }
      proceed(result.mapError { Self.problem($0, of: question, shard) })
    }
  }

  private static func problem(_ error: ShardError, of question: SettingsRequest, _ shard: ShardID) -> Problem {
    switch (error, question) {
    case (.unknownOutcome, .change):
      Problem(
        .unavailable,
        "A broker failed or is too slow, so it is unknown whether the settings have changed. Look at them, and try again."
      )
    case (.unknownOutcome, _), (.noQuorum, _), (.electing, _), (.notLeader, _):
      Problem(
        .unavailable,
        "Nothing was changed: no majority of the brokers of shard \(shard) answers. 'tidings status' says what to do.")
    default: Problem(error)
    }
  }

  private func respond(isApplied: Bool) {
    request.respond(json: { json in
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
    })
  }
}
