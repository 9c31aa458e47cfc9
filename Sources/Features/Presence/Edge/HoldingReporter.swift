internal import Clocks
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Reports the `Holding`s of an event loop's clients to the shard leaders. It sends changes at the end of each turn,
/// and all rows again whenever a new `Attachment` begins.
final class HoldingReporter: AttachedService {
  private typealias Reply = (Result<Void, ShardError>) -> Void

  private final class ShardState {
    let id: ShardID
    var queue = ReportQueue()
    /// The ticket of the report in flight. Each shard has at most one, so the leader gets the changes in order.
    var ticket: Ticket?
    /// Whether a report is scheduled: for the end of the turn, as a job, or on the retry timer.
    var isScheduled = false
    /// Callers of `awaitConfirmation`, in ascending order of the `changeCount` that each waits for.
    var waiting = Queue<(changeCount: Int, reply: Reply)>()

    init(_ id: ShardID) { self.id = id }
  }

  private static let retryDelay = TimeSpan.milliseconds(100)

  /// Gets each held row that a leader has accepted or rejected.
  var reported: (Holding, Rejection.Reason?) -> Void = { _, _ in }
  private unowned let edge: EdgeContext
  private var shards: [ShardState]
  /// The shards to report to at the end of this turn. `refused` holds those that wait for the retry timer.
  private var due: [ShardState] = []
  private var refused: [ShardState] = []
  private var timer: TimerKey!
  /// The rows of shards that have split, which a job has yet to divide between the halves. `awaitingDivision` holds the
  /// confirmations that wait for that job.
  private var undivided: [ByteKeyTable<ReportQueue.Entry>] = []
  private var awaitingDivision = Queue<Reply>()

  init(_ registry: Registry) {
    edge = registry.edge
    shards = edge.shardMap.all.map(ShardState.init)
    timer = registry.addTimer { [unowned self] in due += exchange(&refused, with: []) }
    registry.leaders.services.append(self)
    registry.requests.append(Registry.Batch(isDue: { [self] in !due.isEmpty }, flush: flush))
    registry.shardSplit.append(split)
  }

  // MARK: Rows

  func set(_ holding: Holding) { update(holding) { $0.set(holding) } }
  func change(_ holding: Holding, by difference: Int) { update(holding) { $0.change(holding, by: difference) } }

  private func update(_ holding: Holding, _ change: (inout ReportQueue) -> Void) {
    divide(holding)
    for shard in homes(of: holding) {
      change(&shard.queue)
      schedule(shard)
    }
  }

  /// The shards whose leaders need the row. A pattern can match channels in every shard.
  private func homes(of holding: Holding) -> ArraySlice<ShardState> {
    guard holding.kind != .pattern else { return shards[...] }
    let index = edge.shard(of: holding.topic.bytes).index
    return shards[index...index]
  }

  /// Whether a client of this event loop holds the row.
  func holds(_ holding: Holding) -> Bool {
    homes(of: holding).contains { ($0.queue.entries[holding]?.holding.count ?? 0) > 0 }
  }

  func isConfirmed(_ holding: Holding) -> Bool { homes(of: holding).allSatisfy { $0.queue.isConfirmed(holding) } }

  /// Calls `then` once the selected leaders have confirmed all changes so far. If they already have, it returns false
  /// and does not call `then`.
  ///
  /// An error means that a leader could not be reached. The changes still apply, and are reported later.
  func awaitConfirmation(from select: @escaping (ShardMap) -> [ShardID], then: @escaping (ShardError?) -> Void) -> Bool
  {
    guard select(edge.shardMap).contains(where: isBehind) else { return false }
    edge.gather(from: select) { [self] (id, reply: @escaping Reply) in
      guard isBehind(id) else { return reply(.success(())) }
      guard undivided.isEmpty else { return awaitingDivision.append(reply) }
      shards[id.index].waiting.append((shards[id.index].queue.changeCount, reply))
    } then: { results in
      then(results.compactMap { $0.result.refusal }.first)
    }
    return true
  }

  private func isBehind(_ id: ShardID) -> Bool {
    !undivided.isEmpty || shards[id.index].queue.confirmedCount < shards[id.index].queue.changeCount
  }

