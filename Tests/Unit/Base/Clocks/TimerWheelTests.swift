import Core
import TestSupport
import Testing

@testable import Clocks

@Suite("TimerWheel")
struct TimerWheelTests {
  /// A slow implementation with the same results. The tick of a timer is its deadline rounded up, or the current tick
  /// if the deadline has passed.
  private struct Model {
    struct Timer {
      let key: TimerKey
      var tick: Int64
      var order: Int
    }

    static let tick: Int64 = 1 << 20
    var timers: [TimerID: Timer] = [:]
    private var order = 0

    mutating func set(_ id: TimerID, _ key: TimerKey, at deadline: RunningInstant, now: RunningInstant) {
      order += 1
      let tick = deadline <= now ? now.nanoseconds / Model.tick : (deadline.nanoseconds + Model.tick - 1) / Model.tick
      timers[id] = Timer(key: key, tick: tick, order: order)
    }

    mutating func advance(to now: RunningInstant) -> [TimerKey] {
      let due = timers.filter { $0.value.tick <= now.nanoseconds / Model.tick }
      for id in due.keys { timers[id] = nil }
      return due.values.sorted { ($0.tick, $0.order) < ($1.tick, $1.order) }.map(\.key)
    }

    var earliest: Int64? { timers.values.map(\.tick).min() }
  }

