internal import Core
internal import EdgeKit
internal import ShardAPI

/// Relays PostgreSQL's outbox table to the log: it polls the database, and starts a `RelayRound` for each batch of rows. The
/// edge treats the relay as a client without a socket.
final class Relay: ClientProtocol {
  private static let shortestInterval = TimeSpan.milliseconds(20)
  private static let longestInterval = TimeSpan.seconds(1)
  /// The polling interval is the time since the last row divided by this number, within the bounds above.
  private static let quietDivisor = 1000
  /// The pause after another node has stored its round first, so that one node ends up doing most of the work.
  private static let pauseOfLoser = TimeSpan.milliseconds(250)
  /// How often the rows are counted. The cursor is then also brought up to date, so that retention does not pass it.
  private static let upkeepInterval = TimeSpan.seconds(5)
  /// The minimum time between gap marks. Each mark makes the affected edges reopen their feeds, so a flood of refused
  /// rows must not cause one mark per row.
  private static let gapInterval = TimeSpan.seconds(5)
  /// Shorter outages, such as a restart or a failover of the database, do not make the cluster unhealthy.
  private static let longestUsualOutage = TimeSpan.seconds(10)

  let profile: ClientProfile
  private unowned let edge: EdgeContext
  private let authority: any NodeAuthority
  private let database: any Database
  private let filters: [Filter]
  /// Nil while the node drains.
  private var client: Client?
  private var round: RelayRound?
  /// The result of the last round, for the next call.
  private var outcome: Exchange.Outcome?
  private var lastRowAt: Instant
  /// When the database last said which rows wait, and when the oldest of them was published.
  private var lastLookAt: Instant
  private var oldestRowAt: Instant?
  private var upkeepAt = Instant.zero
  private var nextGapAt = Instant.zero
  private var failures = 0
  /// The times of the first and the last failed call in the current outage.
  private var outage: ClosedRange<Instant>?
  /// False after a call that could not store its outcome. Calls that only read say nothing about that.
  private var canStore = true

  /// Why rows do not reach the log; nil if they do.
  private(set) var problem: String? = "the node has not connected yet"
  private(set) var counts = (waiting: 0, refused: 0)
  private(set) var publishedCount = 0

  init(_ registry: Registry, _ transport: Transport, urlFile: String, _ filters: [Filter]) {
    edge = registry.edge
    authority = registry.actAsNode()
    database = registry.edge.node.database(urlFile: urlFile)
    profile = ClientProfile(transport)
    lastRowAt = registry.edge.now
    lastLookAt = registry.edge.now
    self.filters = filters
  }

  var isUp: Bool { problem == nil }
  /// Whether an operator must act. Refusals by the cluster do not count, because the status already reports their
  /// cause.
  var needsOperator: Bool {
    guard let outage else { return filters.isEmpty }
    return outage.upperBound - outage.lowerBound >= Self.longestUsualOutage
  }
  /// The age of the oldest waiting row. It keeps growing while the database or the cluster does not answer.
  var lagMilliseconds: Int { oldestRowAt.map { Int((edge.now - $0).milliseconds) } ?? 0 }

