import Core
import Testing

@testable import Shard

@Suite struct ForgottenTopicsTests {
  @Test("A full table errs towards a gap, and still knows that nothing was forgotten lately")
  func overflow() throws {
    var table = ForgottenTopics()
    let count = UInt64(ForgottenTopics.bucketCount * ForgottenTopics.largestBucket * 5 / 4)
    for number in 1...count { Bytes("\(number)").withUnsafeBytes { table.add($0, endingAt: Offset(number)) } }
    for number in stride(from: 1, through: count, by: 997) {
      #expect(table.lastMessage(matching: try Filter("\(number)")) >= Offset(number))
    }
    #expect((Offset(1)..<Offset(count / 2)).contains(table.lastMessage(matching: try Filter("unused"))))
    #expect(table.buckets.allSatisfy { $0.count <= ForgottenTopics.largestBucket })
  }
}
