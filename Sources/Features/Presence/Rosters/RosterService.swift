public import Core
public import EdgeKit
internal import ShardAPI

/// Enters the clients of one event loop in rosters, and asks for the rosters of the cluster. The protocol checks who
/// may `enter` and `search`. The edge checks the other questions.
///
/// No result comes for a client that has gone.
public final class RosterService {
  /// How long a client waits for a leader that has the reports of its edge.
  private static let timeout = TimeSpan.seconds(10)

  /// By `Holding.announcer`. They run on the leader's node, and must depend on nothing but the changed row.
  public var announcers: [UInt8: (Holding) -> RosterMessage?] = [:]
  private unowned let edge: EdgeContext
  private let reporter: HoldingReporter
  private let listings: Listings
  private let node: any NodeAuthority

  init(_ registry: Registry, _ reporter: HoldingReporter, _ listings: Listings) {
    edge = registry.edge
    node = registry.actAsNode()
    self.reporter = reporter
    self.listings = listings
  }

  // MARK: Rows

  /// The service keeps nothing for the client, so its protocol must `leave` each row.
  public func enter(_ row: Holding, _ client: Client) throws(Problem) {
    guard row.key.count <= PresenceLimits.keyBytes, row.value.count <= PresenceLimits.valueBytes else {
      let detail =
        "A member can have a name of \(PresenceLimits.keyBytes) bytes, and \(PresenceLimits.valueBytes) bytes of data."
      throw client.recorded(Problem(.contentTooLarge, detail), topic: row.topic.bytes)
    }
    var row = row
    row.since = edge.wallTime
    // A member is charged to its user. A channel is charged to its application, unless any anonymous client could have
    // made it up.
    let isOfApplication = row.key.isEmpty && (client.isServer || client.owner != .anonymous)
    row.owner = isOfApplication ? Owner(application: row.application) : client.account.connectionOwner
    // A further holder of a row is not announced. At most it changes a count, which all changes of a round share.
    if row.announces != .nothing, !(row.key.isEmpty && reporter.holds(row)) {
      do { try client.checkWriteLimit() } catch { throw client.recorded(error, topic: row.topic.bytes) }
      client.chargeForAnnouncements(of: row)
    }
    reporter.change(row, by: 1)
  }

  public func leave(_ row: Holding) { reporter.change(row, by: -1) }

  /// Publishes a message that a client causes by subscribing. The client is charged, but the message counts as an
  /// announcement of the topic's application, so it evicts none of that application's messages.
  public func announce(_ message: inout NewMessage, causedBy client: Client) throws(Problem) {
    let row = Holding(inRosterOf: Topic(trusting: Bytes(copying: message.topic)), announces: .nothing, announcer: 0)
    node.attribute(&message, to: Owner(application: row.application, forAnonymous: client.owner == .anonymous))
    try client.publish(&message)
  }

  /// Calls `then`, possibly at once, when lists on all nodes contain the rows that this event loop has in the topic.
  public func confirm(_ topic: Topic, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void) {
    confirm(Filter(topic), until: edge.now + Self.timeout, client, then)
  }

  private func confirm(
    _ filter: Filter, until end: Instant, _ client: Client, _ then: @escaping (Result<Void, Problem>) -> Void
  ) {
    let isWaiting = reporter.awaitConfirmation(from: { $0.shards(of: filter) }) { [self] error in
      guard !client.isClosed else { return }
      // After an election, one answer can confirm the rows of thousands of clients.
      client.runInTurn { [self] in
        guard let error else { return then(.success(())) }
        if edge.now < end { confirm(filter, until: end, client, then) } else { then(.failure(Problem(error))) }
      }
    }
    if !isWaiting { then(.success(())) }
  }

  // MARK: Questions

  /// The list with which a subscriber begins, after it has entered as `member`. Without one, it has only the row that
  /// counts subscribers. A new leader answers this before it has heard from all edges, because the subscriber is told of
  /// the changes that follow.
  public func start(
    in topic: Topic, as member: Bytes?, _ client: Client, while isWanted: @escaping () -> Bool,
    then: @escaping (Result<Roster, Problem>) -> Void
  ) {
    askForList(Filter(topic), .start(topic, member: member ?? Bytes()), client, while: isWanted, then)
  }

  /// The list contains what this event loop has entered before.
  public func list(_ filter: Filter, _ client: Client, then: @escaping (Result<Roster, Problem>) -> Void) {
    askForList(filter, .list(filter), client, while: { true }, then)
  }

  private func askForList(
    _ filter: Filter, _ operation: RosterOperation, _ client: Client, while isWanted: @escaping () -> Bool,
    _ then: @escaping (Result<Roster, Problem>) -> Void
  ) {
    confirm(filter, until: edge.now + Self.timeout, client) { [self] confirmation in
      if case .failure(let problem) = confirmation { return then(.failure(problem)) }
      // A page that unsubscribes at once has dropped its grant. Asking now would record a refusal although the client
      // has done nothing wrong.
      guard isWanted() else { return then(.failure(Problem(.gone, "The subscription has ended."))) }
      let shards = edge.shardMap.shards(of: filter)
      guard shards.count == 1 else { return then(.failure(Problem(.conflict, "These topics are in several shards."))) }
      client.ask(shards[0], .presence(.roster(operation), .forClient)) {
        [self] (result: Result<PresenceAnswer, Problem>) in
        switch result {
        case .success(.roster(let roster)): then(.success(roster))
        case .success: then(.failure(Problem(.unknownOutcome)))
        case .failure(let problem) where problem.cause == .split:
          askForList(filter, operation, client, while: isWanted, then)
        case .failure(let problem): then(.failure(problem.cause == .rosterTooLarge ? Self.tooLarge : problem))
        }
      }
    }
  }

  /// Topics without subscribers and members are left out.
  public func summarize(
    _ topics: [Topic], _ client: Client, then: @escaping (Result<[HoldingSummary], Problem>) -> Void
  ) {
    client.gather { map in
      Set(topics.map { map.shard(of: $0.bytes) }).sorted()
    } asking: { _ in
      .presence(.question(.summarize(topics)), .forClient)
    } then: { (result: Result<[PresenceAnswer], Problem>) in
      then(
        result.flatMap { answers in
          var summaries: [HoldingSummary] = []
          for answer in answers {
            guard case .page(let found, _) = answer else { return .failure(Problem(.unknownOutcome)) }
            summaries += found
          }
          return .success(summaries)
        })
    }
  }

  /// Finds the topics with subscribers. Clients choose how many there are, so this takes steps, and `convert` runs in them.
  public func search<Item>(
    prefix: Bytes, _ client: Client, convert: @escaping (HoldingSummary) -> Item?,
    then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    let limit = { (count: Int, bytes: Int) throws(Problem) in
      if count * PresenceLimits.listedRowBytes + bytes > PresenceLimits.rosterBytes { throw Self.tooLarge }
    }
    listings.list(Listing(kind: .roster, prefix: prefix), client, convert: convert, limit: limit, then: then)
  }

  private static var tooLarge: Problem {
    Problem(.contentTooLarge, "The list would have more than \(PresenceLimits.rosterBytes) bytes.")
  }
}

extension ClientCommands {
  /// Entering and leaving can each write a command and a message.
  func chargeForAnnouncements(of row: Holding) {
    let bytes = RecordLayout.headerSize + PresenceLimits.listedRowBytes + row.byteCount
    account.charge(messages: 0, bytes: 4 * bytes, at: context.now)
  }
}
