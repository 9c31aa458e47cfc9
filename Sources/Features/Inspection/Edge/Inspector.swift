internal import Clocks
internal import Consumers
public import Core
public import EdgeKit
public import FeatureKit
internal import Reading
internal import ShardAPI
internal import ConsumerGroups

/// Adds an `Inspector` to each event loop.
public struct InspectionPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) { registry.add(Inspector(registry)) }
}

/// One page of a list, from all shards that have answered.
public struct InspectedPage<Item> {
  public internal(set) var items: [Item] = []
  /// Where the next page begins; nil for the last one.
  public internal(set) var next: Bytes?
  public internal(set) var missing: [ShardID] = []
}

/// The edge's side of inspection: it asks the shards for their topics, consumers, groups and lags, and merges the
/// answers. Work is paced in small steps. Callers must check permissions.
public final class Inspector {
  private unowned let edge: EdgeContext
  private var pending: [Ticket: (Result<InspectionAnswer, ShardError>) -> Void] = [:]
  private var lastRequest: UInt32 = 0
  /// The work that waits for the timer. Each listing and each round of measurements has at most one step here.
  private var steps = Queue<() -> Void>()
  private var timer: TimerKey!
  private var isTimerSet = false

  init(_ registry: Registry) {
    edge = registry.edge
    timer = registry.addTimer { [unowned self] in runStep() }
    registry.receive[.feature(.inspection)] = { [unowned self] in receive($0) }
  }

  // MARK: Topics

  /// Lists one page of topics. `then` also gets the totals of all matching topics, and is not called if the client has
  /// disconnected.
  public func listTopics(
    _ query: TopicQuery, for client: SlotKey, then: @escaping (InspectedPage<TopicRow>, TopicSummary) -> Void
  ) {
    var listing = TopicListing(
      query: query, client: client, began: edge.now, shardCount: edge.shardMap.count, then: then)
    askAll({ $0.shards(of: query.filters) }, { _ in .countSteps(query) }) { [self] answers in
      for (shard, answer) in answers {
        guard case .steps(let count)? = answer else {
          listing.missing.append(shard)
          continue
        }
        if count > 0 { listing.remaining.append((shard, 0..<count)) }
      }
      continueListing(listing)
    }
  }

  private struct TopicListing {
    var query: TopicQuery
    let client: SlotKey
    let began: Instant
    let shardCount: Int
    let then: (InspectedPage<TopicRow>, TopicSummary) -> Void
    var remaining: [(shard: ShardID, steps: Range<Int>)] = []
    var page = TopicPage()
    var missing: [ShardID] = []
  }

  private func continueListing(_ listing: TopicListing) {
    guard edge.client(listing.client) != nil else { return }
    // A split moves topics to other shards and steps, so they would be missed or counted twice.
    guard edge.shardMap.count == listing.shardCount else {
      var query = listing.query
      query.bound = nil
      return listTopics(query, for: listing.client, then: listing.then)
    }
    guard let (shard, steps) = listing.remaining.last else {
      let rows = Array(listing.page.rows.prefix(listing.query.limit))
      let hasNext = listing.query.order == .name && listing.page.rows.count > rows.count
      // Appending a zero byte gives the smallest name that sorts after the last row.
      let next = hasNext ? rows.last.map { Bytes($0.name.array + [0]) } : nil
      return listing.then(InspectedPage(items: rows, next: next, missing: listing.missing.sorted()), listing.page.total)
    }
    afterPause { [self] in
      ask(shard, .topics(listing.query, step: steps.lowerBound, of: steps.upperBound)) { [self] answer in
        var listing = listing
        listing.remaining.removeLast()
        if case .success(.topics(let page)) = answer {
          listing.page.merge(page, listing.query)
          listing.query.bound = listing.page.bound(of: listing.query)
          if steps.count > 1 { listing.remaining.append((shard, steps.dropFirst())) }
        } else {
          listing.missing.append(shard)
          if edge.now - listing.began > InspectionLimits.timeout {
            listing.missing += exchange(&listing.remaining, with: []).map(\.shard)
          }
        }
        continueListing(listing)
      }
    }
  }

