internal import Clocks
public import Core
public import ShardAPI

/// Runs a feature's `Reporter` for each shard: it sends the changes at the end of the turn, and everything again in
/// each new attachment.
public final class Reporters<Row: ReportedRow>: AttachedService {
  /// With an error, the leader could not be reached. The changes still apply, and are reported later. A split
  /// causes no error.
  public typealias Confirmation = (ShardError?) -> Void

  private struct ShardState {
    var reporter = Reporter<Row>()
    var ticket: Ticket?
    var pausedUntil = Instant.zero
    var isScheduled = false
    var waiting = Queue<(changeCount: Int, then: Confirmation)>()
  }

  private static var retryDelay: TimeSpan { .milliseconds(100) }

  private unowned(unsafe) let edge: EdgeContext
  private unowned let leaders: Leaders
  private let spacing: TimeSpan
  private let makeRequest: (Report<Row>) -> FeatureRequest
  private var shards: [ShardState]
  private var paused: [ShardID] = []
  private var timer: TimerKey!

  /// After a report, changes collect for `spacing`.
  public init(in registry: Registry, spacing: TimeSpan = .zero, operation: @escaping (Report<Row>) -> some FeatureValue)
  {
    edge = registry.edge
    leaders = registry.leaders
    self.spacing = spacing
    makeRequest = { FeatureRequest(operation($0), .attached) }
    shards = Array(repeating: ShardState(), count: edge.shardMap.count)
    timer = registry.addTimer { [unowned self] in for shard in exchange(&paused, with: []) { schedule(shard) } }
    registry.leaders.services.append(self)
    registry.shardSplit.append { [unowned self] in divide($0, with: $1) }
  }

  public subscript(shard: ShardID) -> Reporter<Row> {
    _read { yield shards[shard.index].reporter }
    _modify {
      if !exchange(&shards[shard.index].isScheduled, with: true) { schedule(shard) }
      yield &shards[shard.index].reporter
    }
  }

  /// Keeps `then` until the leader has all changes so far. Returns false if it has them already.
  public func awaitConfirmation(from shard: ShardID, then: @escaping Confirmation) -> Bool {
    let changeCount = self[shard].changeCount
    guard self[shard].confirmedCount < changeCount else { return false }
    shards[shard.index].waiting.append((changeCount, then))
    return true
  }

  /// Returns the rows that the answer confirms, or nil if it is not the answer to a report.
  public func receive(_ answer: FeatureAnswer<some FeatureValue>) -> [Row]? {
    let index = answer.shard.index
    guard shards[index].ticket == answer.ticket else { return nil }
    let refusal = answer.result.refusal
    guard refusal != .split else {
      shards[index].ticket = nil
      return []
    }
    let rows = self[answer.shard].finishReport(isAccepted: refusal == nil)
    let isUrgent = isReporting(to: answer.shard) || self[answer.shard].isBehind
    let pause = refusal != nil ? Self.retryDelay : isUrgent ? .zero : spacing
    shards[index].ticket = nil
    shards[index].pausedUntil = edge.now + pause
    let finished = refusal == nil ? self[answer.shard].confirmedCount : .max
    var due: [Confirmation] = []
    while let first = shards[index].waiting.first, first.changeCount <= finished {
      due.append(shards[index].waiting.removeFirst().then)
    }
    for confirmed in due { confirmed(refusal) }
    return rows
  }

  public func reportAgain(to shard: ShardID) { self[shard].reportAgain() }
  public func isReporting(to shard: ShardID) -> Bool { self[shard].isReportingAgain }

  private func divide(_ parent: ShardID, with child: ShardID) {
    let whole = self[parent]
    var waiting = exchange(&shards[parent.index].waiting, with: Queue())
    shards.append(ShardState())
    for shard in [parent, child] { self[shard] = whole.rows(of: ShardHalf(shard, in: edge.shardMap)) }
    while !waiting.isEmpty {
      let then = waiting.removeFirst().then
      var missing = 0
      var problem: ShardError?
      func confirmed(_ error: ShardError?) {
        problem = problem ?? error
        missing -= 1
        if missing == 0 { then(problem) }
      }
      missing = [parent, child].count { awaitConfirmation(from: $0, then: confirmed) }
      // The service has not heard of the split yet.
      if missing == 0 { leaders.dueReports.append { then(nil) } }
    }
  }

  private func schedule(_ shard: ShardID) { leaders.dueReports.append { [unowned self] in report(to: shard) } }

  private func report(to shard: ShardID) {
    guard edge.now >= shards[shard.index].pausedUntil else {
      if paused.isEmpty { edge.schedule(timer, after: shards[shard.index].pausedUntil - edge.now) }
      paused.append(shard)
      return
    }
    shards[shard.index].isScheduled = false
    guard let report = shards[shard.index].reporter.nextReport() else { return }
    leaders.rowsInTurn += report.rows.count
    let request = makeRequest(report)
    let ticket = Ticket(.feature(request.feature), edge.requestNumbers.next())
    shards[shard.index].ticket = ticket
    edge.ask(shard, ticket, .feature(request), paidBy: .node)
  }
}
