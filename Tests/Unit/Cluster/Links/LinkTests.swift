import Core
import Links
import Hosting
import Linux
import Testing
import Wire

@Suite("Links between nodes", .timeLimit(.minutes(1)))
struct LinkTests {
  @Test("Two nodes link, identify each other, and exchange messages in all lanes")
  func exchange() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(!one.port.send(live(1), to: two.id), "messages are not stored while there is no link")
    #expect(cluster.turn { one.isLinked(to: two) && two.events.count == 1 })
    #expect(one.events == [.linked(two.id, dialled: true)] && two.events == [.linked(one.id, dialled: false)])
    #expect(two.hellos[0] == one.port.own && one.hellos[0].shards == ShardMap(16))
    two.onMessage = { message, peer in two.port.answer(message, on: peer.connection) }
    let sent: [NodeMessage] = [bulk(1), live(2), urgent(3), live(4), bulk(5), urgent(6)]
    for message in sent { #expect(one.port.send(message, to: two.id)) }
    #expect(cluster.turn { one.received.count == sent.count })
    #expect(two.received.map(\.message.number) == [3, 6, 2, 4, 1, 5], "urgent, then live, then bulk, each in order")
    #expect(Set(one.received.map(\.message.number)) == [1, 2, 3, 4, 5, 6])
    #expect(two.received.allSatisfy { $0.peer.node == one.id && !$0.peer.dialled })
    #expect(one.received.allSatisfy { $0.peer.node == two.id && $0.peer.dialled })
    #expect(!two.port.send(live(7), to: one.id), "a node can only send on links that it opened")
    #expect(one.issues.isEmpty && two.issues.isEmpty)
  }

  @Test("A burst of costly messages is spread over many turns, and arrives completely and in order")
  func costlyMessages() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    try #require(cluster.turn { one.isLinked(to: two) })
    var messagesOfTurns: [Int: Int] = [:]
    two.onMessage = { _, _ in
      two.pausedTime.nanoseconds += 200_000
      messagesOfTurns[two.loop.turns, default: 0] += 1
    }
    let sent = (1...900).map { live($0) }
    for message in sent { #expect(one.port.send(message, to: two.id)) }
    #expect(cluster.turn { two.received.count == sent.count })
    #expect(two.received.map(\.message.number) == sent.map(\.number))
    #expect(messagesOfTurns.values.allSatisfy { $0 <= 100 }, "no turn takes more than 20 ms")
  }

