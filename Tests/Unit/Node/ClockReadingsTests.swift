import Clocks
import Core
import Testing

@testable import Node

@Suite("What a node believes about the clocks of other brokers") struct ClockReadingsTests {
  private let brokers = [NodeID(1), NodeID(2)]
  private var readings = ClockReadings()

  init() {
    readings.ownOffset = 0
    for broker in brokers { readings.linked(to: broker, reading: .init(name: "", clock: 0, time: 0), isPrompt: true) }
  }

  /// The first broker reports. Returns its clock and its time, as the node believes them.
  private mutating func report(clock: Int64, time: Int64, second: Int = 0) -> [Int64?] {
    let all = readings.update(
      with: [brokers[0]: .init(name: "", clock: clock, time: time)], linked: Set(brokers),
      at: .zero + .seconds(second))
    return [all[0].clock, all[0].time]
  }

  @Test("A late report is ignored, also if the broker's clock is wrong", arguments: [0, 90_000, -90_000] as [Int64])
  mutating func late(error: Int64) {
    #expect(report(clock: error, time: 0) == [error, 0])
    #expect(report(clock: error - 7000, time: -7000) == [error, 0])
  }

  @Test("A delay that grows slowly never looks like a jump")
  mutating func growing() {
    for delay in stride(from: 0 as Int64, to: 9000, by: 500) { _ = report(clock: -delay, time: -delay) }
    #expect(report(clock: -9000, time: -9000) == [-2500, -2500])
  }

  @Test("A broker that adopts the jump of its clock is believed at once")
  mutating func adopted() {
    #expect(report(clock: -7000, time: 0) == [-7000, 0])
    #expect(report(clock: -7000, time: -7000) == [-7000, -7000])
  }

  @Test("A broker that follows a restarted one back is believed at once, unless the greeting may be late too")
  mutating func follows() {
    readings.linked(to: brokers[1], reading: .init(name: "", clock: -7000), isPrompt: false)
    #expect(report(clock: -7000, time: -7000) == [0, 0])
    readings.linked(to: brokers[1], reading: .init(name: "", clock: -7000), isPrompt: true)
    #expect(report(clock: -7000, time: -7000) == [-7000, -7000])
  }

  @Test("Reports that stay behind are believed after a minute")
  mutating func lasting() {
    for second in 0..<60 { #expect(report(clock: -7000, time: -7000, second: second) == [0, 0]) }
    #expect(report(clock: -7000, time: -7000, second: 60) == [-7000, -7000])
  }

  @Test("A second pause does not count towards that minute")
  mutating func secondPause() {
    _ = report(clock: -7000, time: -7000)
    #expect(report(clock: -70_000, time: -70_000, second: 70) == [0, 0])
  }

  @Test("Without a fresh report, the last one counts, and not the time when the link opened")
  mutating func silent() {
    _ = report(clock: 90_000, time: 90_000)
    #expect(readings.update(with: [:], linked: [brokers[0]], at: .zero).map(\.time) == [90_000])
  }
}
