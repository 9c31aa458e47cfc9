internal import Core
internal import EdgeKit
internal import Reading
internal import Security
internal import ShardAPI

/// Asks the shards early for what a client's next subscriptions will need, so that they share their round trips.
///
/// It changes no answer and no order. So it can stop at its limits: in a crowd, subscriptions begin one after the
/// other, and do not fill the queues of the router.
final class HeadStarts: EdgeService {
  unowned let edge: EdgeReactor
  /// The filters that the feeds hold for subscriptions that wait, since this second and since the previous one.
  private var newer: [Filter] = []
  private var older: [Filter] = []
  /// How many filters and reads were sent early in this second.
  var used = 0
  private var pages: [SlotKey: EarlyPages] = [:]
  private var pageBytes = 0

  init(_ edge: EdgeReactor) { self.edge = edge }

  var remaining: Int { settings.reading.headStartsPerSecond - used }

  /// For a subscription that waits until the earlier ones of its client have caught up.
  func expect(_ query: ReadQuery, from connection: Connection) {
    var held = 0
    // A new shape of wildcards makes matching slower in each shard, so it must pass the client's budget first.
    for filter in query.filters where remaining > 0 && FilterLoad([filter]).shapes.isEmpty {
      let shards = fanout.shardMap.shards(of: filter)
      used += max(shards.count, filter.weight / Filter.leastWeight)
      guard remaining >= 0, connection.allows(.subscribe, filter.bytes) else { continue }
      newer.append(filter)
      held += 1
      for shard in shards { fanout.feedClients.changeFilters(of: shard) { $0.hold(filter) } }
    }
    guard held == query.filters.count else { return }
    let parts = edge.makeCursor(for: query).shardCursors
    send(parts.compactMap { LogReader.Read(startOf: $0, fanout.feedClients, settings.reading) }, for: connection)
  }

  // MARK: Pages

  func send(_ reads: [LogReader.Read], for connection: Connection) {
    for read in reads where read.filters.count <= remaining {
      guard pages[connection.key, default: EarlyPages()].wants(read, settings.reading) else { continue }
      used += read.filters.count
      let number = edge.requestNumbers.next()
      pages[connection.key, default: EarlyPages()].expect(read, number: number, at: now)
      let ticket = edge.ticket(number, of: connection)
      // After the restart of an edge, thousands of clients want the same first pages.
      guard let page = edge.reading.ask(for: read, ticket, mayShare: true, connection) else { continue }
      receive(ReadReply(shard: read.shard, ticket: ticket, result: .success(page)))
    }
  }

  /// Returns false if the reply is for another read.
  @discardableResult func receive(_ reply: ReadReply) -> Bool {
    guard !pages.isEmpty, let connection = edge.connection(of: reply.ticket) else { return false }
    var kept: ReadReply.Page?
    if case .success(let page) = reply.result, pageBytes + page.byteCount <= settings.reading.sharedPageBytes {
      kept = page
    }
    return changePages(of: connection.key) { $0.receive(kept, forRead: reply.ticket.number) } ?? false
  }

  func answer(_ read: LogReader.Read, for connection: Connection) -> ReadReply.Page? {
    changePages(of: connection.key) { $0.answer(read, at: now) } ?? nil
  }

  func removePages(of connection: Connection) { changePages(of: connection.key) { $0 = EarlyPages() } }

  /// Also those on their way: they can have messages that were deleted, or have moved to another shard.
  func removePages() {
    pages = [:]
    pageBytes = 0
  }

  /// Returns nil if the client has none.
  @discardableResult private func changePages<Result>(of key: SlotKey, _ change: (inout EarlyPages) -> Result)
    -> Result?
  {
    guard !pages.isEmpty, var own = pages.removeValue(forKey: key) else { return nil }
    pageBytes -= own.byteCount
    let result = change(&own)
    pageBytes += own.byteCount
    if !own.isEmpty { pages[key] = own }
    return result
  }

  func beginSecond() {
    used = 0
    for key in Array(pages.keys) { changePages(of: key) { $0.removeExpired(at: now) } }
    for filter in exchange(&older, with: exchange(&newer, with: [])) {
      for shard in fanout.shardMap.shards(of: filter) {
        fanout.feedClients.changeFilters(of: shard) { $0.release(filter) }
      }
    }
  }
}
