import Core
import Testing

@testable import Replica

@Suite struct LargestSharesTests {
  @Test("An owner that writes half of all bytes is found among a thousand others, and loses its place when it stops")
  func largest() throws {
    var writers = LargestShares()
    func write(beside owner: String) {
      for number in 0..<1000 {
        for name in [owner, "small-\(number)"] { Bytes(name).withUnsafeBytes { writers.add(100, by: $0) } }
        writers.fade(beyond: 50_000)
      }
    }
    for owner in ["ann", "bob"] {
      write(beside: owner)
      let largest = try #require(writers.shares.first)
      #expect(largest.name == owner)
      #expect((38...51).contains(largest.percent))
    }
  }

  @Test("The busiest prefixes are found although a publisher takes its topics in turn")
  func prefixes() {
    var prefixes = BusiestPrefixes()
    for number in 0..<UInt64(100_000) {
      var topic = ["chat/lobby/a", "chat/lobby/b", "chat/\(number)", "ticks"][Int(number % 4)]
      topic.withUTF8 { prefixes.add(UnsafeRawBufferPointer($0), at: Offset(number)) }
    }
    #expect(prefixes.shares.map(\.name) == ["chat/#", "chat/lobby/#", "ticks/#"])
    #expect((70...80).contains(prefixes.shares[0].percent))
  }
}
