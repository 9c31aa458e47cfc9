import Core
import Testing

@testable import Clocks

private let hour: Int64 = 3_600_000
private let begin = Instant.zero + .seconds(1000)
private let noon: Int64 = 1_760_000_000_000

/// One node and the clocks of its cluster. They are compared once a second.
private struct ClockScenario {
  var clock: NodeClock
  var now = begin
  /// The errors of this node's system clock and of the others, in milliseconds.
  var own: Int64
  var others: [Int64]
  var settled: [Int64?]
  var brokers: Int
  var isBroker = true

  init(_ own: Int64, _ others: Int64..., brokers: Int? = nil, isBroker: Bool = true) {
    clock = NodeClock(system: WallTime(milliseconds: noon + own), at: begin)
    self.own = own
    self.others = others
    self.isBroker = isBroker
    settled = others.map { _ in nil }
    self.brokers = brokers ?? others.count + (isBroker ? 1 : 0)
  }

  private var correctTime: Int64 { noon + Int64((now - begin).milliseconds) }

  /// The error of the node's time in milliseconds.
  var error: Int64 { clock.time(at: now).milliseconds - correctTime }

  mutating func compare() {
    let base = NodeClock.offset(of: WallTime(milliseconds: correctTime), at: now)
    let peers = zip(others, settled).enumerated().map { index, clocks in
      NodeClock.Peer(name: "broker-\(index + 2)", clock: base + clocks.0, time: clocks.1.map { base + $0 })
    }
    clock.compare(
      system: WallTime(milliseconds: correctTime + own), at: now, peers: peers, brokers: brokers, isBroker: isBroker)
  }

  mutating func run(_ seconds: Int) {
    for _ in 0..<seconds {
      now = now + .seconds(1)
      compare()
    }
  }
}

@Suite("The time of a node") struct NodeClockTests {
  @Test("Brokers that start with the earlier of two clocks doubt their timestamps until the third broker decides")
  func doubtWithoutMajority() {
    var scenario = ClockScenario(0, -24 * hour, brokers: 3)
    scenario.run(10)
    #expect(scenario.clock.doubtedSince.map { $0.milliseconds <= noon - 24 * hour } == true)
    scenario.others.append(0)
    scenario.settled.append(nil)
    scenario.run(1)
    #expect(scenario.error == 0 && scenario.clock.doubtedSince == nil)
  }

  @Test("A system clock that jumps changes nothing while a majority of the brokers disagrees, not even after an hour")
  func jump() {
    for ahead in [hour, -hour, 48 * hour, 6_000] {
      var world = ClockScenario(0, 0, 0)
      world.run(5)
      world.own = ahead
      #expect(world.error == 0)
      world.run(3600)
      #expect(world.error == 0)
      #expect(world.clock.finding == .isOff(by: ahead))
      world.own = 0
      world.run(1)
      #expect(world.clock.finding == .agrees)
      #expect(world.error == 0)
    }
  }

  @Test("A jump is ignored while the other brokers cannot be reached, or if only one of them agrees")
  func minority() {
    var world = ClockScenario(0, 0, 0, 0, 0)
    world.run(5)
    world.own = hour
    world.others = [hour, 0, 0, 0]
    world.run(600)
    #expect(world.error == 0)
    world.others = []
    world.run(600)
    #expect(world.error == 0)
  }

  @Test("If a majority jumps, the node follows after a minute, and a shorter error has no effect")
  func majority() {
    var world = ClockScenario(0, 0, 0)
    world.run(5)
    world.own = hour
    world.others = [hour, 0]
    world.run(50)
    #expect(world.error == 0)
    #expect(world.clock.finding == .jumped(by: hour))
    world.own = 0
    world.others = [0, 0]
    world.run(300)
    #expect(world.error == 0)
    world.own = hour
    world.others = [hour, 0]
    world.run(62)
    #expect(world.error == hour)
    #expect(world.clock.finding == .agrees)
  }

