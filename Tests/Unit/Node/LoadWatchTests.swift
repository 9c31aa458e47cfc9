import Core
import Testing

@testable import Node

@Suite struct LoadWatchTests {
  private func load(_ seconds: [LoopWork: Int], leading published: [(ShardID, UInt64)] = []) -> LoopLoad {
    var watch = LoadWatch(at: .zero)
    return watch.sample(worked: seconds.mapValues { .seconds($0) }, published: published, at: .zero + LoadWatch.period)
  }

  @Test("A nearly busy loop names its shard with the most messages in the last period")
  func busy() {
    var watch = LoadWatch(at: .zero)
    var now = Instant.zero
    func sample(worked seconds: Int, _ first: UInt64, _ second: UInt64) -> BusyShard? {
      now = now + LoadWatch.period
      let published = [(ShardID(0), first), (ShardID(3), second)]
      return watch.sample(worked: [.replicas: .seconds(seconds)], published: published, at: now).busyShard
    }
    #expect(sample(worked: 6, 900_000, 0) == nil)
    let notice = sample(worked: 14, 950_000, 300_000)?.notice
    #expect(notice?.hasPrefix("shard 3: its event loop is 80 % busy with 30000 messages a second;") == true)
  }

  @Test("Reads make a shard busy, however few messages it stores")
  func fewMessages() {
    let notice = load([.shardJobs: 8], leading: [(ShardID(0), 100)]).busyShard?.notice
    #expect(notice?.contains("most of its time goes to \(LoopWork.shardJobs);") == true)
  }

  @Test("A loop that copies a shard to a new replica advises no split")
  func copying() {
    var watch = LoadWatch(at: .zero)
    let load = watch.sample(
      worked: [.replicas: .seconds(8)], published: [(ShardID(0), 0)], isCopying: true, at: .zero + LoadWatch.period)
    #expect(load.isBusy && load.busyShard == nil)
  }

  @Test("A loop that its clients keep busy advises more edges, and no split")
  func clients() {
    let load = load([.clientSockets: 2, .delivering: 2, .output: 1, .replicas: 3], leading: [(ShardID(0), 900_000)])
    #expect(load.busyShard == nil)
    #expect(load.notice(about: "loop", storesShards: true)?.hasSuffix("more edges would take clients from it") == true)
  }

  @Test(
    "A broker whose links are busy advises more event loops and no split, and a loop with time left advises nothing")
  func links() {
    let busy = load([.links: 7], leading: [(ShardID(0), 900_000)])
    #expect(busy.busyShard == nil)
    #expect(busy.notice(about: "loop", storesShards: true)?.contains("more event loops") == true)
    #expect(load([.links: 6]).notice(about: "loop", storesShards: true) == nil)
  }
}
