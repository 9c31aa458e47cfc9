import Foundation

/// A client of one cluster. Tasks can share it, and it needs no cleanup. Cancelling a task ends its request.
public struct TidingsClient: Sendable {
  /// Returns the user's grants by topic, and leaves out the topics that the user may not open.
  public typealias Grants = @Sendable (_ topics: [String]) async throws -> [String: String]

  let transport: Transport

  /// Creates a client for the node at this address.
  ///
  /// The other parameters are those of ``init(_:retryFor:token:grants:onRetry:)-([String],_,_,_,_)``.
  public init(
    _ address: String, retryFor: Duration = .seconds(60), token: (@Sendable () async throws -> String?)? = nil,
    grants: Grants? = nil, onRetry: @escaping @Sendable (TidingsError, Duration) -> Void = { _, _ in }
  ) throws {
    try self.init([address], retryFor: retryFor, token: token, grants: grants, onRetry: onRetry)
  }

  /// Creates a client. It uses the first address until that fails, and then the next.
  ///
  /// - Parameters:
  ///   - addresses: The addresses of nodes of one cluster, such as `http://127.0.0.1:8080`.
  ///   - retryFor: How long a request is retried. A subscription that has started is retried without a limit.
  ///   - token: Returns the token to sign in with. It is called again before the token expires, and once after a
  ///     refusal.
  ///   - grants: Is called when the client first uses topics that the token does not allow, and again like `token`.
  ///     Topics that are used together share one call.
  ///   - onRetry: Is told each failure that will be retried, also of these two functions, and the delay.
  public init(
    _ addresses: [String], retryFor: Duration = .seconds(60), token: (@Sendable () async throws -> String?)? = nil,
    grants: Grants? = nil, onRetry: @escaping @Sendable (TidingsError, Duration) -> Void = { _, _ in }
  ) throws {
    let nodes = addresses.compactMap { URL(string: $0) }.filter {
      ["http", "https"].contains($0.scheme) && $0.host?.isEmpty == false && $0.user == nil && $0.query == nil
        && $0.fragment == nil && ($0.port ?? 0) <= UInt16.max
    }
    guard !nodes.isEmpty, nodes.count == addresses.count else {
      // The message does not repeat the address, which may contain a password.
      throw TidingsError(
        .address,
        "An address is missing or not valid. Write it like http://127.0.0.1:8080, and pass credentials in token.")
    }
    guard (.zero...Transport.longestRetry).contains(retryFor) else {
      throw TidingsError(
        .invalidRequest,
        "retryFor must be at most \(Transport.longestRetry). A later retry could store a message twice.")
    }
    transport = Transport(
      nodes: nodes, tokens: token.map { TokenCache($0) }, grants: grants.map { GrantCache($0) }, retryFor: retryFor,
      onRetry: onRetry)
  }

  /// Starts a subscription, and returns when it has started.
  ///
  /// - Parameter filter: A topic, or a filter in which `+` matches one level and `#` all remaining ones.
  /// - Parameter start: Where the subscription starts.
  /// - Parameter consumer: A name under which the cluster stores the progress. A consumer that exists ignores `start`,
  ///   and begins after the last ``TidingsSubscription/acknowledge(_:)``.
  /// - Parameter newest: Whether a subscription that is behind gets only the newest message of each topic.
  public func subscribe(_ filter: String, from start: Start = .latest, consumer: String? = nil, newest: Bool = false)
    async throws -> TidingsSubscription
  {
    try await subscribe([filter], from: start, consumer: consumer, newest: newest)
  }

  /// Starts one subscription for several filters.
  ///
  /// If the user may not read one of them, or no longer, the subscription throws ``TidingsError/Kind/forbidden``. With
  /// `onRefused` it continues with the others, and tells this function. The refusal of its last filter is still thrown.
  ///
  /// If you resume from a stored cursor with more filters than before, name the new ones in `added` too. Otherwise they
  /// may replay all their stored messages.
  public func subscribe(
    _ filters: [String], from start: Start = .latest, added: [String] = [], consumer: String? = nil,
    newest: Bool = false,
    onRefused: (@Sendable (_ filter: String, TidingsError) -> Void)? = nil
  ) async throws -> TidingsSubscription {
    guard consumer == nil || onRefused == nil else {
      throw TidingsError(
        .invalidRequest, "A consumer cannot skip a topic that is refused. Pass either consumer or onRefused.")
    }
    return try await TidingsSubscription(
      filters, start: start, added: added, consumer: consumer, newest: newest, onRefused: onRefused,
      transport: transport)
  }

