public import Access
internal import Core
public import EdgeKit
internal import HTTP
internal import Security

/// A handler for some methods of a path pattern. Plug-ins add their routes to the `HTTPService`.
public final class Route {
  public struct Traits: OptionSet, Sendable {
    public let rawValue: UInt16
    public init(rawValue: UInt16) { self.rawValue = rawValue }

    /// The response is the same for everybody, so credentials are ignored.
    public static var isPublic: Traits { Traits(rawValue: 1) }
    /// People open the route in a browser, which should ask them for a name and a password.
    public static var isForPeople: Traits { Traits(rawValue: 2) }
    /// The route is served even if the node has reached its connection limit.
    public static var isHealthCheck: Traits { Traits(rawValue: 4) }
    /// The route is served whatever the `Host` header contains.
    public static var acceptsAnyHost: Traits { Traits(rawValue: 8) }
    /// The response is endless, so a draining node refuses it.
    public static var isLongLived: Traits { Traits(rawValue: 16) }
    /// A node responds even if it belongs to no cluster yet.
    public static var needsNoCluster: Traits { Traits(rawValue: 32) }
    /// The handler runs without waiting for the connection's earlier responses, and later requests do not wait for it.
    public static var isPipelined: Traits { Traits(rawValue: 64) }
    /// Pages of all origins may use it. Only for a route that reads no credentials which browsers add by themselves.
    public static var acceptsAnyOrigin: Traits { Traits(rawValue: 128) }
    /// The handler presents `Request.grantsInHeader`. For other routes the session does, and a bad one fails the request.
    public static var presentsGrants: Traits { Traits(rawValue: 256) }
  }

  /// Must respond to the request, now or later. A problem that it throws is the response.
  public typealias Handler = (Request) throws(Problem) -> Void
  /// Extracts the credentials of a protocol that has its own, before the body arrives. It is called only on a node with
  /// access control. Nil means an anonymous client. A thrown problem is logged and becomes the response.
  public typealias Authenticator = (RequestHead) throws(Problem) -> Credentials?

  /// The body size that administrators' commands can always have, however low `max-message` is, because they are not
  /// messages. It is several times what all settings together need.
  public static let adminBodyBytes = 64 << 10

  let methods: [HTTPMethod]
  let traits: Traits
  let privilege: Permissions.Privilege?
  /// Nil for publishes, which the session handles itself.
  let handler: Handler?
  var authenticator: Authenticator?
  private let prefix: [UInt8]
  /// Nil if the path is exactly the prefix.
  private let suffix: [UInt8]?

  init(
    _ methods: [HTTPMethod], _ pattern: String, _ traits: Traits, _ privilege: Permissions.Privilege? = nil,
    _ handler: Handler?
  ) {
    self.methods = methods
    self.traits = traits
    self.privilege = privilege
    self.handler = handler
    let parts = pattern.utf8.split(separator: UInt8(ascii: "*"), omittingEmptySubsequences: false).map { Array($0) }
    prefix = parts[0]
    suffix = parts.dropFirst().first
  }

  /// The part of the path that `*` stands for; nil if the path does not match.
  func name(in path: Range<Int>, _ span: RawSpan) -> Range<Int>? {
    guard suffix.map({ path.count >= prefix.count + $0.count + min(1, $0.count) }) ?? (path.count == prefix.count)
    else { return nil }
    let name = path.lowerBound + prefix.count..<path.upperBound - (suffix?.count ?? 0)
    guard span.extracting(path.lowerBound..<name.lowerBound).isEqual(to: prefix) else { return nil }
    return span.extracting(name.upperBound..<path.upperBound).isEqual(to: suffix ?? []) ? name : nil
  }

  var bodyAllowance: Int { privilege == .admin || privilege == .server ? Self.adminBodyBytes : 0 }

  /// Of several patterns that match, the longest counts.
  var patternLength: Int { prefix.count + (suffix?.count ?? 0) }
}

/// Finds the route of a request.
struct Router {
  static var topicsPath: StaticString { "/v1/topics/" }
  private static let methods: [HTTPMethod] = [.get, .head, .post, .put, .delete, .query]

  let publish = Route([.post, .put], "/v1/topics/*", .isPipelined, nil, nil)
  var routes: [Route]

  init() { routes = [publish] }

  /// It allocates nothing for a publish. `head` is `inout` only to avoid a copy.
  @inline(__always) func route(of head: inout HTTPRequestHead, _ span: RawSpan) -> Route {
    switch head.method {
    case .post, .put: if HTTPPath.rest(of: head.path, in: span, after: Self.topicsPath) != nil { return publish }
    default: break
    }
    return search(head, span)
  }

  private func search(_ head: HTTPRequestHead, _ span: RawSpan) -> Route {
    var found = routes.filter { $0.name(in: head.path, span) != nil }
    let longest = found.map(\.patternLength).max()
    found.removeAll { $0.patternLength != longest }
    if let route = found.first(where: { $0.methods.contains(head.method) }) { return route }
    let path = span.text(head.path)
    let isAboutServer = path == "*"
    let allowed =
      Self.methods.filter { method in isAboutServer || found.contains { $0.methods.contains(method) } } + [.options]
    let allow = allowed.compactMap { $0.name?.description }.joined(separator: ", ")
    let isPreflight = head.fields.contains(.accessControlRequestMethod)
    return Route([], "*", [.isPublic, .needsNoCluster, .isPipelined], nil) {
      [method = head.method] request throws(Problem) in
      guard isAboutServer || !found.isEmpty else {
        throw Problem(
          .notFound,
          "The path \(request.session.quoted(path)) does not exist. Publish to /v1/topics/{topic}, and subscribe at /v1/events."
        )
      }
      guard isAboutServer || method == .options else {
        return request.respond(Problem(.methodNotAllowed, "This path supports only \(allow).")) {
          HTTPFieldEncoder.field("Allow", text: allow, into: &$0)
        }
      }
      request.respond(.noContent) { buffer in
        guard isPreflight else { return HTTPFieldEncoder.field("Allow", text: allow, into: &buffer) }
        HTTPFieldEncoder.field("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE, QUERY", into: &buffer)
        let headers =
          request.http.allowedHeaders + PropertyHeaders.allowed(requested: request.field(.accessControlRequestHeaders))
        HTTPFieldEncoder.field("Access-Control-Allow-Headers", text: headers.joined(separator: ", "), into: &buffer)
        HTTPFieldEncoder.field("Access-Control-Max-Age", decimal: 600, into: &buffer)
      }
    }
  }
}
