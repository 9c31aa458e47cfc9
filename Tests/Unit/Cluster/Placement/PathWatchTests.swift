import Core
import Testing

@testable import Placement

@Suite("The path to a broker")
struct PathWatchTests {
  private var watch = PathWatch(at: .zero)
  private var now = RunningInstant.zero
  private var answeredAt = RunningInstant.zero

  /// Lets time pass, and returns whether the path is unsteady then.
  private mutating func pass(seconds: Int, answers: Bool) -> Bool {
    for _ in 0..<20 * seconds {
      now = now + PathWatch.tickInterval
      if answers { answeredAt = now }
      watch.tick(at: now, answeredAt: answeredAt)
    }
    return watch.isUnsteady
  }

  @Test("Failures that are far apart count only while they last")
  mutating func singleFailures() {
    for _ in 0..<3 {
      #expect(pass(seconds: 20, answers: true) == false)
      #expect(pass(seconds: 2, answers: false) == false)
      #expect(pass(seconds: 30, answers: false) == true)
      #expect(pass(seconds: 1, answers: true) == false)
    }
  }

  @Test("A late answer is a lost packet, unless this node has paused", arguments: [50, 250])
  mutating func ownPause(step: Int) {
    _ = pass(seconds: 1, answers: false)
    for delay in stride(from: step, through: 250, by: step) {
      watch.tick(at: now + .milliseconds(delay), answeredAt: answeredAt)
    }
    #expect(watch.isLossy == (step == 50))
  }

  @Test("If one path fails while most lose packets, the node names all of them")
  mutating func ownFault() {
    _ = pass(seconds: 5, answers: true)
    let steady = watch
    _ = pass(seconds: 2, answers: false)
    let lossy = watch
    _ = pass(seconds: 2, answers: false)
    #expect(PathWatch.unsteady(among: [(NodeID(1), watch), (NodeID(2), steady), (NodeID(3), steady)]) == [NodeID(1)])
    #expect(PathWatch.unsteady(among: [(NodeID(1), watch), (NodeID(2), lossy), (NodeID(3), steady)]).count == 3)
    #expect(PathWatch.unsteady(among: [(NodeID(1), lossy), (NodeID(2), lossy)]) == [])
  }

  @Test("A path that fails again stays unsteady until it has worked for 20 s")
  mutating func flapping() {
    #expect(pass(seconds: 4, answers: false) == true)
    #expect(pass(seconds: 1, answers: true) == false)
    for _ in 0..<3 {
      #expect(pass(seconds: 3, answers: false) == true)
      #expect(pass(seconds: 15, answers: true) == true)
    }
    #expect(pass(seconds: 4, answers: true) == true)
    #expect(pass(seconds: 1, answers: true) == false)
  }
}
