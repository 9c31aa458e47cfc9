import Clocks
import Core
import Testing

@Suite("The time of a shard") struct ShardClockTests {
  private let start = Instant.zero + .seconds(50)
  private func time(_ seconds: Int64) -> WallTime { WallTime(milliseconds: seconds * 1000) }

  @Test("It is the time of the node, unless an entry is later")
  func ordinary() {
    var clock = ShardClock(at: start)
    for second in 0..<100 {
      let now = start + .seconds(second)
      clock.observe(time(Int64(second) - 1), at: now)
      #expect(clock.read(at: now, nodeTime: time(Int64(second))) == time(Int64(second)))
    }
  }

  @Test("After an entry from the future, it runs at nine tenths of the normal speed until the node has caught up")
  func ahead() {
    var clock = ShardClock(at: start)
    clock.observe(time(3600), at: start)
    var last = time(0)
    for step in 0..<400_000 {
      let now = start + .milliseconds(step * 100)
      let reading = clock.read(at: now, nodeTime: WallTime(milliseconds: Int64(step) * 100))
      clock.observe(reading, at: now)
      #expect(reading >= last)
      if step == 1000 { #expect(reading == time(3600 + 90)) }
      last = reading
    }
    #expect(last.milliseconds == 399_999 * 100)
  }

  @Test("It never goes backwards, and continues without the time of the node")
  func back() {
    var clock = ShardClock(at: start)
    #expect(clock.read(at: start, nodeTime: time(7200)) == time(7200))
    #expect(clock.read(at: start + .seconds(10), nodeTime: time(3610)) == time(7209))
    #expect(clock.read(at: start + .seconds(20), nodeTime: nil) == time(7218))
    #expect(clock.read(at: start + .seconds(30), nodeTime: time(7230)) == time(7230))
  }
}
