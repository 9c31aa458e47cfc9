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

  /// Reads a list in a node's JSON.
  static func list(_ json: Any?) -> [Member] {
    (json as? [[String: Any]] ?? []).compactMap { entry in
      let data = entry["data"].flatMap {
        try? JSONSerialization.data(withJSONObject: $0, options: [.fragmentsAllowed, .sortedKeys])
      }
      return (entry["id"] as? String).map { Member(id: $0, data: data) }
    }
  }
}

/// The members of one topic. A loop over it gets the whole list at first, and again after each change.
///
/// It stays connected whether or not a loop reads it, and a slow loop gets only the newest list. Read it from one task
/// at a time. ``leave()``, cancelling that task and releasing the presence each end it. Other clients see a member
/// leave 10 s later. All presences of a client share one connection.
public final class Presence: AsyncSequence, Sendable {
  /// Reads the lists of members in a `for try await` loop.
  public struct AsyncIterator: AsyncIteratorProtocol {
    /// A loop keeps its presence alive.
    let presence: Presence
    var lists: AsyncThrowingStream<[Member], any Error>.AsyncIterator

    /// Returns the members after the next change, or nil if the presence has ended.
    public mutating func next() async throws -> [Member]? { try await lists.next() }
  }

  private let lists: AsyncThrowingStream<[Member], any Error>
  private let seat: PresenceHub.Seat

  /// Returns when the node has listed the members.
  init(_ topic: String, as identity: PresenceHub.Identity?, hub: PresenceHub) async throws {
    let (lists, changes) = AsyncThrowingStream.makeStream(of: [Member].self, bufferingPolicy: .bufferingNewest(1))
    self.lists = lists
    seat = PresenceHub.Seat(topic: Topic(topic), identity: identity, changes: changes)
    changes.onTermination = { [seat] _ in Task { await hub.remove(seat) } }
    await hub.add(seat)
    try await seat.isListed.value
  }

  deinit { leave() }

  /// The members that are present now, ordered by name. Of a very large room, the node lists only the first 1,000.
  public var members: [Member] { seat.members.withLock { $0 } }

  /// Returns an iterator over the lists of members.
  public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(presence: self, lists: lists.makeAsyncIterator()) }

  /// Leaves the topic, and ends the loop that reads the members.
  public func leave() { seat.changes.finish() }
}

extension TidingsClient {
  /// Watches who is present in a topic, without entering it. Returns when the members are known.
  public func watch(_ topic: String) async throws -> Presence { try await Presence(topic, as: nil, hub: presenceHub) }

  /// Enters a topic as a member, and watches who else is present. Returns when the members are known.
  ///
  /// - Parameters:
  ///   - topic: The room. The user needs the permission to subscribe to it.
  ///   - name: The member's name. With access control, leave it out: the name is then that of the user.
  ///   - data: What other members see of this one, such as a status.
  public func enter(_ topic: String, as name: String? = nil, data: (any Encodable)? = nil) async throws -> Presence {
    let encoder = JSONEncoder()
    // Equal data must give equal bytes, so that the rooms can share a stream.
    encoder.outputFormatting = .sortedKeys
    let identity = PresenceHub.Identity(name: name, data: try data.map { try encoder.encode($0) })
    return try await Presence(topic, as: identity, hub: presenceHub)
  }
}