  @Test("A pong has the clocks of its node, and its round trip includes a pause of the node that has asked")
  func clocks() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    one.pausedTime = .seconds(60)
    try #require(cluster.turn { one.readings.count == 2 })
    #expect(one.readings[0].clocks == two.clocks)
    #expect(one.readings[0].roundTrip >= .seconds(60))
    #expect(one.readings[1].roundTrip < .seconds(1))
  }

  @Test("Two nodes that need each other have a connection in each direction, and the status shows both")
  func bothWays() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    two.connect(to: one)
    #expect(cluster.turn { one.isLinked(to: two) && two.isLinked(to: one) && one.port.status.first?.roundTrip != nil })
    #expect(one.port.connectionCount == 2)
    let status = one.port.status
    #expect(
      status.map(\.dialled) == [true, false]
        && status.allSatisfy { $0.state == .linked && $0.node == two.id && $0.problem == nil })
    #expect(status[0].address == two.address)
    one.port.disconnect(from: two.id)
    #expect(cluster.turn { two.events.contains(.unlinked(one.id, dialled: false)) })
    #expect(two.isLinked(to: one), "the other direction is not affected")
    #expect(one.events.contains(.unlinked(two.id, dialled: true)) && one.port.status.map(\.dialled) == [false])
  }

  @Test("Pings keep an idle link open and measure its round-trip time")
  func idle() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    cluster.turn(for: .seconds(20))
    #expect(one.isLinked(to: two) && one.events.count == 1 && two.events.count == 1)
    #expect(one.received.isEmpty && two.received.isEmpty, "messages about the link itself are not passed on")
    #expect(one.port.counters.messagesReceived >= 19)
  }

  @Test("A node that dies is reported as unlinked, and is linked again when it is back", arguments: [1, 2, 3])
  func reconnectAfterDeath(seed: UInt64) throws {
    let one = try TestNode(seed * 100)
    let two = try TestNode(2)
    let address = two.address
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    two.stop()
    #expect(cluster.turn(until: { one.events.count == 2 }, within: .milliseconds(100)))
    #expect(one.events.last == .unlinked(two.id, dialled: true))
    #expect(!one.port.send(live(1), to: two.id))
    cluster.turn(for: .seconds(10))
    // The delays double from 50 ms to 5 s, so there are about ten attempts in ten seconds, not hundreds.
    #expect((4...40).contains(one.port.counters.dials), "\(one.port.counters.dials) attempts")
    #expect(one.issues.filter { $0.kind == .unreachable }.count == 1)
    #expect(one.port.status[0].state != .linked && one.port.status[0].failures > 3 && one.port.status[0].problem != nil)
    let back = try TestNode(2, incarnation: 2, at: address)
    cluster.nodes = [one, back]
    #expect(cluster.turn(until: { one.isLinked(to: back) }, within: .seconds(6)))
    #expect(one.port.counters.reconnects == 1 && one.hellos.last?.incarnation == 2)
  }

  @Test("A node that is reported to be back is linked immediately, however long it was away", arguments: [1, 2, 3])
  func reconnectNow(seed: UInt64) throws {
    let one = try TestNode(seed * 100)
    let two = try TestNode(2)
    let address = two.address
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    one.port.reconnectNow(to: two.id)
    #expect(one.port.counters.dials == 1, "an open link is not changed")
    two.stop()
    cluster.turn(for: .seconds(20))
    let back = try TestNode(2, incarnation: 2, at: address)
    cluster.nodes = [one, back]
    one.port.reconnectNow(to: back.id)
    #expect(cluster.turn(until: { one.isLinked(to: back) }, within: .milliseconds(100)))
  }

  @Test("A node that moved is linked at its new address immediately")
  func move() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let elsewhere = try TestNode(2, incarnation: 2)
    let cluster = TestCluster(one, two, elsewhere)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    one.connect(to: two)
    #expect(one.port.counters.dials == 1, "the same address changes nothing")
    one.port.connect(to: two.id, at: elsewhere.address)
    #expect(cluster.turn(until: { one.isLinked(to: elsewhere) }, within: .milliseconds(100)))
    #expect(
      one.events == [.linked(two.id, dialled: true), .unlinked(two.id, dialled: true), .linked(two.id, dialled: true)])
    #expect(two.events.last == .unlinked(one.id, dialled: false))
  }

  @Test("The link to a node that hangs is closed after three seconds, and opened again when the node continues")
  func hang() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    #expect(cluster.turn { one.isLinked(to: two) })
    cluster.turn(for: .seconds(2))
    two.isStopped = true
    cluster.turn(for: .milliseconds(1900))
    #expect(one.isLinked(to: two))
    #expect(cluster.turn(until: { !one.isLinked(to: two) }, within: .milliseconds(2200)))
    #expect(one.hasReported(.linkTimeout) && one.port.counters.timeouts == 1)
    two.isStopped = false
    #expect(cluster.turn { one.isLinked(to: two) })
    #expect(two.events.first == .linked(one.id, dialled: false) && two.events.last == .linked(one.id, dialled: false))
  }

  @Test("If the network drops everything, both sides close the link")
  func lostPackets() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let relay = try Relay(to: two.address)
    let cluster = TestCluster(one, two)
    cluster.extraWork = { relay.turn() }
    one.port.connect(to: two.id, at: relay.address)
    #expect(cluster.turn { one.isLinked(to: two) })
    relay.isHeld = true
    #expect(cluster.turn(until: { one.events.count == 2 && two.events.count == 2 }, within: .milliseconds(4200)))
    #expect(one.hasReported(.linkTimeout) && two.hasReported(.linkTimeout))
    relay.cut()
    relay.isHeld = false
    #expect(cluster.turn { one.isLinked(to: two) })
  }

  @Test("Closing a port sends all waiting messages and the reason, and opens no new links")
  func closeWithReason() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let cluster = TestCluster(one, two)
    one.connect(to: two)
    two.connect(to: one)
    #expect(cluster.turn { one.isLinked(to: two) && two.isLinked(to: one) })
    for number in 1...5 { #expect(one.port.send(bulk(UInt64(number), bytes: 500_000), to: two.id)) }
    one.port.close(sending: NodeDisconnect(.draining, "this node is about to stop: try another one"))
    #expect(one.events.suffix(2).allSatisfy { if case .unlinked = $0 { true } else { false } })
    #expect(cluster.turn { one.port.connectionCount == 0 })
    #expect(two.received.map(\.message.number) == [1, 2, 3, 4, 5])
    #expect(two.issue(.disconnectedByPeer(.draining))?.text.contains("about to stop") == true)
    #expect(!two.isLinked(to: one))
    cluster.turn(for: .seconds(3))
    #expect(one.port.connectionCount == 0 && one.port.counters.linked == 2, "new links are refused")
  }

  @Test("Messages that consist of many frames arrive complete, even if the network delivers single bytes")
  func manyFrames() throws {
    let one = try TestNode(1)
    let two = try TestNode(2)
    let relay = try Relay(to: two.address)
    relay.pieceBytes = 1
    let cluster = TestCluster(one, two)
    cluster.extraWork = { relay.turn() }
    one.port.connect(to: two.id, at: relay.address)
    #expect(cluster.turn { one.isLinked(to: two) })
    for number in 1...20 {
      #expect(one.port.send(number % 2 == 0 ? live(UInt64(number)) : urgent(UInt64(number)), to: two.id))
    }
    #expect(cluster.turn { two.received.count == 20 })
    let inOrder: [UInt64] = Array(stride(from: 1, through: 19, by: 2)) + Array(stride(from: 2, through: 20, by: 2))
    #expect(two.received.compactMap(\.message.number) == inOrder)
    relay.pieceBytes = 100_000
    #expect(one.port.send(live(99, results: 60_000), to: two.id))
    #expect(one.port.send(bulk(98, bytes: 1 << 20), to: two.id))
    #expect(cluster.turn { two.received.count == 22 })
    #expect(two.received.suffix(2).map(\.message.number) == [99, 98])
  }
}
