public import Core
public import EdgeKit
internal import ShardAPI

public struct RosterPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    registry.receive[.feature(.rosters)] = registry.add(RosterService(registry)).receive
  }
}

/// Reports the entries of one event loop, and asks for the rosters of the cluster. The protocol checks the grants.
///
/// No result comes for a client that has gone.
public final class RosterService {
  /// How long a client waits for a leader that has the reports of its edge.
  private static let patience = TimeSpan.seconds(10)

  /// By `RosterEntry.kind`. They run on the leader's node, and must depend on nothing but the change.
  public var announcers: [UInt8: (RosterChange) -> RosterMessage?] = [:]
  private unowned(unsafe) let edge: EdgeContext
  private let reporters: Reporters<ReportedEntry>
  private let publisher: RosterPublisher

  fileprivate init(_ registry: Registry) {
    edge = registry.edge
    reporters = Reporters(in: registry, operation: RosterOperation.report)
    publisher = RosterPublisher(registry)
  }

  fileprivate func receive(_ reply: ShardReply) -> Bool {
    if case .published(_, let results) = reply {
      results.forEach(publisher.receive)
    } else if let round = reply.pushed(as: RosterRound.self)?.value {
      publisher.publish(round.changes, of: reply.shard) { announcers[$0.row.entry.kind]?($0) }
    } else {
      guard let answer = FeatureAnswer<RosterAnswer>(reply) else { return false }
      _ = reporters.receive(answer)
    }
    return true
  }

  // MARK: Entries

  /// The service keeps nothing for the client, so its protocol must `leave` each entry.
  public func enter(_ entry: RosterEntry, _ client: Client) throws(Problem) {
    guard entry.key.count <= RosterLimits.keyBytes, entry.value.count <= RosterLimits.valueBytes else {
      let detail =
        "A member can have a name of \(RosterLimits.keyBytes) bytes, and \(RosterLimits.valueBytes) bytes of data."
      throw client.recorded(Problem(.contentTooLarge, detail), topic: entry.topic.bytes)
    }
    if entry.announces != .nothing, let problem = client.writeProblem {
      throw client.recorded(problem, topic: entry.topic.bytes)
    }
    change(entry, by: 1, client)
  }

  public func leave(_ entry: RosterEntry, _ client: Client) { change(entry, by: -1, client) }

  private func change(_ entry: RosterEntry, by difference: Int, _ client: Client) {
    reporters[edge.shard(of: entry.topic.bytes)].change(ReportedEntry(entry: entry), by: difference)
    guard entry.announces != .nothing else { return }
    // A change can write a command and a message.
    client.access.charge(messages: 0, bytes: 2 * (RecordLayout.headerSize + entry.byteCount), at: edge.now)
  }

  /// Calls `then`, possibly at once, when lists on all nodes contain the entries that this event loop has in the topic.
  public func confirm(_ topic: Topic, _ client: Client, then: @escaping (Problem?) -> Void) {
    confirm(Filter(topic), until: edge.now + Self.patience, client, then)
  }

  /// Nil if the topics are in several shards.
  private func shard(of filter: Filter) -> ShardID? {
    let shards = edge.shardMap.shards(of: filter)
    return shards.count == 1 ? shards[0] : nil
  }

  private func confirm(_ filter: Filter, until end: Instant, _ client: Client, _ then: @escaping (Problem?) -> Void) {
    guard let shard = shard(of: filter) else { return then(Self.divided) }
    let isWaiting = reporters.awaitConfirmation(from: shard) { [self] error in
      guard !client.isClosed else { return }
      guard let error else { return then(nil) }
      if edge.now < end { confirm(filter, until: end, client, then) } else { then(Problem(error)) }
    }
    if !isWaiting { then(nil) }
  }

  // MARK: Questions

  /// The list with which a subscriber begins, after it has entered as `member`. A new leader answers this before it has
  /// heard from all edges, because the subscriber is told of the changes that follow.
  public func start(
    in topic: Topic, as member: Bytes?, _ client: Client, then: @escaping (Result<Roster, Problem>) -> Void
  ) {
    askForList(Filter(topic), .start(topic, member: member ?? Bytes()), client, then)
  }

  /// The list contains what this event loop has entered before.
  public func list(_ filter: Filter, _ client: Client, then: @escaping (Result<Roster, Problem>) -> Void) {
    askForList(filter, .list(filter), client, then)
  }

