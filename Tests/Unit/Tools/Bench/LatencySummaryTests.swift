import Core
import Testing

@testable import Bench

@Suite("Latencies of a benchmark")
struct LatencySummaryTests {
  @Test("Percentiles are precise from microseconds to minutes", arguments: [1, 100, 1_000_000] as [Int64])
  func precision(step: Int64) {
    var histogram = LatencyHistogram.microseconds
    for number in Int64(1)...1000 { histogram.record(number * step) }
    let summary = BenchReport.LatencySummary(histogram)
    for (reported, rank) in [
      (summary.p50, 500.0), (summary.p90, 900), (summary.p99, 990), (summary.p999, 999), (summary.maximum, 1000),
    ] {
      let exact = rank * Double(step)
      #expect((exact...exact * 65 / 64).contains(reported))
    }
    #expect(summary.count == 1000 && summary.mean == 500.5 * Double(step))
  }

  @Test("Without a measurement, all figures are zero")
  func empty() {
    let summary = BenchReport.LatencySummary(.microseconds)
    #expect([summary.mean, summary.p50, summary.maximum] == [0, 0, 0])
  }
}
