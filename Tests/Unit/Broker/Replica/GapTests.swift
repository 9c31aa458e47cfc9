import Core
import Shard
import ShardAPI
import TestSupport
import Testing

@testable import Replica

@Suite("The gap comes first")
struct GapTests {
  private static let rules: KeyValuePairs<String, ClusterSettings.Limits> = [
    "typing/#": .init(age: .seconds(2)), "users/#": .init(age: .seconds(6)),
  ]

  private func makeHarness() throws -> Harness {
    let harness = try Harness {
      $0.shard = ShardID(0)
      $0.shardMap = ShardMap(1)
      $0.recentTailBytes = 0
      $0.readChunkBytes = 2000
    }
    try harness.use(Self.rules)
    return harness
  }

  private func delete(_ topic: String, _ harness: Harness) {
    let batch = PublishBatch()
    var draft = RecordDraft()
    draft.flags = .noMessage
    var change = ByteBuffer()
    TopicChange(.delete).encode(into: &change)
    let key = "\(harness.ticket().value)"
    draft.encode(topic: topic, key: key, properties: change.freeze().array, payload: [], into: &batch.records)
    batch.entries.append(PublishEntry(ticket: harness.ticket(), length: batch.records.count))
    harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: .none, .publish(batch)))
    harness.settle()
  }

  @Test("A loss far ahead is reported with the first page, and the gap ends before the first kept message")
  func lossAhead() throws {
    let harness = try makeHarness()
    let cursor = harness.replica.committed
    harness.publish((0..<10).map { Draft("chat/0", "\($0)") } + [Draft("typing/0")])
    harness.run(seconds: 5)
    let page = try harness.page(.after(cursor), ["chat/0", "typing/0"], maximumBytes: 1)
    #expect(page.gap == ReadGap(reason: .expired, from: cursor, to: cursor, filters: [try Filter("typing/0")]))
    let rest = try harness.read(["chat/0", "typing/0"], after: page.upTo, known: try #require(page.known))
    #expect(rest.gaps.isEmpty && rest.messages.count == 9)
  }

  @Test("A topic that expires while its page is read gets a gap, although the page has its first message")
  func lossDuringRead() throws {
    let harness = try makeHarness()
    let others = (0..<50).map { Draft("chat/0", "\($0)" + String(repeating: ".", count: 100)) }
    let cursor = harness.replica.committed
    for drafts in [[Draft("typing/0")], others, [Draft("typing/0", flags: .retain)]] {
      harness.publish(drafts)
      harness.settle()
    }
    let ticket = try harness.ask(.after(cursor), ["typing/0", "chat/0"])
    harness.read()
    for _ in 0..<20 {
      harness.tick(after: 250)
      harness.endTurn()
      while !harness.batches.isEmpty { harness.write() }
    }
    harness.finishWork()
    #expect(try #require(harness.takeRead(ticket)).result.get().gap?.lostFilters == [try Filter("typing/0")])
  }

  @Test("A gap names its filters, however many there are", arguments: [1, 17, 1200])
  func manyFilters(rooms: Int) throws {
    let harness = try makeHarness()
    let typing = (0..<rooms).map { "typing/\($0)" }
    harness.publish(typing.map { Draft($0) })
    harness.run(seconds: 5)
    let gap = try #require(try harness.page(.after(.zero), (0..<rooms).map { "chat/\($0)" } + typing).gap)
    #expect(try ReadGap(decoding: gap.encoded()).lostFilters?.map(\.description) == typing)
  }

  @Test("A quiet reader gets no gap for what others have lost, also after a restart", arguments: [false, true])
  func quietReaders(isReopened: Bool) throws {
    let harness = try makeHarness()
    harness.publish([Draft("users/7/inbox"), Draft("users/8/state", flags: .retain)])
    harness.settle()
    let cursor = harness.replica.committed
    harness.publish((100..<300).map { Draft("users/\($0)/inbox") } + [Draft("users/9/inbox/typing")])
    harness.run(seconds: 30)
    harness.publish([Draft("users/7/inbox"), Draft("users/8/state")])
    harness.settle()
    if isReopened {
      harness.close()
      try harness.reopen()
    }
    for filter in ["users/7/inbox", "users/7/#", "users/8/state", "users/8/+", "users/9/inbox", "users/unused"] {
      #expect(try harness.page(.after(cursor), [filter]).gap == nil, "\(filter)")
    }
    for filter in ["users/100/inbox", "users/100/#", "users/100/inbox/#", "users/+/inbox", "users/9/#", "#"] {
      #expect(try harness.page(.after(cursor), [filter]).gap != nil, "\(filter)")
    }
  }

  @Test(
    "Whatever expires or is deleted, and whatever a reader forgets, it is told before it passes a lost message",
    arguments: seedsToRun(1...20 as ClosedRange<UInt64>))
  func randomReaders(seed: UInt64) throws {
    let harness = try makeHarness()
    var random = SeededGenerator(seed: seed)
    let topics = ["chat/0", "chat/1", "typing/0", "typing/1", "users/0/inbox", "users/1/inbox", "users/1"]
    let choices = topics + ["#", "users/1/#", "+/0", "users/+/inbox"]
    var readers = try (0..<6).map { _ in
      Reader(filters: try (0...random.below(3)).map { _ in try Filter(choices[random.below(choices.count)]) })
    }
    var published: [Seen] = []
    for _ in 0..<150 {
      let topic = topics[random.below(topics.count)]
      switch random.below(20) {
      case 0: delete(topic, harness)
      case 1: try harness.use(random.below(2) == 0 ? Self.rules : ["+/0": .init(age: .seconds(3))])
      case 2...5: harness.run(seconds: 1 + random.below(2))
      case 6...12:
        let end = harness.replica.committed
        harness.publish([Draft(topic, flags: random.below(8) == 0 ? .retain : [])])
        harness.settle()
        published += Seen.all(try harness.page(.after(end), ["#"]).pieces)
      default:
        let index = random.below(readers.count)
        if random.below(4) == 0 { readers[index].known = .zero }
        let kept = Set(try harness.read(["#"], after: .zero).messages.map(\.offset))
        try readers[index].readPage(from: harness, of: published, kept: kept, maximumBytes: 1 + random.below(300))
      }
    }
  }

  private struct Reader {
    let filters: [Filter]
    var cursor = Offset.zero
    var known = Offset.zero
    /// The messages that were gone when a gap named a filter of theirs.
    var told: Set<UInt64> = []

    mutating func readPage(from harness: Harness, of published: [Seen], kept: Set<UInt64>, maximumBytes: Int) throws {
      let request = ReadRequest(filters: filters, start: .after(cursor), maximumBytes: maximumBytes, known: known)
      let ticket = harness.ticket()
      harness.receive(ShardRequest(edge: EdgeLoopID(1), ticket: ticket, .read(request)))
      harness.finishWork()
      let page = try #require(harness.takeRead(ticket)).result.get()
      func ahead(_ filters: [Filter]) -> [UInt64] {
        published.filter { message in
          message.offset > cursor.value
            && Bytes(message.topic).withUnsafeBytes { topic in filters.contains { $0.matches(topic) } }
        }.map(\.offset)
      }
      if let gap = page.gap {
        told.formUnion(ahead(gap.lostFilters ?? filters).filter { !kept.contains($0) })
        #expect(!ahead(filters).contains { $0 <= gap.to.value && kept.contains($0) }, "the gap has a kept message")
      }
      let passed = ahead(filters).filter { $0 <= page.upTo.value }
      #expect(Seen.all(page.pieces).map(\.offset) == passed.filter(kept.contains))
      #expect(passed.allSatisfy { kept.contains($0) || told.contains($0) }, "\(filters) after \(cursor)")
      cursor = page.upTo
      known = page.known ?? known
    }
  }
}