  private func askForList(
    _ filter: Filter, _ operation: RosterOperation, _ client: Client,
    _ then: @escaping (Result<Roster, Problem>) -> Void
  ) {
    confirm(filter, until: edge.now + Self.patience, client) { [self] problem in
      if let problem { return then(.failure(problem)) }
      guard let shard = shard(of: filter) else { return then(.failure(Self.divided)) }
      ask(shard, operation, client) { [self] result in
        if case .failure(let problem) = result, problem.cause == .split {
          return askForList(filter, operation, client, then)
        }
        then(
          result.flatMap {
            if case .roster(let roster) = $0 { .success(roster) } else { .failure(Problem(.unknownOutcome)) }
          })
      }
    }
  }

  public func summarize(_ topics: [Topic], _ client: Client, then: @escaping (Result<[RosterSummary], Problem>) -> Void)
  {
    let shards = { (map: ShardMap) in Set(topics.map { map.shard(of: $0.bytes) }).sorted() }
    let search = Search(in: shards, asking: { _ in .summarize(topics) }, convert: { $0 })
    begin(search, client, then)
  }

  /// Finds the topics with subscribers. Clients choose how many there are, so this takes steps, and `convert` runs in them.
  public func search<Item>(
    prefix: Bytes, _ client: Client, convert: @escaping (RosterSummary) -> Item?,
    then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    let search = Search(in: \.all, asking: { .search(prefix: prefix, from: $0) }, convert: convert)
    begin(search, client, then)
  }

  private func begin<Item>(
    _ search: Search<Item>, _ client: Client, _ then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    search.shards = search.select(edge.shardMap)
    advance(search, from: nil, client, then)
  }

  /// Asks one shard after the other, so that only one answer is on its way.
  private func advance<Item>(
    _ search: Search<Item>, from place: RosterPlace?, _ client: Client,
    _ then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    guard search.byteCount <= RosterLimits.answerBytes else { return then(.failure(Self.tooLarge)) }
    guard let shard = search.shards.last else { return then(.success(search.items)) }
    ask(shard, search.operation(place), client) { [self, shardCount = edge.shardMap.count] result in
      // A split moves rows to another shard, and changes the order of the others.
      guard edge.shardMap.count == shardCount else { return begin(search, client, then) }
      switch result {
      case .success(.summaries(let summaries, let next)):
        search.add(summaries)
        if next == nil { search.shards.removeLast() }
        advance(search, from: next, client, then)
      case .success: then(.failure(Problem(.unknownOutcome)))
      case .failure(let problem): then(.failure(problem))
      }
    }
  }

  private func ask(
    _ shard: ShardID, _ operation: RosterOperation, _ client: Client,
    then: @escaping (Result<RosterAnswer, Problem>) -> Void
  ) {
    client.ask(shard, .feature(FeatureRequest(operation, .forClient))) { (result: Result<RosterAnswer, ShardError>) in
      then(result.mapError { $0 == .rosterTooLarge ? Self.tooLarge : Problem($0) })
    }
  }

  private static var divided: Problem { Problem(.conflict, "These topics are in several shards.") }

  private static var tooLarge: Problem {
    Problem(.contentTooLarge, "The list would have more than \(RosterLimits.answerBytes) bytes.")
  }
}

/// Collects the summaries of several answers, each topic once.
private final class Search<Item> {
  let select: (ShardMap) -> [ShardID]
  /// Those that have more to say.
  var shards: [ShardID] = []
  let operation: (RosterPlace?) -> RosterOperation
  private(set) var items: [Item] = []
  private(set) var byteCount = 0
  private let convert: (RosterSummary) -> Item?
  private var found: Set<Topic> = []

  init(
    in select: @escaping (ShardMap) -> [ShardID], asking operation: @escaping (RosterPlace?) -> RosterOperation,
    convert: @escaping (RosterSummary) -> Item?
  ) {
    self.select = select
    self.operation = operation
    self.convert = convert
  }

  func add(_ summaries: [RosterSummary]) {
    for summary in summaries where !found.contains(summary.topic) {
      guard let item = convert(summary) else { continue }
      found.insert(summary.topic)
      items.append(item)
      byteCount += summary.byteCount
    }
  }
}
