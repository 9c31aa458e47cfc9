import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// The calls of an application's server.
extension TidingsClient {
  /// Removes one message for all readers, and later from the disks.
  ///
  /// The client needs the permission `manage` for the topic.
  ///
  /// - Returns: False if the topic has no such message. That is also the result if the first attempt removed the
  ///   message, its answer was lost, and the client tried again.
  @discardableResult
  public func removeMessage(_ topic: String, position: String) async throws -> Bool {
    let query = "topic=\(Transport.percentEncoded(topic))&position=\(Transport.percentEncoded(position))"
    let request = Transport.Request(path: "v1/history", body: nil, topics: [], query: query, isDeletion: true)
    do {
      try await transport.send(request) { try $0.requireNoContent() }
      return true
    } catch let error as TidingsError where error.kind == .invalidRequest && error.status == 404 {
      return false
    }
  }

  /// Returns who is present in a topic now, without subscribing.
  public func members(_ topic: String) async throws -> MemberList {
    let query = "topic=\(Transport.percentEncoded(topic))"
    let request = Transport.Request(path: "v1/presence", body: nil, topics: [topic], query: query)
    return try await transport.send(request) { reply in
      guard case .response(_, let body) = reply.first,
        let answer = try? JSONSerialization.jsonObject(with: body) as? [String: Any],
        let count = answer["count"] as? Int
      else { throw TidingsError.notANode(reply.node) }
      return MemberList(count: count, members: Member.list(answer["members"]))
    }
  }

  /// Revokes the grants that a user has for a topic, on all nodes; with `rooms/7/#` also those below.
  ///
  /// The client needs the permission `server`, and `manage` for the topic. Make your application refuse new grants
  /// first. Otherwise the user's clients ask it for one, and are back in the room.
  public func removeFromRoom(user: String, topic: String) async throws {
    struct Revocation: Codable {
      let user, topic: String
    }

    guard !user.isEmpty, !topic.isEmpty else {
      throw TidingsError(.invalidRequest, "Pass the name of the user, and the topic of the room, such as rooms/7.")
    }
    let body = try JSONEncoder().encode(Revocation(user: user, topic: topic))
    _ = try await transport.send(Transport.Request(path: "v1/revocations", body: body, topics: [])) { reply in
      try reply.decode(Revocation.self).user
    }
  }

  /// Closes the connections of a user on all nodes. Its clients may connect again.
  ///
  /// The call needs the permission `server`, and closes only connections that use topics which this client may manage.
  @discardableResult
  public func disconnect(user: String) async throws -> Disconnected {
    struct Answer: Decodable {
      let disconnected: Int
      let missing: [String]?
    }

    guard !user.isEmpty else { throw TidingsError(.invalidRequest, "Pass the name of the user.") }
    let query = "user=\(Transport.percentEncoded(user))"
    let request = Transport.Request(path: "v1/clients", body: nil, topics: [], query: query, isDeletion: true)
    return try await transport.send(request) { reply in
      let answer = try reply.decode(Answer.self)
      return Disconnected(connections: answer.disconnected, missing: answer.missing ?? [])
    }
  }
}

/// The result of ``TidingsClient/members(_:)``.
public struct MemberList: Sendable {
  /// The number of all members.
  public let count: Int
  /// The first 1,000 members.
  public let members: [Member]
}

/// The result of ``TidingsClient/disconnect(user:)``.
public struct Disconnected: Sendable {
  /// The number of connections that were closed.
  public let connections: Int
  /// The nodes that have not answered. The user may still be connected to them.
  public let missing: [String]
}