  // MARK: Consumers and groups

  public func listConsumers(_ query: LagQuery, then: @escaping (InspectedPage<MeasuredConsumer>) -> Void) {
    askAll(\.all, { _ in .consumers(query) }) { [self] answers in
      var merged = OwnedPage()
      var page = InspectedPage<MeasuredConsumer>()
      for (shard, answer) in answers {
        if case .consumers(let part)? = answer {
          merged.merge(part, limit: query.limit)
        } else {
          page.missing.append(shard)
        }
      }
      for item in merged.items {
        do throws(CodingError) { page.items.append(try MeasuredConsumer(decoding: item.detail)) } catch {
          // The merged page does not say which shard has sent the item.
          page.missing = answers.map(\.0)
        }
      }
      if merged.hasMore, !query.isByLag { page.next = merged.items.last?.id }
      refresh(page, query, then: then)
    }
  }

  public func listGroups(_ query: LagQuery, then: @escaping (InspectedPage<MeasuredGroup>) -> Void) {
    askAll(\.all, { _ in .groups(query) }) { [self] answers in
      var groups = [GroupName: MeasuredGroup]()
      var page = InspectedPage<MeasuredGroup>()
      for (shard, answer) in answers {
        guard case .groups(let parts)? = answer else {
          page.missing.append(shard)
          continue
        }
        for part in parts { if groups[part.name]?.add(part) == nil { groups[part.name] = part } }
      }
      let all = query.sorted(groups.values).filter { query.after.precedes($0.key(in: query)) }
      page.items = Array(all.prefix(query.limit))
      for index in page.items.indices
      where edge.shardMap.shards(of: page.items[index].name.filter).contains(where: page.missing.contains) {
        page.items[index].lag = nil
      }
      if all.count > query.limit, !query.isByLag { page.next = page.items.last?.key(in: query) }
      refresh(page, query, then: then)
    }
  }

  /// Measures the items' lags again, for at most `refreshTime`. A short list is thus up to date, and a long one is
  /// still fast.
  private func refresh<Item: Lagging>(
    _ listed: InspectedPage<Item>, _ query: LagQuery, then: @escaping (InspectedPage<Item>) -> Void
  ) {
    var page = listed
    let end = edge.now + InspectionLimits.refreshTime
    func measure(from index: Int) {
      guard index < page.items.count, page.missing.isEmpty, edge.now < end else {
        if query.isByLag { page.items = query.sorted(page.items) }
        return then(page)
      }
      afterPause { [self] in
        page.items[index].measure(with: self) { lag in
          if let lag { page.items[index].lag = lag }
          measure(from: index + 1)
        }
      }
    }
    measure(from: 0)
  }

  // MARK: Lag

  /// The messages after a cursor that match up to `Consumer.maximumFilters` filters. Nil if a shard has not answered.
  public func lag(of filters: [Filter], after cursor: Cursor, then: @escaping (Lag?) -> Void) {
    addLags(of: filters, then: then) { [self] shard in
      .lag(filters, after: min(edge.shardMap.offset(of: shard, in: cursor), .largestAssigned))
    }
  }

  fileprivate func measure(_ consumer: Consumer, then: @escaping (Lag?) -> Void) {
    lag(of: consumer.filters, after: consumer.cursor) { [self] lag in
      let shard = edge.shardMap.shard(storing: Bytes(consumer.name))
      // If the report is lost, the next round repeats it.
      if let lag { ask(shard, .report(consumer: consumer.name, lag)) { _ in } }
      then(lag)
    }
  }

  fileprivate func measure(_ group: GroupName, then: @escaping (Lag?) -> Void) {
    addLags(of: [group.filter], then: then) { _ in .lagOfGroup(group) }
  }

