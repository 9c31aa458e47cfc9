internal import Core
internal import EdgeKit
internal import ShardAPI

/// Collects all rows of a kind for clients: shard after shard, and page after page, so that no turn has much to do.
///
/// A listing is cheap to ask for, and can take much memory here and much time at the leaders. So each user has one in
/// progress, and the others wait.
final class Listings {
  private struct Collector {
    let client: Client
    let owner: Owner
    let listing: Listing
    /// Throws if the result has become too large.
    let add: ([HoldingSummary]) throws(Problem) -> Void
    let finish: (Result<Void, Problem>) -> Void
    var shard = 0
    /// It is valid only with that number of shards, because after a split the same leader has its rows in another order.
    var next: (page: Listing, shardCount: Int)?
  }

  private unowned let edge: EdgeContext
  /// Both are for lookups only. A listing in progress has the number of its request.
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
    // Clients that have gone must not make the line grow. At powers of two, that costs little for each listing.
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
      // The others would each wait for the same error.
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
