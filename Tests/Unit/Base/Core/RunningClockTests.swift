import Core
import Testing

@Suite("The clock that stops during pauses") struct RunningClockTests {
  private var clock = RunningClock(at: .zero)

  @Test("It follows the monotonic clock while the loop runs")
  mutating func running() {
    for step in 1...100 { clock.advance(to: Instant.zero + .milliseconds(step * 100)) }
    #expect(clock.now == RunningInstant.zero + .seconds(10))
    #expect(clock.pausedTime == .zero)
  }

  @Test("A pause of any length counts as one step, so a loop that keeps pausing still reaches its timers")
  mutating func paused() {
    for second in [1, 10, 100, 1000] { clock.advance(to: Instant.zero + .seconds(second)) }
    #expect(clock.now == RunningInstant.zero + .seconds(1))
    #expect(clock.pausedTime == .seconds(999))
  }
}
