import Core
import EdgeKit
import MQTT
import MQTTServer
import ShardAPI
import Testing

@testable import Edge
@testable import MQTTSessions

/// When MQTT clients receive responses: not before the state that they imply has been saved.
@Suite struct MQTTSessionTests {
  private final class Setup {
    let harness: EdgeHarness
    var shard: ModelShard { harness.shards[0] }

    /// The edge knows only the first shard.
    init(shards: Int = 1) throws {
      harness = try EdgeHarness(shards: shards) {
        $0.firstShardMap = ShardMap(1)
        $0.mqtt.channel.sessionExpiryMaximum = 600
      }
    }

    /// Connects a client with MQTT 3.1.1, whose packets are short enough to compare byte by byte.
    func connect(_ name: String, clean: Bool = false, will: String? = nil) throws -> TestClient {
      let client = try harness.connect(speaking: ListenerProtocol.mqtt)
      var connect = MQTTConnect(.v311, clientIdentifier: Bytes(name))
      connect.isCleanStart = clean
      connect.will = will.map { MQTTWill(topic: Bytes("will"), payload: Bytes($0)) }
      var buffer = ByteBuffer()
      connect.append(into: &buffer)
      client.send(buffer.freeze().array)
      harness.settle()
      return client
    }

    func send(_ client: TestClient, _ bytes: [UInt8]) {
      client.send(bytes)
      harness.settle()
    }

    /// Delays replies about sessions until `releaseReplies`.
    func delayReplies() { shard.delaysSessionReplies = true }
    func releaseReplies() {
      shard.delaysSessionReplies = false
      shard.releaseDelayedReplies()
      harness.settle()
    }

    var payloads: [String] {
      shard.log.map {
        $0.withUnsafeBytes { String(decoding: RecordView(trusting: $0.baseAddress!).payload, as: UTF8.self) }
      }
    }

    var closings: [SessionClosing] {
      shard.sessions.changes.compactMap { if case .close(let closing) = $0 { closing } else { nil } }
    }
  }

  private let connack: [UInt8] = [0x20, 2, 0, 0]
  private let resumed: [UInt8] = [0x20, 2, 1, 0]
  private let ping: [UInt8] = [0xc0, 0]
  private let pong: [UInt8] = [0xd0, 0]
  private let subscribe: [UInt8] = [0x82, 6, 0, 9, 0, 1, 0x74, 2]
  private let suback: [UInt8] = [0x90, 3, 0, 9, 2]

  /// Encodes a PUBLISH to the topic `t`.
  private func publish(_ payload: String, qos: UInt8, id: UInt8 = 0, dup: Bool = false) -> [UInt8] {
    let head: UInt8 = 0x30 | qos << 1 | (dup ? 8 : 0)
    return [head, UInt8(3 + (qos > 0 ? 2 : 0) + payload.utf8.count), 0, 1, 0x74] + (qos > 0 ? [0, id] : [])
      + Array(payload.utf8)
  }

  private func pubrec(_ id: UInt8) -> [UInt8] { [0x50, 2, 0, id] }
  private func pubrel(_ id: UInt8) -> [UInt8] { [0x62, 2, 0, id] }
  private func pubcomp(_ id: UInt8) -> [UInt8] { [0x70, 2, 0, id] }

  @Test("A session that names an unknown shard waits for the map, and is kept if none comes", arguments: [true, false])
  func newerMap(arrives: Bool) throws {
    let scene = try Setup(shards: 2)
    let map = ShardMap(2)
    let name = try #require((0..<20).map { Bytes("c\($0)") }.first { map.shard(storing: $0).index == 0 })
    var progress = MQTTSessionProgress()
    progress.backlog = [MQTTDeliveryToken.make(ShardID(1), Offset(1), isCurrent: true)]
    var buffer = ByteBuffer()
    progress.encode(into: &buffer)
    let save = SessionSave(
      SessionClaim(client: name, epoch: 1), number: 1, subscriptions: nil, progress: buffer.freeze())
    let opening = SessionOpening(client: name, owner: EdgeIdentity(1), nonce: 1, isClean: true, expiry: 600, will: nil)
    _ = scene.shard.sessions.handle(.change(.open(opening)))
    _ = scene.shard.sessions.handle(.change(.save(save)))

    let client = try scene.connect(name.text)
    scene.harness.advance(by: .seconds(1))
    #expect(client.unread == [])
    if arrives { scene.harness.edge.adopt(map) }
    scene.harness.advance(by: .seconds(5))
    #expect(client.unread.starts(with: arrives ? resumed : [0x20, 2, 0, 3]))
    #expect(scene.closings.map(\.save.progress) == (arrives ? [] : [nil]))
  }

