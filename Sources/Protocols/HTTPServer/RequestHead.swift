public import Core
public import EdgeKit
public import HTTP

/// What a `Route.Authenticator` sees of a request. It is valid during the call.
public struct RequestHead {
  let session: HTTPSession
  public let client: Client

  public var head: HTTPRequestHead { session.head }
  public var headSpan: RawSpan { @_lifetime(borrow self) get { session.headSpan } }

  public func field(_ name: HTTPFieldName) -> String? { session.head.first(name).map { headSpan.text($0) } }

  /// Nil also if the request comes from a page that may not act as the browser's user.
  public func cookie(_ name: String) -> Bytes? { session.isForeignPage ? nil : session.cookieValue(name) }
}

extension Request {
  public var requestHead: RequestHead { RequestHead(session: session, client: client) }
}
