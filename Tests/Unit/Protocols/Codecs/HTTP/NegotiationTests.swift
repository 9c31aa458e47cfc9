import Core
import HTTP
import Testing

@Suite("Content negotiation and header values")
struct NegotiationTests {
  private let offers: [StaticString] = ["application/json", "text/event-stream", "application/x-ndjson"]

  private func best(_ lines: String) throws -> Int? {
    try withFields(lines) { fields, input in MediaPreference.best(of: offers, for: fields, in: input) }
  }

  @Test("The representation that the client prefers is selected")
  func best() throws {
    #expect(try best("") == 0)
    #expect(try best("Accept: */*\r\n") == 0)
    #expect(try best("Accept: text/event-stream\r\n") == 1)
    #expect(try best("Accept: Text/Event-Stream;charset=utf-8\r\n") == 1)
    #expect(try best("Accept: application/json;q=0.5, text/event-stream;q=0.8\r\n") == 1)
    #expect(try best("Accept: application/json;q=0.5\r\nAccept: application/x-ndjson\r\n") == 2)
    #expect(try best("Accept: text/*, application/json;q=0.9\r\n") == 1)
    #expect(try best("Accept: */*;q=0.1, application/*;q=0.2, application/json;q=0\r\n") == 2)
    #expect(try best("Accept: text/html, */*;q=0.8\r\n") == 0)
    #expect(try best("Accept: image/png\r\n") == nil)
    #expect(try best("Accept: */*;q=0\r\n") == nil)
    #expect(try best("Accept: */*;q=0.000\r\n") == nil)
    #expect(try best("Accept:\r\n") == 0)
    #expect(try best("Accept: ,,\r\n") == 0)
    #expect(try best("Accept: text/event-stream;a=\"x,y;q=0\";Q=1.000\r\n") == 1)
    #expect(try best("Accept: text/event-stream;q=2, application/json;q=0.1\r\n") == 0)
    #expect(try best("Accept: text/event-stream;q=0.1234, application/json;q=0.1\r\n") == 0)
    #expect(try best("Accept: \"never closed\r\n") == nil)
    #expect(try best("Accept: text/*;q=, */*;q=0.001\r\n") == 0)
  }

  @Test("A type in Accept is distinguished from one that only a wildcard allows")
  func names() throws {
    func named(_ lines: String) throws -> Bool {
      try withFields(lines) { fields, input in MediaPreference.explicitlyAccepts("text/event-stream", in: fields, input)
      }
    }
    #expect(try named("Accept: text/event-stream\r\n"))
    #expect(try named("Accept: text/html, TEXT/event-stream;q=0.1\r\n"))
    #expect(try !named("Accept: */*\r\n"))
    #expect(try !named("Accept: text/*\r\n"))
    #expect(try !named("Accept: text/event-stream;q=0\r\n"))
    #expect(try !named("Accept: text/event-streams\r\n"))
    #expect(try !named(""))
  }

  @Test("Entity tags are read in order, up to the first error")
  func entityTags() {
    func read(_ value: String) -> [String] {
      let bytes = latin1Bytes(value)
      var tags = EntityTags(0..<bytes.count)
      var found: [String] = []
      while let element = tags.next(in: bytes.span.bytes) {
        switch element {
        case .any: found.append("*")
        case .tag(let tag, let isWeak): found.append((isWeak ? "weak " : "") + bytes.span.bytes.text(tag))
        }
      }
      return found + (tags.isMalformed ? ["malformed"] : [])
    }
    #expect(read("") == [])
    #expect(read("\"v1~a\"") == ["v1~a"])
    #expect(read("W/\"v1~a\"") == ["weak v1~a"])
    #expect(read("\"b\", \"c,d\" ,\t\"v1~a\"") == ["b", "c,d", "v1~a"])
    #expect(read("\"\"") == [""])
    #expect(read("*") == ["*"])
    for bad in ["v1~a", "\"v1~a", "w/\"v1~a\"", "\"a\" \"b\"", "\"a\"b", "* x", "W/", "W", "\""] {
      #expect(read(bad) == ["malformed"])
    }
  }

  @Test("Media types are parsed and validated")
  func mediaTypes() throws {
    func about(_ type: String) -> String {
      let bytes = latin1Bytes(type)
      let all = 0..<bytes.count
      let input = bytes.span.bytes
      return input.text(MediaType.essence(all, in: input)) + (MediaType.isJSON(all, in: input) ? " json" : "")
        + (MediaType.isWellFormed(all, in: input) ? "" : " malformed")
    }
    #expect(about("application/json") == "application/json json")
    #expect(about("Application/JSON ; charset=utf-8") == "Application/JSON json")
    #expect(about("application/problem+json;a=\"b;c\\\"\"") == "application/problem+json json")
    #expect(about("application/jsonp") == "application/jsonp")
    #expect(about("+json") == "+json malformed")
    #expect(about("text/plain;") == "text/plain")
    for bad in ["", "text", "text/", "/plain", "te xt/plain", "text/pl ain", "text/plain/more"] {
      #expect(about(bad) == bad + " malformed")
    }
    for bad in ["a", "a=", "=b", "a=b c", "a=\"b", "a=\"b\"c", "a=\"b\\\"", "a = b"] {
      #expect(about("text/plain;\(bad)") == "text/plain malformed")
    }
    let bytes = latin1Bytes("Text/Event-Stream; a=b")
    #expect(MediaType.matches("text/event-stream", 0..<bytes.count, in: bytes.span.bytes) == true)
  }

  @Test("Tokens are found in lists that span several headers")
  func tokens() throws {
    try withFields("Upgrade: h2c , \"a,websocket\"\r\nUpgrade:,WebSocket,\r\n") { fields, input in
      #expect(HTTPList.contains("websocket", in: .upgrade, of: fields, input) == true)
      #expect(HTTPList.contains("h2c", in: .upgrade, of: fields, input) == true)
      #expect(HTTPList.contains("h2", in: .upgrade, of: fields, input) == false)
      #expect(HTTPList.contains("a", in: .upgrade, of: fields, input) == false)
    }
  }
}
