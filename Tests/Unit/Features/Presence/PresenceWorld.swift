import Core
import EdgeKit
import FeatureKit
import ShardAPI

@testable import Presence

/// Several edges and the leader of one shard, with attachments that tests can break.
struct PresenceWorld {
  struct Update {
    var isFullState = false
    var joined: [PresenceMember] = []
    var left: [Bytes] = []
    let count: Int
  }

  struct Edge {
    let identity: EdgeIdentity
    var reporter = ReportQueue()
    var mirrors: [Topic: PresenceMirror] = [:]
    var isAttached = true
    /// The member list that a client has for each watched topic.
    var clientLists: [Topic: Set<String>] = [:]
    var updates: [Update] = []

    mutating func receive(_ change: PresenceChange) {
      guard isAttached, let mirror = mirrors[change.topic],
        let news = mirror.apply(try! PresenceChange(decoding: change.encoded()))
      else { return }
      let members = mirror.members(atMost: .max)
      if case .changes(let joined, let left) = news {
        updates.append(Update(joined: joined, left: left, count: members.count))
        clientLists[change.topic]?.formUnion(joined.map(\.id.text))
        clientLists[change.topic]?.subtract(left.map(\.text))
      } else {
        updates.append(Update(isFullState: true, count: members.count))
        clientLists[change.topic] = Set(members.map(\.id.text))
      }
    }
  }

  var table = HoldingTable()
  var edges: [Edge]

  init(edges count: UInt64) {
    edges = (0..<count).map { Edge(identity: EdgeIdentity($0)) }
    table.handle(.settled)
  }

  mutating func changeLeader() {
    table = HoldingTable()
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
    edges[edge].reporter.set(Holding(kind: .watch, topic: topic, count: 1))
    edges[edge].mirrors[topic] = PresenceMirror(topic)
  }

  mutating func enter(_ edge: Int, _ topic: Topic, _ id: String, data: String = "", connections: Int = 1) {
    edges[edge].reporter.change(
      Holding(kind: .member, topic: topic, key: Bytes(id), value: Bytes(data)), by: connections)
  }

  mutating func leave(_ edge: Int, _ topic: Topic, _ id: String) { enter(edge, topic, id, connections: -1) }

  /// Delivers all messages.
  mutating func run(after event: EdgeEvent? = nil) {
    if let event { table.handle(event) }
    table.sweep(rows: .max)
    for edge in edges.indices where edges[edge].isAttached {
      while let report = edges[edge].reporter.nextReport() {
        _ = table.apply(report.map { try! Holding(decoding: $0.encoded()) }, of: edges[edge].identity)
        _ = edges[edge].reporter.finishReport(isAccepted: true)
      }
    }
    table.watches.releaseChanges()
    table.watches.push(from: table, rows: .max, isReady: { _ in true }) { edges[Int($1.value)].receive($0) }
  }

  /// The members of a topic according to the leader.
  func memberIDs(_ topic: Topic) -> [String] { table.members[topic]?.rows.map(\.member.id.text) ?? [] }

  /// All members that clients of an edge have seen leave.
  func reportedAsLeft(_ edge: Int) -> [String] { edges[edge].updates.flatMap { $0.left.map(\.text) } }
}

extension HoldingTable {
  var isSettled: Bool { settled.contains(.members) }
}

func topic(_ name: String) -> Topic { Topic(trusting: Bytes(name)) }
