import Core
import Testing

@testable import Bench

@Suite("Histogram")
struct HistogramTests {
  @Test("Percentiles differ from the exact ones by at most the width of a bucket", arguments: Histogram.validPrecisions)
  func percentiles(precision: Int) {
    var histogram = Histogram(precision: precision)
    for value in 1...10_000 { histogram.record(UInt64(value)) }
    let tolerance = 1 / Double(1 << precision)
    for fraction in [0.01, 0.25, 0.5, 0.9, 0.99] {
      let exact = fraction * 10_000
      #expect(abs(histogram.percentile(fraction) - exact) <= exact * tolerance + 1)
    }
    #expect(histogram.percentile(1) == 10_000)
    #expect(histogram.mean == 5000.5)
    #expect(histogram.maximum == 10_000)
  }

  @Test("The smallest and the largest value have a bucket", arguments: Histogram.validPrecisions)
  func extremes(precision: Int) {
    var histogram = Histogram(precision: precision)
    histogram.record(0)
    histogram.record(UInt64.max)
    #expect(histogram.count == 2)
    #expect(histogram.percentile(0.5) <= 1)
    #expect(histogram.percentile(1) == Double(UInt64.max))
  }

  @Test("Merged histograms are the same as one histogram of all values")
  func merging() {
    var odd = Histogram()
    var even = Histogram()
    var all = Histogram()
    var generator = SeededGenerator(seed: 7)
    for index in 0..<2000 {
      let value = generator.next() % 1_000_000
      all.record(value)
      if index % 2 == 0 { even.record(value) } else { odd.record(value) }
    }
    odd.merge(even)
    #expect(odd.count == all.count)
    #expect(odd.sum == all.sum)
    #expect(odd.maximum == all.maximum)
    #expect(odd.percentile(0.99) == all.percentile(0.99))
  }

  @Test("An empty histogram returns zero")
  func empty() {
    let histogram = Histogram()
    #expect(histogram.percentile(0.99) == 0)
    #expect(histogram.mean == 0)
    #expect(histogram.isEmpty)
  }
}
