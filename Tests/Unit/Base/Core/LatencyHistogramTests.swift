import Core
import Testing

@Suite("Latency histogram")
struct LatencyHistogramTests {
  @Test("Subtracting an earlier state leaves what was recorded since")
  func since() {
    var generator = SeededGenerator(seed: 3)
    var all = LatencyHistogram()
    var later = LatencyHistogram()
    for _ in 0..<500 { all.record(Int64(generator.next() % 40_000)) }
    let earlier = all
    for _ in 0..<200 {
      let value = Int64(generator.next() % 40_000)
      all.record(value)
      later.record(value)
    }
    let since = all.subtracting(earlier)
    #expect(since.counts == later.counts && since.total == 200 && since.sum == later.sum)
    #expect(all.subtracting(all).percentile(0.5) == nil)
    #expect(earlier.subtracting(all).total == 0, "the result is never negative")
  }

  @Test("Counts from another node are used as far as there are buckets for them")
  func counts() {
    let received = LatencyHistogram(counts: [1, 0, 5] + [UInt32](repeating: .max, count: 60))
    #expect(received.counts.prefix(3) == [1, 0, 5] && received.counts.count == received.bounds.count + 1)
    #expect(received.total == received.counts.reduce(0, +))
    #expect(LatencyHistogram(counts: []).percentile(0.99) == nil)
  }
}
