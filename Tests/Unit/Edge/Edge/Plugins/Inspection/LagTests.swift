import Core
import Testing

@testable import Inspection

@Suite("The lag of a consumer or a group")
struct LagTests {
  @Test("Over two shards, the messages add up, and the older and less exact measurement counts")
  func sum() {
    let early = WallTime(milliseconds: 1)
    let one = Lag(messages: 3, seconds: 9, isExact: true, measured: WallTime(milliseconds: 2))
    let other = Lag(messages: 4, seconds: 5, isExact: false, measured: early)
    #expect(one.adding(other) == Lag(messages: 7, seconds: 9, isExact: false, measured: early))
    #expect(other.adding(one) == one.adding(other))
  }
}