  func startIfNeeded() {
    guard !filters.isEmpty else {
      return problem = "set --postgres-topics to the topics that the database may publish to"
    }
    guard client == nil, !edge.isDraining, !edge.settings.isForming else { return }
    client = authority.startClient(speaking: self)
    client?.setTimer(after: .zero)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: call(began: edge.now, client)
    case .drain: client.close()
    case .ended: stop()
    default: client.handleByDefault(event)
    }
  }

  private func stop() {
    client = nil
    round = nil
    outcome = nil
    outage = nil
    oldestRowAt = nil
    problem = "the node is drained"
  }

  func shardSplit() { round?.shardSplit() }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    round?.publishFinished(number, shard, outcome)
  }

  /// Stores the last outcome, if there is one, and then fetches rows. `began` is the time of the first of these calls.
  private func call(began: Instant, _ client: Client) {
    let requestedAt = edge.now
    let isStoring = outcome != nil
    let isUpkeep = !isStoring && requestedAt >= upkeepAt
    if isUpkeep { upkeepAt = requestedAt + Self.upkeepInterval }
    // If the call fails, the next round finds the same messages in the log.
    let request = Exchange.request(
      storing: outcome.take(), cluster: edge.settings.cluster, maximumMessage: edge.clusterSettings.maximumMessage,
      wantsCounts: isUpkeep)
    database.run(Exchange.statement, with: request) { [self] result in
      guard self.client === client else { return }
      func fail(because reason: String) {
        if isStoring { canStore = false }
        outage = (outage?.lowerBound ?? edge.now)...edge.now
        upkeepAt = .zero
        retry(because: reason, client)
      }
      do throws(Problem) {
        switch try Exchange.response(result.get()) {
        case .rows(let reply): handle(reply, began: began, requestedAt: requestedAt, isUpkeep: isUpkeep, client)
        case .stored:
          canStore = true
          call(began: began, client)
        case .overtaken:
          canStore = true
          noteOldestRow(age: nil)
          noteSuccess()
          client.setTimer(after: Self.pauseOfLoser)
        case .blocked(let reason, let lag):
          // If the rows cannot be read, one may have waited since the last look at them.
          if let lag { noteOldestRow(age: lag > 0 ? lag : nil) } else { oldestRowAt = oldestRowAt ?? lastLookAt }
          fail(because: reason)
        }
      } catch {
        let advice =
          error.kind == .notFound
          ? ". Install the schema in this database: tidings postgres schema | psql --single-transaction URL" : ""
        fail(because: error.detail + advice)
      }
    }
  }

  private func noteSuccess() {
    problem = nil
    outage = nil
    failures = 0
  }

  private func noteOldestRow(age milliseconds: Int?) {
    lastLookAt = edge.now
    oldestRowAt = milliseconds.map { edge.now + .milliseconds(-$0) }
  }

  private func handle(_ reply: Exchange.Reply, began: Instant, requestedAt: Instant, isUpkeep: Bool, _ client: Client) {
    noteOldestRow(age: reply.rows.isEmpty ? nil : reply.lagMilliseconds)
    if canStore { outage = nil }
    counts = reply.counts ?? counts
    if !reply.hasMore { counts.waiting = reply.rows.count }
    if !reply.rows.isEmpty { lastRowAt = edge.now }
    var reply = reply
    if edge.now < nextGapAt { reply.gaps = [] }
    guard isUpkeep || !reply.rows.isEmpty || !reply.gaps.isEmpty || reply.uncheckedRun != nil else {
      return proceed(since: began, atOnce: reply.hasMore, client)
    }
    func fail(_ problem: Problem) { retry(because: "the cluster does not store its rows: \(problem.detail)", client) }
    do { round = try RelayRound(reply, requestedAt: requestedAt, filters, client, authority) } catch {
      return fail(error)
    }
    round?.start { [self, reply] result in
      guard self.client === client, let ended = round.take() else { return }
      publishedCount += ended.publishedCount
      switch result {
      case .failure(let problem): fail(problem)
      case .success(let found):
        // An idle database is not written to.
        if found.changesDatabase { outcome = found }
        if !found.markedGaps.isEmpty { nextGapAt = edge.now + Self.gapInterval }
        if !found.refused.isEmpty { upkeepAt = .zero }
        if let problem = ended.reasonToWait { return fail(problem) }
        proceed(since: began, atOnce: reply.hasMore, client)
      }
    }
  }

  private func proceed(since began: Instant, atOnce: Bool, _ client: Client) {
    if canStore || outcome == nil { noteSuccess() }
    let quiet = TimeSpan.milliseconds((edge.now - lastRowAt).milliseconds / Self.quietDivisor)
    let interval = min(max(quiet, Self.shortestInterval), Self.longestInterval)
    client.setTimer(after: atOnce ? .zero : max(.zero, began + interval - edge.now))
  }

  private func retry(because reason: String, _ client: Client) {
    failures += 1
    // One failure is usual in an election or a split.
    if failures > 1 || problem != nil {
      if reason != problem { edge.node.warn("postgres-failing", "Rows of PostgreSQL wait: \(reason)", [:]) }
      problem = reason
    }
    client.setTimer(
      after: min(.milliseconds(Self.shortestInterval.milliseconds << min(failures, 6)), Self.longestInterval))
  }
}
