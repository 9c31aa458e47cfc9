import Core
import ShardAPI
import Testing

@testable import Replica

@Suite("Leases") struct LeaseTests {
  private let group: ReplicaGroupHarness

  /// The topic `t` gets a lease of 5 s.
  init() throws {
    group = try ReplicaGroupHarness(3)
    _ = try group.publishUntilAccepted("first")
    try renew()
  }

  private func renew() throws {
    let batch = PublishBatch()
    var draft = RecordDraft()
    draft.renew(Lease(milliseconds: 5000), hasMessage: false)
    draft.encode(topic: "t", payload: [], into: &batch.records)
    batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count, wantsAnswer: false))
    group.receive(.publish(batch, from: EdgeLoopID(1)), at: try group.elect())
  }

  /// The message that ends the topic has no payload.
  private func payloads(after milliseconds: Int) throws -> [String] {
    group.run(milliseconds: milliseconds)
    return try group.contents(of: try group.elect()).map(\.payload)
  }

  @Test("Renewals and messages keep a topic open, and without them it ends once")
  func renewals() throws {
    #expect(try payloads(after: 4000) == ["first"])
    try renew()
    #expect(try payloads(after: 4000) == ["first"])
    _ = try group.publishUntilAccepted("second")
    #expect(try payloads(after: 4500) == ["first", "second"])
    #expect(try payloads(after: 1000) == ["first", "second", ""])
    try renew()
    #expect(try payloads(after: 10_000) == ["first", "second", ""])
  }

  @Test("A check of very many leases visits each once, over several ticks")
  func manyLeases() {
    var watch = LeaseWatch()
    _ = watch.beginCheck(at: .zero)
    let size = LeaseWatch.leasesPerTick
    #expect(watch.nextPart(of: size + 10) == 10..<size + 10 && watch.isDue(at: .zero))
    #expect(watch.nextPart(of: size) == 0..<10 && !watch.isDue(at: .zero))
  }

  @Test("A lease does not run while its leader cannot be reached")
  func unreachableLeader() throws {
    let replica = try #require(try group.elect().replica)
    replica.isReachable = false
    #expect(try payloads(after: 10_000) == ["first"])
    replica.isReachable = true
    #expect(try payloads(after: 4500) == ["first"])
    #expect(try payloads(after: 1000) == ["first", ""])
  }

  @Test("A new leader gives the producer its whole lease again")
  func newLeader() throws {
    group.run(milliseconds: 4000)
    group.stop(try group.elect())
    _ = try group.elect()
    #expect(try payloads(after: 4500) == ["first"])
    #expect(try payloads(after: 1000) == ["first", ""])
  }
}
