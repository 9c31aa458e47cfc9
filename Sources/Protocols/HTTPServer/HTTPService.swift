public import Core
public import EdgeKit
public import HTTP
public import JSON
public import Security
internal import ShardAPI
public import WebSocket

/// HTTP/1.1 and HTTP/2, with the routes that publish to a topic. Other plug-ins add their routes to its `HTTPService`.
public struct HTTPPlugin: Plugin {
  private let settings: HTTPSettings

  public init(_ settings: HTTPSettings) { self.settings = settings }

  public func install(in registry: Registry) {
    let http = registry.add(HTTPService(registry, settings))
    registry.listeners[.http] = Registry.Listener(
      makeSession: { HTTPSession(http) }, refusal: { http.nodeFullResponse() })
    // The output of the streams moves to their connections.
    registry.carriedOutput.append(
      Registry.Batch(
        isDue: { !http.sessionsWithOutput.isEmpty },
        flush: { while let session = http.sessionsWithOutput.popLast() { session.flush() } }))
    http.add([.delete], "/v1/topics/*", .isPipelined) { request throws(Problem) in
      try request.session.clearValue(request)
    }
    http.add([.post], "/v1/session", .needsNoCluster, SessionCookie.start)
    // A page must be able to remove a cookie that is no longer valid.
    http.add([.delete], "/v1/session", [.isPublic, .needsNoCluster], SessionCookie.end)
  }
}

public struct HTTPSettings: Sendable {
  public var origins = OriginPolicy()
  /// The name of the application's session cookie, with which its pages sign in.
  public var applicationCookie: String?
  public var forwardedHeader = ForwardedHeader.xForwardedFor
  /// nil: the node answers to every name.
  public var hosts: HostPolicy?
  /// The maximum time for a request head to arrive.
  public var headTimeout = TimeSpan.seconds(10)
  /// The maximum pause within a request body. The whole body must arrive within `bodyTimeout`.
  public var bodyPauseTimeout = TimeSpan.seconds(15)
  public var bodyTimeout = TimeSpan.seconds(60)
  /// How long a connection without a request stays open.
  public var idleTimeout = TimeSpan.seconds(75)

  public init() {}
}

extension ListenerProtocol {
  /// HTTP/1.1, which clients can change to event streams and WebSockets, and HTTP/2.
  public static let http = ListenerProtocol(
    "HTTP", option: "http", tlsOption: "https", applicationProtocols: ["h2", "http/1.1"], servesHealthChecks: true,
    busyResponse: "HTTP/1.1 503 Service Unavailable\r\nRetry-After: 5\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
  )
}

/// What the HTTP clients of an event loop share.
public final class HTTPService {
  unowned(unsafe) let edge: EdgeContext
  let authority: any NodeAuthority
  let settings: HTTPSettings
  let transport: Transport
  private(set) var router = Router()
  /// The headers that pages of other origins may send.
  public var allowedHeaders = [
    "Authorization", "Content-Type", "Accept", "Cache-Control", "Datastar-Request", "Idempotency-Key", "If-Match",
    "If-None-Match", "Last-Event-ID", "Tidings-Ack",
    "Tidings-Close", "Tidings-Event", "Tidings-Grant", "Tidings-Lease", "Tidings-Split", "Tidings-Stored",
    "Tidings-TTL",
  ]
  /// For all protocols over WebSocket.
  public let inflater = Inflater()
  /// For gzip, at the fastest level, because it runs on the event loop.
  private(set) lazy var responseDeflater = Deflater()
  var sessionsWithOutput: [HTTP2Session] = []
  private var dateCache = DateCache()
  /// The last valid content type. Most publishers always send the same one.
  private var lastContentType = (text: Bytes("application/json"), isJSON: true)
  /// The head of the last response to a publish, with its second and the length of the body.
  private var lastPublishHead = ByteBuffer()
  private var lastPublish = (second: Int64.min, length: 0)
  private var publishBody = ByteBuffer()
  /// Reaching it through the edge would cost a reference count for each publish.
  private let renderer: EventRenderer

  init(_ registry: Registry, _ settings: HTTPSettings) {
    edge = registry.edge
    authority = registry.actAsNode()
    self.settings = settings
    transport = registry.transport("http")
    renderer = registry.edge.renderer
  }

  /// Adds a route. A `*` in the pattern stands for any text, see `Request.name`.
  public func add(
    _ methods: [HTTPMethod], _ pattern: String, _ traits: Route.Traits = [],
    for privilege: Permissions.Privilege? = nil, _ handler: @escaping Route.Handler
  ) {
    router.routes.append(Route(methods, pattern, traits, privilege, handler))
  }