  // MARK: Reports

  func reportAgain(to id: ShardID) {
    shards[id.index].queue.reportAgain()
    schedule(shards[id.index])
  }

  func isReporting(to id: ShardID) -> Bool { !undivided.isEmpty || shards[id.index].queue.isReportingAgain }

  private func schedule(_ shard: ShardState) {
    if shard.ticket == nil, shard.queue.backlog > 0, !exchange(&shard.isScheduled, with: true) { due.append(shard) }
  }

  /// Sends the reports that are due. A large backlog is sent by a job: a leader on the same event loop confirms each
  /// report immediately, so the whole backlog would otherwise be sent in one turn.
  private func flush() {
    for shard in exchange(&due, with: []) {
      guard shard.queue.backlog > Jobs.rowsPerStep else {
        send(shard)
        continue
      }
      edge.jobs.start { [self] in
        send(shard)
        return false
      }
    }
  }

  private func send(_ shard: ShardState) {
    shard.isScheduled = false
    guard shards[shard.id.index] === shard else { return }
    guard let report = shard.queue.nextReport() else { return edge.requestImmediateTurn() }
    let ticket = edge.makePresenceTicket()
    shard.ticket = ticket
    edge.ask(shard.id, ticket, .presence(.report(report), .attached), paidBy: .node)
  }

  /// Handles a leader's answer. Returns false if the answer does not belong to the report in flight.
  func receive(_ answer: FeatureAnswer<PresenceAnswer>) -> Bool {
    let shard = shards[answer.shard.index]
    guard shard.ticket == answer.ticket else { return false }
    // The edge is about to learn of the split, and then reports everything again.
    guard answer.result.refusal != .split else { return true }
    shard.ticket = nil
    let rows = shard.queue.finishReport(isAccepted: answer.result.refusal == nil)
    if case .success(.done(let rejected)) = answer.result {
      let reasons = Dictionary(rejected.map { ($0.index, $0.reason) }) { first, _ in first }
      for (index, row) in rows.enumerated() where row.count > 0 { reported(row, reasons[index]) }
      schedule(shard)
    } else {
      shard.isScheduled = true
      if refused.isEmpty { edge.schedule(timer, after: Self.retryDelay) }
      refused.append(shard)
    }
    let finished = answer.result.refusal == nil ? shard.queue.confirmedCount : .max
    // Count the waiters first: a callback can start waiting again, and must not get the same error twice.
    for _ in 0..<shard.waiting.lowerBound({ $0.changeCount <= finished }) {
      shard.waiting.removeFirst().reply(answer.result.map { _ in })
    }
    return true
  }

  // MARK: Splits

  /// Starts dividing the parent's rows between the halves, whose leaders have forgotten all rows.
  private func split(_ parent: ShardID, _ child: ShardID) {
    let whole = exchange(&shards[parent.index], with: ShardState(parent))
    shards.append(ShardState(child))
    undivided.append(exchange(&whole.queue, with: ReportQueue()).entries)
    while !whole.waiting.isEmpty { awaitingDivision.append(whole.waiting.removeFirst().reply) }
    edge.jobs.start(for: self, divideNext)
  }

  private func divideNext() -> Bool {
    if let holding = undivided.last?.last?.holding {
      divide(holding)
    } else if !undivided.isEmpty {
      undivided.removeLast()
      // The leaders are told at the end of a turn that the report is complete, so request a turn.
      edge.requestImmediateTurn()
    } else if !awaitingDivision.isEmpty {
      // On `split`, the waiter asks again, at the shards that now have its rows.
      awaitingDivision.removeFirst()(.failure(.split))
    }
    return !undivided.isEmpty || !awaitingDivision.isEmpty
  }

  /// Moves one row from `undivided` to its new shard. `update` calls this first, so the old row never overwrites a
  /// change.
  private func divide(_ holding: Holding) {
    for index in undivided.indices {
      guard let held = undivided[index][holding]?.holding else { continue }
      undivided[index][holding] = nil
      for shard in homes(of: held) where held.count > 0 {
        shard.queue.inherit(held)
        schedule(shard)
      }
    }
  }
}
