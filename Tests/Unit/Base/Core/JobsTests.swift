import Core
import Testing

@Suite struct JobsTests {
  /// Each look at it takes 100 µs.
  private final class SlowClock {
    private var now = Instant.zero

    func read() -> Instant {
      now = now + .microseconds(100)
      return now
    }
  }

  @Test("Jobs take turns, and leave the rest of their work to the next turn")
  func turns() {
    let jobs = Jobs(clock: SlowClock().read)
    var steps = ""
    for name in ["a", "b"] {
      jobs.start {
        steps += name
        return true
      }
    }
    jobs.run()
    #expect(steps == "ababa")
    #expect(!jobs.isEmpty)
  }

  @Test("The millionth step of a job costs no more than its first")
  func longJob() {
    let jobs = Jobs { .zero }
    var stackPositions: Set<UnsafeRawPointer> = []
    var remaining = 1_000_000
    jobs.start {
      var local = remaining
      withUnsafeMutablePointer(to: &local) { _ = stackPositions.insert(UnsafeRawPointer($0)) }
      remaining -= 1
      return remaining > 0 && stackPositions.count == 1
    }
    jobs.run()
    #expect(remaining == 0)
  }
}
