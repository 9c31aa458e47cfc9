import Core
import Replica
import ShardAPI
import Testing

@testable import Node

@Suite("Which replies share a message to an edge")
struct ReplyStepTests {
  @Test(
    "The pushes of one step stay together, and are never joined with another step, another shard or another reply",
    arguments: 1...20 as ClosedRange<UInt64>)
  func steps(seed: UInt64) {
    var chance = SeededGenerator(seed: seed)
    // Each shard counts its own steps, so the numbers of two shards are often equal.
    var numbers: [UInt32] = [0, 0]
    var steps: [[AddressedReply]] = []
    for _ in 0..<40 {
      let shard = ShardID(chance.below(numbers.count))
      let kind = chance.below(3)
      guard kind > 0 else {
        steps.append([AddressedReply(edge: EdgeLoopID(0), reply: .feedEnded(shard, .overloaded))])
        continue
      }
      let push = FeedPush(shard: shard, pieces: [], upTo: Offset(UInt64(steps.count)))
      let reply: ShardReply = kind == 1 ? .push(push) : .unstored(push)
      let loops = (0...UInt32(chance.below(4))).map { EdgeLoopID($0) }
      steps.append(loops.map { AddressedReply(edge: $0, reply: reply, pushNumber: numbers[shard.index]) })
      numbers[shard.index] += 1
    }
    var rest = ArraySlice(steps.joined())
    var counts: [Int] = []
    while let step = rest.removeFirstStep() { counts.append(step.count) }
    #expect(counts == steps.map(\.count), "seed \(seed)")
  }
}
