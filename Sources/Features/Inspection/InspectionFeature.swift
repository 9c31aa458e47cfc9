internal import Consumers
internal import Core
public import FeatureKit
internal import ShardAPI
internal import ConsumerGroups

/// The part of the feature that runs in a shard. It needs the features of consumers and groups.
public var inspectionFeature: any ShardFeature.Type { InspectionFeature.self }

/// Answers questions about a shard's topics, consumers and groups on its leader. It also keeps the last measured lag of
/// each consumer and group, which an edge refreshes in periodic rounds.
final class InspectionFeature: ShardFeature {
  typealias Shard = ShardContext<NoTable>
  typealias Answer = InspectionAnswer

  private struct Round {
    var consumers: [String]
    var groups: [GroupName]
    let began: Instant
    var continued: Instant
  }

  static let requirement = ShardRequirement.leading
  static let gauges = [
    FeatureGauge(
      "tidings_consumer_lag_messages", "The most messages that wait for one consumer of the shard; only on the leader."),
    FeatureGauge(
      "tidings_consumer_lag_seconds",
      "The age of the oldest message that waits for a consumer of the shard; only on the leader."),
    FeatureGauge(
      "tidings_group_lag_messages", "The most messages in the shard that wait for one group; only on the leader."),
    FeatureGauge(
      "tidings_group_lag_seconds",
      "The age of the oldest message in the shard that waits for a group; only on the leader."),
  ]

  /// Rows that were deleted remain here until the next round.
  private var consumerLags: [String: Lag] = [:]
  private var groupLags: [GroupName: Lag] = [:]
  private var round: Round?
  private var nextRoundAt = Instant.zero

  init() {}

  func handle(_ request: InspectionRequest, from requester: Requester, _ shard: Shard) {
    func answer(_ answer: InspectionAnswer) { shard.reply(to: requester, .success(answer)) }
    switch request {
    case .countSteps(let query): answer(.steps(query.countSteps(in: shard.contents)))
    case .topics(let query, let step, let steps): answer(.topics(query.run(step: step, of: steps, in: shard.contents)))
    case .consumers(let query): answer(.consumers(listConsumers(query, shard)))
    case .groups(let query): answer(.groups(listGroups(query, shard)))
    case .lag(let filters, let cursor):
      LagMeasurement.run(filters, after: cursor, shard) { shard.reply(to: requester, $0.map(InspectionAnswer.lag)) }
    case .lagOfGroup(let name):
      guard let progress = shard.groups[name] else { return answer(.lag(Lag(measured: shard.time))) }
      LagMeasurement.run([name.filter], after: progress.cursor, group: progress, shard) { [self] result in
        if case .success(let lag) = result, shard.meets(.leading) { groupLags[name] = lag }
        shard.reply(to: requester, result.map(InspectionAnswer.lag))
      }
    case .report(let name, let lag):
      if shard.consumers[name] != nil { consumerLags[name] = lag }
      answer(.done)
    case .next: answer(continueRound(shard))
    }
  }

  func handle(_ event: ShardEvent, _ shard: Shard) {
    switch event {
    case .steppedDown:
      consumerLags = [:]
      groupLags = [:]
      round = nil
      nextRoundAt = .zero
    case .maintenance:
      if shard.now >= (round.map({ $0.continued + InspectionLimits.roundTimeout }) ?? nextRoundAt) { beginRound(shard) }
    case .leads, .applied, .turnEnded, .tick: break
    }
  }

  func isIdle(_ shard: Shard) -> Bool { true }

  func measure(_ shard: Shard) -> [FeatureGauge: Int] {
    let largest =
      Self.largest(of: consumerLags) { shard.consumers[$0] != nil }
      + Self.largest(of: groupLags) { shard.groups[$0] != nil }
    return Dictionary(uniqueKeysWithValues: zip(Self.gauges, largest))
  }

  /// The largest lag in messages and in seconds. Checking that every name still exists would take too long, so only
  /// names that would raise a maximum are checked.
  private static func largest<Name>(of lags: [Name: Lag], where exists: (Name) -> Bool) -> [Int] {
    var messages = 0
    var seconds = 0
    for (name, lag) in lags where (lag.messages > messages || lag.seconds > seconds) && exists(name) {
      messages = max(messages, Int(clamping: lag.messages))
      seconds = max(seconds, Int(clamping: lag.seconds))
    }
    return [messages, seconds]
  }

  // MARK: Lists

  private func listConsumers(_ query: LagQuery, _ shard: Shard) -> OwnedPage {
    var page = OwnedPage()
    for consumer in shard.consumers.rows.values {
      let name = Bytes(consumer.name)
      guard query.contains(name) else { continue }
      let row = MeasuredConsumer(consumer: consumer, lag: consumerLags[consumer.name])
      let key = query.key(name, Bytes(), row.lag)
      guard query.after.precedes(key), key.withUnsafeBytes({ page.accepts($0) }) else { continue }
      do throws(CodingError) {
        page.add(OwnedItem(id: key, detail: try row.encoded()), limit: query.limit)
      } catch { preconditionFailure("a stored consumer exceeds a limit: \(error)") }
    }
    return page
  }

  private func listGroups(_ query: LagQuery, _ shard: Shard) -> [MeasuredGroup] {
    let feature = shard.contents.feature(GroupFeature.self)
    return shard.groups.all.filter { query.contains($0.group.name) }.prefix(GroupLimits.perShard).map {
      MeasuredGroup(
        name: $0.group, members: feature?.members(of: $0.group) ?? 0, updated: $0.updated, lag: groupLags[$0.group])
    }
  }

  // MARK: Rounds

  private func beginRound(_ shard: Shard) {
    forgetDeleted(shard)
    round = nil
    nextRoundAt = shard.now + InspectionLimits.shortestRest
    let consumers = shard.consumers.rows.values.map(\.name)
    let groups = shard.groups.all.map(\.group)
    guard !consumers.isEmpty || !groups.isEmpty else { return }
    round = Round(consumers: consumers, groups: groups, began: shard.now, continued: shard.now)
    shard.pushToOwnNode(InspectionAnswer.roundIsDue)
  }

  private func continueRound(_ shard: Shard) -> InspectionAnswer {
    guard let began = round?.began else { return .done }
    round?.continued = shard.now
    while let name = round?.consumers.popLast() {
      if let consumer = shard.consumers[name] { return .consumer(consumer) }
    }
    let feature = shard.contents.feature(GroupFeature.self)
    while let name = round?.groups.popLast() {
      guard feature?.hasFinishedAll(name) == true else { return .group(name) }
      groupLags[name] = Lag(measured: shard.time)
    }
    // The pause is capped, so that a round that was delayed by an election does not stop measurements for long.
    let rest = TimeSpan.milliseconds((shard.now - began).milliseconds * InspectionLimits.restFactor)
    round = nil
    nextRoundAt = shard.now + min(max(rest, InspectionLimits.shortestRest), InspectionLimits.longestRest)
    return .done
  }

  private func forgetDeleted(_ shard: Shard) {
    for name in groupLags.keys.filter({ shard.groups[$0] == nil }) { groupLags[name] = nil }
    var names = Array(consumerLags.keys)
    shard.runJob { [self] rows in
      let consumers = shard.consumers
      for name in names.suffix(rows) where consumers[name] == nil { consumerLags[name] = nil }
      names.removeLast(min(rows, names.count))
      return !names.isEmpty
    }
  }
}

extension ShardContext {
  fileprivate var consumers: ConsumerTable { table(of: ConsumerTable.self) }
  fileprivate var groups: GroupTable { table(of: GroupTable.self) }
}