  /// Returns the messages of one filter after the state that `load` has fetched, like
  /// ``follow(_:loadTimeout:load:)-([String],_,_)``.
  public func follow(
    _ filter: String, loadTimeout: Duration = .seconds(30), load: @escaping @Sendable () async throws -> String
  ) -> Changes {
    follow([filter], loadTimeout: loadTimeout, load: load)
  }

  /// Returns the messages after the state that `load` has fetched, and calls it again after a gap.
  ///
  /// - Parameters:
  ///   - filters: The topics or filters whose messages change the state.
  ///   - loadTimeout: After this time, `load` is cancelled. Then, and after a `URLError`, the client's `onRetry` is
  ///     told, and `load` is called again.
  ///   - load: Fetches the state, and returns the cursor after it: that of `tidings.cursor()` in PostgreSQL, or else
  ///     that of a subscription which it has begun before it loads. With the latter, messages can repeat what the state
  ///     already has.
  public func follow(
    _ filters: [String], loadTimeout: Duration = .seconds(30), load: @escaping @Sendable () async throws -> String
  ) -> Changes {
    Changes(client: self, filters: filters, timeout: loadTimeout, load: load)
  }

  /// Reports that the network has changed, or that the app is in the foreground again.
  ///
  /// A connection can be dead without any sign of it. Within 1.5 s, the client replaces all its connections and repeats
  /// the requests that still wait. Subscriptions continue at their cursors.
  public func checkConnection() {
    Sessions.delegate.avoidPresentConnections()
    transport.pathWatch.reportChange()
  }

  /// Returns the newest `limit` messages of a topic, or those before the message at the position `before`, oldest
  /// first.
  ///
  /// To scroll back, pass the ``Message/position`` of the oldest message that you have. A result with fewer than
  /// `limit` messages has reached the beginning of what is stored.
  ///
  /// With the cursor at which a subscription has started or changed its filters as `upTo`, the result ends exactly where
  /// that subscription begins.
  ///
  /// - Throws: ``TidingsError/Kind/positionGone`` if the message at `before` and all older ones are gone.
  public func history(_ topic: String, before: String? = nil, upTo: String? = nil, limit: Int = 50) async throws
    -> [Message]
  {
    var messages: [Message] = []
    var before = before
    // A response can end before the limit: it has a maximum size, and the end of a topic counts as a message.
    while messages.count < limit {
      let query = HistoryPage.query(topic: topic, before: before, upTo: upTo, limit: limit - messages.count)
      do {
        let request = Transport.Request(path: "v1/history", body: nil, topics: [topic], query: query)
        let page = try await transport.send(request) { try HistoryPage($0) }
        messages += page.messages
        before = page.before
      } catch let error as TidingsError where error.kind == .positionGone && !messages.isEmpty {
        // Retention has passed between two responses.
        break
      }
      if before == nil { break }
    }
    return messages.reversed()
  }

  /// Publishes a value as JSON, and returns when it is on disk.
  ///
  /// All attempts use one idempotency key, so the message is stored once.
  ///
  /// - Throws: A ``TidingsError``, whose ``TidingsError/outcome`` says whether the message may be stored anyway.
  @discardableResult
  public func publish(
    _ topic: String, json value: some Encodable, encoder: JSONEncoder = JSONEncoder(),
    options: PublishOptions = PublishOptions()
  )
    async throws -> PublishReceipt
  {
    try await publish(
      topic, field: "data", value: encoder.encode(value), contentType: "application/json", options: options)
  }

  /// Publishes text, with the guarantees of ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func publish(_ topic: String, text: String, options: PublishOptions = PublishOptions()) async throws
    -> PublishReceipt
  {
    try await publish(
      topic, field: "data", value: TidingsClient.encode(text), contentType: "text/plain; charset=utf-8",
      options: options)
  }

  /// Publishes bytes, with the guarantees of ``publish(_:json:encoder:options:)``.
  @discardableResult
  public func publish(
    _ topic: String, data: Data, contentType: String = "application/octet-stream",
    options: PublishOptions = PublishOptions()
  )
    async throws -> PublishReceipt
  {
    try await publish(
      topic, field: "data_base64", value: TidingsClient.encode(data), contentType: contentType, options: options)
  }

