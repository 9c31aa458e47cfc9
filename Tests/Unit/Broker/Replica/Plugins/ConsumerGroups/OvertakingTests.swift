import Core
import ShardAPI
import Testing

@testable import ConsumerGroups

@Suite("The messages of others overtake those of a publisher whose messages fail") struct OvertakingTests {
  private let eve: UInt64 = 1
  private let ann: UInt64 = 2

  private func messages(_ count: Int, of publisher: UInt64) -> [UInt64] { Array(repeating: publisher, count: count) }

  /// A group with one worker that has one job at a time. The messages have even offsets.
  private func leader(_ publishers: [UInt64]) -> GroupLeader {
    let leader = GroupLeader()
    leader.isMessage = { $0 % 2 == 0 }
    leader.publisher = { publishers[Int($0 / 2) - 1] }
    leader.join(1, credit: 1)
    return leader
  }

  /// The worker gives up Eve's jobs, and finishes the others. Returns their publishers in that order.
  private func work(_ publishers: [UInt64]) -> (order: [UInt64], mostRanges: Int) {
    let (leader, end) = (leader(publishers), UInt64(2 * publishers.count))
    var result = (order: [UInt64](), mostRanges: 0)
    while let offset = leader.assign(upTo: end)[1]?.first, let publisher = leader.publisher(offset) {
      result.order.append(publisher)
      if publisher == eve { leader.assignments.reject(Offset(offset)) }
      leader.acknowledge([offset])
      leader.write()
      result.mostRanges = max(result.mostRanges, leader.progress.doneRanges.count)
    }
    #expect(leader.progress.cursor == Offset(end))
    return result
  }

  @Test("Good messages wait only until the search has found them, however many bad ones there are")
  func flood() {
    let (order, mostRanges) = work(messages(2000, of: eve) + messages(200, of: ann))
    // The fourth bad message gets the place that is free while the search begins.
    #expect(order == messages(4, of: eve) + messages(200, of: ann) + messages(1996, of: eve))
    #expect(mostRanges == 1)
  }

  @Test("A publisher that gives way is not starved by a backlog")
  func backlog() {
    let order = work(messages(10, of: eve) + messages(1000, of: ann)).order
    #expect(order.dropFirst(Overtaking.failuresToDeprioritize).firstIndex(of: eve) == 3 + Overtaking.maximumInRow)
    #expect(order.count == 1010)
  }

  @Test("The worker does not wait while the leader searches a long backlog for other publishers")
  func searching() {
    let leader = leader(messages(100_000, of: eve))
    for _ in 0..<10 {
      #expect(leader.assign(upTo: 200_000, rounds: 2).count == 1)
      leader.delivered.forEach { leader.retry($0, after: .seconds(60)) }
    }
    #expect(leader.assignments.overtaking.isActive && leader.pagesRead < 20)
  }

  @Test("A job that has overtaken counts its attempts like any other")
  func attempts() {
    let leader = leader(messages(50, of: eve) + messages(1, of: ann))
    var attempts: [Int] = []
    while attempts.count < 3, !leader.assign(upTo: 102).isEmpty {
      let job = leader.delivered[0]
      if job.publisher == ann { attempts.append(job.attempt) }
      leader.retry(job, after: job.publisher == ann ? .zero : .seconds(60))
    }
    #expect(attempts == [1, 2, 3] && leader.assignments.scanned < Offset(100))
  }

  @Test("A publisher whose failing jobs have filled the group cannot stop the others")
  func fullGroup() {
    let leader = leader(messages(50, of: eve) + messages(1, of: ann))
    leader.assignments.jobLimit = 10
    while leader.assign(upTo: 100)[1] != nil { leader.retry(leader.delivered[0], after: .seconds(60)) }
    #expect(leader.assignments.isFull && leader.assign(upTo: 102) == [1: [102]])
  }

  @Test("The failures of a bounded number of publishers are counted")
  func publishers() {
    var overtaking = Overtaking()
    let count = UInt64(Overtaking.maximumPublishers)
    for publisher in 0...count { for _ in 0..<3 { overtaking.countFailure(of: publisher) } }
    #expect(overtaking.isDeprioritized(count - 1) && !overtaking.isDeprioritized(count))
  }
}
