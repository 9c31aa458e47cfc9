public import Core
public import FeatureKit
internal import ShardAPI

/// Rosters at the leader of their shard. It runs the rounds, and answers questions between them.
public final class RosterFeature: ShardFeature {
  public typealias Answer = RosterAnswer
  public typealias Push = RosterRound

  public static let requirement = ShardRequirement.upToDate
  /// The clients of a dead edge usually connect to another one in this time, and then nothing is announced.
  public static let grace: TimeSpan? = .seconds(5)
  public static let gauges: [FeatureGauge] = []
  private static let publishRetryDelay = TimeSpan.seconds(1)

  private var reported = ReportedRosters()
  /// Questions that wait until the leader has heard from more edges.
  private var early: [(operation: RosterOperation, requester: Requester)] = []
  /// Each list waits until the rounds have examined its `changeCount` changes.
  private var lists = Queue<(filter: Filter, requester: Requester, changeCount: Int)>()
  private var isProposing = false
  /// A round is known by its first change.
  private var publishedRound: String?
  private var pushedRound: (id: String, at: Instant)?

  public init() {}

  public func handle(_ operation: RosterOperation, from requester: Requester, _ shard: ShardContext<RosterTable>) {
    if let result = answer(operation, from: requester, shard) { shard.reply(to: requester, result) }
    advance(shard)
  }

  /// Returns nil if the request waits.
  private func answer(_ operation: RosterOperation, from requester: Requester, _ shard: ShardContext<RosterTable>)
    -> Result<RosterAnswer, ShardError>?
  {
    switch operation {
    case .report(let report):
      guard let edge = requester.identity else { return .failure(.notAttached) }
      reported.apply(report, of: edge, announced: shard.table.rows)
      return .success(.done)
    case .published(let id):
      if id == shard.table.lastRound.first?.id { publishedRound = id }
      return .success(.done)
    case _ where early.count + lists.count >= RosterLimits.waitingQuestions: return .failure(.overloaded)
    case .start(let topic, let member) where member.isEmpty || reported.contains(member, in: topic):
      return listBetweenRounds(Filter(topic), for: requester, shard)
    case _ where !shard.isSettled:
      early.append((operation, requester))
      return nil
    case .start(let topic, _): return listBetweenRounds(Filter(topic), for: requester, shard)
    case .list(let filter): return listBetweenRounds(filter, for: requester, shard)
    case .summarize(let topics): return .success(.summaries(topics.compactMap(reported.summary), next: nil))
    case .search(let prefix, let place): return .success(reported.search(prefix, from: place, term: shard.term))
    }
  }

  private func listBetweenRounds(_ filter: Filter, for requester: Requester, _ shard: ShardContext<RosterTable>)
    -> Result<RosterAnswer, ShardError>?
  {
    guard reported.announcesPresence(in: filter, announced: shard.table.rows) else { return list(filter, shard) }
    lists.append((filter, requester, reported.changeCount))
    return nil
  }

  private func list(_ filter: Filter, _ shard: ShardContext<RosterTable>) -> Result<RosterAnswer, ShardError> {
    reported.list(filter, announced: shard.table.rows, at: shard.log.committed)
  }

  public func handle(_ event: EdgeEvent, _ shard: ShardContext<RosterTable>) {
    reported.handle(event, announced: shard.table.rows)
    switch event {
    case .reported, .settled:
      for (operation, requester) in exchange(&early, with: []) { handle(operation, from: requester, shard) }
    case .attached, .lost: break
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<RosterTable>) {
    switch event {
    case .steppedDown(let error):
      refuseWaiting(error, shard)
      reported = ReportedRosters()
      pushedRound = nil
    case .maintenance:
      reported.releaseCounts()
      advance(shard)
    case .tick: advance(shard)
    case .leads, .applied, .turnEnded: break
    }
  }

  private func refuseWaiting(_ error: ShardError, _ shard: ShardContext<RosterTable>) {
    let refusal = Result<RosterAnswer, ShardError>.failure(error)
    for question in exchange(&early, with: []) { shard.reply(to: question.requester, refusal) }
    while !lists.isEmpty { shard.reply(to: lists.removeFirst().requester, refusal) }
  }

  public func isIdle(_ shard: ShardContext<RosterTable>) -> Bool {
    !reported.hasChanges && lists.isEmpty && shard.table.lastRound.isEmpty
  }

  public func measure(_ shard: ShardContext<RosterTable>) -> [FeatureGauge: Int] { [:] }

  // MARK: Rounds

  private func advance(_ shard: ShardContext<RosterTable>) {
    guard !isProposing, !isIdle(shard), shard.meets(.leading) else { return }
    let lastRound = shard.table.lastRound
    if let id = lastRound.first?.id, id != publishedRound {
      if let pushedRound, pushedRound.id == id, shard.now - pushedRound.at < Self.publishRetryDelay { return }
      pushedRound = (id, shard.now)
      return shard.pushToOwnNode(RosterRound(changes: lastRound))
    }
    answerLists(shard)
    let rows = reported.removeDifferences(from: shard.table.rows)
    if rows.isEmpty { answerLists(shard) }
    // An empty round ends the last one. A leader that comes when its keys have expired would publish it twice.
    if !rows.isEmpty || !lastRound.isEmpty { propose(rows, shard) }
  }

  private func propose(_ rows: [RosterRow], _ shard: ShardContext<RosterTable>) {
    isProposing = true
    shard.propose(RosterTable.Command(rows: rows)) { [self] result in
      isProposing = false
      guard case .failure(let error) = result else { return advance(shard) }
      for row in rows { reported.markChanged(row.entry) }
      refuseWaiting(error, shard)
    }
  }

  private func answerLists(_ shard: ShardContext<RosterTable>) {
    var answers: [Filter: Result<RosterAnswer, ShardError>] = [:]
    while let next = lists.first, next.changeCount <= reported.examinedCount {
      let answer = answers[next.filter] ?? list(next.filter, shard)
      answers[next.filter] = answer
      shard.reply(to: lists.removeFirst().requester, answer)
    }
  }
}
