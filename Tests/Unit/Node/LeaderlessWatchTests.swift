import Core
import Testing

@testable import Node

@Suite("Detection of shards without a leader") struct LeaderlessWatchTests {
  private let shards = [ShardID(3), ShardID(1)]

  @Test("A shard without a leader is reported once, after the time that elections take, and so is its recovery")
  func once() {
    var watch = LeaderlessWatch()
    var lost: [[ShardID]] = []
    for second in 0..<10 { lost.append(watch.update(leaderless: shards, at: .zero + .seconds(second)).lost) }
    #expect(lost == [[], [], [], [ShardID(1), ShardID(3)]] + Array(repeating: [], count: 6))
    let part = watch.update(leaderless: [ShardID(1)], at: .zero + .seconds(11))
    #expect(part.lost.isEmpty && part.regained == [ShardID(3)])
    let rest = watch.update(leaderless: [], at: .zero + .seconds(12))
    #expect(rest.lost.isEmpty && rest.regained == [ShardID(1)])
  }

  @Test("An election is not reported, and a leader in between restarts the timer")
  func elections() {
    var watch = LeaderlessWatch()
    for second in 0..<20 {
      let (lost, regained) = watch.update(leaderless: second % 3 == 2 ? [] : shards, at: .zero + .seconds(second))
      #expect(lost.isEmpty && regained.isEmpty)
    }
  }
}
