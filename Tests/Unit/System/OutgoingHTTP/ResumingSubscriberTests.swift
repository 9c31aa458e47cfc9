import OutgoingHTTP
import Core
import Glibc
import Testing

@Suite("Subscribing from the command line")
struct SubscriberTests {
  private static let first = "v1~0123456789ab~0.1"
  private static let second = "v1~0123456789ab~0.2"
  private static let third = "v1~0123456789ab~0.3"

  private static func event(_ cursor: String, _ data: String) -> String {
    "id: \(cursor)\ndata: {\"topic\":\"t\",\"data\":\(data)}\n\n"
  }

  private struct Outcome {
    var output: String
    var cursor: String
    var notices: [String]
    var failure: ClientError?
  }

  private func subscribe(
    _ server: ScriptedServer, _ request: EventsQuery, limit: Int, style: EventPrinter.Style = .payload,
    kept: String? = nil
  ) throws -> Outcome {
    let folder = TemporaryFolder()
    let output = folder.open("output")
    defer { close(output) }
    let file = CursorFile(path: folder.path + "/cursor")
    if let kept { try file.write(kept) }
    var notices: [String] = []
    let printer = EventPrinter(style: style, output: output) { notices.append($0) }
    let subscriber = ResumingSubscriber(
      server: ServerURL(host: "127.0.0.1", port: server.port), request: request, cursorFile: file, limit: limit,
      sink: printer, seed: 7)
    var failure: ClientError?
    do throws(ClientError) { try subscriber.run() } catch { failure = error }
    return Outcome(output: folder.text("output"), cursor: folder.text("cursor"), notices: notices, failure: failure)
  }

