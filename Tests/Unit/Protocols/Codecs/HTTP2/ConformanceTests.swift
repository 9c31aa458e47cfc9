import Core
import Testing

@testable import HTTP2

/// What RFC 9113 and RFC 7541 require when a client makes a mistake. The numbers are sections.
@Suite("HTTP/2 conformance")
struct ConformanceTests {
  enum Reaction {
    /// The connection goes on, and PING is answered.
    case none
    /// The stream or the connection ends with one of these errors.
    case error([ErrorCode])
    /// The connection ends with one of these errors.
    case connectionError([ErrorCode])
  }

  enum ErrorCode: UInt32 {
    case none, `protocol`, implementation, flowControl, settingsTimeout, streamClosed, frameSize, refusedStream, cancel,
      compression
  }

  struct Case: CustomTestStringConvertible {
    var name: String
    var input: [UInt8]
    var reaction: Reaction
    var testDescription: String { name }
    init(_ name: String, _ reaction: Reaction, _ input: [UInt8]...) {
      self.name = name
      self.reaction = reaction
      self.input = input.flatMap { $0 }
    }
  }

  /// Answers each complete request.
  final class Application: HTTP2StreamHandler {
    var complete: [Int32] = []
    func requestArrived(_ request: HTTP2Request, on stream: Int32, hasBody: Bool) {
      if !hasBody { complete.append(stream) }
    }
    func dataReceived(_ data: RawSpan, on stream: Int32) {}
    func inputEnded(on stream: Int32) { complete.append(stream) }
    func streamClosed(_ stream: Int32, isReset: Bool) {}
    func takeOutput(of stream: Int32, into target: inout MutableRawSpan) -> (count: Int, isEnd: Bool) {
      (0, true)
    }
  }

  @Test("Connections and frames", arguments: connection + settings + flowControl)
  func connectionsAndFrames(_ example: Case) { check(example) }

  @Test("Streams and requests", arguments: streams + requests)
  func streamsAndRequests(_ example: Case) { check(example) }

  @Test("Compressed fields", arguments: fieldCompression)
  func compressedFields(_ example: Case) { check(example) }

  private func check(_ example: Case) {
    let application = Application()
    let server = HTTP2Server(application)
    let client = RawHTTP2Client()
    var frames: [RawHTTP2Client.Frame] = []
    func send(_ input: [UInt8]) {
      input.withUnsafeBytes { server.receive($0.bytes, at: .zero) }
      for stream in application.complete { server.respond(on: stream, status: 200, [], hasBody: false) }
      application.complete.removeAll()
      frames += client.frames(from: server)
    }
    send(RawHTTP2Client.start)
    send(RawHTTP2Client.frame(.settings, flags: 1))
    // One frame after the other, so that responses are sent in between.
    var rest = example.input[...]
    while rest.count >= 9 {
      let length = rest.prefix(3).reduce(0) { $0 << 8 | Int($1) }
      send(Array(rest.prefix(9 + length)))
      rest = rest.dropFirst(9 + length)
    }
    frames.removeAll { $0.kind == .reset && $0.number() == 0 }
    let connectionErrors = frames.filter { $0.kind == .goAway }.map { $0.number(at: 4) }
    let streamErrors = frames.filter { $0.kind == .reset }.map { $0.number() }
    switch example.reaction {
    case .none:
      send(RawHTTP2Client.frame(.ping, Array("12345678".utf8)))
      #expect(connectionErrors + streamErrors == [])
      #expect(frames.contains { $0.kind == .ping && $0.flags == 1 && $0.payload == Array("12345678".utf8) })
    case .error(let codes):
      #expect(!(connectionErrors + streamErrors).isEmpty)
      #expect((connectionErrors + streamErrors).allSatisfy { code in codes.contains { $0.rawValue == code } })
    case .connectionError(let codes):
      #expect(connectionErrors.count == 1)
      #expect(connectionErrors.allSatisfy { code in codes.contains { $0.rawValue == code } })
      #expect(!server.isOpen)
    }
  }

  // MARK: Examples

