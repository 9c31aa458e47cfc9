import Core
import EdgeKit
import HTTP
import Hosting
import Linux
import ShardAPI
import TestSupport
import Testing

@testable import API
@testable import Edge

@Suite("Clients that do not read")
struct WriteDeadlineTests {
  private static let large = String(repeating: "v", count: 1 << 20)

  /// Compared separately, so that a failure does not print a megabyte.
  private func isLarge(_ body: [UInt8]) -> Bool { body == Array(Self.large.utf8) }

  @Test(
    "A client that receives nothing during the write timeout is disconnected and counted, with every transport",
    arguments: [
      "value", "poll", "long-poll", "stream", "websocket",
    ])
  func stuck(kind: String) throws {
    let harness = try EdgeHarness { $0.writeTimeout = .seconds(20) }
    harness.publish("a", Self.large, retain: true)
    let client = try harness.connect(buffer: 4096)
    client.isStalled = true
    switch kind {
    case "value": client.send(request("/v1/topics/a"))
    case "poll": client.send(request("/v1/events?topic=a&since=earliest"))
    case "long-poll": client.send(request("/v1/events?topic=a&wait=5"))
    case "stream": client.send(request("/v1/events?topic=a", eventStream))
    default:
      client.send(TestClient.upgrade)
      client.sendFrame("{\"op\":\"subscribe\",\"id\":\"s\",\"topics\":[\"a\"]}")
    }
    harness.settle()
    harness.publish("a", Self.large)
    harness.advance(by: .seconds(19))
    #expect(harness.edge.connectionCount == 1 && harness.edge.counters.writeTimeouts == 0)
    harness.advance(by: .seconds(3))
    #expect(harness.edge.connectionCount == 0 && harness.edge.counters.writeTimeouts == 1)
    #expect(harness.edge.report().clients.queuedBytes == 0)
  }

  @Test("A slow client stays connected and receives everything", arguments: ["", "Connection: close"])
  func slow(connection: String) throws {
    let harness = try EdgeHarness { $0.writeTimeout = .seconds(10) }
    harness.publish("a", Self.large, retain: true)
    let client = try harness.connect(buffer: 64 << 10)
    client.isStalled = true
    client.send(connection.isEmpty ? request("/v1/topics/a") : request("/v1/topics/a", connection))
    harness.settle()
    for _ in 0..<400 where client.body.count < Self.large.utf8.count {
      client.receive(atMost: 32 << 10)
      harness.advance(by: .seconds(3))
    }
    #expect(isLarge(client.body))
    #expect(harness.edge.counters.writeTimeouts == 0)
  }

  @Test(
    "Clients that receive the same current value share its memory, and a new value has its own",
    .enabled(if: isStartedByTestsRun, "It must run apart from other tests. Run: Tests/run unit"))
  func sharingInChildProcess() async {
    // In a process of its own, because the allocator also counts the memory of other tests.
    await #expect(processExitsWith: .success) { try WriteDeadlineTests().checkSharing() }
  }

  private func checkSharing() throws {
    let harness = try EdgeHarness()
    harness.publish("a", Self.large, retain: true)
    let before = SystemResources.allocatedBytes()
    let clients = try (0..<50).map { _ in
      let client = try harness.connect(buffer: 4096)
      client.isStalled = true
      client.send(request("/v1/topics/a"))
      harness.settle()
      return client
    }
    #expect(harness.edge.report().clients.queuedBytes > 40 << 20)
    // Fifty copies would need 50 MiB.
    #expect(SystemResources.allocatedBytes() - before < 25 << 20)
    #expect(harness.edge.registry.service(TopicReads.self).sharedValueCount == 1)
    harness.publish("a", "new " + Self.large, retain: true)
    let late = try harness.connect(sending: request("/v1/topics/a"))
    #expect(late.body.starts(with: Array("new ".utf8)) && isLarge(Array(late.body.dropFirst(4))))
    for client in clients { client.isStalled = false }
    harness.settle()
    for client in clients { #expect(isLarge(client.body)) }
    harness.advance(by: .seconds(2))
    #expect(harness.edge.registry.service(TopicReads.self).sharedValueCount == 0)
  }

  @Test("Responses after a large value follow it")
  func order() throws {
    let harness = try EdgeHarness()
    harness.publish("a", Self.large, retain: true)
    let client = try harness.connect(buffer: 4096)
    client.send(
      request("/healthz") + request("/v1/topics/a") + request("/v1/topics/a") + request("/v1/topics/a", method: "HEAD")
        + request("/healthz"))
    harness.settle()
    let answers = client.responses(to: [.get, .get, .get, .head, .get])
    #expect(answers.map(\.status) == [200, 200, 200, 200, 200])
    #expect(answers.map(\.body.utf8.count) == [6, 1 << 20, 1 << 20, 0, 6])
    #expect(answers.allSatisfy { $0.body.utf8.count < 10 || isLarge(Array($0.body.utf8)) })
  }
}
