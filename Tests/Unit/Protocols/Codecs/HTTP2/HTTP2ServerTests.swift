import Clocks
import Core
import Testing

@testable import HTTP2

@Suite("HTTP/2 connections")
struct HTTP2ServerTests {
  /// Remembers what arrives, and sends what the test gives it.
  final class Application: HTTP2StreamHandler {
    var requests: [Int32: HTTP2Request] = [:]
    var bodies: [Int32: [UInt8]] = [:]
    var complete: Set<Int32> = []
    var closed: [Int32: Bool] = [:]
    var output: [Int32: [UInt8]] = [:]

    func requestArrived(_ request: HTTP2Request, on stream: Int32, hasBody: Bool) {
      requests[stream] = request
      if !hasBody { complete.insert(stream) }
    }
    func dataReceived(_ data: RawSpan, on stream: Int32) { bodies[stream, default: []] += data.array }
    func inputEnded(on stream: Int32) { complete.insert(stream) }
    func streamClosed(_ stream: Int32, isReset: Bool) { closed[stream] = isReset }
    func takeOutput(of stream: Int32, into target: inout MutableRawSpan) -> (count: Int, isEnd: Bool) {
      let part = output[stream, default: []].prefix(target.byteCount)
      target.store(Bytes(Array(part)).bytes, at: 0)
      output[stream]?.removeFirst(part.count)
      return (part.count, output[stream]?.isEmpty ?? true)
    }
  }

  let application = Application()
  let server: HTTP2Server
  let client = RawHTTP2Client()

  init() { server = HTTP2Server(application) }

  private func send(_ input: [UInt8], at now: RunningInstant = .zero) {
    input.withUnsafeBytes { server.receive($0.bytes, at: now) }
  }
  private func frames() -> [RawHTTP2Client.Frame] { client.frames(from: server) }

  @Test("A request and its response pass, however the network divides them", arguments: [1, 7, 1 << 20])
  func exchange(part: Int) throws {
    let input =
      RawHTTP2Client.start
      + RawHTTP2Client.request(
        "POST", "/v1/topics/a", on: 1, isLast: false,
        more: RawHTTP2Client.field("cookie", "a=1") + RawHTTP2Client.field("cookie", "b=2")
          + RawHTTP2Client.field("x-name", "value"))
      + RawHTTP2Client.frame(.data, stream: 1, Array("hel".utf8))
      + RawHTTP2Client.frame(.data, flags: 1, stream: 1, Array("lo".utf8))
    for start in stride(from: 0, to: input.count, by: part) {
      send(Array(input[start..<min(start + part, input.count)]))
    }
    let request = try #require(application.requests[1])
    #expect([request.method, request.path, request.authority].map(\.text) == ["POST", "/v1/topics/a", "localhost"])
    #expect(request.cookies.map(\.text) == ["a=1", "b=2"])
    #expect(request.first("x-name")?.text == "value")
    #expect(application.bodies[1] == Array("hello".utf8))
    #expect(application.complete == [1])

    application.output[1] = Array("answer".utf8)
    server.respond(on: 1, status: 201, [(Bytes("x-position"), Bytes("7"))], hasBody: true)
    let answer = frames().filter { $0.stream == 1 }
    #expect(answer.map(\.kind) == [.headers, .data])
    #expect(client.fields(of: answer[0]) == [":status: 201", "x-position: 7"])
    #expect(answer[1].payload == Array("answer".utf8) && answer[1].isLast)
    #expect(application.closed == [1: false])
    #expect(server.isOpen)
  }

  @Test("A client can send more only when the application has taken what has arrived")
  func inputWindow() {
    let window = Int(HTTP2Server.Limits().streamWindow)
    send(RawHTTP2Client.start)
    _ = frames()
    let acknowledgement = RawHTTP2Client.frame(.settings, flags: 1)
    send(acknowledgement + RawHTTP2Client.request("POST", "/", on: 1, isLast: false))
    for _ in 0..<window / 16_384 { send(RawHTTP2Client.frame(.data, stream: 1, Array(repeating: 7, count: 16_384))) }
    #expect(!frames().contains { $0.kind == .windowUpdate })
    server.consume(window, of: 1)
    #expect(frames().contains { $0.kind == .windowUpdate && $0.stream == 1 && $0.number() == UInt32(window) })
    // A client that does not wait has an error.
    for _ in 0...window / 16_384 { send(RawHTTP2Client.frame(.data, stream: 1, Array(repeating: 7, count: 16_384))) }
    #expect(frames().contains { $0.kind == .reset || $0.kind == .goAway })
  }