  private static func frame(_ kind: RawHTTP2Client.Kind, flags: UInt8 = 0, stream: Int32 = 0, _ payload: [UInt8] = [])
    -> [UInt8]
  {
    RawHTTP2Client.frame(kind, flags: flags, stream: stream, payload)
  }
  private static func unknownFrame(stream: Int32 = 0) -> [UInt8] {
    var frame = frame(.ping, stream: stream, Array(repeating: 0, count: 8))
    frame[3] = 22
    return frame
  }
  private static func field(_ name: String, _ value: String) -> [UInt8] { RawHTTP2Client.field(name, value) }
  private static func get(_ stream: Int32 = 1, isLast: Bool = true, more: [UInt8] = []) -> [UInt8] {
    RawHTTP2Client.request("GET", "/", on: stream, isLast: isLast, more: more)
  }
  private static func post(_ stream: Int32 = 1, more: [UInt8] = []) -> [UInt8] {
    RawHTTP2Client.request("POST", "/", on: stream, isLast: false, more: more)
  }
  private static func head(_ fields: [UInt8]..., flags: UInt8 = 5, stream: Int32 = 1) -> [UInt8] {
    frame(.headers, flags: flags, stream: stream, fields.flatMap { $0 })
  }
  private static func setting(_ number: UInt8, _ value: UInt32) -> [UInt8] {
    frame(.settings, [0, number] + RawHTTP2Client.bytes(value))
  }
  private static func number(_ value: UInt32) -> [UInt8] { RawHTTP2Client.bytes(value) }
  private static let method = field(":method", "GET"), scheme = field(":scheme", "http"), path = field(":path", "/")
  private static let authority = field(":authority", "localhost")
  private static let zeros = Array(repeating: UInt8(0), count: 16_385)

  static let connection = [
    Case("4.1 a frame of an unknown type", .none, unknownFrame()),
    Case("4.1 unknown flags", .none, frame(.ping, flags: 0x16, Array(repeating: 0, count: 8))),
    Case("4.2 DATA of the maximum size", .none, post(), frame(.data, flags: 1, stream: 1, Array(zeros.dropLast()))),
    Case("4.2 DATA that is too large", .error([.frameSize]), post(), frame(.data, flags: 1, stream: 1, zeros)),
    Case("4.2 HEADERS that are too large", .connectionError([.frameSize]), head(zeros)),
    Case(
      "4.3 another frame in the middle of a head", .connectionError([.protocol]), head(method, flags: 1),
      frame(.priority, stream: 1, number(0) + [1])
    ),
    Case("4.3 another request in the middle of a head", .connectionError([.protocol]), head(method, flags: 1), get(3)),
    Case(
      "5.5 an unknown frame in the middle of a head", .connectionError([.protocol]), head(method, flags: 1),
      unknownFrame(stream: 1)), Case("6.7 a PING is answered", .none, frame(.ping, Array(repeating: 1, count: 8))),
    Case("6.7 an answer to no PING", .none, frame(.ping, flags: 1, Array(repeating: 1, count: 8))),
    Case(
      "6.7 a PING on a stream", .connectionError([.protocol]), frame(.ping, stream: 1, Array(repeating: 1, count: 8))),
    Case("6.7 a PING of the wrong size", .connectionError([.frameSize]), frame(.ping, Array(repeating: 1, count: 6))),
    Case("6.8 a GOAWAY on a stream", .connectionError([.protocol]), frame(.goAway, stream: 1, number(0) + number(0))),
    Case("7 a cancelled request with an unknown error", .none, post(), frame(.reset, stream: 1, number(0xff))),
    Case(
      "8.4 a PUSH_PROMISE of a client", .connectionError([.protocol]), post(),
      frame(.pushPromise, flags: 4, stream: 1, number(2) + method)),
  ]