  /// Sends the message as an event in JSON, because URLSession would change a topic in a path and an event type in a
  /// header.
  private func publish(_ topic: String, field: String, value: Data, contentType: String, options: PublishOptions)
    async throws -> PublishReceipt
  {
    struct Event: Encodable {
      let topic, datacontenttype, key: String
      let type, ttl, ifMatch: String?
      let retain, close, stored: Bool
      let properties: [String: [String]]?
      let responseTopic: String?
      let correlationBytes: Data?

      enum CodingKeys: String, CodingKey {
        case topic, datacontenttype, key, type, ttl, ifMatch, retain, close, stored, properties, responseTopic
        case correlationBytes = "correlationData_base64"
      }
    }
    struct Answer: Decodable {
      struct Result: Decodable {
        let position, cursor: String?
        let duplicate, stored: Bool?
        let error: Problem?
      }
      let results: [Result]
    }

    let key = options.key ?? UUID().uuidString
    let event = Event(
      topic: topic, datacontenttype: contentType, key: key, type: options.type,
      ttl: options.timeToLive.map { String(format: "%.0fms", ($0 / .milliseconds(1)).rounded(.up)) },
      ifMatch: options.ifMatch, retain: options.retain, close: options.close, stored: options.isStored,
      properties: options.properties.isEmpty ? nil : options.properties, responseTopic: options.responseTopic,
      correlationBytes: options.correlationData)
    let body = try TidingsClient.encode(event).addingField(field, json: value)
    do {
      return try await transport.send(Transport.Request(path: "v1/publish", body: body, topics: [topic])) { reply in
        let result = try reply.decode(Answer.self).results.first
        if let problem = result?.error {
          throw TidingsError(status: problem.status, problem: problem, node: reply.node, conflict: .topicClosed)
        }
        if result?.stored == false { return PublishReceipt(position: "", cursor: "", isDuplicate: false) }
        guard let position = result?.position, let cursor = result?.cursor else {
          throw TidingsError.notANode(reply.node, outcome: .unknown)
        }
        return PublishReceipt(position: position, cursor: cursor, isDuplicate: result?.duplicate ?? false)
      }
    } catch var error as TidingsError {
      error.key = key
      throw error
    }
  }

  private static func encode(_ value: some Encodable) throws -> Data {
    let encoder = JSONEncoder()
    encoder.outputFormatting = .withoutEscapingSlashes
    return try encoder.encode(value)
  }
}

/// The attributes of a message, and the conditions under which it is published.
public struct PublishOptions: Sendable {
  /// The event type.
  public var type: String?
  /// The idempotency key; random by default. Set it if your program may repeat the call.
  public var key: String?
  /// The time after which the message is no longer delivered. Without it, only retention limits its life.
  public var timeToLive: Duration?
  /// Makes the message the current value (retained message) of its topic.
  public var retain: Bool
  /// The position that the topic's newest message must have, or "0" for none.
  public var ifMatch: String?
  /// Makes the message the last one of its topic. With empty text and no type, it only closes the topic.
  public var close: Bool
  /// If false, the message only reaches those who are subscribed now.
  public var isStored: Bool
  /// Subscribers on every transport get these, such as `["traceparent": [context]]`.
  public var properties: [String: [String]]
  /// Where the receiver should publish its answer.
  public var responseTopic: String?
  /// What the receiver should send with its answer.
  public var correlationData: Data?

  /// Creates options. The defaults publish an ordinary, stored message.
  public init(
    type: String? = nil, key: String? = nil, timeToLive: Duration? = nil, retain: Bool = false, ifMatch: String? = nil,
    close: Bool = false, isStored: Bool = true, properties: [String: [String]] = [:], responseTopic: String? = nil,
    correlationData: Data? = nil
  ) {
    self.type = type
    self.key = key
    self.timeToLive = timeToLive
    self.retain = retain
    self.ifMatch = ifMatch
    self.close = close
    self.isStored = isStored
    self.properties = properties
    self.responseTopic = responseTopic
    self.correlationData = correlationData
  }
}

/// A message is on disk. If it is unstored, it has only been sent, and its position and cursor are empty.
public struct PublishReceipt: Sendable {
  /// Identifies the message within its cluster, for example for ``PublishOptions/ifMatch``.
  public let position: String
  /// Subscribe with this cursor to continue after this message.
  public let cursor: String
  /// Whether an earlier request with the same key has stored it. That can be an earlier attempt of the same call.
  public let isDuplicate: Bool
}
