import Core
import Foundation
import Glibc
import HTTP
import JSON
import Testing

@testable import OutgoingHTTP

@Suite("Publishing from the command line")
struct PublishTests {
  private func client(_ server: ScriptedServer) -> HTTPClient {
    HTTPClient(server: ServerURL(host: "127.0.0.1", port: server.port), credentials: .token("secret"))
  }

  @Test("Each message is one request with its options as headers; the connection is reused until the node closes it")
  func single() throws {
    let receipt = ScriptedServer.response(#"{"topic":"a/b c","cursor":"v1~0123456789ab~0.1"}"#)
    let last = ScriptedServer.response("{\"position\":\"0.1\"}", extra: "Connection: close\r\n")
    let server = ScriptedServer([[receipt, last], [receipt]])
    let publisher = Publisher(client: client(server))
    var options = PublishOptions(topic: "a/b c")
    #expect(try publisher.publish(Bytes("hello"), options).status == 200)
    options.retain = true
    options.eventType = "greeting"
    options.timeToLive = "30s"
    options.idempotencyKey = "k1"
    options.ifMatch = "0.1"
    options.waitsForCommit = false
    options.contentType = "application/json"
    #expect(try publisher.publish(Bytes("{}"), options).body.text.contains("0.1"))
    #expect(try publisher.clear(PublishOptions(topic: "x")).isSuccess)
    let requests = server.requests
    #expect(
      requests[0].hasPrefix(
        "POST /v1/topics/a/b%20c HTTP/1.1\r\nHost: 127.0.0.1:\(server.port)\r\nAuthorization: Bearer secret\r\n"))
    #expect(requests[0].contains("Content-Type: text/plain; charset=utf-8\r\n"))
    #expect(requests[0].hasSuffix("Content-Length: 5\r\n\r\nhello"))
    for line in [
      "PUT /v1/topics/a/b%20c ", "Tidings-Event: greeting\r\n", "Tidings-TTL: 30s\r\n", "Idempotency-Key: k1\r\n",
      "If-Match: 0.1\r\n", "Tidings-Ack: none\r\n",
    ] {
      #expect(requests[1].contains(line), "\(line)")
    }
    #expect(requests[2].hasPrefix("DELETE /v1/topics/x HTTP/1.1\r\n"))
  }

