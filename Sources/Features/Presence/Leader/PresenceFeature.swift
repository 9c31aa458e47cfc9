internal import Core
public import FeatureKit
internal import ShardAPI

/// What a shard needs for presence, rosters and subscriber counts.
public let presenceFeature: any ShardFeature.Type = PresenceFeature.self

typealias PresenceContext = ShardContext<RosterTable>

extension PresenceContext {
  func answer(_ requester: Requester, _ result: Result<PresenceAnswer, ShardError>) { reply(to: requester, result) }
}

/// Keeps the table at the leader of a shard, and runs the one job that does all long work on it.
final class PresenceFeature: ShardFeature {
  typealias Answer = PresenceAnswer
  typealias Push = PresencePush

  /// A leader that may have been replaced would miss the rows that its successor has confirmed.
  static let requirement = ShardRequirement.upToDate
  static let grace: TimeSpan? = Grace.members.span
  static let shorterGraces = [countsGrace, rostersGrace]
  private static let countsGrace = GracePeriod(tag: FeatureTag(5), span: Grace.counts.span)
  private static let rostersGrace = GracePeriod(tag: FeatureTag(30), span: Grace.rosters.span)
  /// A member on two topics counts twice.
  static let members = FeatureGauge(
    "tidings_presence_members", "Members present on the shard's topics; only on the leader.")
  static let gauges = [members]
  /// The steps that a query may take at once, before it is queued for the job. The count of a message's receivers is
  /// exact only if it needs no more steps.
  private static let firstSteps = 500_000

  private var table = HoldingTable()
  private let rounds = RosterRounds()
  private var questions = WaitingQuestions()
  /// The counts of this turn that wait for its messages.
  private var uncommitted: [(question: TableQuestion, requester: Requester)] = []
  private var isWorking = false
  private var isLeading = false

  func handle(_ operation: PresenceOperation, from requester: Requester, _ shard: PresenceContext) {
    switch operation {
    case .report(let rows):
      apply(rows, from: requester, shard)
      return work(shard)
    case .roster(let operation):
      rounds.handle(operation, from: requester, table, shard)
      if case .published = operation { return work(shard) }
    case .question(let question):
      guard case .count(let topics) = question, topics.awaitsCommit,
        questions.reserve(for: question, of: requester.account)
      else { return ask(question, for: requester, shard) }
      uncommitted.append((question, requester))
    }
    // A job's first step runs at once. With one job for each client's request, the number of requests would decide how
    // long the turn takes.
    shard.observeTurns(true)
  }

  private func apply(_ rows: [Holding], from requester: Requester, _ shard: PresenceContext) {
    guard let edge = requester.identity else { return shard.answer(requester, .failure(.notAttached)) }
    table.quota.memory = shard.memory.limit(.rosters)
    // A new leader gets the rows in another order, and must not announce a member as gone because it came last.
    let rejected = table.apply(rows, of: edge) { shard.table.rows.contains($0) }
    for row in rows { rounds.noteChange(of: row, shard) }
    shard.answer(requester, .success(.done(rejected: rejected)))
  }

  private func ask(_ question: TableQuestion, for requester: Requester, _ shard: PresenceContext) {
    let answering = table.begin(question, inTerm: shard.term)
    let isEarly = question.grace.map { !table.settled.contains($0) } ?? false
    var steps = Self.firstSteps
    if !isEarly, !question.isSearch, let answer = answering(&steps) { return shard.answer(requester, .success(answer)) }
    questions.add(.init(subject: question, requester: requester, answering: answering), isEarly: isEarly, shard)
    shard.observeTurns(true)
  }

  /// A subscription that ends before the commit does not get the message, and one that begins before it does.
  private func awaitCommit(_ shard: PresenceContext) {
    guard !uncommitted.isEmpty else { return }
    shard.afterProposals { [self, counts = exchange(&uncommitted, with: [])] in resume(counts, unless: $0, shard) }
  }

  private func resume(
    _ counts: [(question: TableQuestion, requester: Requester)], unless error: ShardError?, _ shard: PresenceContext
  ) {
    for (question, requester) in counts {
      questions.release(question, of: requester.account)
      if let error { shard.answer(requester, .failure(error)) } else { ask(question, for: requester, shard) }
    }
  }

  func handle(_ event: ShardEvent, _ shard: PresenceContext) {
    switch event {
    case .leads: isLeading = true
    case .steppedDown(let error):
      isLeading = false
      resume(exchange(&uncommitted, with: []), unless: error, shard)
      questions.refuseAll(error, shard)
      rounds.stepDown(error, shard)
      let former = exchange(&table, with: HoldingTable())
      former.abandon()
      shard.runJob { former.sweep(rows: $0) }
    case .turnEnded:
      shard.observeTurns(false)
      awaitCommit(shard)
      work(shard)
    case .tick:
      table.watches.releaseChanges()
      work(shard)
    case .maintenance:
      rounds.releaseCounts()
      work(shard)
    case .applied: break
    }
  }

  func handle(_ event: EdgeEvent, _ shard: PresenceContext) { apply(event, after: .members, shard) }

  func handle(_ event: EdgeEvent, after grace: GracePeriod, _ shard: PresenceContext) {
    apply(event, after: grace == Self.countsGrace ? .counts : .rosters, shard)
  }

  private func apply(_ event: EdgeEvent, after grace: Grace, _ shard: PresenceContext) {
    guard isLeading else { return }
    table.handle(event, after: grace)
    switch event {
    case .settled:
      questions.settle(after: grace)
      if grace != .counts { rounds.settle(table, shard) }
    case .reported: rounds.retryEarlyLists(table, shard)
    case .attached, .lost: break
    }
    work(shard)
  }

  private func work(_ shard: PresenceContext) {
    guard !exchange(&isWorking, with: true) else { return }
    shard.runJob { [self] rows in
      isWorking = isLeading && step(rows: rows, shard)
      return isWorking
    }
  }

  private func step(rows: Int, _ shard: PresenceContext) -> Bool {
    let isSweeping = table.sweep(rows: rows) { rounds.noteChange(of: $0, shard) }
    let isPushing = table.watches.push(from: table, rows: rows, isReady: { shard.contact(with: $0) == .ready }) {
      shard.push(PresencePush.change($0), to: $1)
    }
    let isAnnouncing = rounds.advance(rows: rows, table, shard) { [self] in work(shard) }
    let isAnswering = questions.answer(rows: rows, shard)
    return isSweeping || isPushing || isAnnouncing || isAnswering
  }

  func isIdle(_ shard: PresenceContext) -> Bool { table.watches.isEmpty && questions.isEmpty && rounds.isIdle(shard) }

  func measure(_ shard: PresenceContext) -> [FeatureGauge: Int] {
    [Self.members: table.sections[Holding.Kind.member.section].count]
  }
}