  @Test("A standalone node keeps its time for a minute, then follows its system clock")
  func alone() {
    for ahead in [hour, -hour] {
      var world = ClockScenario(0)
      world.run(5)
      world.own = ahead
      world.run(59)
      #expect(world.error == 0)
      #expect(world.clock.finding == .jumped(by: ahead))
      world.own = 0
      world.run(10)
      #expect(world.error == 0)
      world.own = ahead
      world.run(62)
      #expect(world.error == ahead)
    }
  }

  @Test("A standalone node keeps the time of its start if its clock jumps before the first comparison")
  func aloneFromTheStart() {
    var world = ClockScenario(0)
    world.own = hour
    world.run(5)
    #expect(world.error == 0)
  }

  @Test("Time during which the machine was suspended is added without confirmation")
  func suspended() {
    var clock = NodeClock(system: WallTime(milliseconds: noon), at: begin, suspendedTime: .seconds(50))
    let now = begin + .seconds(10)
    clock.compare(
      system: WallTime(milliseconds: noon + hour + 10_000), at: now, slept: .seconds(3650), peers: [], brokers: 1,
      isBroker: true)
    #expect(clock.time(at: now) == WallTime(milliseconds: noon + hour + 10_000))
    #expect(clock.finding == .agrees)
  }

  @Test("Small differences are corrected slowly, by at most a twentieth of the elapsed time")
  func drift() {
    for ahead in [4_000, -4_000] as [Int64] {
      var world = ClockScenario(0, 0, 0)
      world.run(5)
      world.own = ahead
      world.others = [ahead, ahead]
      for _ in 0..<100 {
        let before = world.error
        world.run(1)
        #expect(abs(world.error - before) <= 50)
      }
      #expect(abs(world.error - ahead) <= NodeClock.ignoredDifference)
    }
  }

  @Test("A node that starts with a wrong clock uses the time of the first broker that it reaches")
  func start() {
    for wrong in [hour, 30 * 24 * hour] {
      var world = ClockScenario(wrong, 0, brokers: 0)
      world.compare()
      #expect(world.error == 0, "one broker is known, but not the size of the cluster")
      world.others = [0, 0]
      world.settled = [nil, nil]
      world.brokers = 3
      world.compare()
      #expect(world.error == 0)
      #expect(world.clock.isSettled)
      #expect(world.clock.finding == .isOff(by: wrong))
    }
    var behind = ClockScenario(-hour, 0, brokers: 3)
    behind.compare()
    #expect(behind.error == -hour, "the earlier of two clocks counts")
    behind.settled = [0]
    behind.compare()
    #expect(behind.error == 0, "the time of a settled broker counts")
  }

  @Test("If all brokers start with different clocks, the earliest counts until a majority agrees")
  func differing() {
    var world = ClockScenario(hour, 0, 2 * hour)
    world.compare()
    #expect(world.error == 0)
    #expect(world.clock.finding == .differs(from: "broker-2", ahead: -hour))
    world.run(300)
    #expect(world.error == 0)
    world.own = 0
    world.run(1)
    #expect(world.error == 0)
    #expect(world.clock.finding == .agrees)
  }

  @Test("Entries get the time once half the brokers' clocks are known, because one of these is correct if most are")
  func usable() {
    var world = ClockScenario(hour, 2 * hour, brokers: 5)
    world.run(30)
    #expect(!world.clock.isUsable)
    world.others.append(0)
    world.settled.append(nil)
    world.run(1)
    #expect(world.clock.isUsable)
    #expect(!world.clock.isSettled)
    #expect(world.error == 0)
  }

  @Test("A broker that first hears of a clock that is behind waits a moment for a third", arguments: [true, false])
  func awaitsThird(comes: Bool) {
    var world = ClockScenario(0, -hour, brokers: 3)
    world.run(2)
    #expect(!world.clock.isUsable)
    if comes {
      world.others.append(0)
      world.settled.append(nil)
    }
    world.run(comes ? 1 : 4)
    #expect(world.clock.isUsable)
    #expect(world.error == (comes ? 0 : -hour))
  }

  @Test("If most brokers stay away for a minute, the time is used without them")
  func usableAlone() {
    var world = ClockScenario(0, brokers: 3)
    world.run(59)
    #expect(!world.clock.isUsable)
    world.run(1)
    #expect(world.clock.isUsable)
  }

