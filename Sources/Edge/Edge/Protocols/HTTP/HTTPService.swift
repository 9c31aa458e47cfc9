internal import Core
internal import HTTP

/// What the HTTP clients of an event loop share.
final class HTTPService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  let limits: HTTPLimits
  /// One object for each format, shared by all its clients.
  let streamProtocols: [EventStreamProtocol]
  let forkMemory = ForkMemory()
  private var dateCache = DateCache()
  /// The last valid content type. Most publishers always send the same one.
  private var lastContentType = (text: Bytes("application/json"), isJSON: true)
  /// The head of the last response to a publish, with its second and the length of the body.
  private var lastPublishHead = ByteBuffer()
  private var lastPublish = (second: Int64.min, length: 0)
  private var publishBody = ByteBuffer()
  // Reaching these through the edge would cost two reference counts for each publish.
  private let renderer: EventRenderer
  private let sockets: EdgeSockets
  var sharedValues = SharedValues()
  private var pages: [WebPage: SharedBody] = [:]
  /// Subscribers of the cluster status.
  var statusSubscribers: [SlotKey] = []

  init(_ edge: EdgeReactor) {
    self.edge = edge
    streamProtocols = EventFormat.allCases.map { EventStreamProtocol($0, edge.fanout[$0].transport) }
    (renderer, sockets) = (edge.fanout.renderer, edge.host)
    limits = HTTPLimits(body: edge.settings.maximumMessage)
  }

  func install(in registry: inout ProtocolRegistry) {
    registry.responses.append(respondToLongPolls)
    registry.everySecond.append { [self] in sharedValues.removeUnused() }
  }

  func body(of page: WebPage) -> SharedBody {
    let body = pages[page] ?? SharedBody(Bytes(page.bytes))
    pages[page] = body
    return body
  }

  /// Returns whether the type is JSON, or nil if it is not valid.
  func examine(contentType text: RawSpan) -> Bool? {
    if !text.withUnsafeBytes({ new in lastContentType.text.withUnsafeBytes { new.isEqual(to: $0) } }) {
      let all = 0..<text.byteCount
      guard MediaType.isWellFormed(all, in: text), text.withUnsafeBytes(UTF8Validator.isValid) else { return nil }
      lastContentType = (Bytes(copying: text), MediaType.isJSON(all, in: text))
    }
    return lastContentType.isJSON
  }

  /// Appends a response with the headers that all responses have. `fields` adds more headers.
  func appendResponse(
    _ status: HTTPStatus, _ type: StaticString, _ body: UnsafeRawBufferPointer, _ options: ResponseOptions, into buffer: inout ByteBuffer,
    fields: (inout ByteBuffer) -> Void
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
  func appendPublishResponse(
    _ topic: UnsafeRawBufferPointer, _ position: Position, _ time: WallTime, isDuplicate: Bool, _ options: ResponseOptions,
    into buffer: inout ByteBuffer
  ) {
    publishBody.removeAll()
    renderer.appendPublished(topic, position.shard, position.offset, time, isDuplicate: isDuplicate, into: &publishBody)
    let body = UnsafeRawBufferPointer(start: publishBody.readPointer, count: publishBody.count)
    guard options.connection == .persistent, options.origin == nil else {
      return appendResponse(.ok, "application/json", body, options, into: &buffer) { _ in }
    }
    let second = sockets.wallTime.milliseconds / 1000
    if lastPublish != (second, body.count) {
      lastPublish = (second, body.count)
      lastPublishHead.removeAll()
      appendResponse(.ok, "application/json", body, ResponseOptions(connection: .persistent, isHead: true), into: &lastPublishHead) { _ in }
    }
    lastPublishHead.withUnsafeBytes { buffer.append($0) }
    buffer.append(body)
  }

  /// The current `Date` header. It is formatted once per second.
  func date() -> Bytes { dateCache.text(at: host.wallTime) }
}

extension ResponseOptions {
  static let exposedHeaders: StaticString =
    "ETag, Retry-After, Tidings-Behind, Tidings-Cursor, Tidings-Event, Tidings-Outcome, Tidings-Position, Tidings-Sender"

  /// `exposing` names the headers that the pages of other origins may read.
  func appendCrossOrigin(exposing headers: StaticString = exposedHeaders, into buffer: inout ByteBuffer) {
    guard let origin else { return }
    HTTPFieldEncoder.field("Access-Control-Allow-Origin", bytes: origin.bytes, into: &buffer)
    HTTPFieldEncoder.field("Access-Control-Expose-Headers", headers, into: &buffer)
    if !(origin.count == 1 && origin[0] == UInt8(ascii: "*")) {
      HTTPFieldEncoder.field("Access-Control-Allow-Credentials", "true", into: &buffer)
      HTTPFieldEncoder.field("Vary", "Origin", into: &buffer)
    }
  }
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
