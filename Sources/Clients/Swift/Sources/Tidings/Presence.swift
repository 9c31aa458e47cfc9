import Foundation

/// Somebody who is present in a topic. All connections with the same name count as one member.
public struct Member: Sendable, Identifiable, Hashable {
  /// The member's name. With access control, that is the verified name of the user.
  public let id: String
  /// What the member has said about itself, as JSON. The node does not verify it.
  public let data: Data?

  /// Decodes ``data``. Returns nil if the member has none.
  public func decode<Value: Decodable>(_ type: Value.Type = Value.self, using decoder: JSONDecoder = JSONDecoder())
    throws -> Value?
  {
    try data.map { try decoder.decode(type, from: $0) }
  }
}

/// The members of one topic. A loop over it gets the whole list at first, and again after each change.
///
/// It stays connected whether or not a loop reads it, and a slow loop gets only the newest list. Read it from one task
/// at a time. ``leave()``, cancelling that task and releasing the presence each end it. Other clients see a member
/// leave 10 s later.
public actor Presence: AsyncSequence {
  /// The parameters of `/v1/events`. A stream needs a filter, but nobody reads the messages of this one.
  struct Query: Encodable {
    let topics, presence: [String]
    var enter: [String]?
    var member: String?
    let newest = true
  }

  /// The members that are present now, ordered by name. Of a very large room, the node lists only the first 1,000.
  public var members: [Member] { known.values.sorted { $0.id < $1.id } }

  private var known: [String: Member] = [:]
  private let lists: AsyncThrowingStream<[Member], any Error>
  private let changes: AsyncThrowingStream<[Member], any Error>.Continuation

  /// Returns when the node has listed the members.
  init(_ body: Data, topic: String, transport: Transport) async throws {
    (lists, changes) = AsyncThrowingStream.makeStream(bufferingPolicy: .bufferingNewest(1))
    let request = Transport.Request(path: "v1/events", body: body, topics: [topic], isStream: true)
    let first = try await transport.openStream(request) { $0.type == Self.notice }
    if let list = first?.firstEvents.last { try apply(list) }
    let watcher = Task { [weak self, changes] in
      do {
        try await Self.watch(first, request, transport) { try await self?.apply($0) }
        changes.finish()
      } catch {
        changes.finish(throwing: error)
      }
    }
    changes.onTermination = { _ in watcher.cancel() }
  }

  deinit { changes.finish() }

  /// Returns an iterator over the lists of members.
  public nonisolated func makeAsyncIterator() -> AsyncIterator {
    AsyncIterator(presence: self, lists: lists.makeAsyncIterator())
  }

  /// Reads the lists of members in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol {
    /// A loop keeps its presence alive.
    let presence: Presence
    var lists: AsyncThrowingStream<[Member], any Error>.AsyncIterator

    /// Returns the members after the next change, or nil if the presence has ended.
    public mutating func next() async throws -> [Member]? { try await lists.next() }
  }

  /// Closes the connection, and ends the loop that reads the members.
  public nonisolated func leave() { changes.finish() }

  private static let notice = "tidings.presence"

  /// Passes the notices of one stream after the other to `apply`, until the topic is closed.
  private static func watch(
    _ first: EventStream?, _ request: Transport.Request, _ transport: Transport,
    apply: (ServerSentEvent) async throws -> Void
  ) async throws {
    var request = request
    request.retriesForever = true
    var stream = first.map { EventStream(exchange: $0.exchange, firstEvents: $0.firstEvents.dropLast()) }
    while let delay = try await stream?.read({ if $0.type == notice { try await apply($0) } }) {
      stream = nil
      try await transport.pathWatch.pause(for: delay)
      stream = try await transport.openStream(request)
    }
  }

  private func apply(_ event: ServerSentEvent) throws {
    guard let notice = try? JSONSerialization.jsonObject(with: event.data ?? Data()) as? [String: Any] else {
      throw TidingsError(.unavailable, "The list of members is malformed. Check the proxies in front of the node.")
    }
    if let detail = notice["detail"] as? String {
      throw TidingsError(notice["code"] as? String == "forbidden" ? .forbidden : .invalidRequest, detail)
    }
    func entries(_ name: String) -> [(id: String, data: Any?)] {
      (notice[name] as? [[String: Any]] ?? []).compactMap { entry in
        (entry["id"] as? String).map { ($0, entry["data"]) }
      }
    }
    if notice["members"] != nil, notice["partial"] as? Bool != true { known = [:] }
    for (id, _) in entries("left") { known[id] = nil }
    for (id, data) in entries("members") + entries("joined") {
      let json = try data.map {
        try JSONSerialization.data(withJSONObject: $0, options: [.fragmentsAllowed, .sortedKeys])
      }
      known[id] = Member(id: id, data: json)
    }
    changes.yield(members)
  }
}

extension TidingsClient {
  /// Watches who is present in a topic, without entering it. Returns when the members are known.
  public func watch(_ topic: String) async throws -> Presence {
    let body = try JSONEncoder().encode(Presence.Query(topics: [topic], presence: [topic]))
    return try await Presence(body, topic: topic, transport: transport)
  }

  /// Enters a topic as a member, and watches who else is present. Returns when the members are known.
  ///
  /// - Parameters:
  ///   - topic: The room. The user needs the permission to subscribe to it.
  ///   - name: The member's name. With access control, leave it out: the name is then that of the user.
  ///   - data: What other members see of this one, such as a status.
  public func enter(_ topic: String, as name: String? = nil, data: (any Encodable)? = nil) async throws -> Presence {
    var body = try JSONEncoder().encode(
      Presence.Query(topics: [topic], presence: [topic], enter: [topic], member: name))
    if let data { body = body.addingField("memberData", json: try JSONEncoder().encode(data)) }
    return try await Presence(body, topic: topic, transport: transport)
  }
}
