import Foundation

/// Where a subscription or an added filter starts.
public enum Start: Sendable {
  /// With the messages that are published after `subscribe` or `add` has returned.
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

  /// The same start, if a single filter can have it.
  var ofRoom: Room.Start? {
    switch self {
    case .latest: .latest
    case .last(let count): .last(count)
    case .retained: .retained
    case .earliest, .since, .cursor: nil
    }
  }
}

/// Yields each message once and in order, through disconnects.
///
/// Read it from one task at a time. If that task is cancelled, the loop throws `CancellationError`, and a later loop
/// continues with the next item. The subscription holds about 1,000 items or 4 MiB; the rest waits in the cluster.
/// Releasing the subscription closes it.
///
/// A loop ends when all topics are closed, and throws an error that no retry can mend. But a subscription that began
/// empty, or on which you have called ``add(_:from:)`` or ``remove(_:)``, only ends with ``close()``: it reports a
/// filter that it loses, and goes on.
public final class TidingsSubscription: AsyncSequence, Sendable {
  /// Reads a subscription in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol, Sendable {
    let subscription: TidingsSubscription

    /// Returns the next item, or nil if the subscription has ended.
    public func next() async throws -> Item? { try await subscription.next() }
  }

  private let reader: StreamReader

  init(
    _ filters: [String], start: Start, added: [String], consumer: String?, newest: Bool, deletions: Bool,
    onRefused: (@Sendable (String, TidingsError) -> Void)?, transport: Transport
  ) async throws {
    reader = StreamReader(
      .subscription(newest: newest, deletions: deletions, consumer: consumer, onRefused: onRefused),
      transport: transport)
    if let consumer { try await Self.create(consumer, filters, start, transport) }
    try await reader.begin(filters, from: start, added: added)
  }

  deinit { close() }

  /// Subscribe with this cursor to continue after the last item that this subscription has returned. Store it with
  /// ``cursorFilters``. It is nil until the start has been read, and until a consumer has received something.
  public var cursor: String? { get async { await reader.place.cursor } }

  /// The filters that ``cursor`` is made for. They differ from ``filters`` until the start of an added filter is read.
  public var cursorFilters: [String] { get async { await reader.place.filters } }

  /// The filters, including those whose ``add(_:from:)`` has not returned yet.
  public var filters: [String] { get async { await reader.filters } }

  /// Whether the subscription is connected and up to date.
  public var connectionState: ConnectionState { reader.connection.current }

  /// The present ``connectionState``, and then each change.
  public var connectionStates: AsyncStream<ConnectionState> { reader.connection.all }

  /// Returns an iterator that continues after the last item that the subscription has returned.
  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(subscription: self) }

  /// Returns the next item, or nil if the subscription has ended.
  public func next() async throws -> Item? {
    defer { withExtendedLifetime(self) {} }
    while let delivery = try await reader.next() {
      if case .item(let item) = delivery { return item }
    }
    return nil
  }

  /// Adds a filter, for example when the user joins a room. The other filters miss no stored message, whatever happens to
  /// this one.
  ///
  /// The call returns when the filter's start has arrived, whether or not a task reads the subscription. It throws if
  /// the filter is refused, or cannot start within the client's `retryFor`. Cancelling the call removes the filter.
  /// Adding a filter again replays nothing.
  ///
  /// - Parameters:
  ///   - filter: A topic, or a filter with wildcards.
  ///   - start: ``Start/latest``, ``Start/last(_:)`` or ``Start/retained``.
  /// - Returns: The cursor after the start, for the `upTo` of ``TidingsClient/history(_:before:upTo:limit:)``.
  @discardableResult
  public func add(_ filter: String, from start: Start = .latest) async throws -> String {
    defer { withExtendedLifetime(self) {} }
    return try await reader.add(Topic(filter), from: start)
  }

  /// Removes a filter at once, also while offline. The subscription returns no more of its messages, and an
  /// ``add(_:from:)`` that still waits for it throws `CancellationError`. A consumer keeps its filters.
  public func remove(_ filter: String) async { await reader.remove(Topic(filter)) }

  /// Closes the connection, and ends the loop that reads the subscription.
  public func close() { Task { [reader] in await reader.close() } }

  /// Acknowledges this item and all earlier ones, so that the consumer does not deliver them again.
  public func acknowledge(_ item: Item) async throws {
    struct Consumer: Codable { let cursor: String }
    guard let consumer = await reader.consumer else {
      throw TidingsError(.invalidRequest, "Only a consumer can acknowledge. Subscribe with a consumer's name.")
    }
    guard let cursor = item.cursor else { return }
    let request = Transport.Request(
      path: "v1/consumers/\(consumer)/ack", body: try JSONEncoder().encode(Consumer(cursor: cursor)),
      topics: await filters)
    _ = try await reader.transport.send(request) { try $0.decode(Consumer.self) }
  }

  /// The stream of a consumer does not say when the consumer exists. The answer to a poll does.
  private static func create(_ consumer: String, _ filters: [String], _ start: Start, _ transport: Transport)
    async throws
  {
    var query = StreamReader.Query(topics: filters, consumer: consumer, ack: "explicit", limit: 1)
    switch start {
    case .latest: break
    case .earliest, .since: query.since = start.since
    case .last(let count): query.last = count
    case .retained: query.retained = true
    case .cursor(let cursor): query.cursor = cursor.isEmpty ? nil : cursor
    }
    let request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(query), topics: filters, retriesForever: true)
    try await transport.send(request) { reply in
      guard case .response(let response, _) = reply.first, response.mimeType == "application/json" else {
        throw TidingsError.notANode(reply.node)
      }
    }
  }
}