  @Test("Idle sessions are saved every ten minutes, but not all at the same moment")
  func idleSaves() throws {
    let scene = try Setup()
    let count = 3 * Jobs.rowsPerStep
    for number in 0..<count { scene.send(try scene.connect("c\(number)"), subscribe) }
    var saves: Int { scene.shard.sessions.changes.count { if case .save = $0 { true } else { false } } }
    scene.harness.advance(by: .seconds(595))
    var savesPerTick: [Int] = []
    for _ in 0..<100 {
      let before = saves
      scene.harness.advance(by: .milliseconds(100))
      if saves > before { savesPerTick.append(saves - before) }
    }
    #expect(savesPerTick == [Jobs.rowsPerStep, Jobs.rowsPerStep, Jobs.rowsPerStep])
  }

  @Test("SUBACK is sent after the subscription has been saved, and later output follows it")
  func subackWaits() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    #expect(client.unread == connack)
    scene.delayReplies()
    scene.send(client, subscribe)
    scene.send(client, ping)
    #expect(client.unread == connack)
    scene.releaseReplies()
    #expect(client.unread == connack + suback + pong)
    // A client without a persistent session does not wait for a save.
    let other = try scene.connect("d", clean: true)
    scene.delayReplies()
    scene.send(other, subscribe)
    #expect(other.unread == connack + suback)
  }

  @Test("A session stores one subscription for each filter, with its newest options, and not those without a SUBACK")
  func storedSubscriptions() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    func saved() throws -> [String] {
      let parts = scene.shard.sessions.changes.compactMap {
        if case .save(let save) = $0 { save.subscriptions } else { nil }
      }
      guard let last = parts.last else { return [] }
      return try MQTTSessionState.subscriptions(decoding: last.bytes).map {
        "\($0.subscription.filter.text) \($0.subscription.qos.rawValue)"
      }
    }
    scene.send(client, subscribe)
    scene.send(client, [0x82, 6, 0, 10, 0, 1, 0x75, 1])
    #expect(try saved() == ["t 2", "u 1"])
    scene.send(client, [0x82, 6, 0, 11, 0, 1, 0x74, 1])
    #expect(try saved() == ["u 1", "t 1"])
    scene.send(client, [0xa2, 5, 0, 12, 0, 1, 0x75])
    #expect(try saved() == ["t 1"])
    // The group is not ready, so there is no SUBACK.
    scene.shard.repliesToGroups = false
    scene.send(client, [0x82, 15, 0, 13, 0, 10] + Array("$share/g/t".utf8) + [1])
    scene.send(client, publish("x", qos: 2, id: 5))
    #expect(try saved() == ["t 1"])
  }

  @Test("Subscriptions above the maximum are refused with 0x97, and shared ones count")
  func maximumSubscriptions() throws {
    let harness = try EdgeHarness(shards: 1) { $0.maximumFilters = 2 }
    let client = try RawMQTTClient(harness)
    func codes(_ filters: String...) -> [UInt8] {
      client.subscribe(filters.map { ($0, options: 0) }).first { $0[0] == 0x90 }.map { Array($0[5...]) } ?? []
    }
    #expect(codes("a", "$share/g/b", "c") == [0, 0, 0x97])
    #expect(codes("a", "$share/g/b", "$share/g/d") == [0, 0, 0x97])
  }

  @Test("A QoS 2 message is published after its number has been saved, and later messages follow it")
  func savesNumberBeforePublish() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    scene.delayReplies()
    scene.send(client, publish("two", qos: 2, id: 5) + publish("one", qos: 1, id: 6) + publish("none", qos: 0))
    #expect(scene.payloads == [])
    scene.releaseReplies()
    #expect(scene.payloads == ["two", "one", "none"])
    #expect(client.unread == connack + pubrec(5) + [0x40, 2, 0, 6])
    scene.delayReplies()
    scene.send(client, pubrel(5))
    #expect(client.unread == connack + pubrec(5) + [0x40, 2, 0, 6])
    scene.releaseReplies()
    #expect(client.unread == connack + pubrec(5) + [0x40, 2, 0, 6] + pubcomp(5))
  }

  @Test("A QoS 2 message is sent after its packet identifier has been saved, and PUBREL after PUBREC has been saved")
  func savesDeliveryBeforeSend() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    scene.send(client, subscribe)
    _ = client.readText()
    scene.delayReplies()
    scene.harness.publish("t", "m")
    #expect(client.unread == [])
    scene.releaseReplies()
    #expect(client.unread == [0x34, 6, 0, 1, 0x74, 0, 1, 0x6d])
    _ = client.readText()
    scene.delayReplies()
    scene.send(client, pubrec(1))
    #expect(client.unread == [])
    scene.releaseReplies()
    #expect(client.unread == pubrel(1))
  }

  @Test("After a crash, the session still contains an accepted QoS 2 message, and forgets it on PUBREL")
  func crashAfterAccept() throws {
    let scene = try Setup()
    var client = try scene.connect("c")
    scene.send(client, publish("first", qos: 2, id: 5))
    let asSaved = scene.shard.sessions
    #expect(client.readText().utf8.count == 8)
    // The edge fails before it can close the session.
    scene.shard.sessions.refusal = .noQuorum
    client.close()
    scene.harness.settle()
    for isReceived in [false, true] {
      scene.shard.sessions = asSaved
      client = try scene.connect("c")
      if !isReceived {
        scene.send(client, publish("first", qos: 2, id: 5, dup: true))
        #expect(client.unread == resumed + pubrec(5))
        #expect(scene.payloads == ["first"])
        scene.shard.sessions.refusal = .noQuorum
        client.close()
        scene.harness.settle()
        continue
      }
      // The client had received PUBREC, but this was not saved.
      scene.send(client, pubrel(5))
      #expect(client.unread == resumed + pubcomp(5))
      scene.send(client, publish("second", qos: 2, id: 5))
      #expect(scene.payloads == ["first", "second"])
    }
  }

  @Test("Messages in flight are sent again with the same packet identifier, followed by newer messages")
  func redeliversInOrder() throws {
    let scene = try Setup()
    var client = try scene.connect("c")
    scene.send(client, subscribe)
    scene.harness.publish("t", "a")
    scene.harness.publish("t", "b")
    client.close()
    scene.harness.settle()
    scene.harness.publish("t", "c")
    client = try scene.connect("c")
    let message = { (head: UInt8, id: UInt8, payload: String) -> [UInt8] in
      [head, 6, 0, 1, 0x74, 0, id] + Array(payload.utf8)
    }
    #expect(client.unread == resumed + message(0x3c, 1, "a") + message(0x3c, 2, "b") + message(0x34, 3, "c"))
    // Before MQTT 5.0 only the settings limit the number of messages in flight, so all three are in flight now.
    for id in 1...3 as ClosedRange<UInt8> {
      scene.send(client, pubrec(id))
      scene.send(client, pubcomp(id))
    }
    client.close()
    scene.harness.settle()
    client = try scene.connect("c")
    #expect(client.unread == resumed)
  }

  @Test("QoS 1 progress is saved within a second")
  func savesPeriodically() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    scene.send(client, [0x82, 6, 0, 9, 0, 1, 0x74, 1])
    _ = client.readText()
    scene.harness.publish("t", "m")
    #expect(client.unread == [0x32, 6, 0, 1, 0x74, 0, 1, 0x6d])
    let before = scene.shard.sessions.changes.count
    scene.harness.advance(by: .seconds(2))
    #expect(scene.shard.sessions.changes.count == before + 1)
    scene.harness.advance(by: .seconds(10))
    #expect(scene.shard.sessions.changes.count == before + 1)
    scene.send(client, [0x40, 2, 0, 1])
    scene.harness.advance(by: .seconds(2))
    #expect(scene.shard.sessions.changes.count == before + 2)
  }

  @Test("A failed save is repeated, and output that depends on it waits")
  func retriesSave() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    scene.shard.sessions.refusal = .noQuorum
    scene.send(client, subscribe)
    scene.harness.advance(by: .seconds(3))
    #expect(client.unread == connack)
    scene.shard.sessions.refusal = nil
    scene.harness.advance(by: .seconds(2))
    #expect(client.unread == connack + suback)
  }

  @Test("A client that loses its session is disconnected without further output")
  func sessionLost() throws {
    let scene = try Setup()
    let client = try scene.connect("c")
    scene.send(client, subscribe)
    _ = client.readText()
    scene.shard.sessions.refusal = .sessionLost
    scene.send(client, publish("two", qos: 2, id: 5))
    #expect(client.hasEnded && client.unread == [])
    #expect(scene.payloads == [] && scene.closings == [])
    // If the session cannot be opened, the connection is rejected.
    scene.shard.sessions.refusal = .noQuorum
    #expect(try scene.connect("c").unread == [0x20, 2, 0, 3])
    scene.shard.sessions.refusal = .overloaded
    #expect(try scene.connect("c").unread == [0x20, 2, 0, 3])
  }

  @Test("When a connection ends, its shard receives the fate of the will, and a failed close is repeated")
  func willOnClose() throws {
    let scene = try Setup()
    var client = try scene.connect("lost", will: "w")
    client.close()
    scene.harness.settle()
    client = try scene.connect("leaves", will: "w")
    scene.send(client, [0xe0, 0])
    client = try scene.connect("drained", clean: true, will: "w")
    scene.harness.edge.drain(over: .zero)
    scene.harness.settle()
    #expect(scene.closings.map(\.will) == [.publish, .discard, .delay(seconds: 10)])
    #expect(scene.closings.map(\.expiry) == [600, 600, 0])
    scene.harness.edge.resume()
    client = try scene.connect("again")
    scene.shard.sessions.refusal = .noQuorum
    client.close()
    scene.harness.settle()
    #expect(scene.closings.count == 3)
    scene.shard.sessions.refusal = nil
    scene.harness.advance(by: .seconds(3))
    #expect(scene.closings.count == 4)
  }

  @Test("The close of the last session is repeated even if its refusal comes seconds later")
  func lateRefusalOfClose() throws {
    let scene = try Setup()
    let client = try scene.connect("last", will: "w")
    scene.shard.sessions.refusal = .noQuorum
    scene.shard.delaysSessionReplies = true
    client.close()
    scene.harness.settle()
    scene.harness.advance(by: .seconds(8))
    scene.shard.sessions.refusal = nil
    scene.shard.delaysSessionReplies = false
    scene.shard.releaseDelayedReplies()
    scene.harness.settle()
    scene.harness.advance(by: .seconds(3))
    #expect(scene.closings.map(\.will) == [.publish])
  }

  @Test(
    "A late will neither replaces a value that arrives while it is checked, nor waits for ever on a busy topic",
    arguments: [true, false])
  func lateWill(doesClientReturn: Bool) throws {
    let scene = try Setup()
    func record(_ payload: String, by publisher: UInt32, _ flags: RecordFlags, key: String) -> Bytes {
      var draft = RecordDraft()
      draft.flags = flags
      draft.publisher = publisher
      var buffer = ByteBuffer()
      draft.encode(topic: "status", key: key, payload: Array(payload.utf8), into: &buffer)
      return buffer.freeze()
    }
    // Each of these gets between the read and the publish.
    var others = (0..<2 * WillDelivery.maximumConflicts).map {
      record("other", by: 3, doesClientReturn ? .retain : [], key: "k\($0)")
    }
    scene.harness.afterRequest = { [unowned scene] request in
      guard case .read = request.operation, let other = others.popLast() else { return }
      let batch = PublishBatch()
      batch.records.append(other)
      batch.entries = [PublishEntry(ticket: .none, length: other.count, wantsAnswer: false)]
      scene.shard.publish(batch, at: WallTime(milliseconds: 1))
    }
    let will = record("offline", by: 1, .retain, key: "will")
    let notice = SessionNotice.lateWillDue(
      ShardID(0), number: 4, record: will, LateWill(since: WallTime(milliseconds: 0)))
    scene.harness.edge.receive(.push(notice, from: ShardID(0)))
    scene.harness.settle()
    #expect(scene.payloads.contains("offline") == !doesClientReturn && !others.isEmpty)
    #expect(scene.shard.sessions.changes == [.removeWill(4)])
  }

  @Test(
    "A notice about a session counts only if it comes from the shard that it names", arguments: SessionNotice.blanks)
  func foreignNotice(notice: SessionNotice) {
    #expect(SessionNotice(.push(notice, from: notice.shard)) != nil)
    #expect(SessionNotice(.push(notice, from: ShardID(notice.shard.value + 1))) == nil)
  }

  @Test("A due will is published unchanged, and its shard is asked to forget it")
  func dueWill() throws {
    let scene = try Setup()
    let client = try scene.connect("c", will: "gone")
    guard case .open(let opening)? = scene.shard.sessions.changes.first, let will = opening.will else {
      Issue.record("the request to open the session contains no will")
      return
    }
    client.close()
    scene.harness.settle()
    for _ in 0..<2 {
      scene.harness.edge.receive(
        .push(SessionNotice.willDue(ShardID(0), number: 4, record: will.record), from: ShardID(0)))
    }
    scene.harness.settle()
    #expect(scene.payloads == ["gone"])
    #expect(scene.shard.sessions.changes.filter { $0 == .removeWill(4) }.count == 2)
    // Invalid records are not published.
    scene.harness.edge.receive(
      .push(SessionNotice.willDue(ShardID(0), number: 5, record: Bytes("nonsense")), from: ShardID(0)))
    scene.harness.settle()
    #expect(scene.payloads == ["gone"])
  }
}