  @Test("If two brokers differ, the earlier clock counts, and they follow when both are corrected")
  func pair() {
    for (own, other) in [(hour, 0), (0, hour)] as [(Int64, Int64)] {
      var world = ClockScenario(own, other)
      world.run(1000)
      #expect(world.error == 0)
      #expect(world.clock.finding == .differs(from: "broker-2", ahead: other - own))
      world.own = 0
      world.others = [0]
      world.run(2)
      #expect(world.clock.finding == .agrees)
      world.own = hour
      world.others = [hour]
      world.run(62)
      #expect(world.error == hour)
    }
  }

  @Test("The clock of an edge does not count, only those of the brokers")
  func edge() {
    var world = ClockScenario(-hour, 0, brokers: 0, isBroker: false)
    world.compare()
    #expect(world.error == 0)
    world.brokers = 1
    world.run(2)
    #expect(world.error == 0)
    #expect(world.clock.finding == .isOff(by: -hour))
  }

  @Test("An edge that reaches only one of three brokers follows that broker's time, and not its system clock")
  func edgeWithoutMajority() {
    var world = ClockScenario(0, hour, hour, hour, isBroker: false)
    world.run(2)
    world.others = [0]
    for time in [nil, hour] {
      world.settled = [time]
      world.run(120)
      #expect(world.error == hour)
    }
    world.settled = [0]
    world.run(1)
    #expect(world.error == 0)
  }

  @Test("An edge goes back at once when most brokers use an earlier time, but not while they ignore their clocks")
  func edgeFollowsBack() {
    var world = ClockScenario(0, hour, hour, hour, isBroker: false)
    world.run(2)
    world.others = [0, 0, 0]
    world.settled = [hour, hour, hour]
    world.run(5)
    #expect(world.error == hour)
    world.settled = [0, nil, hour]
    world.run(1)
    #expect(world.error == 0)
  }

  @Test(
    "After the clocks were set back, a restarted broker does not take over the old time, and the others give it up at once"
  )
  func restartDuringJumpBack() {
    var restarted = ClockScenario(0, 0, brokers: 3)
    restarted.settled = [hour]
    restarted.compare()
    #expect(restarted.error == 0)

    var running = ClockScenario(hour, hour, hour)
    running.run(2)
    running.own = 0
    running.others = [0, 0]
    running.settled = [hour, hour]
    running.run(5)
    #expect(running.error == hour)
    running.settled = [hour, nil]
    running.compare()
    #expect(running.error == 0)
  }

  @Test("Invalid system times do no harm")
  func invalidTimes() {
    var clock = NodeClock(system: WallTime(milliseconds: .min), at: begin)
    for time in [Int64.max, .min, -1] {
      clock.compare(
        system: WallTime(milliseconds: time), at: begin,
        peers: [NodeClock.Peer(name: "b", clock: NodeClock.offset(of: WallTime(milliseconds: time), at: begin))],
        brokers: 2, isBroker: true)
    }
  }

  @Test("Messages say which clock is wrong, what this means and what to do")
  func messages() {
    let node = "broker-1"
    func sentence(_ finding: NodeClock.Finding, isAlone: Bool = false) -> String {
      finding.message(on: node, isAlone: isAlone) ?? ""
    }
    #expect(NodeClock.Finding.agrees.message(on: node, isAlone: false) == nil)
    #expect(
      sentence(.isOff(by: hour)).hasPrefix(
        "The clock of broker-1 is 60 min ahead of the brokers' clocks. The cluster ignores this clock"))
    #expect(sentence(.isOff(by: -2 * hour)).contains("is 2 h behind the brokers'"))
    #expect(sentence(.differs(from: "broker-2", ahead: hour)).contains("is 60 min behind the clock of broker-2"))
    #expect(sentence(.jumped(by: -72 * hour), isAlone: true).contains("The clock of broker-1 has jumped 3 days back"))
    #expect(sentence(.jumped(by: 61_000)).contains("have jumped 61 s ahead"))
  }
}
