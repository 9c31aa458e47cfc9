import Core
import Testing

@testable import Node

@Suite struct LoadWatchTests {
  @Test("A nearly busy loop names its shard with the most messages, but not if only clients keep it busy")
  func busy() {
    var watch = LoadWatch(at: .zero)
    var now = Instant.zero
    func sample(worked seconds: Int, _ first: UInt64, _ second: UInt64) -> BusyShard? {
      now = now + LoadWatch.period
      return watch.sample(busyTime: .seconds(seconds), published: [(ShardID(0), first), (ShardID(3), second)], at: now)
    }
    #expect(sample(worked: 6, 900_000, 0) == nil)
    let notice = sample(worked: 14, 950_000, 300_000)?.notice
    #expect(notice?.hasPrefix("shard 3: its event loop is 80 % busy with 30000 messages a second;") == true)
    #expect(sample(worked: 24, 951_000, 301_000) == nil)
  }
}
