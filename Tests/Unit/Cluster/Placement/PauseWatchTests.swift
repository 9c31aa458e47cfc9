import Core
import Testing

@testable import Placement

@Suite("The watch of a node's pauses")
struct PauseWatchTests {
  private var watch = PauseWatch()
  private var now = Instant.zero
  private var clock = RunningClock(at: .zero)

  private mutating func run(seconds: Int) {
    for _ in 0..<20 * seconds {
      now = now + .milliseconds(50)
      clock.advance(to: now)
      watch.tick(at: now, pausedTime: clock.pausedTime)
    }
  }

  private mutating func pause(afterSeconds seconds: Int) {
    run(seconds: seconds)
    now = now + .seconds(1)
    clock.advance(to: now)
    watch.tick(at: now, pausedTime: clock.pausedTime)
  }

  @Test("The third pause in a row counts, until the node has run for twenty seconds")
  mutating func frequent() {
    for _ in 0..<2 { pause(afterSeconds: 5) }
    #expect(!watch.keepsPausing)
    pause(afterSeconds: 5)
    run(seconds: 19)
    #expect(watch.keepsPausing)
    run(seconds: 1)
    #expect(!watch.keepsPausing)
  }

  @Test("Rare pauses do not add up")
  mutating func rare() {
    for _ in 0..<5 { pause(afterSeconds: 21) }
    #expect(!watch.keepsPausing)
  }
}
