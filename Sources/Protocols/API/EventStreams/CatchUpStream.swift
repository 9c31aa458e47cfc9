internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Reading

/// An event stream for a client that has asked to get its missed messages compressed.
///
/// All subscribers share the bytes of a live message, so those cannot be compressed for one client. And a response has
/// one encoding from its beginning to its end. So a compressed response ends when its client has caught up, and tells the
/// client to connect again. That only pays for a large backlog, so the head of the response waits until its size is known:
///
/// ```
///   undecided ─┬─ has caught up ─────────────▶ an ordinary stream
///              └─ 16 KiB of events, or 0.5 s ─▶ compressing ─ has caught up ─▶ `tidings.reconnect`, and the end
/// ```
final class CatchUpStream: ClientProtocol {
  /// At 400 kbit/s, these bytes take 330 ms, which is about the time for one more connection.
  private static let smallestBacklog = 16 << 10
  /// A reader that takes longer is reading from a disk, and so is probably far behind.
  private static let longestWait = TimeSpan.milliseconds(500)

  let profile: ClientProfile
  private let request: Request
  private let stream: EventStreamProtocol
  private let becameLive: () -> Void
  /// The events that were taken out of the output, and are not sent yet.
  private var events = ByteBuffer()
  /// Nil while the stream is undecided.
  private var compressor: StreamCompressor?

  /// Whether the client asks for compression, and can have missed anything. HTTP libraries always send
  /// `Accept-Encoding`, so that header alone is no request.
  static func isWanted(by request: Request, of stream: EventStreamProtocol, from start: ReadQuery.Start) -> Bool {
    // The IDs of events lack a database snapshot, so the client would lose its snapshot when it reconnects.
    start != .latest && start.seen == nil && request.allowsCompression
      && MediaPreference.hasParameter("catch-up=gzip", of: stream.mediaType, in: request.head.fields, request.headSpan)
  }

  init(_ request: Request, _ stream: EventStreamProtocol, becameLive: @escaping () -> Void) {
    self.request = request
    self.stream = stream
    self.becameLive = becameLive
    profile = ClientProfile(stream.profile.transport, traits: stream.profile.traits.union(.encodesOutput))
  }

  func begin() {
    let client = request.client
    // The output can still contain the response to an earlier request.
    markEncoded(client)
    client.speak(self)
    client.markConnected()
    client.setTimer(after: Self.longestWait)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { false }
  func handle(_ event: SubscriptionEvent, _ client: Client) { stream.handle(event, client) }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer:
      takeEvents(from: client)
      compressEvents(for: client)
    case .closing:
      encodeOutput(client)
      if let compressor {
        send(compressor.finish(), client)
      } else {
        stream.sendHead(request)
        sendEventsUncompressed(client)
      }
      stream.handle(event, client)
    default: stream.handle(event, client)
    }
  }

  func encodeOutput(_ client: Client) {
    takeEvents(from: client)
    if events.count >= (compressor == nil ? Self.smallestBacklog : 1) { compressEvents(for: client) }
  }

  func finishEncoding(_ client: Client) {
    encodeOutput(client)
    guard compressor != nil else {
      client.clearTimer()
      stream.begin(request)
      sendEventsUncompressed(client)
      return becameLive()
    }
    let positions = client.positions(onlyKnown: false)
    let cursor = client.context.renderer.text(of: positions)
    stream.sendCursor(positions, client)
    let notice = Notice("reconnect") { json in
      json.member("detail", "You have caught up. Connect again now, with your cursor and without catch-up=gzip.")
      json.member("cursor", text: cursor)
    }
    stream.send(notice, client)
    client.closeWhenSent()
  }

  /// The edge writes the events in the format of the ordinary stream, which has a chunk for each.
  private func takeEvents(from client: Client) {
    let written = client.output.encodedCount..<client.output.own.count
    guard !written.isEmpty else { return }
    client.output.own.withBytes { output in
      if stream.isChunked {
        HTTPChunkEncoder.appendData(ofChunks: output.extracting(written), into: &events)
      } else {
        events.append(output.extracting(written))
      }
    }
    client.output.own.truncate(to: written.lowerBound)
  }

  private func compressEvents(for client: Client) {
    let compressor = compressor ?? beginCompressing(client)
    send(events.withBytes(compressor.compress), client)
    // A client that stops reading holds only its output.
    events.removeAll(keepingCapacity: false)
  }

  private func beginCompressing(_ client: Client) -> StreamCompressor {
    let compressor = StreamCompressor(request.http)
    self.compressor = compressor
    client.clearTimer()
    stream.sendHead(request, isCompressed: true)
    return compressor
  }

  private func sendEventsUncompressed(_ client: Client) { send(exchange(&events, with: ByteBuffer()).freeze(), client) }

  private func send(_ body: Bytes, _ client: Client) {
    client.write(asChunk: stream.isChunked) { $0.append(body) }
    markEncoded(client)
  }

  private func markEncoded(_ client: Client) {
    let count = client.output.own.count
    client.output.encodedCount = count
  }
}
