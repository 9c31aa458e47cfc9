internal import Core
internal import EdgeKit
internal import ShardAPI

/// Lists all rows of one kind for a client, such as all channels. It fetches one page of one shard at a time, so that
/// turns stay short.
///
/// A listing is cheap to request, but can take much memory here and much time on the leaders. Each user therefore runs
/// one listing at a time, and the user's other listings wait.
final class Listings {
  private struct Collector {
    let client: Client
    let owner: Owner
    let listing: Listing
    /// Throws if the result has become too large.
    let add: ([HoldingSummary]) throws(Problem) -> Void
    let finish: (Result<Void, Problem>) -> Void
    var shard = 0
    /// The next page. It is valid only while the number of shards is unchanged, because a split reorders the leader's
    /// rows.
    var next: (page: Listing, shardCount: Int)?
  }

  private unowned let edge: EdgeContext
  /// The waiting listings by user, and the running ones by request number. Both are for lookups only.
  private var waiting: [Owner: Queue<Collector>] = [:]
  private var inProgress: [UInt32: Collector] = [:]

  init(_ edge: EdgeContext) { self.edge = edge }

  /// `convert` runs with each page. `limit` gets the number of the items so far, and the bytes of their names.
  func list<Item>(
    _ listing: Listing, _ client: Client, convert: @escaping (HoldingSummary) -> Item?,
    limit: @escaping (_ count: Int, _ bytes: Int) throws(Problem) -> Void,
    then: @escaping (Result<[Item], Problem>) -> Void
  ) {
    var items: [Item] = []
    var bytes = 0
    // Pages can repeat a row.
    var known = ByteKeyTable<Bool>()
    let collector = Collector(client: client, owner: client.owner, listing: listing) { found throws(Problem) in
      for summary in found where known[summary.row] == nil {
        guard let item = convert(summary) else { continue }
        known[summary.row] = true
        items.append(item)
        bytes += summary.row.name.count
      }
      try limit(items.count, bytes)
    } finish: { result in
      if !client.isClosed { then(result.map { items }) }
    }
    guard var line = waiting.removeValue(forKey: collector.owner) else {
      waiting[collector.owner] = Queue()
      return askForPage(collector)
    }
    // Remove disconnected clients, so that they cannot grow the queue. Doing so only at powers of two keeps it cheap.
    if line.count.nonzeroBitCount == 1 { line.keep { !$0.client.isClosed } }
    line.append(collector)
    waiting[collector.owner] = line
  }

  /// A leader on the same event loop answers at once, so without the job one turn would handle many pages.
  private func askForPage(_ collector: Collector) {
    edge.jobs.start { [self] in
      var collector = collector
      let page = collector.next.flatMap { $0.shardCount == edge.shardMap.count ? $0.page : nil } ?? collector.listing
      collector.next = (page, edge.shardMap.count)
      let ticket = edge.makePresenceTicket()
      inProgress[ticket.number] = collector
      edge.ask(ShardID(collector.shard), ticket, .presence(.page(page)), paidBy: collector.client.account)
      return false
    }
  }

  func receive(_ answer: FeatureAnswer<PresenceAnswer>) {
    guard var collector = inProgress.removeValue(forKey: answer.ticket.number) else { return }
    guard answer.result.refusal != .split else { return askForPage(collector) }
    guard case .success(.page(let found, let next)) = answer.result else {
      let problem = Problem(counting: answer.result.refusal ?? .unknownOutcome)
      // Fail the user's waiting listings too. Each would otherwise wait for the same error in turn.
      var line = waiting.removeValue(forKey: collector.owner) ?? Queue()
      collector.finish(.failure(problem))
      while !line.isEmpty { line.removeFirst().finish(.failure(problem)) }
      return
    }
    let result = Result { () throws(Problem) in try collector.add(found) }
    collector.next = next.map { ($0, collector.next?.shardCount ?? 0) }
    if next == nil { collector.shard += 1 }
    // Every shard has all patterns. A split moves rows only to a higher shard, so none is missed.
    let shardCount = collector.listing.kind == .pattern ? 1 : edge.shardMap.count
    if case .success = result, !collector.client.isClosed, collector.shard < shardCount { return askForPage(collector) }
    if var line = waiting.removeValue(forKey: collector.owner), !line.isEmpty {
      askForPage(line.removeFirst())
      waiting[collector.owner] = line
    }
    collector.finish(result)
  }
}

extension Problem {
  /// The usual explanations of these errors speak of storing messages.
  init(counting error: ShardError) {
    self.init(
      .unavailable, "The subscribers cannot be counted now, because a shard has no leader or is too busy. Try again.",
      cause: error)
  }
}
