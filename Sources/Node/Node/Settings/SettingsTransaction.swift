internal import Access
internal import Configuration
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import Replica
internal import ShardAPI

/// A compare-and-swap on the cluster settings, for one request: reads them from shard 0, and replaces them unless
/// another change came first.
final class SettingsTransaction {
  let request: Request
  let plan: NodePlan
  private(set) var isDryRun = false
  private var isConfirmed = false
  /// The result of `countDeletions`.
  private(set) var deletedMessages: UInt64 = 0
  /// The current settings and shard map. Both are valid after `read`.
  private(set) var old = ClusterSettings.unknown
  private(set) var map = ShardMap(1)
  private let saves: SettingsSaves
  private let status: StatusSource
  private var expectedVersion: UInt64?

  init(_ request: Request, _ plan: NodePlan, _ saves: SettingsSaves, _ status: StatusSource) throws(Problem) {
    self.request = request
    self.plan = plan
    self.saves = saves
    self.status = status
    try request.parameters(readParameter)
    guard request.body.count <= Route.adminBodyBytes else {
      throw Problem(.contentTooLarge, "The body can have at most \(Route.adminBodyBytes) bytes.")
    }
  }

  private func readParameter(_ name: String, _ value: String) throws(Problem) {
    switch name {
    case "dryRun", "confirm":
      guard let truth = Bool(value) else { throw Problem(.badRequest, "\(name) must be true or false.") }
      if name == "confirm" { isConfirmed = truth } else { isDryRun = truth }
    case "version":
      guard let number = UInt64(value) else {
        throw Problem(.badRequest, "version must be the number that GET /v1/settings shows.")
      }
      expectedVersion = number
    default: throw Problem(unknownParameter: name)
    }
  }

  /// Settings that are lost can only be replaced as a whole.
  func read(replacesAll: Bool = false, then: @escaping () throws(Problem) -> Void) {
    ask(.read, of: SettingsRequest.shard) { [self] _ throws(Problem) in
      old = plan.settings.current
      map = plan.shardMap
      guard (expectedVersion ?? old.version) == old.version else { throw Self.overtaken }
      guard old.version > ClusterSettings.unknown.version || replacesAll else {
        throw Problem(
          .conflict, "Nothing was changed: the settings are lost. Give all of them with 'tidings settings apply FILE'.")
      }
      try then()
    }
  }

  /// Continues only if the cluster can make the splits that these settings add.
  func checkSplits(of new: ClusterSettings, then: @escaping () throws(Problem) -> Void) throws(Problem) {
    guard !old.isSplitting(map) else {
      throw Problem(.conflict, "Nothing was changed: another split is in progress. 'tidings shards' shows it.")
    }
    let splits = SplitPlan(from: map, to: new.plannedMap)
    do throws(TopicError) { try splits.keepWhole(request.edge.accessControl?.applications.withCommonOrder ?? []) } catch
    {
      throw Problem(.badRequest, "Nothing was changed: \(error).")
    }
    readStatus { page throws(Problem) in
      try SplitCheck(page).check(splits)
      try then()
    }
  }

  func readStatus(then: @escaping (StatusPage) throws(Problem) -> Void) {
    let proceed = request.onSuccess(then)
    status.collect { proceed(.success($0)) }
  }

  /// Asks one shard after the other, because its leader may have to read its log.
  func countDeletions(by new: ClusterSettings, in shards: [ShardID], then: @escaping () throws(Problem) -> Void)
    throws(Problem)
  {
    guard let next = shards.first else { return try then() }
    // An event loop adopts a split a moment after its node has learned of it.
    guard next.index < request.edge.shardMap.count else {
      throw Problem(.unavailable, "Nothing was changed: shard \(next) is still being created. Try again.")
    }
    ask(.preview(new), of: next) { [self] answer throws(Problem) in
      guard let count = answer.deletedMessages else { return try countDeletions(by: new, in: shards, then: then) }
      deletedMessages &+= count
      // A shard that has split meanwhile has counted only its own half.
      let newChildren = plan.shardMap.children(of: next).filter { $0.index >= map.count }
      try countDeletions(by: new, in: Array(shards.dropFirst()) + newChildren, then: then)
    }
  }

  func requireConfirmation(risk: String? = nil) throws(Problem) {
    let costs = [deletedMessages > 0 ? "it deletes \(deletedMessages) messages" : nil, risk].compactMap { $0 }
    guard costs.isEmpty || isConfirmed else {
      throw Problem(
        .preconditionFailed,
        "This needs your confirmation: \(costs.joined(separator: "; ")). Repeat it with confirm=true.")
    }
  }

  /// If another change has come first, this calls `retry`. Without one, the request is refused.
  func store(_ new: ClusterSettings, as command: String, retry: (() -> Void)? = nil, then: @escaping () -> Void) {
    // Like other commands, it is recorded before its outcome is known, because the client may not wait for that.
    request.client.recordCommand(command)
    ask(.change(new), of: SettingsRequest.shard) { [self] answer throws(Problem) in
      if answer.settings.withBackup(of: new) == new { return saves.wait(for: new.version, then: then) }
      guard let retry else { throw Self.overtaken }
      retry()
    }
  }

  private static var overtaken: Problem {
    Problem(
      .conflict, "Nothing was changed, because another change came first. Check the current settings, and try again.")
  }

  func ask(
    _ question: SettingsRequest, of shard: ShardID, then: @escaping (SettingsAnswer) throws(Problem) -> Void
  ) {
    let proceed = request.onSuccess(then)
    let explain = { Self.problem($0, of: question, shard) }
    request.client.ask(shard, .feature(FeatureRequest(question, .forClient)), explaining: explain) {
      [self] (result: Result<SettingsAnswer, Problem>) in
      if case .success(let answer) = result { plan.learn(answer.settings) }
      proceed(result)
    }
  }

  private static func problem(_ error: ShardError, of question: SettingsRequest, _ shard: ShardID) -> Problem {
    switch (error, question) {
    case (.unknownOutcome, .change):
      Problem(
        .unavailable,
        "A broker failed or is too slow, so it is unknown whether the settings have changed. Check the current settings, and try again."
      )
    case (.unknownOutcome, _), (.noQuorum, _), (.electing, _), (.notLeader, _):
      Problem(
        .unavailable,
        "Nothing was changed: no majority of the brokers of shard \(shard) answers. 'tidings status' says what to do.")
    default: Problem(error)
    }
  }
}

/// Gives the routes of an event loop access to the status. Plug-ins are shared between threads, so they cannot hold it
/// themselves.
final class StatusSource {
  var collect: ((@escaping (StatusPage) -> Void) -> Void)!
}