  @Test("An error response is reported with its title, detail and Retry-After")
  func refusal() throws {
    let problem = #"{"type":"about:blank","title":"Too large","status":413,"detail":"at most 1MiB"}"#
    let server = ScriptedServer([
      [
        ScriptedServer.response(
          problem, status: "413 Content Too Large", type: "application/problem+json", extra: "Retry-After: 7\r\n")
      ]
    ])
    let expected = ResponseProblem(status: 413, title: "Too large", detail: "at most 1MiB", retryAfter: .seconds(7))
    #expect(throws: ClientError.rejected(expected)) {
      try Publisher(client: client(server)).publish(Bytes("x"), PublishOptions(topic: "t"))
    }
    #expect(expected.description == "HTTP 413 Too large: at most 1MiB")
  }

  @Test("Responses are read completely: with chunks, after interim responses, and without a length")
  func framings() throws {
    let server = ScriptedServer([
      [
        "HTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n",
        "HTTP/1.1 204 No Content\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\nuntil the end",
      ],
      ["HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf"], ["nonsense\r\n\r\n"],
    ])
    let client = client(server)
    let request = ClientRequest(.get, "/")
    #expect(try client.perform(request).body.text == "abcde")
    #expect(try client.perform(request).status == 204)
    #expect(try client.perform(request).body.text == "until the end")
    #expect(throws: ClientError.disconnected) { try client.perform(request) }
    #expect {
      try client.perform(request)
    } throws: {
      if case ClientError.malformedResponse = $0 { true } else { false }
    }
  }

  @Test("A safe request is repeated if the node has closed the persistent connection")
  func staleConnection() throws {
    let answer = ScriptedServer.response("{}")
    for _ in 0..<20 {
      let client = client(ScriptedServer([[answer], [answer], [answer]]))
      for _ in 0..<3 { #expect(try client.perform(ClientRequest(.get, "/v1/cluster")).status == 200) }
    }
  }

  @Test("A publish is not sent again if the node closes the persistent connection without a response")
  func notRepeated() throws {
    let server = ScriptedServer([[ScriptedServer.response("{}"), ""], [ScriptedServer.response("{}")]])
    let publisher = Publisher(client: client(server))
    #expect(try publisher.publish(Bytes("first"), PublishOptions(topic: "t")).isSuccess)
    #expect(throws: ClientError.disconnected) { try publisher.publish(Bytes("second"), PublishOptions(topic: "t")) }
    #expect(server.requests.count == 2)
  }

  @Test("Dots in a path stay, a value cannot add a header, and a response that is too large is refused")
  func hostileValues() throws {
    let server = ScriptedServer([[ScriptedServer.response("12345")]])
    var request = ClientRequest(.get, "/a/../b")
    request.headers = [("Tidings-Event", "x\r\nEvil: y")]
    let client = HTTPClient(
      server: ServerURL(host: "127.0.0.1", port: server.port, basePath: "/my node"), maximumResponse: 4)
    #expect(throws: ClientError.malformedResponse("it is too large")) { try client.perform(request) }
    #expect(
      server.requests == [
        "GET /my%20node/a/../b HTTP/1.1\r\nHost: 127.0.0.1:\(server.port)\r\nTidings-Event: x  Evil: y\r\n\r\n"
      ])
  }

  @Test("If no node listens at the address, the error has a hint")
  func unreachable() throws {
    let silent = ReservedPort()
    let client = HTTPClient(server: ServerURL(host: "127.0.0.1", port: silent.port))
    var failure: ClientError?
    do throws(ClientError) { _ = try client.perform(ClientRequest(.get, "/")) } catch { failure = error }
    #expect(failure?.description == "cannot reach 127.0.0.1:\(silent.port): Connection refused")
    #expect(failure?.hint?.contains("tidings serve") == true)
    #expect(failure?.isTransient == true)
  }

  @Test("Lines are published in order, and failures are reported with their line number")
  func lines() throws {
    let folder = TemporaryFolder()
    let input = folder.open("input", "one\n\nthr\"ee\nlast without an end")
    defer { close(input) }
    let server = ScriptedServer([
      [
        ScriptedServer.response(#"{"results":[{"position":"0.1"},{},{"error":{"status":429,"detail":"too fast"}}]}"#),
        ScriptedServer.response("[{}]"),
      ]
    ])
    var failures: [LinePublisher.FailedLine] = []
    let publisher = LinePublisher(
      client: client(server), options: PublishOptions(topic: "t"), input: input, keyPrefix: "r", seed: 1
    ) {
      failures.append($0)
    }
    let summary = try publisher.run()
    #expect(summary == LinePublisher.Summary(published: 3, failed: 1))
    #expect(failures == [LinePublisher.FailedLine(line: 3, reason: "too fast")])
    let bodies = server.requests.map { $0.components(separatedBy: "\r\n\r\n").last }
    let start = #"{"topic":"t","datacontenttype":"text/plain; charset=utf-8","key":"r-"#
    #expect(
      bodies == [
        start + "1\",\"data\":\"one\"}\n" + start + "2\",\"data\":\"\"}\n" + start + #"3","data":"thr\"ee"}"# + "\n",
        start + "4\",\"data\":\"last without an end\"}\n",
      ])
    #expect(server.requests.first?.contains("Content-Type: application/x-ndjson\r\n") == true)
  }

  @Test(
    "With keys, a batch with an unknown result is sent again unchanged; without keys, the unknown result is reported")
  func repeated() throws {
    let folder = TemporaryFolder()
    let success = ScriptedServer.response(#"[{"position":"0.1"}]"#)
    let server = ScriptedServer([[""], [ScriptedServer.response("{}", status: "503 Service Unavailable")], [success]])
    let input = folder.open("input", "a\n")
    defer { close(input) }
    let keyed = LinePublisher(
      client: client(server), options: PublishOptions(topic: "t"), input: input, keyPrefix: "r", seed: 1
    ) { _ in }
    #expect(try keyed.run() == LinePublisher.Summary(published: 1, failed: 0))
    #expect(server.requests.count == 3)
    #expect(Set(server.requests).count == 1)

    lseek(input, 0, SEEK_SET)
    var failures: [LinePublisher.FailedLine] = []
    let bare = LinePublisher(
      client: client(ScriptedServer([[""]])), options: PublishOptions(topic: "t"), input: input, seed: 1
    ) {
      failures.append($0)
    }
    #expect(throws: ClientError.disconnected) { try bare.run() }
    #expect(
      failures == [
        LinePublisher.FailedLine(line: 1, reason: "the node closed the connection; the message may have been published")
      ])
  }

  @Test("A batch accepts lines until it is full, and refuses invalid ones with a reason")
  func batches() {
    var options = PublishOptions(topic: "t")
    options.contentType = "application/json"
    options.eventType = "e"
    var batch = LineBatch(options, keyPrefix: nil)
    func add(_ text: String) -> LineBatch.AddResult { Bytes(text).withUnsafeBytes { batch.add($0, number: 1) } }
    #expect(add("{\"a\": [1,\t2]}") == .added)
    #expect(add("{oops}") == .invalid("not JSON at column 2: expected a member name in quotes or '}'"))
    #expect(throws: Never.self) { try options.check(Bytes("{\"a\": 1}").bytes) }
    let error = #expect(throws: TextParseError.self) { try options.check(Bytes("[1,\n 2,,]").bytes) }
    #expect(error?.description.hasPrefix("not JSON at line 2, column 4: ") == true)
    #expect(throws: Never.self) { try PublishOptions(topic: "t").check(Bytes("{oops}").bytes) }
    let encoded = Bytes(copying: batch.body.bytes).text
    #expect(encoded == #"{"topic":"t","type":"e","datacontenttype":"application/json","data":{"a": [1,2]}}"# + "\n")
    #expect(add(" \"text\"") == .added)
    #expect(Bytes(copying: batch.body.bytes).text.hasSuffix("\"data_base64\":\"ICJ0ZXh0Ig==\"}\n"))
    let large = "[\"" + String(repeating: "x", count: LineBatch.maximumBytes) + "\"]"
    #expect(add(large) == .full)
    batch.removeAll()
    #expect(add(large) == .added)
    batch.removeAll()
    for _ in 0..<LineBatch.maximumLines { _ = add("1") }
    #expect(add("1") == .full)
    #expect(batch.lineNumbers.count == LineBatch.maximumLines)
  }

  @Test("Bytes that are not text are sent as base64")
  func binaryLine() {
    var batch = LineBatch(PublishOptions(topic: "t"), keyPrefix: nil)
    let added = Bytes([0xFF, 0x00, 0x01]).withUnsafeBytes { batch.add($0, number: 1) }
    #expect(added == .added)
    let encoded = Bytes(copying: batch.body.bytes).text
    #expect(encoded.contains(#""data_base64":"/wAB""#))
  }

  @Test("A response without a result for every message is an error")
  func answers() throws {
    func failures(_ body: String, _ count: Int, status: Int = 200) throws -> [String] {
      let answer = ClientResponse(status: status, contentType: "", retryAfter: nil, body: Bytes(body))
      return try BatchResponse(answer, expecting: count).failures.map { "\($0.index) \($0.reason)" }
    }
    #expect(try failures("[{},{}]", 2).isEmpty)
    #expect(
      try failures(#"[{"status":200},{"status":400,"title":"Bad topic"},{"error":"no"}]"#, 3, status: 207) == [
        "1 Bad topic", "2 no",
      ])
    #expect(throws: ClientError.malformedResponse("1 results for 2 messages")) { try failures("[{}]", 2) }
    #expect(throws: ClientError.malformedResponse("it has no list of results")) { try failures("{}", 2) }
    #expect(throws: ClientError.rejected(ResponseProblem(status: 413, title: "Too large", detail: ""))) {
      try failures(#"{"title":"Too large"}"#, 2, status: 413)
    }
  }
}
