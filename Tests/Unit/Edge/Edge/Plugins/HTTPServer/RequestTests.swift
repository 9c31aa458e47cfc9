import Core
import EdgeKit
import HTTP
import ShardAPI
import Testing

@testable import Edge

@Suite("Requests and answers")
struct RequestTests {
  @Test("The response to a publish contains its position")
  func publish() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: post("/v1/topics/orders/42", "hello", "Content-Type: text/plain"))
    let answer = try #require(client.responses().first)
    #expect(answer.status == 200)
    let shard = harness.shard(of: "orders/42")
    #expect(answer.body.contains("\"topic\":\"orders/42\""))
    #expect(answer.body.contains("\"position\":\"\(shard.id).1\""))
    #expect(answer.body.contains("\"duplicate\":false"))
    #expect(shard.log[0].view.payload.elementsEqual("hello".utf8))
  }

  @Test("Pipelined requests receive their responses in order, even if the shards reply in another order")
  func pipelined() throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: 11)
    let client = try harness.connect()
    var text = ""
    for number in 0..<100 {
      text += number % 7 == 0 ? request("/healthz") : post("/v1/topics/t\(number)", "x")
    }
    client.send(text)
    harness.settle()
    let answers = client.responses()
    #expect(answers.count == 100)
    for (number, answer) in answers.enumerated() {
      #expect(answer.body.contains(number % 7 == 0 ? "alive" : "\"topic\":\"t\(number)\""))
    }
  }

  @Test("All pipelined requests are answered, even if there are more than the limit")
  func manyPipelined() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.send(String(repeating: post("/v1/topics/a", "x"), count: 1000))
    harness.settle()
    #expect(client.responses().count == 1000)
  }

  @Test("Unread responses pause further requests, which resume when the client reads")
  func pipelinedPages() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.isStalled = true
    client.send(String(repeating: request("/tidings.js"), count: 400))
    harness.settle()
    #expect(harness.edge.report().clients.queuedBytes < 2 << 20)
    client.isStalled = false
    harness.settle()
    let answers = client.responses()
    #expect(answers.count == 400)
    #expect(answers.allSatisfy { $0.status == 200 && $0.body.contains("export") })
  }

  @Test("A read after pipelined publishes sees their messages")
  func readBehindPublish() throws {
    let harness = try EdgeHarness()
    let text =
      post("/v1/topics/a", "one") + post("/v1/topics/a", "two") + request("/v1/events?topic=a&since=earliest")
      + request("/healthz")
    let answers = try harness.connect(sending: text).responses()
    #expect(answers.map(\.status) == [200, 200, 200, 200])
    #expect(answers[2].body.contains("\"one\"") && answers[2].body.contains("\"two\""))
  }

  @Test("Requests after one with Connection: close are ignored")
  func behindClose() throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: 3)
    let text =
      post("/v1/topics/a", "one") + post("/v1/topics/b", "two", "Connection: close") + post("/v1/topics/a", "three")
    let client = try harness.connect(sending: text)
    #expect(client.responses().count == 2)
    #expect(client.hasEnded)
    #expect(harness.shard(of: "a").log.allSatisfy { !$0.view.payload.elementsEqual("three".utf8) })
  }

  @Test("A malformed request receives one error after the earlier responses, and the connection closes")
  func broken() throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: 5)
    let client = try harness.connect(sending: post("/v1/topics/a", "one") + "GET  / HTTP/1.1\r\n\r\n")
    client.send("more of the same\r\n\r\n")
    harness.settle()
    let answers = client.responses()
    #expect(answers.map(\.status) == [200, 400])
    #expect(answers.last?["Content-Type"] == "application/problem+json")
    #expect(client.hasEnded)
  }

  @Test("HEAD returns the same headers as GET, without the body")
  func head() throws {
    let harness = try EdgeHarness()
    harness.publish("a", "value", retain: true)
    let text = request("/healthz", method: "HEAD") + request("/v1/topics/a", method: "HEAD") + request("/v1/topics/a")
    let client = try harness.connect(sending: text)
    let answers = client.responses(to: [.head, .head, .get])
    #expect(answers.map(\.status) == [200, 200, 200])
    #expect(answers.map(\.body) == ["", "", "value"])
    #expect(answers[1]["Content-Length"] == "5")
  }

  @Test("A current value is returned as it was published, and its ETag yields 304")
  func currentValue() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(
      sending: post("/v1/topics/a", "{\"x\":1}", method: "PUT", "Content-Type: application/json", "Tidings-Event: set"))
    _ = client.responses()
    client.send(request("/v1/topics/a"))
    harness.settle()
    let value = try #require(client.responses().first)
    #expect(value.body == "{\"x\":1}")
    #expect(value["Content-Type"] == "application/json")
    #expect(value["Tidings-Event"] == "set")
    let tag = try #require(value["ETag"])
    client.send(
      request("/v1/topics/a", "If-None-Match: \(tag)") + request("/v1/topics/none")
        + request("/v1/topics/a", method: "DELETE"))
    client.send(request("/v1/topics/a"))
    harness.settle()
    #expect(client.responses().map(\.status) == [304, 404, 200, 404])
  }

  @Test(
    "Errors are problem documents with a detail",
    arguments: [
      ("GET", "/nowhere", 404), ("PATCH", "/v1/topics/a", 405), ("GET", "/v1/events", 400),
      ("GET", "/v1/events?topic=a/%23/b", 400),
      ("GET", "/v1/events?topic=a&curser=x", 400), ("GET", "/v1/events?topic=a&cursor=nonsense", 400),
      ("GET", "/v1/history?topic=%23", 400),
      ("GET", "/v1/consumers/none", 404), ("GET", "/v1/topics/%ff", 400), ("GET", "/v1/topics/%23", 400),
    ])
  func problems(method: String, target: String, status: Int) throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request(target, method: method))
    let answer = try #require(client.responses().first)
    #expect(answer.status == status)
    #expect(answer["Content-Type"] == "application/problem+json")
    #expect(answer.body.contains("\"status\":\(status)") && answer.body.contains("\"detail\":\""))
  }

  @Test("Each error of a shard has its own status")
  func refusals() throws {
    let expected: [(ShardError, Int)] = [
      (.diskFull, 507), (.journalFailed("why"), 503), (.overloaded, 503), (.damaged("there"), 500),
      (.headMoved(Offset(3)), 412),
    ]
    for (refusal, status) in expected {
      let harness = try EdgeHarness()
      for shard in harness.shards { shard.refusal = refusal }
      let answers = try harness.connect(
        sending: post("/v1/topics/a", "x") + request("/v1/events?topic=a&since=earliest")
      ).responses()
      #expect(answers.map(\.status) == [status, status])
    }
  }

  @Test("A refused publish gets the documented status, and says when to retry and whether it may have been stored")
  func refusedPublishes() throws {
    func limit(wait: UInt32) -> ShardError {
      .userLimitReached(UserLimitRefusal(ownBytes: 2048, size: 1024, waitSeconds: wait))
    }
    let cases: [(ShardError, status: Int, retryAfter: String?, outcome: String)] = [
      (.invalid("it is too odd"), 400, nil, "refused"),
      (.quotaExceeded, 403, nil, "refused"),
      (.topicClosed(Offset(7)), 409, nil, "refused"),
      (.headMoved(Offset(7)), 412, nil, "refused"),
      (.keysFull, 429, "1", "refused"),
      (.writeLimit, 429, "1", "refused"),
      (.damaged("a checksum"), 500, nil, "unknown"),
      (.incomplete, 503, "1", "refused"),
      (.overloaded, 503, "1", "refused"),
      (.electing, 503, "1", "refused"),
      (.noQuorum, 503, "1", "refused"),
      (.unknownOutcome, 503, "1", "unknown"),
      (.retryTooLate, 503, "1", "unknown"),
      (.journalFailed("a write"), 503, nil, "unknown"),
      (.diskFull, 507, "10", "refused"),
      (.memoryFull, 507, "10", "refused"),
      (limit(wait: 90), 507, "90", "refused"),
      (limit(wait: 0), 507, nil, "refused"),
    ]
    for (error, status, retryAfter, outcome) in cases {
      let harness = try EdgeHarness()
      harness.shard(of: "a").refusal = error
      let answers = try harness.connect(sending: post("/v1/topics/a", "x")).responses()
      let answer = try #require(answers.first, "\(error)")
      #expect(answer.status == status, "\(error)")
      #expect(answer["Retry-After"] == retryAfter, "\(error)")
      #expect(answer["Tidings-Outcome"] == outcome, "\(error)")
      #expect(answer.body.contains("\"outcome\":\"\(outcome)\""), "\(error)")
    }
  }

  @Test("CORS preflights and origins follow the configured rules")
  func origins() throws {
    let harness = try EdgeHarness()
    let preflight = request(
      "/v1/topics/a", method: "OPTIONS", "Origin: http://localhost:3000", "Access-Control-Request-Method: POST")
    let client = try harness.connect(
      sending: preflight + request("/healthz", "Origin: http://evil.example") + request("/healthz", "Origin: http://h"))
    let answers = client.responses(to: [.options, .get, .get])
    #expect(answers.map(\.status) == [204, 403, 200])
    #expect(answers[0]["Access-Control-Allow-Origin"] == "http://localhost:3000")
    #expect(answers[0]["Access-Control-Allow-Methods"]?.contains("POST") == true)
    #expect(answers[2]["Access-Control-Allow-Origin"] == "http://h")
    client.send(request("/v1/events", method: "OPTIONS"))
    harness.settle()
    #expect(client.responses().first?["Allow"]?.contains("QUERY") == true)
  }

  @Test("Expect: 100-continue is answered before the body")
  func expectContinue() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.send("POST /v1/topics/a HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n")
    harness.settle()
    #expect(client.readText().hasPrefix("HTTP/1.1 100 "))
    client.send("abc")
    harness.settle()
    #expect(client.responses().map(\.status) == [200])
  }

  @Test("The first status request of a node receives its response")
  func statusFirst() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(sending: request("/v1/cluster"))
    harness.pages.respondToAll("{\"ok\":true}")
    harness.settle()
    #expect(client.responses().first?.body == "{\"ok\":true}")
  }

  @Test("Admin commands are passed to the node, and its result determines the status")
  func adminCommands() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    func post(_ path: String) -> (status: Int, body: String)? {
      client.send("POST \(path) HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
      harness.settle()
      return client.responses().last.map { ($0.status, $0.body) }
    }
    #expect(post("/v1/cluster/nodes/broker%201/drain")?.status == 202)
    #expect(post("/v1/cluster/nodes/a/leave")?.status == 202)
    #expect(post("/v1/cluster/nodes/a/leave?confirm=true")?.status == 202)
    #expect(post("/v1/cluster/nodes/a/leave?confirm=yes")?.status == 400)
    #expect(
      harness.pages.adminCommands == ["drain broker 1", "leave(isConfirmed: false) a", "leave(isConfirmed: true) a"])
    for (kind, status) in [(Problem.Kind.notFound, 404), (.conflict, 409), (.unavailable, 503)] {
      harness.pages.adminResult = .failure(Problem(kind, "no"))
      #expect(post("/v1/cluster/nodes/a/resume")?.status == status)
    }
    #expect(post("/v1/cluster/nodes/a/explode")?.status == 404)
    #expect(post("/v1/cluster/nodes//drain")?.status == 404)
    client.send(request("/v1/cluster/nodes/a/drain"))
    harness.settle()
    #expect(client.responses().last?.status == 405)
  }

  @Test("A client that closes its sending side receives all responses, and the connection closes")
  func halfClose() throws {
    let harness = try EdgeHarness()
    harness.delays = SeededGenerator(seed: 9)
    let client = try harness.connect()
    client.send(post("/v1/topics/a", "x") + request("/v1/events?topic=a&since=earliest"))
    client.finishSending()
    harness.settle()
    #expect(client.responses().map(\.status) == [200, 200])
    #expect(client.hasEnded)
    #expect(harness.edge.connectionCount == 0)
  }

  @Test("A client that closes its sending side before the last response is written still receives it")
  func halfCloseBeforeLastResponse() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.send("GET /healthz HTTP/1.0\r\n\r\n")
    func readWithoutWriting() {
      _ = harness.loop.events(ready: { harness.edge.socketReady(of: $0.slot, $1) }, expired: { _ in })
    }
    readWithoutWriting()
    client.finishSending()
    readWithoutWriting()
    harness.settle()
    #expect(client.responses().map(\.status) == [200])
    #expect(harness.edge.connectionCount == 0)
  }

  @Test("A client that disconnects right after its request leaves nothing behind")
  func closeAfterSend() throws {
    let harness = try EdgeHarness()
    let client = try harness.connect()
    client.send(request("/v1/events?topic=a", eventStream))
    client.close()
    harness.settle()
    #expect(harness.edge.connectionCount == 0)
    #expect(harness.loop.watchedCount == 0)
  }
}
