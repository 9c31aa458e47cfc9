import Core
import Links
import ShardAPI
import Testing
import Wire

@Suite("Heartbeats of attachments on a link", .timeLimit(.minutes(1)))
struct HeartbeatTests {
  private let edge: TestNode
  private let broker: TestNode
  private let cluster: TestCluster

  init() throws {
    edge = try TestNode(1)
    broker = try TestNode(2)
    cluster = TestCluster(edge, broker)
  }

  private func link() throws {
    edge.connect(to: broker)
    try #require(cluster.turn { edge.isLinked(to: broker) && !edge.readings.isEmpty })
  }

  private func heartbeat(_ number: Int, confirming bytes: UInt32 = 0) -> NodeMessage {
    let stamp = Attachment.Stamp(edge: EdgeIdentity(UInt64(number % 16)), generation: 2, number: UInt64(number))
    var request = ShardRequest(.heartbeat(receivedBytes: bytes), stamp, from: EdgeLoopID(UInt32(number % 16)))
    request.epoch = Epoch(3)
    return .request(ShardID(number / 16), request)
  }

  private func encoded(_ messages: [NodeMessage]) throws -> [UInt8] {
    var buffer = ByteBuffer()
    for message in messages { try message.encode(into: &buffer) }
    return buffer.freeze().array
  }

  @Test(
    "The heartbeats of 16 event loops share their messages, and so do the answers",
    arguments: [(shards: 1, messages: 1), (shards: 64, messages: 1), (shards: 65, messages: 2)])
  func shared(shards: Int, messages: Int) throws {
    try link()
    var answers: [NodeMessage] = []
    broker.onMessage = { [broker] message, peer in
      guard case .request(let shard, let request) = message else { return }
      let signal = Attachment.Signal.heartbeat(receivedBytes: 0)
      answers.append(.reply(edge: request.edge, .push(signal, from: shard, stamp: request.feature?.stamp)))
      broker.port.answer(answers[answers.count - 1], on: peer.connection)
    }
    let before = edge.port.counters
    let sent = (0..<16 * shards).map { heartbeat($0) }
    for message in sent { #expect(edge.port.send(message, to: broker.id)) }
    try #require(cluster.turn(until: { edge.received.count == sent.count }, within: .milliseconds(500)))
    #expect(try encoded(broker.received.map(\.message)) == encoded(sent))
    #expect(try encoded(edge.received.map(\.message)) == encoded(answers))
    #expect(edge.port.counters.messagesSent - before.messagesSent == messages)
    #expect(edge.port.counters.messagesReceived - before.messagesReceived == messages)
  }

  @Test("No live message overtakes a heartbeat, and one that confirms bytes does not wait")
  func order() throws {
    try link()
    let sent = [heartbeat(1), live(2), heartbeat(3), heartbeat(4, confirming: 100)]
    for message in sent { #expect(edge.port.send(message, to: broker.id)) }
    try #require(cluster.turn(until: { broker.received.count == sent.count }, within: .milliseconds(50)))
    #expect(try encoded(broker.received.map(\.message)) == encoded(sent))
  }
}