  @Test("After a connection failure within an event, the subscription resumes after the last complete event")
  func resumes() throws {
    let server = ScriptedServer([
      [
        ScriptedServer.stream(
          "retry: 1\n\nid: v1~0123456789ab~0.0\n\n" + Self.event(Self.first, "\"one\"")
            + Self.event(Self.second, "{\"n\":2}")
            + "id: \(Self.third)\ndata: {\"topic\":")
      ],
      [ScriptedServer.stream(Self.event(Self.third, "\"three\"") + Self.event("v1~0123456789ab~0.4", "\"four\""))],
    ])
    let outcome = try subscribe(
      server, EventsQuery(filters: ["a/#", "b c"], start: .earliest, retained: true), limit: 3)
    #expect(outcome.failure == nil)
    #expect(outcome.output == "one\n{\"n\":2}\nthree\n")
    #expect(outcome.cursor == Self.third + "\n")
    #expect(outcome.notices == ["the node ended the stream; retrying"])
    let targets = server.requests.map { $0.prefix { $0 != "\r\n" } }
    #expect(
      targets == [
        "GET /v1/events?topic=a%2F%23&topic=b%20c&format=json&since=earliest&retained=true HTTP/1.1",
        "GET /v1/events?topic=a%2F%23&topic=b%20c&format=json&cursor=\(Self.second) HTTP/1.1",
      ])
  }

  @Test("A reconnect before the first event resumes at the cursor that the node sent at the start")
  func startingCursor() throws {
    let server = ScriptedServer([
      [ScriptedServer.stream("retry: 1\n\nid: \(Self.first)\n\n")],
      [ScriptedServer.stream(Self.event(Self.second, "\"x\""))],
    ])
    let outcome = try subscribe(server, EventsQuery(filters: ["t"]), limit: 1)
    #expect(outcome.output == "x\n")
    #expect(server.requests.last?.contains("cursor=\(Self.first) ") == true)
  }

  @Test("A stored cursor replaces the start position, except for a consumer, whose cursor the cluster stores")
  func keptCursor() throws {
    let server = ScriptedServer([[ScriptedServer.stream(Self.event(Self.third, "3"))]])
    let outcome = try subscribe(
      server, EventsQuery(filters: ["t"], start: .last(5)), limit: 1, kept: Self.second)
    #expect(outcome.cursor == Self.third + "\n")
    #expect(server.requests.first?.contains("cursor=\(Self.second)") == true)
    #expect(server.requests.first?.contains("last=") == false)
    #expect(
      EventsQuery(filters: ["t"], start: .consumer("c 1", since: nil)).target(resumingAt: Self.first)
        == "/v1/events?topic=t&format=json&consumer=c%201")
    #expect(
      EventsQuery(filters: ["t"], start: .consumer("c", since: "earliest")).target(resumingAt: nil)
        == "/v1/events?topic=t&format=json&consumer=c&since=earliest")
  }

  @Test("A gap is reported to the user, and also in the output if that is JSON")
  func gap() throws {
    let gap = "event: tidings.gap\ndata: {\"reason\":\"expired\",\"skipped\":12}\n\n"
    let server = ScriptedServer([[ScriptedServer.stream(gap + Self.event(Self.first, "1"))]])
    let outcome = try subscribe(server, EventsQuery(filters: ["t"]), limit: 1, style: .json)
    #expect(outcome.output == "{\"gap\":{\"reason\":\"expired\",\"skipped\":12}}\n{\"topic\":\"t\",\"data\":1}\n")
    #expect(outcome.notices == ["gap: 12 messages expired before this subscriber read them"])
  }

  @Test("A permanent error ends the command; a temporary one is retried")
  func refusals() throws {
    let problem = #"{"title":"Bad filter","status":400,"detail":"'#' must be last"}"#
    let refused = ScriptedServer([
      [ScriptedServer.response(problem, status: "400 Bad Request", type: "application/problem+json")]
    ])
    let outcome = try subscribe(refused, EventsQuery(filters: ["#/a"]), limit: 1)
    #expect(outcome.failure == .rejected(ResponseProblem(status: 400, title: "Bad filter", detail: "'#' must be last")))

    let busy = ScriptedServer([
      [ScriptedServer.response(#"{"title":"Starting"}"#, status: "503 Service Unavailable")],
      [ScriptedServer.stream(Self.event(Self.first, "true"))],
    ])
    let later = try subscribe(busy, EventsQuery(filters: ["t"]), limit: 1)
    #expect(later.failure == nil)
    #expect(later.output == "true\n")
    #expect(later.notices == ["HTTP 503: Starting; retrying"])
  }

  @Test("A response that is not an event stream is an error, with a hint to check the address")
  func notAStream() throws {
    let server = ScriptedServer([[ScriptedServer.response("<html>", type: "text/html")]])
    let outcome = try subscribe(server, EventsQuery(filters: ["t"]), limit: 1)
    #expect(outcome.failure == .malformedResponse("the content type is “text/html”, not an event stream"))
    #expect(outcome.failure?.hint == "check that this is the address of a Tidings node")
  }

  @Test("Payloads are printed as they were published")
  func payloads() throws {
    let events = [#""caf\u00e9 \"x\"""#, "[1,{\"a\":null}]", "null"].enumerated().map {
      Self.event("v1~0123456789ab~0.\($0.offset + 1)", $0.element)
    }
    let binary =
      "id: \(Self.third)\ndata: {\"data_base64\":\"AP8B\",\"topic\":\"t\"}\n\ndata: {\"topic\":\"t\"}\n\n"
      + "data: {\"data\":\"s\",\"datacontenttype\":\"application/json\"}\n\n"
    let server = ScriptedServer([[ScriptedServer.stream(events.joined() + binary)]])
    let folder = TemporaryFolder()
    let output = folder.open("output")
    defer { close(output) }
    let printer = EventPrinter(style: .payload, output: output) { _ in }
    let address = ServerURL(host: "127.0.0.1", port: server.port)
    try ResumingSubscriber(server: address, request: EventsQuery(filters: ["t"]), limit: 6, sink: printer, seed: 1)
      .run()
    var printed = [UInt8](repeating: 0, count: 100)
    let count = pread(output, &printed, 100, 0)
    #expect(
      Array(printed[..<count]) == Array("café \"x\"\n[1,{\"a\":null}]\nnull\n".utf8) + [0, 255, 1, 10, 10]
        + Array("\"s\"\n".utf8))
  }

  @Test("A cursor file returns the last stored cursor, and is refused if it contains something else")
  func cursorFile() throws {
    let folder = TemporaryFolder()
    let file = CursorFile(path: folder.path + "/cursor")
    #expect(try file.read() == nil)
    try file.write(Self.first)
    try file.write(Self.second)
    #expect(try file.read() == Self.second)
    #expect(folder.text("cursor.new") == "")
    close(folder.open("cursor", "what is this\n"))
    #expect(throws: ClientError.self) { try file.read() }
    close(folder.open("cursor", "\n"))
    #expect(try file.read() == nil)
    #expect(throws: ClientError.self) { try CursorFile(path: folder.path + "/missing/cursor").write(Self.first) }
  }

  @Test("Retry delays are random up to a limit that doubles, and never shorter than the node requests")
  func backoff() {
    var generator = SeededGenerator(seed: 42)
    var backoff = Backoff(base: .milliseconds(100))
    var longest: [Int] = Array(repeating: 0, count: 12)
    for _ in 0..<400 {
      backoff.reset()
      for attempt in longest.indices {
        let wait = backoff.nextDelay(using: &generator)
        #expect(wait >= .zero)
        longest[attempt] = max(longest[attempt], wait.milliseconds)
      }
    }
    for (attempt, wait) in longest.enumerated() {
      let limit = min(100 << attempt, Backoff.maximumDelay.milliseconds)
      #expect(wait <= limit)
      #expect(wait > limit * 9 / 10)
    }
    let delay = backoff.nextDelay(atLeast: .seconds(3), using: &generator)
    #expect(delay >= .seconds(3))
  }
}
