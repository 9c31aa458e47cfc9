import Core
import Feeds

@testable import Presence

/// Several edges and the leader of one shard. Tests can delay and lose the messages between them.
struct PresenceWorld {
  static let shard = ShardID(3 as UInt16)

  struct Edge {
    var announcer: PresenceAnnouncer
    var mirror = PresenceMirror()
    /// The number by which the leader knows the edge. It changes whenever the link breaks.
    var address: EdgeReactorID
    var isDown = false
    /// The member list that a client has for each watched topic.
    var clientLists: [Topic: Set<String>] = [:]
    var updates: [PresenceMirror.Update] = []
    var rejected: [PresenceRejection] = []
    var entered: [String] = []
  }

  var table: PresenceTable
  var edges: [Edge] = []
  var now = Instant(nanoseconds: 1_000_000_000)
  var wallTime = WallTime(milliseconds: 1_000)
  /// If set, the next push is lost.
  var losesNextPush = false
  private var nextAddress: UInt32 = 1
  private var nextSource: UInt64 = 100
  private var term: UInt64 = 0

  init(edges count: Int, settings: PresenceSettings = PresenceSettings()) {
    table = PresenceTable(shard: Self.shard, settings: settings)
    for _ in 0..<count {
      edges.append(
        Edge(announcer: PresenceAnnouncer(shard: Self.shard, source: nextSource), address: EdgeReactorID(nextAddress)))
      nextAddress += 1
      nextSource += 1
    }
    changeLeader()
  }

  /// Another replica becomes leader.
  mutating func changeLeader() {
    term += 1
    table.begin(term, at: now)
  }

  mutating func breakLink(_ edge: Int) {
    edges[edge].address = EdgeReactorID(nextAddress)
    nextAddress += 1
  }

  mutating func kill(_ edge: Int) { edges[edge].isDown = true }

  mutating func watch(_ edge: Int, _ topic: Topic) {
    edges[edge].clientLists[topic] = []
    edges[edge].announcer.watch(topic)
    edges[edge].mirror.watch(topic)
  }

  mutating func enter(_ edge: Int, _ topic: Topic, _ id: String, data: String = "") {
    edges[edge].announcer.enter(topic, Bytes(id), data: Bytes(data), since: wallTime)
  }

  mutating func leave(_ edge: Int, _ topic: Topic, _ id: String) { edges[edge].announcer.leave(topic, Bytes(id)) }

  /// Advances time and delivers all messages, except those for which `loses` returns true.
  mutating func step(_ milliseconds: Int = 50, loses: () -> Bool = { false }) {
    now = now + .milliseconds(milliseconds)
    wallTime.milliseconds += Int64(milliseconds)
    for index in edges.indices where !edges[index].isDown {
      guard let request = edges[index].announcer.nextRequest(at: now, from: edges[index].address) else { continue }
      guard case .announce(let announcement)? = request.operation(as: PresenceOperation.self) else { continue }
      // The edge receives an error for a lost request, as it would after a timeout.
      if loses() {
        handleReply(PresenceReply(shard: Self.shard, ticket: request.ticket, result: .failure(.noQuorum)), index)
        continue
      }
      let receipt = table.apply(announcement, from: request.edge, at: now)
      handleReply(
        PresenceReply(
          shard: Self.shard, ticket: request.ticket, result: loses() ? .failure(.noQuorum) : .success(.receipt(receipt))
        ), index)
      if table.hasPendingStates { deliver(table.drainPushes(changes: false), loses: loses) }
    }
    table.tick(at: now)
    deliver(table.drainPushes(changes: true), loses: loses)
  }

  mutating func run(_ milliseconds: Int, loses: () -> Bool = { false }) {
    for _ in 0..<milliseconds / 50 { step(loses: loses) }
  }

  private mutating func handleReply(_ reply: PresenceReply, _ edge: Int) {
    let settled = edges[edge].announcer.handleReply(reply, at: now)
    edges[edge].rejected += settled.rejected
    edges[edge].entered += settled.entered.map { "\($0.topic)/\($0.id.text)" }
  }

  private mutating func deliver(_ deliveries: [PresenceDelivery], loses: () -> Bool) {
    for delivery in deliveries where !loses() {
      if losesNextPush {
        losesNextPush = false
        continue
      }
      guard let index = edges.firstIndex(where: { $0.address == delivery.edge && !$0.isDown }) else { continue }
      guard edges[index].announcer.accepts(delivery.push) else { continue }
      for news in edges[index].mirror.apply(delivery.push) {
        edges[index].updates.append(news)
        if news.isFullState {
          edges[index].clientLists[news.topic] = Set(
            edges[index].mirror.state(of: news.topic, atMost: .max)?.members.map(\.id.text) ?? [])
        } else {
          edges[index].clientLists[news.topic]?.formUnion(news.joined.map(\.id.text))
          edges[index].clientLists[news.topic]?.subtract(news.left.map(\.text))
        }
      }
    }
  }

  /// The members of a topic according to the leader.
  func memberIDs(_ topic: Topic) -> [String] {
    guard let filter = try? Filter(topic.bytes) else { return [] }
    return table.query(PresenceListRequest(filters: [filter], limit: 1000)).topics.flatMap { $0.members.map(\.id.text) }
  }

  /// All members that clients of an edge have seen leave.
  func reportedAsLeft(_ edge: Int) -> [String] { edges[edge].updates.flatMap { $0.left.map(\.text) } }
}

func topic(_ name: String) -> Topic { Topic(trusting: Bytes(name)) }
