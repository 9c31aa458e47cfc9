import Clocks
import Core
import Testing
import Wire

@testable import Node

@Suite("Reading the clocks of other brokers") struct ClockReadingsTests {
  private var readings = ClockReadings()

  private func uptime(_ milliseconds: Int) -> Instant { Instant.zero + .milliseconds(milliseconds) }

  /// All times are in milliseconds. A correct clock shows the uptime of this node.
  private mutating func read(_ clock: Int64, during trip: Range<Int>) {
    let time = WallTime(milliseconds: clock)
    _ = readings.record(
      PeerClocks(system: time, agreed: time), of: NodeID(1), named: "broker-1",
      roundTrip: uptime(trip.lowerBound)..<uptime(trip.upperBound))
  }

  private mutating func offsets(at now: Int, suspended: Int = 0) -> [Int64] {
    let peers = readings.current(at: uptime(now), suspendedTime: .milliseconds(suspended))
    for peer in peers { #expect(peer.time == peer.clock) }
    return peers.map(\.clock)
  }

  @Test("A reading is wrong by at most half its round trip", arguments: [0, 1000, 2000] as [Int64])
  mutating func knownError(readAt: Int64) {
    read(readAt, during: 0..<2000)
    #expect(offsets(at: 2000) == [readAt - 1000])
  }

  @Test("An answer that has waited for a paused node does not give it its first time")
  mutating func paused() {
    read(1, during: 0..<7000)
    #expect(offsets(at: 7000) == [])
  }

  @Test("A slow answer does not replace the last reading, which counts for five seconds")
  mutating func slow() {
    read(1, during: 0..<2)
    read(1001, during: 1000..<3501)
    #expect(offsets(at: 5000) == [0])
    #expect(offsets(at: 5001) == [])
  }

  @Test("A broker whose time has really gone back is believed at once")
  mutating func jump() {
    read(10_001, during: 10_000..<10_002)
    read(4001, during: 11_000..<11_002)
    #expect(offsets(at: 11_002) == [-7000])
  }

  @Test("A reading from before the machine was suspended is not behind afterwards")
  mutating func suspended() {
    read(1, during: 0..<2)
    #expect(offsets(at: 4002, suspended: 4000) == [4000])
  }
}
