public import Core
public import FeatureKit
internal import ShardAPI

/// Subscriber counts at a shard. Only the leader knows them, and stores them in memory.
public final class SubscriberCountFeature: ShardFeature {
  public typealias Answer = CountAnswer

  /// A leader that may have been replaced would miss the subscriptions that its successor has confirmed.
  public static let requirement = ShardRequirement.upToDate
  /// Publishers of Redis wait for their counts, so it is short. An edge that is alive connects again sooner.
  public static let grace: TimeSpan? = .seconds(1)
  public static let gauges: [FeatureGauge] = []

  /// A request for counts or for a page, and how far it has come.
  private struct Question {
    let operation: CountOperation
    let requester: Requester
    var position = 0
    var counts: [UInt32] = []

    /// About the memory that it needs while it waits.
    var size: Int {
      switch operation {
      case .count(let questions): 256 + 2 * questions.packed.count
      case .list: 16 * Glob.maximumLength
      case .report, .totals: 256
      }
    }
  }

  private var table = CountTable()
  private var waiting = Queue<Question>()
  /// The questions of this turn that wait for its messages.
  private var uncommitted: [Question] = []
  /// The size of all questions that wait, for whatever reason.
  private var waitingBytes = 0

  public init() {}

  public func handle(_ operation: CountOperation, from requester: Requester, _ shard: ShardContext<NoTable>) {
    if case .report(let report) = operation {
      guard let edge = requester.identity else { return reply(to: requester, .failure(.notAttached), shard) }
      table.apply(report, of: edge)
      return reply(to: requester, .success(.reported), shard)
    }
    let question = Question(operation: operation, requester: requester)
    guard case .count(let questions) = operation, questions.awaitsCommit,
      waitingBytes + question.size <= CountLimits.waitingBytes
    else {
      return begin(question, shard)
    }
    waitingBytes += question.size
    uncommitted.append(question)
    shard.observeTurns(true)
  }

  private func begin(_ question: Question, _ shard: ShardContext<NoTable>) {
    var question = question
    var steps = 0
    // Until the leader has heard from all edges, a count could be too low.
    if shard.isSettled, answer(&question, steps: &steps, shard) { return }
    guard waitingBytes + question.size <= CountLimits.waitingBytes else {
      return reply(to: question.requester, .failure(.overloaded), shard)
    }
    waitingBytes += question.size
    waiting.append(question)
  }

  /// A subscription that ends before the commit does not get the message, and one that begins before it does.
  private func awaitCommit(_ shard: ShardContext<NoTable>) {
    shard.observeTurns(false)
    shard.afterProposals { [self, questions = exchange(&uncommitted, with: [])] error in
      for question in questions {
        waitingBytes -= question.size
        if let error { reply(to: question.requester, .failure(error), shard) } else { begin(question, shard) }
      }
    }
  }

  public func handle(_ event: ShardEvent, _ shard: ShardContext<NoTable>) {
    switch event {
    case .steppedDown(let error):
      for question in exchange(&uncommitted, with: []) { waiting.append(question) }
      while !waiting.isEmpty {
        let question = waiting.removeFirst()
        waitingBytes -= question.size
        reply(to: question.requester, .failure(error), shard)
      }
      table = CountTable()
    case .tick: if shard.isSettled, shard.meets(Self.requirement) { answerWaiting(shard) }
    case .turnEnded: awaitCommit(shard)
    case .leads, .applied, .maintenance: break
    }
  }

  public func handle(_ event: EdgeEvent, _ shard: ShardContext<NoTable>) { table.handle(event) }

  public func isIdle(_ shard: ShardContext<NoTable>) -> Bool { waitingBytes == 0 }

  public func measure(_ shard: ShardContext<NoTable>) -> [FeatureGauge: Int] { [:] }

  /// The questions take turns, so an expensive one does not keep the others waiting.
  private func answerWaiting(_ shard: ShardContext<NoTable>) {
    var steps = 0
    while !waiting.isEmpty, steps < CountLimits.stepsPerTick {
      var question = waiting.removeFirst()
      if answer(&question, steps: &steps, shard) { waitingBytes -= question.size } else { waiting.append(question) }
    }
  }

  /// Returns false if the question needs more steps than it gets at a time.
  private func answer(_ question: inout Question, steps: inout Int, _ shard: ShardContext<NoTable>) -> Bool {
    switch question.operation {
    case .report: preconditionFailure("reports do not wait")
    case .totals: reply(to: question.requester, .success(table.totals), shard)
    case .list(let listing):
      reply(to: question.requester, .success(table.page(of: listing, term: shard.term, steps: &steps)), shard)
    case .count(let questions):
      let mostSteps = steps + CountLimits.stepsPerRequest
      while let count = questions.read(at: &question.position, { table.count($0, withPatterns: $1, steps: &steps) }) {
        question.counts.append(UInt32(clamping: count))
        if steps >= mostSteps, question.position < questions.packed.count { return false }
      }
      steps += question.position
      reply(to: question.requester, .success(.counts(question.counts)), shard)
    }
    return true
  }

  private func reply(to requester: Requester, _ result: Result<CountAnswer, ShardError>, _ shard: ShardContext<NoTable>)
  {
    shard.reply(to: requester, result)
  }
}
