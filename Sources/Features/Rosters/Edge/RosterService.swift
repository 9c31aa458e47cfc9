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
    confirm(edge.shard(of: topic.bytes), until: edge.now + Self.patience, client, then)
  }

  private func confirm(_ shard: ShardID, until end: Instant, _ client: Client, _ then: @escaping (Problem?) -> Void) {
    let isWaiting = reporters.awaitConfirmation(from: shard) { [self] error in
      guard !client.isClosed else { return }
      guard let error else { return then(nil) }
      if edge.now < end { confirm(shard, until: end, client, then) } else { then(Problem(error)) }
    }
    if !isWaiting { then(nil) }
  }

  // MARK: Questions

  /// The list with which a subscriber begins, after it has entered as `member`. A new leader answers this before it has
  /// heard from all edges, because the subscriber is told of the changes that follow.
  public func start(in topic: Topic, as member: Bytes?, _ client: Client, then: @escaping (Result<Roster, Problem>) -> Void) {
    askForList(edge.shard(of: topic.bytes), .start(topic, member: member ?? Bytes()), client, then)
  }

  /// The list contains what this event loop has entered before.
  public func list(_ filter: Filter, _ client: Client, then: @escaping (Result<Roster, Problem>) -> Void) {
    let shards = Array(edge.settings.shardMap.shards(of: filter))
    guard shards.count == 1 else { return then(.failure(Problem(.conflict, "These topics are in several shards."))) }
    askForList(shards[0], .list(filter), client, then)
  }

  private func askForList(
    _ shard: ShardID, _ operation: RosterOperation, _ client: Client, _ then: @escaping (Result<Roster, Problem>) -> Void
  ) {
    confirm(shard, until: edge.now + Self.patience, client) { [self] problem in
      if let problem { return then(.failure(problem)) }
      ask(shard, operation, client) { result in
        then(
          result.flatMap {
            if case .roster(let roster) = $0 { .success(roster) } else { .failure(Problem(.unknownOutcome)) }
          })
      }
    }
  }

  public func summarize(_ topics: [Topic], _ client: Client, then: @escaping (Result<[RosterSummary], Problem>) -> Void) {
    let shards = Set(topics.map { edge.shard(of: $0.bytes) }).sorted()
    let search = Search(in: shards, asking: { _ in .summarize(topics) }, convert: { $0 })
    advance(search, from: nil, client, then)
  }

  /// Finds the topics with subscribers. Clients choose how many there are, so this takes steps, and `convert` runs in them.
  public func search<Item>(
    prefix: Bytes, _ client: Client, convert: @escaping (RosterSummary) -> Item?,
    then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    let shards = (0..<edge.settings.shardCount).map { ShardID($0) }
    let search = Search(in: shards, asking: { .search(prefix: prefix, from: $0) }, convert: convert)
    advance(search, from: nil, client, then)
  }

  /// Asks one shard after the other, so that only one answer is on its way.
  private func advance<Item>(
    _ search: Search<Item>, from place: RosterPlace?, _ client: Client, _ then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    guard search.byteCount <= RosterLimits.answerBytes else { return then(.failure(Self.tooLarge)) }
    guard let shard = search.shards.last else { return then(.success(search.items)) }
    ask(shard, search.operation(place), client) { [self] result in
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

  private static var tooLarge: Problem {
    Problem(.contentTooLarge, "The list would have more than \(RosterLimits.answerBytes) bytes.")
  }
}

/// Collects the summaries of several answers, each topic once.
private final class Search<Item> {
  /// Those that have more to say.
  var shards: [ShardID]
  let operation: (RosterPlace?) -> RosterOperation
  private(set) var items: [Item] = []
  private(set) var byteCount = 0
  private let convert: (RosterSummary) -> Item?
  private var found: Set<Topic> = []

  init(
    in shards: [ShardID], asking operation: @escaping (RosterPlace?) -> RosterOperation,
    convert: @escaping (RosterSummary) -> Item?
  ) {
    self.shards = shards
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
