import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Where a subscription starts.
public enum Start: Sendable {
  /// With the messages that are published after `subscribe` has returned.
  case latest
  /// With the oldest stored message.
  case earliest
  /// With the first message at or after this time.
  case since(Date)
  /// With this number of recent messages of each topic.
  case last(Int)
  /// With the current value (retained message) of each topic.
  case retained
  /// After the item that has this cursor.
  case cursor(String)

  /// The value of the parameter `since`, if that is how a request names this start.
  var since: String? {
    switch self {
    case .latest: "latest"
    case .earliest: "earliest"
    case .since(let time): Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(time)
    case .last, .retained, .cursor: nil
    }
  }
}

/// Yields each message once and in order, through disconnects. It ends when all its topics are closed.
///
/// Read it from one task at a time. If that task is cancelled, the loop throws `CancellationError` and the connection
/// closes; a later loop continues with the next item. Releasing the subscription closes the connection too.
public actor TidingsSubscription: AsyncSequence {
  /// Reads a subscription in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol, Sendable {
    let subscription: TidingsSubscription

    /// Returns the next item, or nil if all topics are closed.
    public func next() async throws -> Item? { try await subscription.next() }
  }

  /// The parameters of `/v1/events`.
  private struct Query: Encodable {
    var topics: [String]
    var added: [String]?
    var format: String? = "json"
    var cursor: String?
    var since: String?
    var last: Int?
    var retained: Bool?
    var consumer: String?
    var ack: String?
    var limit: Int?
    var newest: Bool?

    /// The cursor replaces the consumer too, whose stream would begin at the last acknowledgement again.
    func resuming(at cursor: String) -> Query { Query(topics: topics, cursor: cursor, newest: newest) }
  }

  /// Subscribe with this cursor to continue after the last item that this subscription has returned. It is nil until
  /// the current values have been read, and until a consumer has received something.
  public var cursor: String? { query.cursor }
  /// The filters that the subscription has now.
  public var filters: [String] { query.topics }

  private let transport: Transport
  private let consumer: String?
  private let onRefused: (@Sendable (String, TidingsError) -> Void)?
  private var query: Query
  /// The filters that the cursor was made for. As bytes, because different topics can be equal as strings.
  private var covered: [Data]
  private var exchange: Exchange?
  /// Opens the next stream. Both the reading task and `setFilters` can wait for it.
  private var connecting: Task<Void, any Error>?
  /// The cursor at which the present stream has begun.
  private var streamStart: String?
  /// Why the node has refused the latest change of filters.
  private var refusedChange: TidingsError?
  /// The events that have arrived before the subscription has started, newest first.
  private var initialEvents: [ServerSentEvent] = []
  /// The time to wait after the stream has ended. The node chooses it, so that its clients do not reconnect together.
  private var reconnectDelay = Duration.zero
  private var hasCaughtUp = false
  private var hasEnded = false
  private var isReading = false
  /// Malformed events since the last item.
  private var failures = 0

  init(
    _ filters: [String], start: Start, added: [String], consumer: String?, newest: Bool,
    onRefused: (@Sendable (String, TidingsError) -> Void)?, transport: Transport
  ) async throws {
    self.transport = transport
    self.consumer = consumer
    self.onRefused = onRefused
    query = Query(topics: filters, consumer: consumer, ack: consumer == nil ? nil : "explicit", newest: newest)
    covered = filters.map { Data($0.utf8) }.filter { filter in !added.contains { $0.utf8.elementsEqual(filter) } }
    switch start {
    case .latest: break
    case .earliest, .since: query.since = start.since
    case .last(let count): query.last = count
    case .retained: query.retained = true
    case .cursor(let cursor): query.cursor = cursor.isEmpty ? nil : cursor
    }
    if consumer != nil {
      // The stream of a consumer does not say when the consumer exists. The answer to a poll does.
      try await poll(query, renews: true, retriesForever: false)
      query = Query(topics: filters, consumer: consumer, ack: "explicit")
    }
    try await connect(retriesForever: false)
  }

  /// Returns an iterator that continues after the last item that the subscription has returned.
  public nonisolated func makeAsyncIterator() -> AsyncIterator { AsyncIterator(subscription: self) }

  /// Returns the next item, or nil if all topics are closed.
  public func next() async throws -> Item? {
    guard !isReading else {
      throw TidingsError(
        .invalidRequest, "Another task is reading this subscription. Create one subscription per task.")
    }
    isReading = true
    defer { isReading = false }
    while let event = try await nextEvent() {
      do {
        guard let item = try handle(event) else { continue }
        failures = 0
        try applyInitialCursors()
        return item
      } catch {
        try await resume(before: event)
      }
    }
    return nil
  }

  /// Replaces the filters, also while another task reads the subscription. Returns when the change is in effect.
  ///
  /// The filters that stay miss and repeat no stored message. A new filter starts near the subscription's cursor. If the
  /// node refuses the change, the call throws, and the subscription continues with its earlier filters. If calls
  /// overlap, only the last one counts, and all of them get its result.
  ///
  /// - Returns: A cursor for ``TidingsClient/history(_:before:upTo:limit:)``, which then returns the messages of a new
  ///   topic that the subscription does not deliver.
  @discardableResult
  public func setFilters(_ filters: [String]) async throws -> String {
    guard consumer == nil, !filters.isEmpty else {
      throw TidingsError(
        .invalidRequest, "A subscription needs at least one filter, and those of a consumer cannot change.")
    }
    connecting?.cancel()
    connecting = nil
    closeStream()
    // The next stream repeats what follows the cursor. Retained messages come before it, so they stay.
    if cursor != nil { initialEvents = [] }
    query.topics = filters
    refusedChange = nil
    hasEnded = false
    try await awaitStream()
    if let refusedChange { throw refusedChange }
    guard let streamStart else {
      throw TidingsError(.topicClosed, "The subscription has never started, because all its topics are closed.")
    }
    return streamStart
  }

  /// Acknowledges this item and all earlier ones, so that the consumer does not deliver them again.
  public func acknowledge(_ item: Item) async throws {
    struct Consumer: Codable { let cursor: String }
    guard let consumer else {
      throw TidingsError(.invalidRequest, "Only a consumer can acknowledge. Subscribe with a consumer's name.")
    }
    guard let cursor = item.cursor else { return }
    let request = Transport.Request(
      path: "v1/consumers/\(consumer)/ack", body: try JSONEncoder().encode(Consumer(cursor: cursor)),
      topics: query.topics)
    _ = try await transport.send(request) { try $0.decode(Consumer.self) }
  }

  /// Ends the stream at a malformed event, because the cursor of the next one would pass it.
  private func resume(before malformed: ServerSentEvent) async throws {
    closeStream()
    initialEvents = []
    failures += 1
    let description =
      "The stream has a malformed event of the type '\(malformed.type ?? "message")'. Check the proxies in front of the node."
    try await transport.backOff(after: TidingsError(.unavailable, description), failures: failures)
  }

  private func closeStream() {
    exchange?.cancel()
    exchange = nil
    reconnectDelay = .zero
  }

  private func nextEvent() async throws -> ServerSentEvent? {
    while true {
      if Task.isCancelled {
        closeStream()
        throw CancellationError()
      }
      if let event = initialEvents.popLast() { return event }
      if hasEnded { return nil }
      guard let exchange else {
        try await awaitStream()
        continue
      }
      let part: Result<Exchange.Part?, any Error>
      do { part = .success(try await exchange.next()) } catch { part = .failure(error) }
      // The filters have changed meanwhile, and the new stream repeats the event.
      guard exchange === self.exchange else { continue }
      switch part {
      case .success(.event(let event)): return event
      case .failure(is Exchange.OverflowError), .failure(is PathWatch.ChangedError): closeStream()
      // A broken stream is resumed like one that has ended. If the reason remains, the next request reports it.
      default: self.exchange = nil
      }
    }
  }

  /// Returns when there is a stream, or all topics are closed. If one waiting task is cancelled, another starts again.
  private func awaitStream() async throws {
    while exchange == nil, !hasEnded {
      let task = connecting ?? Task { try await reconnect() }
      connecting = task
      let result = await withTaskCancellationHandler(operation: { await task.result }, onCancel: { task.cancel() })
      if connecting == task { connecting = nil }
      if Task.isCancelled {
        reconnectDelay = .zero
        throw CancellationError()
      }
      if !task.isCancelled { try result.get() }
    }
  }

  private func reconnect() async throws {
    try await transport.pathWatch.pause(for: reconnectDelay)
    do {
      try await connect(retriesForever: true)
    } catch let error as TidingsError
      where [.forbidden, .invalidRequest, .limit].contains(error.kind) && !addedFilters.isEmpty
    {
      try Task.checkCancellation()
      guard !covered.isEmpty else { throw error }
      refusedChange = error
      query.topics = covered.map { String(decoding: $0, as: UTF8.self) }
      try await connect(retriesForever: true)
    }
  }

  private var addedFilters: [String] {
    let covered = Set(covered)
    return query.topics.filter { !covered.contains(Data($0.utf8)) }
  }

  /// Makes a short request, to learn whether the node accepts the query.
  private func poll(_ query: Query, renews: Bool, retriesForever: Bool) async throws {
    var query = query
    query.format = nil
    query.limit = 1
    let request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(query), topics: query.topics, retriesForever: retriesForever,
      renews: renews)
    try await transport.send(request) { reply in
      guard case .response(let response, _) = reply.first, response.mimeType == "application/json" else {
        throw TidingsError.notANode(reply.node)
      }
    }
  }

  private func connect(retriesForever: Bool) async throws {
    while true {
      do {
        return try await openStream(retriesForever: retriesForever)
      } catch let error as TidingsError where error.kind == .forbidden {
        guard try await dropRefused(after: error, retriesForever: retriesForever) else { throw error }
      }
    }
  }

  /// Removes the filters that are refused, except for the last one, and returns whether there were any.
  private func dropRefused(after error: TidingsError, retriesForever: Bool) async throws -> Bool {
    guard let onRefused, query.topics.count > 1 else { return false }
    let refusals =
      error.topics.isEmpty
      ? try await tryEachFilter(retriesForever: retriesForever)
      : error.topics.map { ($0, error.refusal(of: $0)) }
    try Task.checkCancellation()
    let count = query.topics.count
    for (filter, refusal) in refusals where query.topics.count > 1 {
      // Different topics can be equal as strings.
      guard let index = query.topics.firstIndex(where: { $0.utf8.elementsEqual(filter.utf8) }) else { continue }
      onRefused(query.topics.remove(at: index), refusal)
    }
    return query.topics.count < count
  }

  /// Returns the filters that are refused. A node does not list them if very many grants are bad.
  private func tryEachFilter(retriesForever: Bool) async throws -> [(String, TidingsError)] {
    var refusals: [(String, TidingsError)] = []
    for filter in query.topics {
      do {
        try await poll(Query(topics: [filter]), renews: false, retriesForever: retriesForever)
      } catch let error as TidingsError where error.kind == .forbidden {
        refusals.append((filter, error))
      }
    }
    return refusals
  }

  private func openStream(retriesForever: Bool) async throws {
    var query = query
    if let held = initialEvents.lazy.compactMap(\.id).first { query = query.resuming(at: held) }
    if query.cursor != nil, !addedFilters.isEmpty { query.added = addedFilters }
    // The subscription has started, or has its added filters, when the node sends a cursor. If the stream breaks before
    // that, the node sends all current values again, so none is returned until then. A consumer's stream can stay silent.
    let awaitsCursor = query.added != nil || (query.cursor == nil && query.consumer == nil)
    var request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(query), topics: query.topics, isStream: true,
      retriesForever: retriesForever)
    request.hasCaughtUp = hasCaughtUp
    request.addsFilters = query.added != nil
    hasCaughtUp = false
    let stream = try await transport.openStream(request) { !awaitsCursor || $0.id != nil }
    try Task.checkCancellation()
    exchange = stream?.exchange
    hasEnded = stream == nil
    streamStart = awaitsCursor ? stream?.firstEvents.last?.id ?? query.cursor : query.cursor
    guard let stream else { return }
    covered = query.topics.map { Data($0.utf8) }
    reconnectDelay = Transport.delayAfterBreak
    initialEvents.insert(contentsOf: stream.firstEvents.reversed(), at: 0)
    try applyInitialCursors()
  }

  /// Events that have no item are applied at once, so that `cursor` is known when `subscribe` returns.
  private func applyInitialCursors() throws {
    while let event = initialEvents.last, event.data == nil { _ = try handle(initialEvents.removeLast()) }
  }

  private func handle(_ event: ServerSentEvent) throws -> Item? {
    if let retry = event.retry { reconnectDelay = retry }
    let item = try item(of: event)
    if let id = event.id { query = query.resuming(at: id) }
    return item
  }

  private func item(of event: ServerSentEvent) throws -> Item? {
    guard let data = event.data else { return nil }
    switch event.type {
    case "tidings.gap":
      var gap = try JSONDecoder().decode(Gap.self, from: data)
      gap.cursor = event.id ?? cursor
      return .gap(gap)
    case _ where event.asksToReconnect:
      hasCaughtUp = true
      closeStream()
      return nil
    case "tidings.closed":
      // The node ends the stream after its last topic, and the next request says so. With a wildcard, there is no last
      // topic.
      if !query.topics.contains(where: { $0.contains("+") || $0.contains("#") }) { reconnectDelay = .zero }
      return nil
    case "tidings.auth-expires":
      // The node ends the stream when the token expires. The next request has a new one.
      reconnectDelay = .zero
      return nil
    default:
      return try event.isNotice ? nil : .message(Message(event: data, cursor: event.id ?? cursor))
    }
  }
}
