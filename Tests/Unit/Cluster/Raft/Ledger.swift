import Core

@testable import Raft

/// Checks the invariants of a cluster after every event (§3.6.3, figure 3.2).
final class Ledger {
  struct Committed {
    var chain: UInt64
    /// The term of the leader that committed the entry.
    var term: Term
  }

  private(set) var violations: [String] = []
  /// The committed entries, starting with offset 1.
  private(set) var committed: [Committed] = []
  private var leaders: [Term: NodeID] = [:]
  private var chains: [LogPosition: UInt64] = [:]

  func fail(_ text: String) { violations.append(text) }

  func chain(ofCommitted offset: Offset) -> UInt64 {
    if offset == .zero { return 0 }
    let index = Int(offset.value) - 1
    return index < committed.count ? committed[index].chain : 0
  }

  /// Checks log matching: an offset and a term identify an entry and all entries before it.
  func check(log: TestDisk.Contents, from: Offset, at node: NodeID) {
    var offset = max(from, log.base.offset.next)
    while let entry = log.entry(offset) {
      let position = LogPosition(offset: offset, term: entry.term)
      if let known = chains.updateValue(entry.chain, forKey: position), known != entry.chain {
        fail("log matching: \(node.short) has other entries before \(position)")
      }
      offset = offset.next
    }
  }

  /// Checks election safety and leader completeness.
  func check(leader node: NodeID, term: Term, log: TestDisk.Contents) {
    if let other = leaders.updateValue(node, forKey: term), other != node {
      fail("election safety: \(other.short) and \(node.short) both lead term \(term)")
    }
    for index in committed.indices where committed[index].term < term {
      let offset = Offset(UInt64(index + 1))
      guard offset > log.base.offset else { continue }
      if log.entry(offset)?.chain != committed[index].chain {
        return fail(
          "leader completeness: \(node.short) leads term \(term) without entry \(offset), committed in term \(committed[index].term)"
        )
      }
    }
  }

  /// Checks state machine safety: all nodes commit the same entry at an offset.
  func check(committed upTo: Offset, after: Offset, log: TestDisk.Contents, at node: NodeID, term: Term) {
    var offset = max(after, log.base.offset).next
    while offset <= upTo {
      guard let entry = log.entry(offset) else {
        return fail("\(node.short) commits entry \(offset), which it does not have")
      }
      let index = Int(offset.value) - 1
      if index < committed.count {
        if committed[index].chain != entry.chain {
          return fail("state machine safety: \(node.short) commits another entry \(offset) than was committed before")
        }
      } else if index == committed.count {
        committed.append(Committed(chain: entry.chain, term: term))
      } else {
        return fail("\(node.short) commits entry \(offset) while \(committed.count + 1) was never committed")
      }
      offset = offset.next
    }
  }

  /// Checks that a vote or an acknowledgement is sent only after it is durable.
  func check(promise message: RaftMessage, disk: TestDisk, at node: NodeID) {
    switch message {
    case .voteReply(let reply) where reply.isGranted:
      if disk.synced.hardState.term < reply.term {
        fail("\(node.short) votes in term \(reply.term) before that is durable")
      }
    case .appendReply(let reply): check(durable: reply.durable, disk, at: node)
    case .heartbeatReply(let reply): check(durable: reply.durable, disk, at: node)
    default: break
    }
  }

  private func check(durable offset: Offset, _ disk: TestDisk, at node: NodeID) {
    guard offset > max(disk.synced.base.offset, disk.cached.base.offset), let entry = disk.cached.entry(offset) else {
      return
    }
    if disk.synced.entry(offset)?.chain != entry.chain {
      fail("\(node.short) acknowledges entry \(offset) before it is durable")
    }
  }

  func check(snapshot bytes: [UInt8], of mark: SnapshotMark, at node: NodeID) {
    if bytes != TestNode.snapshotBytes(chain(ofCommitted: mark.state)) {
      fail("\(node.short) got a snapshot of \(mark.state) that is not what was committed")
    }
  }

  func check(facts: [RaftFact], at node: NodeID) {
    for fact in facts {
      switch fact {
      case .disputed(let offset, let from), .diverged(let offset, let from):
        fail("\(node.short) has committed entry \(offset), but leader \(from.short) has another one")
      case .leaderContradictsItself(let offset, let from):
        fail("\(node.short) gets contradictory messages from \(from.short) about entry \(offset)")
      default: break
      }
    }
  }
}

extension NodeID {
  /// A short text for a node. The nodes of tests have small numbers.
  var short: String { String(value, radix: 16) }
}