  private func addLags(
    of filters: [Filter], then: @escaping (Lag?) -> Void, asking request: @escaping (ShardID) -> InspectionRequest
  ) {
    askAll({ $0.shards(of: filters) }, request) { [self] answers in
      var sum = Lag(measured: edge.wallTime)
      for (_, answer) in answers {
        guard case .lag(let lag)? = answer else { return then(nil) }
        sum = sum.adding(lag)
      }
      then(sum)
    }
  }

  /// Takes the next measurement of the shard's round. If a request fails, the round stops, and the leader begins
  /// another.
  private func continueRound(of shard: ShardID) {
    afterPause { [self] in
      ask(shard, .next) { [self] answer in
        switch answer {
        case .success(.consumer(let consumer)): measure(consumer) { [self] _ in continueRound(of: shard) }
        case .success(.group(let name)): ask(shard, .lagOfGroup(name)) { [self] _ in continueRound(of: shard) }
        default: break
        }
      }
    }
  }

  // MARK: Requests

  private func ask(
    _ shard: ShardID, _ request: InspectionRequest, then: @escaping (Result<InspectionAnswer, ShardError>) -> Void
  ) {
    lastRequest &+= 1
    let ticket = Ticket(.feature(.inspection), lastRequest)
    pending[ticket] = then
    edge.ask(shard, ticket, .feature(FeatureRequest(request, .forClient)), paidBy: .node)
  }

  /// An answer is nil if the shard has refused the request, or has not answered in time.
  private func askAll(
    _ shards: @escaping (ShardMap) -> [ShardID], _ request: @escaping (ShardID) -> InspectionRequest,
    then: @escaping ([(ShardID, InspectionAnswer?)]) -> Void
  ) {
    edge.gather(from: shards) { [self] shard, reply in
      ask(shard, request(shard), then: reply)
    } then: { results in
      then(results.map { ($0.shard, try? $0.result.get()) })
    }
  }

  private func receive(_ reply: ShardReply) -> Bool {
    if let answer = FeatureAnswer<InspectionAnswer>(reply) {
      pending.removeValue(forKey: answer.ticket)?(answer.result)
      return true
    }
    guard case .roundIsDue? = reply.pushed(as: InspectionAnswer.self)?.value, case .feature(let push) = reply else {
      return false
    }
    continueRound(of: push.shard)
    return true
  }

  private func afterPause(_ step: @escaping () -> Void) {
    steps.append(step)
    setTimer()
  }

  private func runStep() {
    isTimerSet = false
    if !steps.isEmpty { steps.removeFirst()() }
    setTimer()
  }

  private func setTimer() {
    guard !isTimerSet, !steps.isEmpty else { return }
    isTimerSet = true
    edge.schedule(timer, after: InspectionLimits.pause)
  }
}

/// An item of a list with lags.
private protocol Lagging {
  var lag: Lag? { get set }
  func key(in query: LagQuery) -> Bytes
  func measure(with inspector: Inspector, then: @escaping (Lag?) -> Void)
}

extension MeasuredConsumer: Lagging {
  fileprivate func key(in query: LagQuery) -> Bytes { query.key(Bytes(consumer.name), Bytes(), lag) }
  fileprivate func measure(with inspector: Inspector, then: @escaping (Lag?) -> Void) {
    inspector.measure(consumer, then: then)
  }
}

extension MeasuredGroup: Lagging {
  fileprivate func key(in query: LagQuery) -> Bytes { query.key(name.name, name.filter.bytes, lag) }
  fileprivate func measure(with inspector: Inspector, then: @escaping (Lag?) -> Void) {
    inspector.measure(name, then: then)
  }
}

extension LagQuery {
  fileprivate func sorted<Item: Lagging>(_ items: some Sequence<Item>) -> [Item] {
    items.map { (key: $0.key(in: self), item: $0) }.sorted { $0.key.precedes($1.key) }.map(\.item)
  }
}