  static let settings = [
    Case("6.5 an acknowledgement with content", .connectionError([.frameSize]), frame(.settings, flags: 1, [0])),
    Case("6.5 SETTINGS on a stream", .connectionError([.protocol]), frame(.settings, stream: 1)),
    Case("6.5 SETTINGS of the wrong size", .connectionError([.frameSize]), frame(.settings, [0, 3, 0])),
    Case("6.5.2 ENABLE_PUSH is neither 0 nor 1", .connectionError([.protocol]), setting(2, 2)),
    Case("6.5.2 INITIAL_WINDOW_SIZE is too large", .connectionError([.flowControl]), setting(4, 1 << 31)),
    Case("6.5.2 MAX_FRAME_SIZE is too small", .connectionError([.protocol]), setting(5, 16_383)),
    Case("6.5.2 MAX_FRAME_SIZE is too large", .connectionError([.protocol]), setting(5, 1 << 24)),
    Case("6.5.2 an unknown setting", .none, setting(0xff, 1)),
  ]

  static let flowControl = [
    Case("6.9 an increment of zero", .connectionError([.protocol]), frame(.windowUpdate, number(0))),
    Case(
      "6.9 an increment of zero for a stream", .error([.protocol]), post(), frame(.windowUpdate, stream: 1, number(0))),
    Case("6.9 a WINDOW_UPDATE of the wrong size", .connectionError([.frameSize]), frame(.windowUpdate, [0, 0, 1])),
    Case(
      "6.9.1 a window that becomes too large", .connectionError([.flowControl]),
      frame(.windowUpdate, number(.max >> 1)), frame(.windowUpdate, number(.max >> 1))),
    Case(
      "6.9.1 a stream's window that becomes too large", .error([.flowControl]), post(),
      frame(.windowUpdate, stream: 1, number(.max >> 1)), frame(.windowUpdate, stream: 1, number(.max >> 1))),
  ]

  static let streams = [
    Case(
      "5.1 DATA before a request", .connectionError([.protocol, .streamClosed]), frame(.data, flags: 1, stream: 1, [1])),
    Case("5.1 RST_STREAM before a request", .connectionError([.protocol]), frame(.reset, stream: 1, number(8))),
    Case(
      "5.1 WINDOW_UPDATE before a request", .connectionError([.protocol]), frame(.windowUpdate, stream: 1, number(1))),
    Case(
      "5.1 CONTINUATION before a request", .connectionError([.protocol]),
      frame(.continuation, flags: 4, stream: 1, path)),
    Case(
      "5.1 DATA after the end of the request", .error([.streamClosed]), get(), frame(.data, flags: 1, stream: 1, [1])),
    Case("5.1 HEADERS after the end of the request", .error([.streamClosed, .protocol]), get(), get()),
    Case(
      "5.1 CONTINUATION after the end of the request", .error([.streamClosed, .protocol]), get(),
      frame(.continuation, flags: 4, stream: 1, path)),
    Case("5.1.1 a stream with an even number", .connectionError([.protocol]), get(2)),
    Case("5.1.1 the stream with the largest number", .none, get(.max)),
    Case("5.1.1 a stream with a smaller number", .connectionError([.protocol, .streamClosed]), get(5), get(3)),
    Case(
      "5.1.2 more requests at the same time than allowed", .error([.protocol, .refusedStream]),
      (0...100).flatMap { post(2 * $0 + 1) }),
    Case("6.1 DATA without a stream", .connectionError([.protocol]), frame(.data, [1])),
    Case(
      "6.1 DATA with too much padding", .connectionError([.protocol]), post(),
      frame(.data, flags: 9, stream: 1, [6, 1, 1, 1])),
    Case("6.2 HEADERS without a stream", .connectionError([.protocol]), get(0)),
    Case(
      "6.2 HEADERS with too much padding", .connectionError([.protocol]),
      frame(.headers, flags: 13, stream: 1, [255] + method + path)),
    Case("6.3 PRIORITY without a stream", .connectionError([.protocol]), frame(.priority, number(0) + [1])),
    Case("6.3 PRIORITY of the wrong size", .error([.frameSize]), post(), frame(.priority, stream: 1, number(0))),
    Case("6.4 RST_STREAM without a stream", .connectionError([.protocol]), frame(.reset, number(8))),
    Case(
      "6.4 RST_STREAM of the wrong size", .connectionError([.frameSize]), post(), frame(.reset, stream: 1, [0, 0, 8])),
    Case(
      "6.10 a head in three frames", .none, head(method, scheme, flags: 1), frame(.continuation, stream: 1, path),
      frame(.continuation, flags: 4, stream: 1, authority)),
    Case(
      "6.10 CONTINUATION without a stream", .connectionError([.protocol]), head(method, flags: 1),
      frame(.continuation, flags: 4, path)),
    Case(
      "6.10 CONTINUATION after a complete head", .connectionError([.protocol]), post(),
      frame(.continuation, flags: 4, stream: 1, path)),
    Case(
      "6.10 CONTINUATION after DATA", .connectionError([.protocol]), post(), frame(.data, stream: 1, [1]),
      frame(.continuation, flags: 4, stream: 1, path)),
  ]

