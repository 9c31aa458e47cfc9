import Core
import EdgeKit
import Reading
import ShardAPI
import Testing

@testable import ConsumerGroups
@testable import Edge

@Suite("Workers over HTTP and WebSocket") struct WorkerTests {
  private static let subscribe = #"{"op":"subscribe","id":"w","group":"g","topic":"orders/1","limit":2,"ackWait":3}"#
  private static let path = "/v1/events?group=g&topic=orders/1&limit=2&ackWait=3"

  private let fixture: AccessFixture
  private let bearer: String
  private var harness: EdgeHarness { fixture.harness }
  private var shard: ModelShard { harness.shard(of: "orders/1") }
  private let group = GroupName(name: Bytes("user:reader\0g"), filter: try! Filter("orders/1"))

  init() throws {
    fixture = try AccessFixture()
    bearer = try fixture.bearer("reader")
  }

  /// `transport` is "websocket" or a value of `Accept`.
  private func connect(_ transport: String) throws -> TestClient {
    guard transport == "websocket" else {
      return try harness.connect(sending: request(Self.path, "Accept: \(transport)", bearer))
    }
    let client = try harness.connect(sending: String(TestClient.upgrade.dropLast()) + bearer + "\r\n\r\n")
    client.sendFrame(Self.subscribe)
    harness.settle()
    return client
  }

  /// Assigns new messages to the edge, which must have joined.
  private func assign(_ payloads: String...) throws -> [Offset] {
    try #require(shard.drainGroupRequests().contains { $0.group == group })
    let offsets = payloads.map { harness.publish("orders/1", $0, settling: false).offset }
    shard.push(.assigned(group, gap: nil), offsets)
    harness.settle()
    return offsets
  }

  /// What the edge has said about messages since the last call.
  private func reports() -> [String] {
    shard.drainGroupRequests().compactMap {
      switch $0.operation {
      case .acknowledge(let offsets): "acknowledge \(offsets.map(\.value))"
      case .release(let offsets): "release \(offsets.map(\.value))"
      case .finish(let offsets): "finish \(offsets.map(\.value))"
      case .changeLeases(let jobs, .extend(let time)):
        "extend \(jobs.map(\.offset.value)), attempt \(jobs.map(\.attempt)), by \(time.milliseconds / 1000)"
      default: nil
      }
    }
  }

