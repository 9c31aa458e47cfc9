import Core
import Testing

@testable import Node

@Suite("The forecast of a full disk") struct DiskForecastTests {
  private static let gib = 1 << 30
  private static let hour = 3600

  /// Returns the forecast for every 10 s. The log gets `rate` bytes a second, and loses a segment of 64 MiB when the
  /// retention allows it. `other` is what other programs have written up to a second.
  private func forecasts(
    hours: Int, disk: Int, rate: Int = 0, retention: (hours: Int, bytes: Int) = (24, 16 << 30),
    other: (Int) -> Int = { _ in 0 }
  ) -> [Int?] {
    let (shard, segment) = (ShardID(0), 64 << 20)
    let age = retention.hours * Self.hour
    let limit = DiskForecast.Limit(bytes: retention.bytes, ageMilliseconds: Int64(age) * 1000)
    let kept = min(retention.bytes, rate * age)
    var forecast = DiskForecast()
    var found: [Int?] = []
    for second in stride(from: 0, through: hours * Self.hour, by: 10) {
      let written = rate * second
      let log = written <= kept ? written : kept + (written - kept) % segment
      let free = max(0, disk - log - other(second))
      let sample = DiskForecast.Sample(at: Instant.zero + .seconds(second), freeBytes: free, logBytes: [shard: log])
      forecast.add(sample, limits: [shard: limit])
      found.append(forecast.secondsUntilFull)
    }
    return found
  }

  @Test("A day of steady publishing has no forecast if the retention's age or its size fits on the disk")
  func withinRetention() {
    let byAge = forecasts(hours: 26, disk: 6 * Self.gib, rate: 50_000)
    let bySize = forecasts(hours: 3, disk: 20 * Self.gib, rate: 5_000_000)
    #expect(byAge.allSatisfy { $0 == nil })
    #expect(bySize.allSatisfy { $0 == nil })
  }

  @Test("A retention that does not fit has a forecast after two minutes")
  func beyondRetention() {
    let found = forecasts(hours: 1, disk: 3_600_000_000, rate: 500_000)
    #expect(found[12] == 7080 && found[360] == 3600)
  }

  @Test("One large write is no trend, whenever it happens", arguments: [5, 35, 115, 1195, 2395])
  func largeWrite(at start: Int) {
    let found = forecasts(hours: 2, disk: 4 * Self.gib) { second in min(30, max(0, second - start)) * (100 << 20) }
    #expect(found.allSatisfy { $0 == nil })
  }

  @Test("Another program that fills the disk is announced, also if it writes in bursts", arguments: [10, 300, 900])
  func otherProgram(pause: Int) throws {
    let found = forecasts(hours: 1, disk: 36_000_000_000) { second in second / pause * pause * 1_000_000 }
    let seconds: Int = try #require(found[360])
    #expect(seconds > 4 * Self.hour && seconds <= 9 * Self.hour)
  }

  @Test("A log that fits and another program fill the disk together")
  func both() throws {
    let found = forecasts(hours: 1, disk: 20 * Self.gib, rate: 1_000_000, retention: (24, 8 * Self.gib)) {
      $0 * 1_000_000
    }
    // The disk is full after 12,900 s, when the other program has written 12 GiB.
    let seconds: Int = try #require(found[360])
    #expect(seconds > 8000 && seconds < 10_500)
  }
}
