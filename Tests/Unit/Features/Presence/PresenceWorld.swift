import Core
import FeatureKit
import ShardAPI

@testable import Presence

/// Several edges and the leader of one shard, with attachments that tests can break.
struct PresenceWorld {
  struct Edge {
    let identity: EdgeIdentity
    var reporter = Reporter<PresenceRow>()
    var mirror = PresenceMirror()
    var isAttached = true
    /// The member list that a client has for each watched topic.
    var clientLists: [Topic: Set<String>] = [:]
    var updates: [PresenceMirror.Update] = []

    mutating func receive(_ change: PresenceChange) {
      guard isAttached, let news = mirror.apply(try! PresenceChange(decoding: change.encoded())) else { return }
      updates.append(news)
      if news.isFullState {
        clientLists[news.topic] = Set(mirror.state(of: news.topic, atMost: .max)?.members.map(\.id.text) ?? [])
      } else {
        clientLists[news.topic]?.formUnion(news.joined.map(\.id.text))
        clientLists[news.topic]?.subtract(news.left.map(\.text))
      }
    }
  }

  var table = PresenceTable()
  var edges: [Edge]

  init(edges count: UInt64) {
    edges = (0..<count).map { Edge(identity: EdgeIdentity($0)) }
    table.handle(.settled)
  }

  mutating func changeLeader() {
    table = PresenceTable()
    for edge in edges.indices { edges[edge].isAttached = false }
  }

  mutating func attach(_ edge: Int) {
    edges[edge].isAttached = true
    edges[edge].reporter.reportAgain()
    run(after: .attached(edges[edge].identity))
    run(after: .reported(edges[edge].identity))
  }

  mutating func watch(_ edge: Int, _ topic: Topic) {
    edges[edge].clientLists[topic] = []
    edges[edge].reporter.change(.watch(topic), by: 1)
    edges[edge].mirror.watch(topic)
  }

  mutating func enter(_ edge: Int, _ topic: Topic, _ id: String, data: String = "", connections: Int = 1) {
    edges[edge].reporter.change(.member(PresenceEntry(topic: topic, id: Bytes(id), data: Bytes(data))), by: connections)
  }

  mutating func leave(_ edge: Int, _ topic: Topic, _ id: String) { enter(edge, topic, id, connections: -1) }

  /// Delivers all messages.
  mutating func run(after event: EdgeEvent? = nil) {
    if let event { table.handle(event) }
    for edge in edges.indices where edges[edge].isAttached {
      while let report = edges[edge].reporter.nextReport() {
        _ = table.apply(try! Report(decoding: report.encoded()), of: edges[edge].identity)
        _ = edges[edge].reporter.finishReport(isAccepted: true)
      }
    }
    table.pushStates { edges[Int($1.value)].receive($0) }
    table.pushChanges { edges[Int($1.value)].receive($0) }
  }

  /// The members of a topic according to the leader.
  func memberIDs(_ topic: Topic) -> [String] { table.topic(topic.bytes)?.members.map(\.id.text) ?? [] }

  /// All members that clients of an edge have seen leave.
  func reportedAsLeft(_ edge: Int) -> [String] { edges[edge].updates.flatMap { $0.left.map(\.text) } }
}

func topic(_ name: String) -> Topic { Topic(trusting: Bytes(name)) }