  /// Adds a route that does not take the node's usual credentials.
  public func add(
    _ methods: [HTTPMethod], _ pattern: String, _ traits: Route.Traits = [],
    authenticator: @escaping Route.Authenticator, _ handler: @escaping Route.Handler
  ) {
    let route = Route(methods, pattern, traits, nil, handler)
    route.authenticator = authenticator
    router.routes.append(route)
  }

  func nodeFullResponse(_ options: ResponseOptions = ResponseOptions(connection: .close)) -> Bytes {
    var problem = Problem(
      .unavailable, "This node has reached its connection limit. Try again later, or connect to another node.")
    problem.retryAfterSeconds = 5
    var response = ByteBuffer(capacity: 512)
    append(problem, options, into: &response) { _ in }
    return response.freeze()
  }

  /// Appends a response of the type `application/problem+json` (RFC 9457).
  ///
  /// An `EventSource` gives up for good at any error status, but reconnects when a stream ends. So while the node is
  /// unavailable, an `EventSource` gets an empty stream.
  func append(
    _ problem: Problem, as status: HTTPStatus? = nil, _ options: ResponseOptions, into buffer: inout ByteBuffer,
    fields: (inout ByteBuffer) -> Void
  ) {
    if options.isForEventSource, problem.kind == .unavailable {
      let stream = Bytes("retry: \(edge.reconnectMilliseconds())\n")
      stream.withUnsafeBytes { body in
        appendResponse(.ok, "text/event-stream", body, options, into: &buffer) { $0.appendNoStoreField() }
      }
      return
    }
    let status = status ?? problem.status
    Bytes.object { $0.members(of: problem, status) }.withUnsafeBytes { body in
      appendResponse(status, "application/problem+json", body, options, into: &buffer) { buffer in
        if let seconds = problem.retryAfterSeconds {
          HTTPFieldEncoder.field("Retry-After", decimal: seconds, into: &buffer)
        }
        if let outcome = problem.outcome {
          HTTPFieldEncoder.field("Tidings-Outcome", text: outcome.rawValue, into: &buffer)
        }
        buffer.appendBehindField(if: problem.isBehind)
        buffer.appendNoStoreField()
        fields(&buffer)
      }
    }
  }

  /// Returns whether the type is JSON, or nil if it is not valid.
  func examine(contentType text: RawSpan) -> Bool? {
    if !lastContentType.text.withBytes({ text.isEqual(to: $0) }) {
      let all = 0..<text.byteCount
      guard MediaType.isWellFormed(all, in: text), UTF8Validator.isValid(text) else { return nil }
      lastContentType = (Bytes(copying: text), MediaType.isJSON(all, in: text))
    }
    return lastContentType.isJSON
  }

  /// Appends a response with the headers that all responses have. `fields` adds more headers.
  func appendResponse(
    _ status: HTTPStatus, _ type: StaticString, _ body: UnsafeRawBufferPointer, _ options: ResponseOptions,
    into buffer: inout ByteBuffer, fields: (inout ByteBuffer) -> Void
  ) {
    HTTPResponseEncoder.start(status, date: date(), into: &buffer)
    if !status.hasNoBody { HTTPResponseEncoder.contentType(type, into: &buffer) }
    if status != .noContent, status != .notModified { HTTPResponseEncoder.contentLength(body.count, into: &buffer) }
    HTTPResponseEncoder.connection(options.connection, into: &buffer)
    options.appendCrossOrigin(into: &buffer)
    fields(&buffer)
    HTTPResponseEncoder.end(into: &buffer)
    if !options.isHead, !status.hasNoBody { buffer.append(body) }
  }

  /// Appends the response to a publish. Most have the same head as the previous one, which is then only copied.
  @inline(always) func appendPublishResponse(
    _ topic: UnsafeRawBufferPointer, _ position: Position, _ time: WallTime, isDuplicate: Bool,
    _ options: ResponseOptions, into buffer: inout ByteBuffer
  ) {
    publishBody.removeAll()
    renderer.appendPublished(
      topic.bytes, position.shard, position.offset, time, isDuplicate: isDuplicate, into: &publishBody)
    let body = UnsafeRawBufferPointer(start: publishBody.readPointer, count: publishBody.count)
    guard options.connection == .persistent, options.origin == nil, position.offset > .zero else {
      return appendResponse(position.offset > .zero ? .ok : .accepted, "application/json", body, options, into: &buffer)
      { _ in }
    }
    // The time of a new message is as good as the clock, and costs no call.
    let second = (isDuplicate ? edge.wallTime : time).milliseconds / 1000
    if lastPublish != (second, body.count) {
      lastPublish = (second, body.count)
      lastPublishHead.removeAll()
      appendResponse(
        .ok, "application/json", body, ResponseOptions(connection: .persistent, isHead: true), into: &lastPublishHead
      ) { _ in }
    }
    buffer.append(contentsOf: lastPublishHead)
    buffer.append(body)
  }