  @Test("A response waits until the client accepts more")
  func outputWindow() {
    application.output[1] = Array(repeating: 7, count: 100_000)
    send(RawHTTP2Client.start + RawHTTP2Client.request("GET", "/", on: 1))
    server.respond(on: 1, status: 200, [], hasBody: true)
    func received() -> Int { frames().reduce(0) { $0 + ($1.kind == .data ? $1.payload.count : 0) } }
    #expect(received() == 65_535)
    #expect(received() == 0)
    for stream: Int32 in [0, 1] {
      send(RawHTTP2Client.frame(.windowUpdate, stream: stream, RawHTTP2Client.bytes(50_000)))
    }
    #expect(received() == 100_000 - 65_535)
  }

  @Test("A client that opens and cancels requests without pause is disconnected")
  func rapidReset() {
    func cancelRequests(_ streams: Range<Int32>, at now: RunningInstant) {
      for stream in streams {
        send(RawHTTP2Client.request("GET", "/", on: 2 * stream + 1), at: now)
        send(RawHTTP2Client.frame(.reset, stream: 2 * stream + 1, RawHTTP2Client.bytes(8)), at: now)
      }
    }
    send(RawHTTP2Client.start)
    // Over a longer time, cancelling is normal: pages are closed.
    cancelRequests(0..<200, at: .zero + .seconds(1))
    cancelRequests(200..<400, at: .zero + .seconds(20))
    #expect(!frames().contains { $0.kind == .goAway })
    cancelRequests(400..<401, at: .zero + .seconds(21))
    #expect(frames().last.map { $0.kind == .goAway && $0.number(at: 4) == 11 } == true, "ENHANCE_YOUR_CALM")
    #expect(!server.isOpen)
    #expect(application.closed.count == application.requests.count)
  }

  @Test("Requests that the server must cancel count as well")
  func wrongRequests() {
    send(RawHTTP2Client.start)
    for stream: Int32 in 0...200 {
      send(RawHTTP2Client.request("GET", "/", on: 2 * stream + 1, more: RawHTTP2Client.field("connection", "close")))
      _ = frames()
    }
    #expect(application.requests.isEmpty)
    #expect(!server.isOpen)
  }

  @Test("Small compressed fields that become large end their request, and the connection goes on")
  func expandingFields() {
    // A field of 4,000 bytes that both sides remember, and then one byte for each repetition.
    let value = Array(repeating: UInt8(ascii: "a"), count: 4000)
    let field: [UInt8] = [0x40, 1, UInt8(ascii: "x"), 127, 0xa1, 0x1e] + value
    send(
      RawHTTP2Client.start + RawHTTP2Client.request("GET", "/", on: 1, more: field + Array(repeating: 0xbe, count: 30)))
    #expect(frames().contains { $0.kind == .reset && $0.stream == 1 })
    send(RawHTTP2Client.request("GET", "/", on: 3))
    #expect(application.requests.keys.sorted() == [3])
  }

  @Test("A response can come before the end of the request, which is cancelled later without an error")
  func earlyResponse() {
    send(RawHTTP2Client.start + RawHTTP2Client.request("POST", "/", on: 1, isLast: false))
    server.respond(on: 1, status: 413, [], hasBody: false)
    #expect(frames().filter { $0.stream == 1 }.map(\.kind) == [.headers])
    server.cancelRequests(answeredBefore: .zero + .seconds(1))
    let answer = frames().filter { $0.stream == 1 }
    #expect(answer.map(\.kind) == [.reset])
    #expect(answer.last?.number() == 0)
    #expect(server.isOpen)
  }

  @Test("A server that stops completes the current requests and accepts no others")
  func finish() {
    send(RawHTTP2Client.start + RawHTTP2Client.request("GET", "/", on: 1))
    server.finish()
    #expect(frames().contains { $0.kind == .goAway && $0.number() == 1 && $0.number(at: 4) == 0 })
    send(RawHTTP2Client.request("GET", "/", on: 3))
    #expect(application.requests.keys.sorted() == [1])
    #expect(server.isOpen)
    server.respond(on: 1, status: 200, [], hasBody: false)
    #expect(frames().contains { $0.kind == .headers && $0.stream == 1 })
    #expect(!server.isOpen)
  }

  @Test("Bytes that are not HTTP/2 end the connection with an error")
  func garbage() {
    send(RawHTTP2Client.start + Array(repeating: 0xff, count: 64))
    #expect(frames().contains { $0.kind == .goAway && $0.number(at: 4) != 0 })
    #expect(!server.isOpen)
  }
}
