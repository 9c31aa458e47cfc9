internal import Configuration
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Placement
internal import Replica
internal import Security
internal import Shard
internal import ShardAPI

/// Administrators read and change the settings of the cluster, which include the plan for its shards and its format level.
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
      try request.requireNoParameters()
      status.collect { request.respond(json: $0.writeShardMap) }
    }
    http.add([.post], "/v1/cluster/shards", for: .admin) { request throws(Problem) in
      try SplitRequest(SettingsTransaction(request, plan, saves, status)).begin()
    }
    http.add([.delete], "/v1/cluster/shards", for: .admin) { request throws(Problem) in
      try SettingsTransaction(request, plan, saves, status).cancelSplits()
    }
    let backup = BackupRoutes(plan: plan)
    http.add([.put], "/v1/cluster/backup", for: .backup, backup.report)
    http.add([.delete], "/v1/cluster/backup", for: .admin, backup.end)
    http.add([.get, .head], "/v1/cluster/upgrade", for: .admin) { request throws(Problem) in
      try request.requireNoParameters()
      status.collect { request.respond(json: UpgradeState($0).write) }
    }
    http.add([.post], "/v1/cluster/upgrade", for: .admin) { request throws(Problem) in
      let transaction = try SettingsTransaction(request, plan, saves, status)
      transaction.read {
        transaction.readStatus { page throws(Problem) in try UpgradeState(page).finish(in: transaction) }
      }
    }
  }

  private func show(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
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
  /// Warnings about effects that the operator may not have intended.
  private var remarks: [String] = []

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
    do throws(UsageError) { try Setting.checkLevels(from: old, to: new) } catch {
      throw Problem(.conflict, "Nothing was changed: \(error).")
    }
    new.version += 1
    if new.replicas > old.replicas { try checkBrokers() }
    guard new.retention != old.retention || new.rules != old.rules else { return try store() }
    transaction.readStatus { [self] status throws(Problem) in
      remarks = disksThatAreTooSmall(status)
      try findUnused(new.rules.map(\.filter).filter { !old.rules.map(\.filter).contains($0) }[...])
    }
  }

  /// A higher retention needs no answer from the other shards, so it can be set while they are down.
  private func disksThatAreTooSmall(_ status: StatusPage) -> [String] {
    let total = RetentionRules(new, for: ShardID(0), in: ShardMap(1)).totalBytes
    guard total < .max else { return [] }
    return status.reports.compactMap { report in
      let needed = total / transaction.map.count * report.shards.count
      guard let room = report.disk.map({ Int(clamping: $0.bytesForLogs) }), needed > room else { return nil }
      return
        "the sizes add up to \(ByteSize.rounded(needed)) on \(report.description?.name ?? report.node.description),"
        + " but its disk has room for \(ByteSize.rounded(room))"
    }
  }

  /// A typing error in a filter would otherwise show only when the messages are gone.
  private func findUnused(_ filters: ArraySlice<Filter>, after searched: Int = 0) throws(Problem) {
    guard let filter = filters.first else { return try countDeletions() }
    let request = transaction.request
    guard let shard = request.edge.shardMap.shards(of: filter).dropFirst(searched).first else {
      remarks.append("no stored topic matches \(filter)")
      return try findUnused(filters.dropFirst())
    }
    let query = PageQuery.topics([filter], after: .zero, maximumBytes: 1)
    let proceed = request.onSuccess { [self] (page: ReadReply.Page) throws(Problem) in
      if page.byteCount > 0 {
        try findUnused(filters.dropFirst())
      } else {
        try findUnused(filters, after: searched + 1)
      }
    }
    request.client.readAsAdministrator(query, from: shard) { proceed($0) }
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

  private func countDeletions() throws(Problem) {
    let shards = new.mayKeepLess(than: old) ? transaction.map.all : []
    try transaction.countDeletions(by: new, in: shards) { [self] () throws(Problem) in try store() }
  }

  private func store() throws(Problem) {
    guard !transaction.isDryRun else { return respond(isApplied: false) }
    try transaction.requireConfirmation(risk: risk)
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
      json.member("deletes", Int(clamping: transaction.deletedMessages))
      if let risk { json.member("risk", risk) }
      if !remarks.isEmpty { json.array("remarks", of: remarks) }
    })
  }
}