  /// The current `Date` header. It is formatted once per second.
  public func date() -> Bytes { dateCache.text(at: edge.wallTime) }
}

extension ResponseOptions {
  public static var exposedHeaders: StaticString {
    "ETag, Retry-After, Tidings-Behind, Tidings-Cursor, Tidings-Event, Tidings-Outcome, Tidings-Position, Tidings-Sender"
  }

  /// For a response with `appendPropertyFields`. All other responses would only be longer with these.
  public static var exposedHeadersOfValue: StaticString {
    """
    ETag, Tidings-Behind, Tidings-Correlation-Data, Tidings-Cursor, Tidings-Event, Tidings-Head, Tidings-Position, \
    Tidings-Properties, Tidings-Properties-Omitted, Tidings-Response-Topic, Tidings-Sender, Tidings-TTL
    """
  }

  public var isCrossOrigin: Bool { origin != nil }

  /// `exposing` names the headers that the pages of other origins may read.
  public func appendCrossOrigin(exposing headers: StaticString = exposedHeaders, into buffer: inout ByteBuffer) {
    guard let origin else { return }
    HTTPFieldEncoder.field("Access-Control-Allow-Origin", bytes: origin.bytes, into: &buffer)
    HTTPFieldEncoder.field("Access-Control-Expose-Headers", headers, into: &buffer)
    if !(origin.count == 1 && origin[0] == UInt8(ascii: "*")) {
      HTTPFieldEncoder.field("Access-Control-Allow-Credentials", "true", into: &buffer)
      HTTPFieldEncoder.field("Vary", "Origin", into: &buffer)
    }
  }
}

extension Problem {
  public init(unknownParameter name: String) { self.init(.badRequest, "Unknown parameter '\(name.prefix(64))'.") }

  public var status: HTTPStatus { HTTPStatus(rawValue: kind.rawValue) ?? .internalError }
}

extension JSONBuilder {
  public mutating func members(of problem: Problem, _ status: HTTPStatus? = nil) {
    let status = status ?? problem.status
    member("type", "about:blank")
    member("title", status.reason.description)
    member("status", Int(status.rawValue))
    member("detail", problem.detail)
    if let outcome = problem.outcome { member("outcome", outcome.rawValue) }
    if let limit = problem.sizeLimit { member("limit", Int(limit)) }
    // The messages of a batch have no headers of their own.
    if problem.limit != nil, let seconds = problem.retryAfterSeconds { member("retryAfter", seconds) }
    member(refused: problem.refusedFilters)
    member(skipped: problem.skippedFilters)
    switch problem.cause {
    case .headMoved(let head), .topicClosed(let head): value("head") { $0.append(decimal: head.value) }
    default: break
    }
  }

  /// Lists the filters for which a subscription is refused, so that its client can continue with the others.
  public mutating func member(refused filters: [Filter]) {
    guard !filters.isEmpty else { return }
    array("topics") { json in
      for filter in filters { json.member(nil, text: filter.bytes) }
    }
  }
}

extension ByteBuffer {
  /// Marks a response from a broker that is cut off from the others. They may have newer messages, or may have deleted
  /// these.
  public mutating func appendBehindField(if isBehind: Bool) {
    if isBehind { HTTPFieldEncoder.field("Tidings-Behind", "true", into: &self) }
  }

  public mutating func appendNoStoreField() { Caching.never.append(into: &self) }
}

/// Caches the `Date` header for one second.
struct DateCache {
  private var second: Int64 = -1
  private var bytes = Bytes()

  mutating func text(at time: WallTime) -> Bytes {
    let now = time.milliseconds / 1000
    if now != second {
      second = now
      var buffer = ByteBuffer(capacity: 32)
      buffer.append(httpDate: WallTime(milliseconds: now * 1000))
      bytes = buffer.freeze()
    }
    return bytes
  }
}
