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
    // `Vary` names `Origin` even if this request has none. Otherwise a web page could get a cached copy without CORS
    // headers. All names are in one header line, because nginx before 1.23 reads only the last `Vary`.
    HTTPFieldEncoder.field("Vary", "Accept, Accept-Encoding, Last-Event-ID, Origin", into: &buffer)
  }

  /// A cache can serve a message that was deleted or has become private for up to 60 s if the response is complete, and
  /// for up to 2 s otherwise. Those 2 s are enough to share one response among the long-polls that waited for it. With
  /// a longer lifetime, a client that is behind would get many small old responses instead of one large one.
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
  /// Decides how to cache a response with the messages of `filters`. The response must be the same for all clients that
  /// may read these filters. `isComplete` means that new messages cannot change the response.
  ///
  /// Call this when you respond: a topic can become private while a long-poll waits.
  public func caching(of filters: [Filter], isComplete: Bool = false) -> Caching {
    // A node without access control never asks for credentials. If the request has some, a proxy in front of the node
    // requires a login, so the response is private.
    let isBehindLogin =
      !edge.isAccessEnforced && (head.fields.contains(.authorization) || head.fields.contains(.cookie))
    let isPublic = !isBehindLogin && edge.allowsAnyone(toRead: filters)
    // After a logout or a change of user, the browser must not take the response from its own cache.
    if !isPublic, http.settings.applicationCookie != nil, head.fields.contains(.cookie) { return .validated }
    return .messages(Caching.Messages(isPublic: isPublic, isComplete: isComplete))
  }
}