  static let requests = [
    Case("8.1 fields after the body", .none, post(), frame(.data, stream: 1, [1]), head(field("x-checksum", "1"))),
    Case(
      "8.1 fields after the body that do not end the request", .error([.protocol]), post(),
      head(field("x-checksum", "1"), flags: 4)),
    Case("8.2.1 a name in upper case", .error([.protocol]), get(more: field("X-Name", "1"))),
    Case("8.2.1 a line break in a value", .error([.protocol]), get(more: field("x-name", "1\r\nx-other: 2"))),
    Case("8.2.2 a field that belongs to HTTP/1.1", .error([.protocol]), get(more: field("connection", "keep-alive"))),
    Case("8.2.2 a TE field other than trailers", .error([.protocol]), get(more: field("te", "trailers, deflate"))),
    Case("8.3 an unknown field with a colon", .error([.protocol]), get(more: field(":test", "ok"))),
    Case("8.3 a field of responses", .error([.protocol]), get(more: field(":status", "200"))),
    Case("8.3 a path after the body", .error([.protocol]), post(), head(path)),
    Case(
      "8.3 a method after other fields", .error([.protocol]),
      head(scheme, path, authority, field("x-name", "1"), method)),
    Case("8.3.1 an empty path", .error([.protocol]), head(method, scheme, field(":path", ""))),
    Case("8.3.1 no method", .error([.protocol]), head(scheme, path)),
    Case("8.3.1 no scheme", .error([.protocol]), head(method, path)),
    Case("8.3.1 no path", .error([.protocol]), head(method, scheme)),
    Case("8.3.1 two methods", .error([.protocol]), head(method, method, scheme, path)),
    Case("8.3.1 two schemes", .error([.protocol]), head(method, scheme, scheme, path)),
    Case("8.3.1 two paths", .error([.protocol]), head(method, scheme, path, path)),
    Case(
      "8.1.1 a body that is longer than announced", .error([.protocol]), post(more: field("content-length", "1")),
      frame(.data, flags: 1, stream: 1, [1, 2])),
    Case(
      "8.1.1 a body that is shorter than announced", .error([.protocol]), post(more: field("content-length", "3")),
      frame(.data, flags: 1, stream: 1, [1, 2])),
  ]

  static let fieldCompression = [
    Case("HPACK 2.3.3 a field that is not in the table", .connectionError([.compression]), get(more: [0xc6])),
    Case(
      "HPACK 2.3.3 a name that is not in the table", .connectionError([.compression]),
      get(more: [0x7f, 0x80, 0x01, 1, 0x61])),
    Case("HPACK 4.2 a change of the table's size after a field", .connectionError([.compression]), get(more: [0x20])),
    Case(
      "HPACK 5.2 a text that ends with too much padding", .connectionError([.compression]),
      get(more: [0, 1, 0x61, 0x82, 0x1f, 0xff])),
    Case(
      "HPACK 5.2 a text that ends with zeros", .connectionError([.compression]), get(more: [0, 1, 0x61, 0x81, 0x18])),
    Case(
      "HPACK 5.2 a text that contains the end symbol", .connectionError([.compression]),
      get(more: [0, 1, 0x61, 0x84, 0xff, 0xff, 0xff, 0xff])),
    Case("HPACK 6.1 the field with number 0", .connectionError([.compression]), get(more: [0x80])),
    Case(
      "HPACK 6.3 a table that is larger than allowed", .connectionError([.compression]),
      head([0x3f, 0xe2, 0x1f], method, scheme, path)),
  ]
}
