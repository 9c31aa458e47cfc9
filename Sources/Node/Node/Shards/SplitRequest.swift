internal import Configuration
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON

/// Handles `POST /v1/cluster/shards`. The request only stores a plan in the settings; the leaders of the shards carry
/// out the plan. `begin`, `check`, `store` and `respond` run in this order, and only `store` changes anything.
struct SplitRequest {
  private let transaction: SettingsTransaction
  private var count: Int?
  private var shard: ShardID?
  private var topics: Filter?
  private var together: [Filter]?

  init(_ transaction: SettingsTransaction) throws(Problem) {
    self.transaction = transaction
    let body = transaction.request.body
    let document: JSONValue
    do throws(JSONError) { document = try JSONValue(parsing: body.bytes) } catch {
      throw Self.invalid("the body is not JSON: \(error)")
    }
    let fields = document.object?.members ?? []
    for field in fields { try read(field.name, field.value) }
    // A request gives the final number of shards, not an increment, so that a client can safely repeat the request.
    let isComplete = topics == nil ? count != nil : fields.count == 1
    guard isComplete else { throw Self.invalid("give either 'to' (the new number of shards) or 'topics' alone") }
  }

  private mutating func read(_ name: String, _ value: JSONValue) throws(Problem) {
    switch name {
    case "to": count = try Self.number(value, in: 1...ShardMap.maximumCount, name)
    case "shard": shard = ShardID(try Self.number(value, in: 0...ShardMap.maximumCount - 1, name))
    case "topics": topics = try Self.filter(value, name)
    case "together": together = try (value.array ?? [value]).map { item throws(Problem) in try Self.filter(item, name) }
    default: throw Self.invalid("the field '\(name.prefix(64))' is unknown")
    }
  }

  private static func number(_ value: JSONValue, in range: ClosedRange<Int>, _ name: String) throws(Problem) -> Int {
    guard let number = value.integer, range.contains(number) else {
      throw invalid("'\(name)' must be a number from \(range.lowerBound) to \(range.upperBound)")
    }
    return number
  }

  private static func filter(_ value: JSONValue, _ name: String) throws(Problem) -> Filter {
    guard let text = value.string else { throw invalid("'\(name)' needs a topic filter in quotes") }
    do throws(TopicError) { return try Filter(text) } catch { throw invalid("'\(name)': \(error)") }
  }

  private static func invalid(_ reason: String) -> Problem { Problem(.badRequest, "Nothing was changed: \(reason).") }

  func begin() { transaction.read(then: check) }

  /// The shard map after the splits that were planned before this request.
  private var before: ShardMap { transaction.old.finalMap(after: transaction.map) }

  private func extend(_ planner: inout SplitPlanner) throws(TopicError) {
    if let topics { try planner.separate(topics) }
    if let count { try planner.halve(shard, until: count, together: together) }
  }

  private func check() throws(Problem) {
    var new = transaction.old
    do throws(TopicError) { try new.planSplits(after: transaction.map, extend) } catch {
      throw Self.invalid("\(error)")
    }
    guard new != transaction.old else { return respond(new, isApplied: false) }
    new.version += 1
    try transaction.checkSplits(of: new) { [new] () throws(Problem) in
      let splits = SplitPlan(from: transaction.map, to: new.plannedMap)
      let parents = Set(splits.children.map(splits.source)).sorted()
      try transaction.countDeletions(by: new, in: parents) { () throws(Problem) in try store(new) }
    }
  }

  private func store(_ new: ClusterSettings) throws(Problem) {
    guard !transaction.isDryRun else { return respond(new, isApplied: false) }
    try transaction.requireConfirmation()
    transaction.store(new, as: "split the shards: from \(before.count) to \(new.plannedMap.count)") {
      respond(new, isApplied: true)
    }
  }

  private func respond(_ new: ClusterSettings, isApplied: Bool) {
    let splits = SplitPlan(from: before, to: new.finalMap(after: transaction.map))
    transaction.request.respond(json: { json in
      json.member("version", isApplied ? new.version : transaction.old.version)
      json.member("applied", isApplied)
      json.member("count", transaction.map.count)
      json.member("planned", splits.after.count)
      json.array("splits") { json in
        for shard in splits.children { json.object { splits.after.write(shard, &$0) } }
      }
      json.array("order", of: splits.lostOrder)
      json.member("deletes", Int(clamping: transaction.deletedMessages))
    })
  }
}

extension SettingsTransaction {
  /// `DELETE /v1/cluster/shards`.
  func cancelSplits() {
    read { [self] () throws(Problem) in
      var new = old
      do throws(TopicError) { try new.cancelSplits(after: map) } catch {
        preconditionFailure("the beginning of a map is valid: \(error)")
      }
      let planned = new.finalMap(after: map).count
      func respond(version: UInt64) {
        request.respond(json: { json in
          json.member("version", version)
          json.member("count", map.count)
          json.member("planned", planned)
          json.member("cancelled", old.finalMap(after: map).count - planned)
        })
      }
      guard new != old, !isDryRun else { return respond(version: old.version) }
      new.version += 1
      // The plan itself changes the settings before each of its splits.
      store(new, as: "cancel the splits after shard \(planned - 1)", retry: cancelSplits) { [new] in
        respond(version: new.version)
      }
    }
  }
}
