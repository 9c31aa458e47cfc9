internal import Consumers
internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Presence
internal import ConsumerGroups
internal import WebSocket

/// The protocol `tidings.v1` at `/v1/ws`.
public struct WebSocketPlugin: Plugin {
  private let hasEcho: Bool

  /// `/v1/echo` returns what it gets, for tests of HTTP and WebSocket.
  public init(hasEcho: Bool) { self.hasEcho = hasEcho }

  public func install(in registry: Registry) {
    let service = registry.add(WebSocketService(registry))
    service.http.add([.get], "/v1/ws", .isLongLived) { [unowned service] request throws(Problem) in
      try service.open(request)
    }
    guard hasEcho else { return }
    service.http.add([.get, .head, .post], "/v1/echo", [.isPublic, .needsNoCluster]) {
      [unowned service] request throws(Problem) in
      try service.echo(request)
    }
  }
}

/// The same frames, as they are and compressed once for all subscribers.
struct WebSocketFormats {
  let plain, compressed: EventFormat
  /// For workers, whose messages no other client gets.
  let plainEncoder: WebSocketEventEncoder
  let pageEncoder: WebSocketPageEncoder

  init(_ registry: Registry, _ transport: Transport, sendsBinary: Bool) {
    let renderer = registry.edge.renderer
    plainEncoder = WebSocketEventEncoder(renderer, .none, sendsBinary: sendsBinary)
    plain = registry.addFormat(plainEncoder, of: transport)
    let compressing = WebSocketEventEncoder(renderer, .exceptSmallLiveEvents, sendsBinary: sendsBinary)
    compressed = registry.addFormat(compressing, of: transport)
    pageEncoder = WebSocketPageEncoder(renderer, alone: compressing)
  }
}

/// What the WebSocket clients of an event loop share.
final class WebSocketService {
  unowned(unsafe) let edge: EdgeContext
  let http: HTTPService
  let consumers: ConsumerService
  let groups: GroupService
  let presence: PresenceService
  let transport: Transport
  /// For clients that get binary payloads in base64, and for those that want binary frames.
  let textFrames, binaryFrames: WebSocketFormats
  private(set) lazy var echoDeflater = Deflater()
  /// Decoders that no client is using, one of each kind.
  var spareInputs = [WebSocketSession.Input?](repeating: nil, count: 4)

  init(_ registry: Registry) {
    edge = registry.edge
    http = registry.service()
    consumers = registry.service()
    groups = registry.service()
    presence = registry.service()
    transport = registry.transport("websocket")
    textFrames = WebSocketFormats(registry, transport, sendsBinary: false)
    binaryFrames = WebSocketFormats(registry, transport, sendsBinary: true)
  }

  fileprivate func open(_ request: Request) throws(Problem) {
    let protocols: [StaticString] = ["tidings.v1", "tidings.v1.pages"]
    try request.upgrade(protocols: protocols, allowsCompression: true) { chosen, compression throws(Problem) in
      guard chosen != nil || request.field(.secWebSocketProtocol) == nil else {
        throw Problem(.badRequest, "This address supports only the subprotocol tidings.v1. Request it, or none.")
      }
      try request.refuseParametersOfWebSocket(except: "binary")
      return WebSocketSession(
        self, compression, isEcho: false, wantsBinary: try Self.wantsBinary(request), wantsPages: chosen == 1)
    }
  }

  private static func wantsBinary(_ request: Request) throws(Problem) -> Bool {
    var isWanted = false
    try request.parameters { name, value throws(Problem) in
      guard name == "binary" else { return }
      isWanted = value == "true"
      guard isWanted || value == "false" else { throw Problem(.badRequest, "binary must be 'true' or 'false'.") }
    }
    return isWanted
  }

  fileprivate func echo(_ request: Request) throws(Problem) {
    guard !request.head.requestsWebSocket else {
      guard request.head.method == .get else {
        return request.respond(Problem(.methodNotAllowed, "A WebSocket begins with GET.")) {
          HTTPFieldEncoder.field("Allow", "GET", into: &$0)
        }
      }
      return try request.upgrade(protocols: [], allowsCompression: true) { WebSocketSession(self, $1, isEcho: true) }
    }
    request.respond(raw: { buffer in
      HTTPResponseEncoder.start(.ok, date: http.date(), into: &buffer)
      HTTPFieldEncoder.field(
        "Content-Type", text: request.field(.contentType) ?? "application/octet-stream", into: &buffer)
      HTTPResponseEncoder.contentLength(request.body.count, into: &buffer)
      HTTPResponseEncoder.connection(request.options.connection, into: &buffer)
      request.options.appendCrossOrigin(into: &buffer)
      HTTPResponseEncoder.end(into: &buffer)
      if !request.options.isHead { buffer.append(request.body) }
    })
  }
}
