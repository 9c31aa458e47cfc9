import Core
import Glibc
import HTTP
import SSE
import Testing
import WebSocket

@testable import Hosting
@testable import Linux

/// The client's side of a connection. It sends what tests specify, and stores what it receives.
final class TestClient {
  /// The edge receives this end, and closes it.
  let serverEnd: FileDescriptor
  private let descriptor: FileDescriptor
  private(set) var received: [UInt8] = []
  /// The number of bytes that tests have already examined.
  private var consumedCount = 0
  private(set) var hasEnded = false
  /// While set, the client does not read.
  var isStalled = false
  private var isOpen = true
  private var masks: UInt32 = 0x0102_0304

  init(buffer: Int?) throws {
    var ends: [Int32] = [0, 0]
    let result = socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue), 0, &ends)
    try #require(result == 0)
    serverEnd = FileDescriptor(ends[0])
    descriptor = FileDescriptor(ends[1])
    if let buffer { try SystemCalls.setOption(serverEnd, SOL_SOCKET, SO_SNDBUF, buffer) }
  }

  func send(_ text: String) { send(Array(text.utf8)) }

  func send(_ bytes: [UInt8]) {
    let sent = bytes.withUnsafeBytes { descriptor.send($0.baseAddress.unsafelyUnwrapped, count: $0.count) }
    #expect(sent == .bytes(bytes.count), "the kernel did not accept all bytes")
  }

  /// Lets `send` take about 400 KiB at once, which Linux allows every user by default.
  func enlargeSendBuffer() throws { try SystemCalls.setOption(descriptor, SOL_SOCKET, SO_SNDBUF, 208 << 10) }

  /// Returns whether anything was received.
  @discardableResult func receive() -> Bool {
    guard isOpen, !hasEnded else { return false }
    let before = received.count
    var chunk = [UInt8](unsafeUninitializedCapacity: 64 << 10) { $1 = 64 << 10 }
    while true {
      switch chunk.withUnsafeMutableBytes({
        descriptor.receive(into: $0.baseAddress.unsafelyUnwrapped, count: $0.count)
      }) {
      case .bytes(let count): received += chunk[..<count]
      case .wouldBlock: return received.count > before
      case .closed, .failed:
        hasEnded = true
        return true
      }
    }
  }

  /// Reads at most `count` bytes.
  func receive(atMost count: Int) {
    var chunk = [UInt8](repeating: 0, count: count)
    if case .bytes(let count) = chunk.withUnsafeMutableBytes({
      descriptor.receive(into: $0.baseAddress.unsafelyUnwrapped, count: $0.count)
    }) {
      received += chunk[..<count]
    }
  }

  /// Reads everything that is available, and discards it.
  func discardInput() {
    withUnsafeTemporaryAllocation(byteCount: 64 << 10, alignment: 16) { chunk in
      while case .bytes = descriptor.receive(into: chunk.baseAddress.unsafelyUnwrapped, count: chunk.count) {}
    }
  }

  /// Closes the sending side. The client can still receive.
  func finishSending() { descriptor.finishSending() }

  func close() {
    guard isOpen else { return }
    isOpen = false
    descriptor.close()
  }

  /// Returns what was received since the last call, as text.
  func readText() -> String {
    defer { consumedCount = received.count }
    return String(decoding: received[consumedCount...], as: UTF8.self)
  }

  func takeBytes() -> [UInt8] {
    defer { consumedCount = received.count }
    return unread
  }

  /// What was received since the last call. Reading this property does not mark it as examined.
  var unread: [UInt8] { Array(received[consumedCount...]) }

  // MARK: HTTP

  struct Response {
    var status: Int
    var headers: [(name: String, value: String)]
    var body: String

    subscript(name: String) -> String? { headers.first { $0.name.lowercased() == name.lowercased() }?.value }
  }

  /// Returns the complete responses that were received since the last call.
  func responses(to methods: [HTTPMethod] = []) -> [Response] {
    var decoder = HTTPResponseDecoder()
    var head = HTTPResponseHead()
    var found: [Response] = []
    var body: [UInt8] = []
    var at = consumedCount
    var methods = methods[...]
    if let method = methods.popFirst() { decoder.expect(responseTo: method) }
    while true {
      let rest = received[at...]
      let step = rest.withUnsafeBytes { decoder.next($0.bytes, head: &head) }
      switch step {
      case .needMore: return found
      case .failure(let failure):
        Issue.record("invalid HTTP response: \(failure)")
        return found
      case .head(let consumed):
        let text = rest.withUnsafeBytes { bytes in
          head.fields.lines.map { (bytes.bytes.text($0.name), bytes.bytes.text($0.value)) }
        }
        if !head.isInterim { found.append(Response(status: head.status, headers: text, body: "")) }
        body = []
        at += consumed
      case .body(let range, let consumed):
        body += rest[at + range.lowerBound..<at + range.upperBound]
        at += consumed
      case .end(let consumed):
        at += consumed
        consumedCount = at
        guard !head.isInterim else { continue }
        found[found.count - 1].body = String(decoding: body, as: UTF8.self)
        if let method = methods.popFirst() { decoder.expect(responseTo: method) }
      }
    }
  }

  // MARK: Server-sent events

  /// All events of the stream so far.
  func events() -> [(id: String, type: String, data: String)] {
    var decoder = SSEDecoder()
    var found: [(String, String, String)] = []
    body.withUnsafeBytes { bytes in
      var offset = 0
      while true {
        switch decoder.next(bytes.bytes, &offset) {
        case .event:
          let event = decoder.event
          found.append((event.lastEventID.text, event.type.text, event.data.text))
        case .retry: continue
        case .needMore: return
        case .tooBig: return
        }
      }
    }
    return found
  }

  /// The value that an EventSource would now send as Last-Event-ID.
  var lastEventID: String {
    var decoder = SSEDecoder()
    body.withUnsafeBytes { bytes in
      var offset = 0
      while offset < bytes.count { if case .needMore = decoder.next(bytes.bytes, &offset) { break } }
    }
    return decoder.lastEventID.text
  }

  /// The body of the first response so far, without chunk framing.
  var body: [UInt8] { chunks.flatMap(\.self) }

  /// The pieces of the first response's body, as they were received.
  var chunks: [[UInt8]] {
    var decoder = HTTPResponseDecoder()
    var head = HTTPResponseHead()
    var found: [[UInt8]] = []
    var at = 0
    received.withUnsafeBytes { bytes in
      while true {
        switch decoder.next(UnsafeRawBufferPointer(rebasing: bytes[at...]).bytes, head: &head) {
        case .needMore: return
        case .failure(let failure):
          Issue.record("invalid HTTP response: \(failure)")
          return
        case .head(let consumed): at += consumed
        case .body(let range, let consumed):
          found.append(Array(bytes[(at + range.lowerBound)..<(at + range.upperBound)]))
          at += consumed
        case .end(let consumed):
          at += consumed
          if !head.isInterim { return }
        }
      }
    }
    return found
  }

  /// The start of the first response's body.
  var bodyStart: Int? {
    let end = Array("\r\n\r\n".utf8)
    guard received.count >= end.count else { return nil }
    return (0...(received.count - end.count)).first { Array(received[$0..<$0 + 4]) == end }.map { $0 + 4 }
  }

  /// The lines of the stream so far.
  var lines: [String] { String(decoding: body, as: UTF8.self).split(separator: "\n").map(String.init) }

  // MARK: WebSocket

  static let upgrade =
    "GET /v1/ws HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    + "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"

  func sendFrame(_ text: String, _ opcode: WebSocketOpcode = .text) {
    var buffer = ByteBuffer()
    masks = masks &* 1_664_525 &+ 1_013_904_223
    WebSocketEncoder.append(masked: opcode, Bytes(text).bytes, mask: WebSocketMask(littleEndian: masks), into: &buffer)
    send(buffer.withUnsafeBytes { Array($0) })
  }

  /// All WebSocket messages so far. Control frames are returned as `ping`, `pong` and `close CODE`.
  func messages() -> [String] {
    guard let start = bodyStart else { return [] }
    var receiver = WebSocketReceiver(role: .client, maximumMessageSize: 16 << 20)
    var bytes = Array(received[start...])
    var found: [String] = []
    bytes.withUnsafeMutableBytes { bytes in
      var span = bytes.mutableBytes
      var offset = 0
      while true {
        switch receiver.next(&span, &offset) {
        case .needMore, .finished: return
        case .message(let message): found.append(receiver.read(message, in: span.bytes) { $0.text })
        case .ping: found.append("ping")
        case .pong: found.append("pong")
        case .close(let close): found.append("close \(close.code.map { Int($0.rawValue) } ?? 0)")
        case .failed(let failure):
          Issue.record("invalid WebSocket frame: \(failure)")
          return
        }
      }
    }
    return found
  }
}

/// Returns a request without a body.
func request(_ target: String, method: String = "GET", _ headers: String...) -> String {
  "\(method) \(target) HTTP/1.1\r\nHost: h\r\n" + headers.map { $0 + "\r\n" }.joined() + "\r\n"
}

/// Returns a request with a body.
func post(_ target: String, _ body: String, method: String = "POST", _ headers: String...) -> String {
  "\(method) \(target) HTTP/1.1\r\nHost: h\r\nContent-Length: \(body.utf8.count)\r\n"
    + headers.map { $0 + "\r\n" }.joined()
    + "\r\n" + body
}

let eventStream = "Accept: text/event-stream"
