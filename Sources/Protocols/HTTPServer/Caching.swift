public import Core
internal import EdgeKit
internal import HTTP

/// Which caches may keep a response, and for how long. Unless a route says otherwise, none may. Only
/// `Request.caching(of:isComplete:)` lets a shared cache keep messages, so a route cannot forget to check who may read
/// them.
public enum Caching {
  case never
  /// The client may keep it, but must ask before each use.
  case validated
  /// Like `validated`, but for shared caches too. Only for files that are embedded in the program.
  case embeddedFile
  case messages(Messages)

  public struct Messages {
    fileprivate let isPublic, isComplete: Bool
  }

  public func append(into buffer: inout ByteBuffer) {
    HTTPFieldEncoder.field("Cache-Control", directives, into: &buffer)
    guard case .messages(let messages) = self, messages.isPublic else { return }
    // Also without `Origin` in this request, or a page would get a copy that lacks the headers of CORS. This line names
    // everything, because nginx before 1.23 reads only the last one.
    HTTPFieldEncoder.field("Vary", "Accept, Accept-Encoding, Last-Event-ID, Origin", into: &buffer)
  }

  /// The lifetimes bound how long a cache serves a message that was removed, or that has become private. The short one
  /// is enough for the requests that have waited for one response. With a longer one, a client that has fallen behind
  /// would go through many small old responses instead of catching up with one.
  private var directives: StaticString {
    switch self {
    case .never: return "no-store"
    case .validated: return "private, no-cache"
    case .embeddedFile: return "no-cache"
    case .messages(let messages):
      if messages.isComplete { return messages.isPublic ? "public, max-age=60" : "private, max-age=60" }
      return messages.isPublic ? "public, max-age=0, s-maxage=2" : "private, no-cache"
    }
  }
}

extension Request {
  /// For a response with the messages of these filters, which is the same for all who may read them. `isComplete` is
  /// whether new messages cannot change it.
  ///
  /// Call this when you respond: a topic can become private while a long-poll waits.
  public func caching(of filters: [Filter], isComplete: Bool = false) -> Caching {
    // A node without access control has no use for credentials, so a login in front of it has asked for them.
    let isBehindLogin =
      !edge.isAccessEnforced && (head.fields.contains(.authorization) || head.fields.contains(.cookie))
    let isPublic = !isBehindLogin && edge.allowsAnyone(toRead: filters)
    return .messages(Caching.Messages(isPublic: isPublic, isComplete: isComplete))
  }
}
