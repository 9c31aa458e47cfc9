internal import Clocks
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTP2

/// One request of an HTTP/2 connection and its response. To the rest of the edge, it is a client of its own that speaks
/// HTTP/1.1: so every route works, and a slow stream is handled like a slow connection.
///
/// The price is a copy of each message per stream, which HTTP/2 needs anyway, because frames carry the number of their
/// stream.
final class HTTP2Stream: CarriedSocket {
  /// Output that waits until the client accepts more. Beyond this, the edge must wait.
  static let maximumOutput = 64 << 10
  /// The limit while the client accepts nothing on this stream, or while all streams together hold too much output.
  static let minimumOutput = 1 << 10

  let number: Int32
  /// The session forgets the stream when it has ended, but the edge may use it a little longer.
  let session: HTTP2Session
  var client: SlotKey?

  /// What the edge has not read yet, as HTTP/1.1.
  var input = ByteBuffer()
  /// The part of `input` that came from the client's flow control window.
  private var unreadBytes = 0
  let isChunked: Bool
  private var isChunkedResponse = false
  /// After the handshake of a WebSocket, all bytes are passed on unchanged.
  let isWebSocket: Bool
  /// The bytes at the end of `input` that must wait for the WebSocket handshake. Before it, the edge would take them
  /// for another request.
  private var earlyBytes = 0
  var hasInputEnded = false

  private var decoder = HTTPResponseDecoder()
  private var head = HTTPResponseHead()
  /// A part of a head that is not complete.
  private var undecoded = ByteBuffer()
  private var hasResponded = false
  /// Whether the client speaks WebSocket from now on.
  private var isUpgraded = false
  private(set) var output = ByteBuffer()
  private var outputStart = 0
  private(set) var hasOutputEnded = false
  private var takenBytes = 0
  /// The value of `takenBytes` when it had last changed at a check.
  private var checkedBytes = 0
  private var checkedAt: RunningInstant?
  /// Whether the edge waits until the stream accepts more.
  var isBlocked = false
  /// Whether the edge has closed its side.
  var isAbandoned = false

  init(_ number: Int32, _ session: HTTP2Session, isChunked: Bool, isWebSocket: Bool, isHead: Bool) {
    self.number = number
    self.session = session
    self.isChunked = isChunked
    self.isWebSocket = isWebSocket
    if isHead { decoder.expect(responseTo: .head) }
  }

  deinit { session.bytesInStreams -= pendingOutput }

  // MARK: Input

  func receive(into target: inout MutableRawSpan) -> ClientInput {
    let readable = input.count - earlyBytes
    guard readable > 0 else { return hasInputEnded && earlyBytes == 0 ? .closed : .wouldBlock }
    let count = min(target.byteCount, readable)
    input.withBytes { target.store($0.extracting(0..<count), at: 0) }
    input.removeFirst(count)
    if input.isEmpty {
      input.removeAll(keepingCapacity: false)
      session.consumed(takeUnreadBytes(), of: self)
    }
    return .bytes(count, mayHaveMore: count < readable || hasInputEnded)
  }

  /// The part of the client's flow control window that was not returned yet.
  func takeUnreadBytes() -> Int {
    defer { unreadBytes = 0 }
    return unreadBytes
  }

  func append(data: RawSpan) {
    // An empty chunk would end the body.
    guard !data.isEmpty else { return }
    unreadBytes += data.byteCount
    if isWebSocket, !isUpgraded { earlyBytes += data.byteCount }
    if isChunked {
      HTTPChunkEncoder.chunkStart(count: data.byteCount, into: &input)
      input.append(data)
      input.append("\r\n")
    } else {
      input.append(data)
    }
  }

  func endInput() {
    if isChunked { input.append("0\r\n\r\n") }
    // Only a WebSocket treats this as the end of input. Other clients have finished their request and await the
    // response.
    hasInputEnded = isWebSocket
  }

  // MARK: Output

  private var pendingOutput: Int { output.count - outputStart }

  /// The stream copies only what the client can soon receive. The rest stays with the edge, which shares it or counts
  /// it against a budget.
  private var outputLimit: Int {
    guard session.bytesInStreams < HTTP2Session.maximumOutput else { return Self.minimumOutput }
    return min(max(session.server.sendWindow(of: number), Self.minimumOutput), Self.maximumOutput)
  }

