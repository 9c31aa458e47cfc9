import Core
import HTTP
import Testing

@Suite("Requests that repeat an earlier one")
struct RequestPatternTests {
  private let limits = HTTPLimits(target: 200, body: 50)

  private func request(_ topic: String = "a", length: String = "2", _ headers: String = "", body: String = "xy")
    -> String
  {
    "POST /t/\(topic)?q HTTP/1.1\r\nHost: h\r\nContent-Length: \(length)\r\n\(headers)Accept: x\r\n\r\n\(body)"
  }

  private func decodeHead(_ input: Bytes) -> (head: HTTPRequestHead, length: Int)? {
    var decoder = HTTPRequestDecoder(limits: limits)
    var head = HTTPRequestHead()
    guard case .head(let length) = decoder.next(input.bytes, head: &head) else { return nil }
    return (head, length)
  }

  private func match(_ input: Bytes) throws -> (path: Range<Int>, body: Range<Int>)? {
    let earlier = Bytes(request(body: ""))
    let head = try #require(decodeHead(earlier)).head
    let pattern = try #require(HTTPRequestPattern(head, fixedPathBytes: 3))
    var decoder = HTTPRequestDecoder(limits: limits)
    return decoder.match(pattern, of: earlier.bytes, in: input.bytes)
  }

  @Test("The end of the path and the body can differ")
  func differences() throws {
    let input = Bytes(request("b/%20c", length: "011", body: "hello world") + "POST")
    let found = try #require(try match(input))
    #expect([input.slice(found.path).text, input.slice(found.body).text] == ["b/%20c", "hello world"])
  }

  @Test("Incomplete requests, and those beyond a limit, are left to the decoder")
  func leftToDecoder() throws {
    let whole = Bytes(request())
    for length in 0..<whole.count { #expect(try match(whole.slice(0..<length)) == nil) }
    for length in ["", "+2", "51", "18446744073709551618"] {
      #expect(try match(Bytes(request(length: length, body: String(repeating: "x", count: 60)))) == nil)
    }
    #expect(try match(Bytes(request(String(repeating: "a", count: 200)))) == nil)
  }

  @Test(
    "A request whose body needs special handling is no pattern",
    arguments: ["Expect: 100-continue\r\n", "Tidings-Split: lines\r\n"])
  func noPattern(header: String) throws {
    let head = try #require(decodeHead(Bytes(request("a", header)))).head
    #expect(HTTPRequestPattern(head, fixedPathBytes: 3) == nil)
  }

  @Test("Whichever byte is inserted or changed, a match is what the decoder would have found", arguments: [0, 1])
  func sameAsDecoder(removed: Int) throws {
    let original = Array(request(body: String(repeating: "x", count: 60)).utf8)
    var matches = 0
    for index in 0..<original.count - 60 {
      for byte in 0...UInt8.max {
        let input = Bytes(Array(original[..<index]) + [byte] + original[(index + removed)...])
        guard let found = try match(input) else { continue }
        let (head, length) = try #require(decodeHead(input))
        #expect(found.path == head.path.dropFirst(3) && found.body == length..<length + (head.contentLength ?? 0))
        #expect(head.method == .post && head.fields.count == 3)
        matches += 1
      }
    }
    #expect(matches > 50)
  }
}
