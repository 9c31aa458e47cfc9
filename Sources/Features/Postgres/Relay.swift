internal import Core
internal import EdgeKit
internal import ShardAPI

/// Polls the database, and starts a `Round` for its rows. To the edge it is a client without a socket.
final class Relay: ClientProtocol {
  private static let shortestInterval = TimeSpan.milliseconds(20)
  private static let longestInterval = TimeSpan.seconds(1)
  /// The interval is this fraction of the time since the last row.
  private static let quietDivisor = 1000
  /// After another node has won a round, so that one of them does most of the work.
  private static let pauseOfLoser = TimeSpan.milliseconds(250)
  /// How often the rows are counted. The cursor is then also brought up to date, so that retention does not pass it.
  private static let upkeepInterval = TimeSpan.seconds(5)

  let profile: ClientProfile
  private unowned let edge: EdgeContext
  private let authority: any NodeAuthority
  private let database: any Database
  private let filters: [Filter]
  /// Nil while the node drains.
  private var client: Client?
  private var round: Round?
  /// The result of the last round, for the next call.
  private var outcome: Exchange.Outcome?
  private var lastRowAt: Instant
  private var upkeepAt = Instant.zero
  private var failures = 0
  /// False after a call that could not store its outcome. Calls that only read say nothing about that.
  private var canStore = true

  /// Why rows do not reach the log; nil if they do.
  private(set) var problem: String? = "the node has not connected yet"
  private(set) var counts = (waiting: 0, refused: 0)
  private(set) var lagMilliseconds = 0
  private(set) var publishedCount = 0

  init(_ registry: Registry, _ transport: Transport, urlFile: String, _ filters: [Filter]) {
    edge = registry.edge
    authority = registry.actAsNode()
    database = registry.edge.node.database(urlFile: urlFile)
    profile = ClientProfile(transport)
    lastRowAt = registry.edge.now
    self.filters = filters
  }

  var isUp: Bool { problem == nil }

  func startIfNeeded() {
    guard !filters.isEmpty else { return problem = "name the topics to which it may publish, with --postgres-topics" }
    guard client == nil, !edge.isDraining, !edge.settings.isForming else { return }
    client = authority.startClient(speaking: self)
    client?.setTimer(after: .zero)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer: call(client)
    case .drain: client.close()
    case .ended:
      (self.client, round, outcome) = (nil, nil, nil)
      problem = "the node is drained"
    default: client.handleByDefault(event)
    }
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    round?.publishFinished(number, shard, outcome)
  }

  private func call(_ client: Client) {
    let began = edge.now
    let isUpkeep = began >= upkeepAt
    if isUpkeep { upkeepAt = began + Self.upkeepInterval }
    let isStoring = outcome != nil
    // If the call fails, the next round finds the same messages in the log.
    let request = Exchange.request(
      after: outcome.take(), maximumMessage: edge.clusterSettings.maximumMessage, wantsCounts: isUpkeep)
    database.run(Exchange.statement, with: request) { [self] result in
      guard self.client === client else { return }
      if isStoring { canStore = (try? result.get()) != nil }
      do throws(Problem) {
        guard let reply = try Exchange.reply(result.get()) else {
          problem = nil
          return client.setTimer(after: Self.pauseOfLoser)
        }
        handle(reply, requestedAt: began, isUpkeep: isUpkeep, client)
      } catch {
        upkeepAt = .zero
        let advice = error.kind == .notFound ? ". Install the schema: tidings postgres schema | psql" : ""
        retry(because: error.detail + advice, client)
      }
    }
  }

  private func handle(_ reply: Exchange.Reply, requestedAt: Instant, isUpkeep: Bool, _ client: Client) {
    lagMilliseconds = reply.lagMilliseconds
    counts = reply.counts ?? counts
    if !reply.hasMore { counts.waiting = reply.rows.count }
    if !reply.rows.isEmpty { lastRowAt = edge.now }
    guard isUpkeep || !reply.rows.isEmpty else { return proceed(since: requestedAt, atOnce: false, client) }
    func fail(_ problem: Problem) { retry(because: "the cluster does not store its rows: \(problem.detail)", client) }
    do { round = try Round(reply, requestedAt: requestedAt, filters, client, authority) } catch { return fail(error) }
    round?.start { [self] result in
      guard self.client === client, let ended = round.take() else { return }
      publishedCount += ended.publishedCount
      switch result {
      case .failure(let problem): fail(problem)
      case .success(let found):
        // An idle database is not written to.
        if !found.stored.isEmpty || !found.refused.isEmpty || found.cursor.description != reply.position.cursor {
          outcome = found
        }
        if !found.refused.isEmpty { upkeepAt = .zero }
        if let problem = ended.hindrance { return fail(problem) }
        proceed(since: requestedAt, atOnce: reply.hasMore, client)
      }
    }
  }

  private func proceed(since began: Instant, atOnce: Bool, _ client: Client) {
    if canStore || outcome == nil { (problem, failures) = (nil, 0) }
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
