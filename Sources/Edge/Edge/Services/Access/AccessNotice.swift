internal import Core
internal import JSON

/// What a connected client is told about its access. Each protocol sends the name and the members in its own way.
enum AccessNotice {
  /// `stream` identifies a connection on which the client cannot send a new token.
  case expires(at: WallTime, stream: UInt64? = nil)
  /// The client no longer receives these topics or filters. Everything else continues.
  case revoked([Bytes])

  var name: StaticString {
    switch self {
    case .expires: "auth-expires"
    case .revoked: "revoked"
    }
  }

  /// The members of a JSON object.
  var members: Bytes {
    var buffer = ByteBuffer()
    switch self {
    case .expires(let time, let stream):
      buffer.append("\"at\":\"")
      buffer.append(timestamp: time)
      buffer.append("\"")
      if let stream { buffer.append(text: ",\"stream\":\"\(stream)\"") }
    case .revoked(let topics):
      buffer.append("\"topics\":[")
      for (index, topic) in Set(topics).sorted(by: { $0.precedes($1) }).enumerated() {
        if index > 0 { buffer.append(",") }
        buffer.append(jsonBytes: topic)
      }
      buffer.append("]")
    }
    return buffer.freeze()
  }
}
