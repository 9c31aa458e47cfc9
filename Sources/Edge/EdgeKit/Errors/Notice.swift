public import Core
public import JSON

/// A control event for a client, such as "your token expires soon". It has a name and a JSON object, which each
/// protocol frames in its own way.
public struct Notice {
  public let name: StaticString
  /// A JSON object.
  public let object: Bytes

  public init(_ name: StaticString, _ members: (inout JSONBuilder) -> Void) {
    self.name = name
    object = .object(members)
  }

  /// `stream` identifies a connection on which the client cannot send a new token.
  public static func expires(at time: WallTime, stream: UInt64? = nil) -> Notice {
    Notice("auth-expires") { json in
      json.member("at", time)
      if let stream { json.member("stream", String(stream)) }
    }
  }

  /// The client no longer receives these topics or filters. Everything else continues.
  public static func revoked(_ topics: [Bytes]) -> Notice {
    Notice("revoked") { json in
      json.array("topics") { json in
        for topic in Set(topics).sorted(by: { $0.precedes($1) }) { json.member(nil, text: topic) }
      }
    }
  }
}