  private func jobs(of client: TestClient) -> [String] {
    let text = String(decoding: client.received, as: UTF8.self)
    return ["job1", "job2", "job3"].filter { text.contains(#""data":"\#($0)""#) }
  }

  @Test(
    "A worker gets the next message as soon as its connection has sent a large one",
    arguments: ["websocket", "text/event-stream"])
  func largeMessage(transport: String) throws {
    let client = try connect(transport)
    _ = try assign(String(repeating: "x", count: harness.edge.settings.reading.window), "job1")
    #expect(jobs(of: client) == ["job1"])
  }

  @Test(
    "A worker has at most its limit, gets more after an acknowledgement at any node, and returns the rest when it loses its permission",
    arguments: ["text/event-stream", "application/x-ndjson", "websocket"])
  func window(transport: String) throws {
    let client = try connect(transport)
    let offsets = try assign("job1", "job2", "job3")
    #expect(jobs(of: client) == ["job1", "job2"])
    shard.push(.finished(group, [offsets[0]]))
    harness.settle()
    #expect(jobs(of: client) == ["job1", "job2", "job3"] && reports() == [])
    try fixture.setRules("anyone subscribe news/#")
    #expect(reports() == ["release [2, 3]"] && client.hasEnded && harness.groups.all.isEmpty)
  }

  @Test("A message returns to its shard after ackWait, and a late acknowledgement still reaches the shard")
  func lease() throws {
    let client = try connect("websocket")
    func acknowledge(_ offset: Offset) {
      client.sendFrame(#"{"op":"ack","id":"w","position":"\#(Position(shard.id, offset))"}"#)
      harness.settle()
    }
    let offsets = try assign("job1", "job2")
    acknowledge(offsets[0])
    harness.advance(by: .seconds(2))
    #expect(reports() == ["acknowledge [1]"])
    harness.advance(by: .seconds(2))
    acknowledge(offsets[1])
    #expect(reports() == ["release [2]", "finish [2]"])
  }

  @Test("A job does not run again at an edge whose release of it can still reach the leader")
  func repeatedRelease() throws {
    let client = try stream()
    let offsets = try assign("job1")
    func runsWhenAssignedAgain() -> Bool {
      _ = client.takeBytes()
      shard.push(
        .assigned(group, gap: nil, repeats: [RepeatedJob(JobAttempt(offsets[0], 2), isSuspect: true)]), offsets)
      harness.settle()
      return String(decoding: client.unread, as: UTF8.self).contains("job1")
    }
    shard.repliesToGroups = false
    harness.advance(by: .seconds(4))
    let unanswered = shard.drainGroupRequests()
    #expect(!runsWhenAssignedAgain())
    shard.repliesToGroups = true
    for request in unanswered { shard.answerGroup(request.ticket, .noQuorum) }
    harness.advance(by: .seconds(2))
    #expect(reports() == ["release [1]"])
    #expect(runsWhenAssignedAgain())
  }

  @Test(
    "Each delivery has its number",
    arguments: ["text/event-stream", "application/x-ndjson", "application/json", "websocket"])
  func attempt(transport: String) throws {
    let client = try connect(transport)
    let offsets = ["job1", "job2"].map { harness.publish("orders/1", $0, settling: false).offset }
    shard.push(.assigned(group, gap: nil, repeats: [RepeatedJob(JobAttempt(offsets[1], 5), isSuspect: false)]), offsets)
    harness.settle()
    harness.advance(by: .milliseconds(100))
    let text = String(decoding: client.received, as: UTF8.self)
    #expect(text.split(separator: #""attempt":"#).dropFirst().map(\.first) == ["1", "5"])
  }

  @Test("An extended message stays with its worker after ackWait, and after the connection has ended")
  func extended() throws {
    let client = try connect("application/x-ndjson")
    let offsets = try assign("job1", "job2")
    shard.push(.leasesChanged(group, [JobAttempt(offsets[0], 1)], .extend(.seconds(10))))
    shard.push(.leasesChanged(group, [JobAttempt(offsets[1], 2)], .extend(.seconds(10))))
    harness.advance(by: .seconds(5))
    #expect(reports() == ["release [2]"])
    try fixture.setRules("anyone subscribe news/#")
    harness.advance(by: .seconds(4))
    #expect(client.hasEnded && reports() == [])
    harness.advance(by: .seconds(3))
    #expect(reports() == ["release [1]"])
  }

  @Test("An edge that stops asks the leader to keep the jobs of its workers, and reports them to a new leader")
  func handsOver() throws {
    _ = try connect("application/x-ndjson")
    _ = try assign("job1")
    harness.edge.drain(over: .zero)
    harness.settle()
    #expect(reports() == ["extend [1], attempt [1], by 3"])
    shard.attachAgain()
    harness.settle()
    #expect(joins().last?.leases == [LeaseReport(JobAttempt(Offset(1), 1), keptFor: .seconds(3))])
  }

  private func joins() -> [GroupMembership] {
    shard.drainGroupRequests().compactMap { if case .join(let join) = $0.operation { join } else { nil } }
  }

  private func stream(_ parameters: String = "") throws -> TestClient {
    try harness.connect(sending: request(Self.path + parameters, "Accept: application/x-ndjson", bearer))
  }

  private func holding(_ offsets: UInt64...) -> String {
    offsets.map { "&holding=\(Position(shard.id, Offset($0))):1:orders/1" }.joined()
  }

  @Test(
    "The jobs that a worker names when it joins count against its limit, except for those that it is told it has lost")
  func claims() throws {
    shard.repliesToGroups = false
    let client = try stream(holding(7, 8))
    for request in shard.drainGroupRequests() {
      if case .join(let join) = request.operation {
        #expect(join.leases.map(\.job.offset.value) == [7, 8] && join.leases.allSatisfy(\.isClaim) && join.credit == 2)
      }
      shard.answerGroup(request.ticket, nil, lost: [LostJob(JobAttempt(Offset(8), 1), .attemptOver)])
    }
    harness.settle()
    shard.push(
      .assigned(group, gap: nil), ["job1", "job2"].map { harness.publish("orders/1", $0, settling: false).offset })
    harness.settle()
    #expect(jobs(of: client) == ["job1"])
    let lost = #"{"position":"\#(Position(shard.id, Offset(8)))","attempt":1,"reason":"attempt-over"}"#
    #expect(String(decoding: client.received, as: UTF8.self).contains(lost))
  }

  @Test("A claim that no leader has confirmed is neither acknowledged nor dead-lettered by the edge")
  func unconfirmedClaim() throws {
    shard.repliesToGroups = false
    let client = try harness.connect(sending: String(TestClient.upgrade.dropLast()) + bearer + "\r\n\r\n")
    let positions = [7, 8].map { Position(shard.id, Offset($0)) }
    let claims = positions.map { #""\#($0):1:orders/1""# }.joined(separator: ",")
    client.sendFrame(String(Self.subscribe.dropLast()) + #","attempts":1,"holding":[\#(claims)]}"#)
    client.sendFrame(#"{"op":"ack","id":"w","position":"\#(positions[0])"}"#)
    harness.settle()
    harness.advance(by: .seconds(5))
    #expect(reports() == ["finish [7]", "release [7, 8]"])
  }

  @Test("Claims count for their connection until the leader has answered, and end with the connection")
  func memoryOfClaims() throws {
    var counted: Int { harness.loop.clientCounts[.heldBytes] }
    var leases: Int { harness.groups.all.reduce(0) { $0 + $1.leases.count } }
    func claim(from first: UInt64) throws -> TestClient {
      let client = try harness.connect(sending: String(TestClient.upgrade.dropLast()) + bearer + "\r\n\r\n")
      let claims = (first..<first + 100).map { #""\#(Position(shard.id, Offset($0))):1:orders/1""# }
      client.sendFrame(String(Self.subscribe.dropLast()) + #","holding":[\#(claims.joined(separator: ","))]}"#)
      harness.settle()
      return client
    }
    shard.repliesToGroups = false
    let leaving = try claim(from: 1000)
    #expect(leases == 100 && counted >= 25_600)
    leaving.close()
    harness.settle()
    #expect(leases == 0 && counted == 0)
    shard.repliesToGroups = true
    _ = try claim(from: 2000)
    #expect(leases == 100 && harness.groups.all[0].leases.values.allSatisfy { $0.claimMemory == nil })
  }

  @Test("A job for which all workers here are too busy goes back within half a second, and the shard sends no more")
  func busyWorkers() throws {
    _ = try stream()
    _ = try assign("job1", "job2", "job3")
    for _ in 0..<2 { harness.advance(by: .milliseconds(250)) }
    #expect(reports() == ["release [3]"])
  }

  @Test("One worker is emptied for the last attempt of a job that may crash it, and the other worker goes on")
  func lastAttempt() throws {
    let clients = [try stream("&attempts=2"), try stream("&attempts=2")]
    let running = try assign("long", "long")
    let offsets = ["job1", "job2", "job3"].map { harness.publish("orders/1", $0, settling: false).offset }
    shard.push(.assigned(group, gap: nil, repeats: [RepeatedJob(JobAttempt(offsets[0], 2), isSuspect: true)]), offsets)
    harness.settle()
    #expect(Set(clients.map(jobs)) == [[], ["job2"]])
    shard.push(.finished(group, running))
    harness.settle()
    #expect(Set(clients.map(jobs)) == [["job1"], ["job2", "job3"]])
  }

  @Test("A WebSocket that loses the permission for its group continues with its other subscriptions")
  func partlyRevoked() throws {
    let client = try connect("websocket")
    client.sendFrame(#"{"op":"subscribe","id":"n","topic":"news/1"}"#)
    harness.settle()
    _ = try assign("job1")
    try fixture.setRules("anyone subscribe news/#")
    #expect(reports() == ["release [1]"] && client.messages().last == #"{"op":"revoked","topics":["orders/1"]}"#)
  }

  @Test("A poll keeps its messages until ackWait, and they do not use the credit of the next poll")
  func poll() throws {
    let client = try connect("application/json")
    _ = try assign("job1", "job2", "job3")
    harness.advance(by: .milliseconds(100))
    #expect(jobs(of: client) == ["job1", "job2"] && reports() == ["release [3]"])
    let next = try connect("application/json")
    #expect(
      shard.drainGroupRequests().compactMap { if case .join(let join) = $0.operation { join.credit } else { nil } } == [
        4
      ])
    harness.advance(by: .seconds(4))
    #expect(next.responses().map(\.status) == [204] && reports() == ["release [1, 2]"] && harness.groups.all.isEmpty)
  }

  @Test(
    "Nothing reaches a shard without a user, a permission and valid parameters, and a full shard refuses the worker")
  func refusals() throws {
    let writer = try fixture.bearer("writer")
    let ack = "/v1/groups/g/ack?topic=orders/1"
    let other = #"{"positions":["\#((shard.id.index + 1) % 4).1"]}"#
    let requests = [
      request("/v1/events?group=g&topic=news/1"), request(Self.path, writer), post(ack, other, writer),
      request("/v1/groups/g?topic=orders/1", method: "DELETE", writer), post(ack, other, bearer),
      post(ack, #"{"positions":[]}"#, bearer), request(Self.path + "&last=1", bearer),
      request(Self.path + "&ack=auto", bearer), request(Self.path + "&topic=orders/2", bearer),
      request("/v1/events?group=a/b&topic=orders/1", bearer), request(Self.path + "&holding=0.1:1:orders/2", bearer),
      request(Self.path + "&holding=0.1", bearer), request(Self.path + holding(.max), bearer),
    ]
    #expect(try requests.map(fixture.status) == [401, 403, 403, 403, 400, 400, 400, 400, 400, 400, 400, 400, 400])
    #expect(harness.shards.flatMap { $0.drainGroupRequests() }.isEmpty)
    shard.refusal = .quotaExceeded
    #expect(try fixture.status(request(Self.path, bearer)) == 403)
  }

  @Test("An overloaded shard asks the worker to try again")
  func overload() throws {
    shard.refusal = .overloaded
    #expect(try fixture.status(request(Self.path, bearer)) == 503)
  }
}
