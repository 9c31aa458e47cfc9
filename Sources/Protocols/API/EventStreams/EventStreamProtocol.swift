internal import Core
public import EdgeKit
internal import HTTP
public import HTTPServer
internal import JSON
internal import SSE
public import Security

/// An endless response: server-sent events or NDJSON. All clients with the same format share one object,
/// unless they have asked for further notices.
///
/// In HTTP/1.1 each message is one chunk. A shared stream consists of complete chunks, and a chunk contains nothing
/// that is specific to one subscriber. So a client always joins or leaves it between two chunks.
///
/// A body without chunks would be shorter, but libraries such as Python's `requests` buffer it until a block is full.
public final class EventStreamProtocol: ClientProtocol {
  /// The SSE retry delay when a presence member is asked to reconnect. It is short, because unstored messages are lost
  /// meanwhile. It is not zero, because browsers also use it between failed attempts.
  private static let renewalMilliseconds = 250

  public let profile: ClientProfile
  public let isChunked: Bool
  let isLines: Bool
  private let privilege: Permissions.Privilege?
  /// `live` is removed when it was sent.
  private var wanted: OptionalNotices = []

  /// The stream ends when the client loses the `privilege`.
  public init(_ registry: Registry, isLines: Bool = false, isChunked: Bool, for privilege: Permissions.Privilege? = nil)
  {
    profile = ClientProfile(registry.transport(isLines ? "ndjson" : "sse"), traits: .discardsInput)
    self.isLines = isLines
    self.isChunked = isChunked
    self.privilege = privilege
  }

  private init(like other: EventStreamProtocol, wanting wanted: OptionalNotices) {
    (profile, isLines, isChunked, privilege) = (other.profile, other.isLines, other.isChunked, other.privilege)
    self.wanted = wanted
  }

  /// The protocol for one client that has asked for these notices.
  func sending(_ notices: OptionalNotices) -> EventStreamProtocol {
    notices.isDisjoint(with: [.live, .ping]) ? self : EventStreamProtocol(like: self, wanting: notices)
  }

  public func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  public func isInputPaused(_ client: Client) -> Bool { false }
  public func status(of client: Client) -> ClientStatus {
    ClientStatus(needs: privilege.map { .privilege($0) })
  }

  /// Sends the head of the response, and turns the connection into a stream.
  public func begin(_ request: Request) {
    sendHead(request)
    guard !request.options.isHead else { return request.client.closeWhenSent() }
    request.client.speak(self)
    request.client.markConnected()
    sendRetryDelay(request.client)
  }

  var mediaType: StaticString { isLines ? "application/x-ndjson" : "text/event-stream" }

  func sendHead(_ request: Request, isCompressed: Bool = false) {
    request.beginStream { buffer in
      HTTPResponseEncoder.contentType(mediaType, into: &buffer)
      if isCompressed { HTTPFieldEncoder.field("Content-Encoding", "gzip", into: &buffer) }
      buffer.appendNoStoreField()
      request.options.appendCrossOrigin(into: &buffer)
    }
  }

  public func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer:
      // Only a stream without a subscription has a timer. The others get the heartbeats of the shared stream.
      if client.output.isEmpty { client.write(asChunk: isChunked) { $0.append(":\n") } }
      client.setTimer(after: client.context.settings.heartbeat)
    case .notice(let notice): send(notice, client)
    case .signedIn(.refused): client.context.renewals.discardToken(of: client)
    case .accessExpires(let time):
      send(.expires(at: time, stream: client.context.renewals.streamID(of: client)), client)
    case .probe where wanted.contains(.ping):
      send(Notice("ping") { $0.member("stream", client.context.renewals.streamID(of: client).description) }, client)
    case .silent where !client.context.isDraining:
      if !isLines {
        client.write(asChunk: isChunked) { SSEEncoder.append(retryMilliseconds: Self.renewalMilliseconds, into: &$0) }
      }
      send(Notice("reconnect") { $0.member("detail", "Connect again now, with your cursor, to stay present.") }, client)
      client.closeWhenSent()
    case .drain, .silent:
      sendRetryDelay(client)
      client.closeWhenSent()
    case .closing: if isChunked { HTTPChunkEncoder.lastChunk(into: &client.output.own) }
    default: client.handleByDefault(event)
    }
  }

  /// By default, the response ends with its topics. A client that reconnects is then told that nothing follows, see
  /// `StartingStream`.
  public func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .started: sendCursor(client.positions(onlyKnown: false), client)
    case .caughtUp where wanted.contains(.live):
      wanted.remove(.live)
      send(Notice("live") { _ in }, client)
    case .revoked(let filters): send(.revoked(filters.map(\.bytes)), client)
    default: client.handleByDefault(event)
    }
  }

  /// With an event that contains only an ID, the client can resume from a place at which it has received no message.
  func sendCursor(_ positions: [Position], note: StaticString = "", _ client: Client) {
    guard !isLines else { return }
    client.write(asChunk: isChunked) { buffer in
      ServerSentEventEncoder.appendID(positions, note: note, client.context.renderer, into: &buffer)
      buffer.append(UInt8(ascii: "\n"))
    }
  }

  /// The notice has the cursor as its ID, so that an `EventSource` gets either both or neither. The ID then follows
  /// alone, for clients that take no cursor from a notice.
  func send(_ notice: Notice, movingTo cursor: Cursor, _ client: Client) {
    guard !isLines else { return send(notice, client) }
    client.write(asChunk: isChunked) { buffer in
      buffer.append(text: "id: \(cursor)\n")
      buffer.append(event: notice)
      buffer.append(text: "id: \(cursor)\n\n")
    }
  }

  /// Sends the delay after which an SSE client should reconnect when the stream ends.
  private func sendRetryDelay(_ client: Client) {
    guard !isLines else { return }
    let delay = client.context.reconnectMilliseconds()
    client.write(asChunk: isChunked) { SSEEncoder.append(retryMilliseconds: delay, into: &$0) }
  }

  func send(_ notice: Notice, _ client: Client) {
    client.write(asChunk: isChunked) { isLines ? $0.append(line: notice) : $0.append(event: notice) }
  }
}
