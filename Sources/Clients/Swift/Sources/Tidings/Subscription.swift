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
}

/// Yields each message once and in order, through disconnects. It ends when all its topics are closed.
///
/// Read it from one task at a time. If that task is cancelled, the loop throws `CancellationError` and the connection
/// closes; a later loop continues with the next item. Releasing the subscription closes the connection too.
public actor Subscription: AsyncSequence {
  /// Reads a subscription in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol, Sendable {
    let subscription: Subscription

    /// Returns the next item, or nil if all topics are closed.
    public func next() async throws -> Item? { try await subscription.next() }
  }

  /// The parameters of `/v1/events`.
  private struct Query: Encodable {
    var topics: [String]
    var format: String? = "json"
    var cursor: String?
    var since: String?
    var last: Int?
    var retained: Bool?
    var consumer: String?
    var ack: String?
    var limit: Int?
    var newest: Bool?
  }

  /// Subscribe with this cursor to continue after the last item that this subscription has returned. It is nil until
  /// the current values have been read, and until a consumer has received something.
  public var cursor: String? { query.cursor }

  private let transport: Transport
  private let consumer: String?
  private let onRefused: (@Sendable (String, TidingsError) -> Void)?
  private var query: Query
  private var exchange: Exchange?
  /// The events that have arrived before the subscription has started, newest first.
  private var initialEvents: [ServerSentEvent] = []
  /// The time to wait after the stream has ended. The node chooses it, so that its clients do not reconnect together.
  private var reconnectDelay = Duration.zero
  private var hasEnded = false
  private var isReading = false
  /// Malformed events since the last item.
  private var failures = 0

  init(
    _ filters: [String], start: Start, consumer: String?, newest: Bool,
    onRefused: (@Sendable (String, TidingsError) -> Void)?, transport: Transport
  ) async throws {
    self.transport = transport
    self.consumer = consumer
    self.onRefused = onRefused
    query = Query(topics: filters, consumer: consumer, ack: consumer == nil ? nil : "explicit", newest: newest)
    switch start {
    case .latest: break
    case .earliest: query.since = "earliest"
    case .since(let time): query.since = Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(time)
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
        return item
      } catch {
        try await resume(before: event)
      }
    }
    return nil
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
    exchange = nil
    initialEvents = []
    reconnectDelay = .zero
    failures += 1
    let description =
      "The stream has a malformed event of the type '\(malformed.type ?? "message")'. Check the proxies in front of the node."
    try await transport.backOff(after: TidingsError(.unavailable, description), failures: failures)
  }

  private func nextEvent() async throws -> ServerSentEvent? {
    while true {
      if Task.isCancelled {
        exchange = nil
        reconnectDelay = .zero
        throw CancellationError()
      }
      if let event = initialEvents.popLast() { return event }
      if hasEnded { return nil }
      guard let exchange else {
        try await transport.pathWatch.pause(for: reconnectDelay)
        try await connect(retriesForever: true)
        continue
      }
      do {
        if case .event(let event) = try await exchange.next() { return event }
      } catch is Exchange.OverflowError, is PathWatch.ChangedError {
        reconnectDelay = .zero
      } catch {
        // A broken stream is resumed like one that has ended. If the reason remains, the next request reports it.
      }
      self.exchange = nil
    }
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
    // Without a cursor or a consumer, the subscription has started when the node sends its first cursor. If the stream
    // breaks before that, the node sends all current values again, so none is returned until then.
    let awaitsCursor = query.cursor == nil && query.consumer == nil
    let request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(query), topics: query.topics, isStream: true,
      retriesForever: retriesForever)
    (exchange, initialEvents) = try await transport.send(request) { reply -> (Exchange?, [ServerSentEvent]) in
      switch reply.first {
      case .response(let response, _):
        guard response.statusCode == 204 else { throw TidingsError.notANode(reply.node) }
        return (nil, [])
      case .event(let first):
        var events = [first]
        while awaitsCursor, events.last?.id == nil {
          guard case .event(let event) = try await reply.exchange.next() else { throw URLError(.networkConnectionLost) }
          events.append(event)
        }
        return (reply.exchange, events.reversed())
      }
    }
    hasEnded = exchange == nil
    // Events that have no item are applied now, so that `cursor` is known when `subscribe` returns.
    while let event = initialEvents.last, event.data == nil { _ = try handle(initialEvents.removeLast()) }
  }

  private func handle(_ event: ServerSentEvent) throws -> Item? {
    if let retry = event.retry { reconnectDelay = retry }
    let item = try item(of: event)
    // The cursor replaces the consumer too, whose stream would begin at the last acknowledgement again.
    if let id = event.id { query = Query(topics: query.topics, cursor: id, newest: query.newest) }
    return item
  }

  private func item(of event: ServerSentEvent) throws -> Item? {
    guard let data = event.data else { return nil }
    switch event.type {
    case "tidings.gap":
      var gap = try JSONDecoder().decode(Gap.self, from: data)
      gap.cursor = event.id ?? cursor
      return .gap(gap)
    case "tidings.revoked":
      // The stream would continue without these topics, and its cursor would pass their messages. A new request is
      // refused or renews the token and the grants.
      exchange = nil
      reconnectDelay = .zero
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
      return .message(try Message(event: data, cursor: event.id ?? cursor))
    }
  }
}