  /// Converts a part of the response. Returns how many bytes were accepted; nil if the stream has ended.
  func send(_ bytes: RawSpan) -> Int? {
    guard !hasOutputEnded else { return nil }
    let before = pendingOutput
    let limit = outputLimit
    guard before < limit else {
      isBlocked = true
      return 0
    }
    defer { session.bytesInStreams += pendingOutput - before }
    output.removeFirst(exchange(&outputStart, with: 0))
    let count = min(bytes.byteCount, limit - before)
    undecoded.append(bytes.extracting(0..<count))
    var all = ByteBuffer()
    swap(&all, &undecoded)
    var offset = 0
    decoding: while offset < all.count || hasResponded {
      if isUpgraded {
        output.append(all.bytes.extracting(offset..<all.count))
        offset = all.count
        break
      }
      switch decoder.next(all.bytes.extracting(offset..<all.count), head: &head) {
      case .needMore: break decoding
      case .head(let consumed):
        isUpgraded = head.status == 101
        if !head.isInterim || isUpgraded { respond(all.bytes.extracting(offset..<offset + consumed)) }
        offset += consumed
      case .body(let range, let consumed):
        output.append(all.bytes.extracting(offset + range.lowerBound..<offset + range.upperBound))
        offset += consumed
      case .end(let consumed):
        offset += consumed
        if hasResponded { hasOutputEnded = true }
        break decoding
      case .failure(let error):
        assertionFailure("the edge sent an invalid response: \(error)")
        return nil
      }
    }
    if offset < all.count { undecoded.append(all.bytes.extracting(offset..<all.count)) }
    session.outputAvailable(on: self)
    if count < bytes.byteCount { isBlocked = true }
    return count
  }

  private func respond(_ text: RawSpan) {
    hasResponded = true
    if isUpgraded, earlyBytes > 0 {
      earlyBytes = 0
      session.inputAvailable(on: self)
    }
    var fields: [(name: Bytes, value: Bytes)] = []
    for line in head.fields.lines {
      let name = text.text(line.name).lowercased()
      if name == "transfer-encoding" { isChunkedResponse = true }
      // These belong to a single HTTP/1.1 connection (RFC 9113, section 8.2.2).
      if ["connection", "keep-alive", "transfer-encoding", "upgrade", "sec-websocket-accept"].contains(name) {
        continue
      }
      fields.append((Bytes(name), Bytes(copying: text.extracting(line.value))))
    }
    session.server.respond(on: number, status: isUpgraded ? 200 : head.status, fields, hasBody: true)
  }

  func close() { session.abandon(self) }

  func finishSending() {
    // The client has received its response, and there is nothing else to wait for.
    hasInputEnded = true
    // In HTTP/1.1, a missing last chunk shows that the response is not complete.
    if isChunkedResponse, !hasOutputEnded { return session.abort(self) }
    hasOutputEnded = true
    session.outputAvailable(on: self)
  }

  func takeOutput(into target: inout MutableRawSpan) -> (count: Int, isEnd: Bool) {
    let count = min(target.byteCount, pendingOutput)
    if count > 0 {
      output.withBytes { target.store($0.extracting(outputStart..<outputStart + count), at: 0) }
      outputStart += count
      takenBytes += count
      session.bytesInStreams -= count
    }
    if pendingOutput == 0 {
      output.removeAll(keepingCapacity: false)
      outputStart = 0
    }
    return (count, hasOutputEnded && pendingOutput == 0)
  }

  var unsentBytes: Int { pendingOutput }

  /// Whether the client has accepted nothing for `time`, although there is output. Call this regularly.
  func hasStalled(for time: TimeSpan, at now: RunningInstant) -> Bool {
    guard pendingOutput > 0, takenBytes == checkedBytes, let checkedAt else {
      checkedBytes = takenBytes
      checkedAt = now
      return false
    }
    return now - checkedAt >= time
  }

  /// Whether the response has not ended yet.
  var isIncomplete: Bool { !hasOutputEnded }
  var acceptsOutput: Bool { pendingOutput < outputLimit / 2 }
}
