import Core
import Testing

@testable import Shard

@Suite struct DoubtfulTimesTests {
  private func latestTimes(of stamps: [Int64], after periods: [ClosedRange<Int64>]) -> [Int64] {
    var times = DoubtfulTimes()
    for period in periods {
      times.begin(at: WallTime(milliseconds: period.lowerBound))
      times.end(at: WallTime(milliseconds: period.upperBound))
    }
    return stamps.map { times.latestTime(of: WallTime(milliseconds: $0)).milliseconds }
  }

  @Test("A new leader that doubts again extends the period")
  func overlapping() {
    #expect(latestTimes(of: [9, 10, 30, 41], after: [10...20, 15...40]) == [9, 40, 40, 41])
  }

  @Test("Beyond the limit, the oldest period is forgotten")
  func limit() {
    let periods = (0...Int64(DoubtfulTimes.maximumPeriods)).map { (10 * $0)...(10 * $0 + 5) }
    #expect(latestTimes(of: [1, 11], after: periods) == [1, 15])
  }
}
