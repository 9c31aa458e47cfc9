import Core
import HTTP
import TestSupport
import Testing

private func written(_ body: (inout ByteBuffer) -> Void) -> String {
  var buffer = ByteBuffer()
  body(&buffer)
  return buffer.freeze().text
}

@Suite("Encoders")
struct EncoderTests {
  @Test("A complete response is encoded; for HEAD, the same without the body")
  func response() {
    let body = latin1Bytes("{}")
    let text = written {
      HTTPResponseEncoder.response(
        .ok, type: "application/json", body: body.span.bytes, connection: .close,
        date: Bytes("Sat, 21 Nov 2026 03:00:00 GMT"),
        into: &$0)
    }
    let head =
      "HTTP/1.1 200 OK\r\nDate: Sat, 21 Nov 2026 03:00:00 GMT\r\nContent-Type: application/json\r\nContent-Length: 2\r\nConnection: close\r\n\r\n"
    #expect(text == head + "{}")
    let headOnly = written {
      HTTPResponseEncoder.response(
        .ok, type: "application/json", body: body.span.bytes, connection: .close,
        date: Bytes("Sat, 21 Nov 2026 03:00:00 GMT"),
        includesBody: false, into: &$0)
    }
    #expect(headOnly == head)
  }

  @Test("A response that cannot have a body has no Content-Length")
  func noContent() {
    let nothing: [UInt8] = []
    let text = written {
      HTTPResponseEncoder.response(
        .noContent, type: "text/plain", body: nothing.span.bytes, connection: .keepAlive, into: &$0)
    }
    #expect(text == "HTTP/1.1 204 No Content\r\nConnection: keep-alive\r\n\r\n")
    #expect(written { HTTPResponseEncoder.continueResponse(into: &$0) } == "HTTP/1.1 100 Continue\r\n\r\n")
  }

  @Test("Values from outside cannot end a header line")
  func headerInjection() {
    let hostile = "a\r\nSet-Cookie: b\0\u{7f}\tc"
    let text = written { HTTPFieldEncoder.field("X", text: hostile, into: &$0) }
    #expect(text == "X: a  Set-Cookie: b   c\r\n")
    let bytes = latin1Bytes("X: evil")
    let empty: [UInt8] = []
    var buffer = ByteBuffer()
    #expect(HTTPFieldEncoder.field(name: bytes.span.bytes, bytes: bytes.span.bytes, into: &buffer) == false)
    #expect(HTTPFieldEncoder.field(name: empty.span.bytes, bytes: bytes.span.bytes, into: &buffer) == false)
    let count = buffer.count
    #expect(count == 0)
    let name = latin1Bytes("X-Good")
    #expect(HTTPFieldEncoder.field(name: name.span.bytes, bytes: bytes.span.bytes, into: &buffer) == true)
    #expect(buffer.freeze().text == "X-Good: X: evil\r\n")
  }

  @Test("Encoded chunks of different sizes can be decoded again")
  func chunks() {
    for count in [1, 9, 10, 15, 16, 255, 256, 4096, 65_535, 65_536] {
      let body = [UInt8](repeating: 7, count: count)
      let text = written { HTTPChunkEncoder.chunkStart(count: count, into: &$0) }
      #expect(text == "\(String(count, radix: 16))\r\n")
      var buffer = ByteBuffer()
      buffer.append("POST / HTTP/1.1\r\nHost: a\r\n")
      HTTPResponseEncoder.chunkedEncoding(into: &buffer)
      HTTPFieldEncoder.end(into: &buffer)
      HTTPChunkEncoder.chunk(body.span.bytes, into: &buffer)
      HTTPChunkEncoder.chunk([UInt8]().span.bytes, into: &buffer)
      HTTPChunkEncoder.lastChunk(into: &buffer)
      let outcomes = decodeRequests([buffer.freeze().array])
      #expect(outcomes.count == count + 2)
      #expect(outcomes.last == .end)
    }
  }

  @Test("Bytes that are already in the buffer can be turned into a chunk; an empty chunk is never written")
  func chunkInPlace() {
    for count in [1, 15, 16, 255, 256, 4095, 4096, 65_536] {
      let body = String(repeating: "x", count: count)
      let text = written { buffer in
        buffer.append("head")
        buffer.append(text: body)
        #expect(HTTPChunkEncoder.chunk(from: 4, in: &buffer) == String(count, radix: 16).count + 2)
        #expect(HTTPChunkEncoder.chunk(from: buffer.count, in: &buffer) == 0)
      }
      #expect(text == "head\(String(count, radix: 16))\r\n\(body)\r\n")
    }
  }

  @Test("The Connection header of a response depends on the request")
  func connection() throws {
    func connectionOption(_ text: String, closing: Bool = false) throws -> String {
      try withHead(text) { head, _ in "\(HTTPResponseEncoder.connection(for: head, closing: closing))" }
    }
    #expect(try connectionOption("GET / HTTP/1.1\r\nHost: a\r\n\r\n") == "persistent")
    #expect(try connectionOption("GET / HTTP/1.1\r\nHost: a\r\n\r\n", closing: true) == "close")
    #expect(try connectionOption("GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n") == "close")
    #expect(try connectionOption("GET / HTTP/1.0\r\n\r\n") == "close")
    #expect(try connectionOption("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n") == "keepAlive")
  }

  @Test("Every status has a reason phrase")
  func statuses() {
    for status in HTTPStatus.allCases {
      let text = written { HTTPResponseEncoder.start(status, into: &$0) }
      #expect(text == "HTTP/1.1 \(status.rawValue) \(status.reason)\r\n")
      #expect(status.reason.utf8CodeUnitCount > 1)
    }
    #expect(HTTPStatus.notModified.hasNoBody && HTTPStatus.switchingProtocols.hasNoBody && !HTTPStatus.ok.hasNoBody)
  }
}