  @Test(
    "The wheel returns the same timers in the same order as a simple model",
    .enabled(if: isStartedByTestsRun, "It needs the optimiser. Run: Tests/run all unit"),
    arguments: [1, 20_260_101, 77] as [UInt64])
  func agreesWithModel(seed: UInt64) {
    var random = SeededGenerator(seed: seed)
    var now = RunningInstant(nanoseconds: Int64(random.below(1 << 50)))
    var wheel = TimerWheel(now: now)
    var model = Model()
    var ids: [TimerID] = []
    var nextKey: UInt64 = 0

    func someDelay() -> TimeSpan {
      // The delays cover all levels: from the past to about 18 years in the future.
      let length = Int64(random.next() >> UInt64(random.below(55) + 5))
      return TimeSpan(nanoseconds: random.below(20) == 0 ? -(length >> 30) : length)
    }

    for operation in 0..<100_000 {
      switch random.below(10) {
      case 0...4:
        nextKey += 1
        let deadline = now + someDelay()
        let id = wheel.schedule(TimerKey(nextKey), at: deadline)
        model.set(id, TimerKey(nextKey), at: deadline, now: now)
        ids.append(id)
      case 5, 6:
        guard !ids.isEmpty else { continue }
        let id = ids.swapRemove(random.below(ids.count))
        #expect(wheel.cancel(id) == (model.timers.removeValue(forKey: id) != nil), "seed \(seed), \(operation)")
      default:
        now = now + TimeSpan(nanoseconds: Int64(random.next() >> UInt64(random.below(40) + 24)))
        var expired: [TimerKey] = []
        wheel.advance(to: now, expired: &expired)
        let expected = model.advance(to: now)
        if expired != expected {
          Issue.record("seed \(seed), operation \(operation): \(expired.count) expired, \(expected.count) expected")
          return
        }
        if let next = wheel.nextDeadline {
          #expect(next.nanoseconds >= now.nanoseconds - Model.tick)
          // Finding the earliest of many timers in the model is slow, so this is checked only occasionally.
          if operation % 50 == 0, let earliest = model.earliest { #expect(next.nanoseconds / Model.tick <= earliest) }
        } else {
          #expect(model.timers.isEmpty)
        }
      }
      if wheel.count != model.timers.count {
        Issue.record("seed \(seed), operation \(operation): \(wheel.count) timers, \(model.timers.count) expected")
        return
      }
    }
    #expect(nextKey > 40_000)
  }

  @Test("Advancing only at nextDeadline expires all timers, never early and at most one tick late")
  func deadlinesAreEnough() {
    var random = SeededGenerator(seed: 9)
    var now = RunningInstant(nanoseconds: 12_345_678_901)
    var wheel = TimerWheel(now: now)
    var deadlines: [RunningInstant] = []
    for index in 0..<2000 {
      let deadline = now + .milliseconds(random.below(random.below(10) == 0 ? 100_000_000 : 60_000))
      deadlines.append(deadline)
      _ = wheel.schedule(TimerKey(UInt64(index)), at: deadline)
    }
    var told = 0
    var wakeUps = 0
    while let next = wheel.nextDeadline {
      wakeUps += 1
      now = max(now, next)
      var expired: [TimerKey] = []
      wheel.advance(to: now, expired: &expired)
      for key in expired {
        let deadline = deadlines[Int(key.rawValue)]
        #expect(now >= deadline && now - deadline <= TimeSpan(nanoseconds: 1 << 20))
      }
      told += expired.count
    }
    #expect(told == 2000)
    #expect(wakeUps <= 2000 * TimerWheel.levels)
  }

  @Test("A million timers can be scheduled, cancelled and expired quickly, with 32 bytes each")
  func millionTimers() {
    #expect(MemoryLayout<TimerWheel.Entry>.stride == 32)
    var random = SeededGenerator(seed: 3)
    let count = 1_000_000
    let began = threadTime()
    var wheel = TimerWheel(now: .zero)
    var ids: [TimerID] = []
    ids.reserveCapacity(count)
    for index in 0..<count {
      ids.append(wheel.schedule(TimerKey(UInt64(index)), at: milliseconds(random.below(60_000))))
    }
    for index in stride(from: 0, to: count, by: 4) { wheel.cancel(ids[index]) }
    #expect(wheel.count == 750_000)
    var expired = 0
    for second in 1...91 {
      wheel.advance(to: milliseconds(second * 1000))
      while wheel.popDue() != nil { expired += 1 }
    }
    #expect(expired == 750_000)
    #expect(wheel.count == 0 && wheel.nextDeadline == nil)
    // This allows for a debug build. A release build needs a quarter of a second, and a quadratic algorithm would need
    // hours.
    #expect(threadTime() - began < 60_000_000_000)
  }

  @Test("A due timer that is cancelled before popDue returns it does not expire")
  func cancelledWhileDue() {
    var wheel = TimerWheel(now: .zero)
    _ = wheel.schedule(TimerKey(1), at: milliseconds(5))
    let second = wheel.schedule(TimerKey(2), at: milliseconds(5))
    _ = wheel.schedule(TimerKey(3), at: milliseconds(5))
    wheel.advance(to: milliseconds(10))
    #expect(wheel.popDue() == TimerKey(1))
    #expect(wheel.cancel(second) == true)
    #expect(wheel.popDue() == TimerKey(3))
    #expect(wheel.popDue() == nil)
  }

  @Test("A timer that is scheduled for now or the past is due at the next advance")
  func dueImmediately() {
    var wheel = TimerWheel(now: milliseconds(100))
    _ = wheel.schedule(TimerKey(1), at: milliseconds(3))
    #expect(wheel.popDue() == nil)
    #expect(wheel.nextDeadline.map { $0 <= milliseconds(100) } == true)
    wheel.advance(to: milliseconds(100))
    #expect(wheel.popDue() == TimerKey(1))
  }

  @Test("The identifier of an expired or cancelled timer is invalid, even if its entry is used again")
  func staleIdentifiers() {
    var wheel = TimerWheel(now: .zero)
    let first = wheel.schedule(TimerKey(1), at: milliseconds(5))
    #expect(wheel.cancel(first) == true)
    let second = wheel.schedule(TimerKey(2), at: milliseconds(5))
    #expect(first.index == second.index)
    let answers = [wheel.cancel(first), wheel.cancel(.none)]
    #expect(answers == [false, false])
    #expect(wheel.count == 1)
  }

  @Test("A timer can be scheduled for the last possible instant")
  func farthest() {
    var wheel = TimerWheel(now: milliseconds(1))
    _ = wheel.schedule(TimerKey(1), at: RunningInstant(nanoseconds: .max))
    wheel.advance(to: RunningInstant(nanoseconds: .max - (1 << 21)))
    #expect(wheel.popDue() == nil)
    #expect(wheel.count == 1 && wheel.nextDeadline != nil)
  }
}

extension Array {
  fileprivate mutating func swapRemove(_ index: Int) -> Element {
    swapAt(index, count - 1)
    return removeLast()
  }
}

private func milliseconds(_ count: Int) -> RunningInstant { .zero + .milliseconds(count) }
