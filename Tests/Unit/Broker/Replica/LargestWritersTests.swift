import Core
import Testing

@testable import Replica

@Suite struct LargestWritersTests {
  @Test("An owner that writes half of all bytes is found among a thousand others, and loses its place when it stops")
  func largest() throws {
    var writers = LargestWriters()
    func write(beside owner: String) {
      for number in 0..<1000 {
        for name in [owner, "small-\(number)"] { Bytes(name).withUnsafeBytes { writers.add(100, by: $0) } }
        writers.fade(beyond: 50_000)
      }
    }
    for owner in ["ann", "bob"] {
      write(beside: owner)
      let largest = try #require(writers.largest)
      #expect(largest.owner == owner)
      #expect((38...51).contains(largest.percent))
    }
  }
}
