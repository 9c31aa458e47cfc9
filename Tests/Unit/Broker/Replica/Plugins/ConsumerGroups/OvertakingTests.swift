import Core
import FeatureKit
import ShardAPI
import Testing

@testable import ConsumerGroups

/// A leader and one worker that has one message at a time. The messages have even offsets.
private struct Group {
  static let (eve, ann): (UInt64, UInt64) = (1, 2)

  private let edge = EdgeIdentity(1)
  private let name = GroupName(name: Bytes("g"), filter: try! Filter("#"))
  private var table = GroupTable()
  private var assignments = GroupAssignments()
  private let log: [(offset: Offset, publisher: UInt64)]
  private(set) var largestRangeCount = 0

  init(_ publishers: [UInt64]) {
    log = publishers.enumerated().map { (Offset(UInt64(2 * $0 + 2)), $1) }
    _ = table.apply(.open(name), at: .zero, time: .blank)
    assignments.join(edge, GroupMembership(members: 1, credit: 1))
  }

  private var progress: GroupProgress { table[name]! }
  var isDone: Bool { log.allSatisfy { progress.isDone($0.offset) } }

  private func messages(after offset: Offset) -> ArraySlice<(offset: Offset, publisher: UInt64)> {
    log[Int(offset.value / 2)...]
  }

  private mutating func next() -> (offset: Offset, publisher: UInt64)? {
    let (progress, committed) = (progress, log[log.count - 1].offset)
    func isAssigned(_ decision: GroupAssignments.Decision) -> Bool { decision == .assign(EdgeIdentity(1)) }
    for isSecondTry in [false, true] {
      for message in messages(after: assignments.position) {
        let decision = assignments.offer(
          message.offset, bytes: 1, publisher: message.publisher, isDone: progress.isDone(message.offset))
        if isAssigned(decision) { return message }
        if decision == .wait { break }
      }
      guard !isSecondTry, let start = assignments.beginOvertaking(progress, committed: committed) else { continue }
      for message in messages(after: start) {
        let decision = assignments.offerAhead(message.offset, bytes: 1, publisher: message.publisher, progress)
        if isAssigned(decision) { return message }
      }
      assignments.finishPageAhead(at: committed, committed: committed)
    }
    return nil
  }

  /// The worker gives up Eve's messages, and finishes the others. Returns their publishers in that order.
  mutating func work() -> [UInt64] {
    var order: [UInt64] = []
    while let message = next() {
      order.append(message.publisher)
      if message.publisher == Self.eve { assignments.countFailure(of: [message.offset]) }
      assignments.acknowledge([message.offset])
      let ranges = assignments.removeDone(cursor: progress.cursor)
      _ = table.apply(.acknowledge(name, ranges), at: .zero, time: .blank)
      largestRangeCount = max(largestRangeCount, progress.doneRanges.count)
    }
    return order
  }
}

@Suite("The messages of others overtake those of a publisher whose messages fail") struct OvertakingTests {
  private func messages(_ count: Int, of publisher: UInt64) -> [UInt64] { Array(repeating: publisher, count: count) }

  @Test("Good messages wait for three bad ones, however many there are, and each message is delivered once")
  func flood() {
    var group = Group(messages(2000, of: Group.eve) + messages(200, of: Group.ann))
    let order = group.work()
    #expect(order == messages(3, of: Group.eve) + messages(200, of: Group.ann) + messages(1997, of: Group.eve))
    #expect(group.isDone && group.largestRangeCount == 1)
  }

  @Test("A publisher that gives way is not starved by a backlog")
  func backlog() {
    var group = Group(messages(10, of: Group.eve) + messages(1000, of: Group.ann))
    let order = group.work()
    #expect(order.dropFirst(Overtaking.failuresToDeprioritize).firstIndex(of: Group.eve) == 3 + Overtaking.maximumInRow)
    #expect(order.count == 1010 && group.isDone)
  }

  @Test("The failures of a bounded number of publishers are counted")
  func publishers() {
    var overtaking = Overtaking()
    let count = UInt64(Overtaking.maximumPublishers)
    for publisher in 0...count { for _ in 0..<3 { overtaking.countFailure(of: publisher) } }
    #expect(overtaking.isDeprioritized(count - 1) && !overtaking.isDeprioritized(count))
  }
}
