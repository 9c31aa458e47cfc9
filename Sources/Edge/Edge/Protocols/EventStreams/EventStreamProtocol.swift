internal import Core
internal import Feeds
internal import HTTP
internal import SSE
internal import Reading
internal import Security

/// An endless response: server-sent events or NDJSON. It keeps no state, so all clients with the same format share one object.
///
/// In HTTP/1.1 each message is one chunk. The audience's stream consists of complete chunks, and a chunk contains
/// nothing that is specific to one subscriber. A member therefore always joins or leaves the stream between two chunks.
final class EventStreamProtocol: NotifyingProtocol {
  let format: EventFormat
  /// Anything that the client still sends is discarded.
  let traits = ClientTraits.discardsInput
  let transport: Transport

  init(_ format: EventFormat, _ transport: Transport) {
    self.format = format
    self.transport = transport
  }

  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int { input.count }
  func isInputPaused(_ connection: Connection) -> Bool { false }

  func handle(_ event: ClientEvent, _ connection: Connection) {
    switch event {
    case .timer: timerFired(connection)
    case .presence(let members): sendNotice("presence", members, connection)
    case .signedIn(.refused): connection.edge.access.discardToken(of: connection)
    case .accessExpires(let time): send(.expires(at: time, stream: connection.edge.access.expectToken(for: connection)), connection)
    case .drain: drain(connection)
    case .closing: if format.isChunked { HTTPChunkEncoder.lastChunk(into: &connection.output.own) }
    default: connection.handleByDefault(event)
    }
  }

  /// Sends the response head and turns the connection into a stream. The connection is not reused afterwards.
  static func begin(_ format: EventFormat, _ options: ResponseOptions, _ connection: Connection) {
    let edge = connection.edge
    let stream = edge.http.streamProtocols[Int(format.rawValue)]
    HTTPResponseEncoder.start(.ok, date: edge.http.date(), into: &connection.output.own)
    HTTPResponseEncoder.contentType(stream.transport == .ndjson ? "application/x-ndjson" : "text/event-stream", into: &connection.output.own)
    HTTPFieldEncoder.field("Cache-Control", "no-store", into: &connection.output.own)
    // Buffering proxies would delay events.
    HTTPFieldEncoder.field("X-Accel-Buffering", "no", into: &connection.output.own)
    if format.isChunked { HTTPResponseEncoder.chunkedEncoding(into: &connection.output.own) }
    HTTPResponseEncoder.connection(.close, into: &connection.output.own)
    options.appendCrossOrigin(into: &connection.output.own)
    HTTPResponseEncoder.end(into: &connection.output.own)
    edge.scheduleWrite(connection)
    guard !options.isHead else { return }
    connection.client = stream
    stream.sendRetryDelay(connection)
  }

  /// Sends the delay after which an SSE client should reconnect when the stream ends.
  private func sendRetryDelay(_ connection: Connection) {
    guard transport == .sse else { return }
    let edge = connection.edge
    connection.write(as: format) { SSEEncoder.append(retryMilliseconds: edge.reconnectMilliseconds(), into: &$0) }
  }

  func drain(_ connection: Connection) {
    sendRetryDelay(connection)
    connection.edge.closeWhenSent(connection)
  }

  /// Status subscribers have no audience that sends heartbeats.
  func timerFired(_ connection: Connection) {
    let edge = connection.edge
    if connection.output.isEmpty { connection.write(as: format) { $0.append(":\n") } }
    edge.setTimer(connection, after: edge.settings.heartbeat)
  }

  // MARK: Subscriptions

  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection) {
    switch event {
    case .mayStart: announceStart(reader, connection)
    case .caughtUp: caughtUp(reader, connection)
    default: handleInStream(event, of: reader, connection)
    }
  }

  /// The response ends with its topics. A client that reconnects is told that nothing follows: see `HTTPSession+Streams`.
  func caughtUp(_ reader: Reader, _ connection: Connection) {
    let edge = connection.edge
    guard edge.fanout.areClosed(reader.filters) else { return edge.reading.joinAudience(reader, connection) }
    if reader.consumer?.acknowledgesAutomatically == true {
      // Messages count as acknowledged when they have been sent. Then the reader continues.
      guard connection.output.isEmpty else { return }
      let shards = reader.shards
      edge.consumers.acknowledge(reader, shards, reader.offsets(of: shards))
    }
    edge.closeWhenSent(connection)
  }

  func announceStart(_ reader: Reader, _ connection: Connection) {
    guard !reader.hasAnnouncedStart, reader.isResolved else { return }
    reader.hasAnnouncedStart = true
    guard transport == .sse else { return }
    // With an event that contains only an ID, the client can resume before it has received a message.
    connection.write(as: format) { [renderer = connection.edge.fanout.renderer] buffer in
      ServerSentEventEncoder.appendID(renderer.cursor(reader.positions), into: &buffer)
      buffer.append(UInt8(ascii: "\n"))
    }
  }

  func sendNotice(_ name: StaticString, _ members: Bytes, _ connection: Connection) {
    let isLine = transport == .ndjson
    connection.write(as: format) { buffer in
      buffer.append(isLine ? "{\"" : "event: tidings.")
      buffer.append(name)
      buffer.append(isLine ? "\":{" : "\ndata: {")
      buffer.append(members)
      buffer.append(isLine ? "}}\n" : "}\n\n")
    }
  }

  func mayContinue(_ connection: Connection) -> Bool {
    connection.access.permissions.allows(.status) || !connection.edge.http.statusSubscribers.contains(connection.key)
  }
}
