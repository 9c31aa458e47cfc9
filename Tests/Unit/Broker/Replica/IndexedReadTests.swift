import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

/// Reads that use the index by topic.
@Suite struct IndexedReadTests {
  private static let filters = [
    ["quiet/+/x"], ["quiet/3/x"], ["quiet/3/x", "quiet/1/#"], ["none/+"], ["quiet/3/x", "none"], ["busy", "quiet/2/x"],
  ]

  /// An indexed log with one busy topic and some topics with few messages, and those of its messages that do not expire.
  private func filled(_ count: Int, seed: UInt64, _ change: (inout ReplicaSettings) -> Void = { _ in }) throws
    -> (Harness, [Seen])
  {
    print("seed \(seed)")
    let harness = try Harness {
      $0.recentTailBytes = 1000
      $0.readChunkBytes = 600
      change(&$0)
    }
    var random = SeededGenerator(seed: seed)
    var seen: [Seen] = []
    while seen.count < count { seen += publish(to: harness, &random) }
    harness.index()
    return (harness, seen)
  }

  private func publish(to harness: Harness, _ random: inout SeededGenerator) -> [Seen] {
    let drafts = (0..<8).map { _ in
      let topic = random.below(40) == 0 ? "quiet/\(random.below(9))/x" : "busy"
      return Draft(topic, "\(random.below(1000))", timeToLive: random.below(50) == 0 ? 1 : 0)
    }
    harness.publish(drafts)
    harness.settle()
    harness.replies = []
    harness.wall.milliseconds += 1
    let first = harness.replica.committed.value - 7
    return drafts.enumerated().filter { $1.timeToLive == 0 }.map {
      Seen(offset: first + UInt64($0), topic: $1.topic, payload: $1.payload)
    }
  }

  private func matches(of filters: [String], in log: [Seen], after start: Offset = .zero) throws -> [Seen] {
    let wanted = try filters.map { try Filter($0) }
    return log.filter { seen in
      seen.offset > start.value
        && wanted.contains { filter in Bytes(seen.topic).withUnsafeBytes { filter.matches($0) } }
    }
  }

  private func read(
    _ filters: [String], after start: Offset = .zero, maximumBytes: Int = 1 << 20, from harness: Harness
  )
    throws -> [Seen]
  {
    var at = start
    var found: [Seen] = []
    while at < harness.replica.committed {
      let page = try harness.page(.after(at), filters, maximumBytes: maximumBytes)
      try #require(page.upTo > at && page.gap == nil)
      found += Seen.all(page.pieces)
      at = page.upTo
    }
    return found
  }

  private func indexFiles(of harness: Harness) -> [JournalFileName] {
    harness.disk.files.keys.filter { $0.text.hasSuffix(".topics") }.sorted { $0.text < $1.text }
  }

  private func bytesRead(by harness: Harness, _ body: () throws -> [Seen]) rethrows -> ([Seen], Int) {
    let before = harness.replica.counters.readBytes
    return (try body(), Int(harness.replica.counters.readBytes - before))
  }

  @Test(
    "Reads return the same messages as the log, while it grows, the replica crashes, and index files are damaged or stale",
    arguments: [3, 77, 1001, 1002] as [UInt64])
  func same(seed: UInt64) throws {
    var (harness, log) = try filled(400, seed: seed) {
      $0.topicHashMask = seed % 2 == 0 ? 3 : .max
      $0.callsPerRead = seed % 3 == 0 ? 1 : 100
      $0.recentTailBytes = seed % 7 == 0 ? 1 << 20 : 1000
    }
    var random = SeededGenerator(seed: seed &+ 1)
    for round in 0..<120 {
      log += publish(to: harness, &random)
      let files = indexFiles(of: harness)
      let (file, other) = (files[random.below(files.count)], files[random.below(files.count)])
      switch random.below(12) {
      case 0: try harness.restart(losing: &random)
      case 1: harness.disk.files[file] = harness.disk.files[other]
      case 2: harness.disk.files[file]!.content[random.below(harness.disk.files[file]!.content.count)] ^= 4
      case 3 where file != other: harness.disk.files[file] = nil
      case 4: harness.index()
      default: harness.runBackgroundWork()
      }
      harness.settle()
      harness.beginIndexing()
      let filters = Self.filters[round % Self.filters.count]
      let start = Offset(UInt64(random.below(log.count)))
      let found = try read(filters, after: start, maximumBytes: [200, 1 << 20][random.below(2)], from: harness)
      #expect(try found == matches(of: filters, in: log, after: start), "seed \(seed), \(filters) after \(start)")
      let topic = ["busy", "quiet/3/x"][random.below(2)]
      let history = try pages(of: .history(HistoryRequest(topic: Topic(topic), before: nil, limit: 30)), from: harness)
      #expect(try Array(history.joined()) == matches(of: [topic], in: log).suffix(30).reversed())
      #expect(harness.replica.status.condition == .ok)
    }
  }

  @Test("The cost for a subscriber far behind depends on its own messages, not on everything that was written since")
  func cheap() throws {
    let (harness, log) = try filled(3000, seed: 9)
    for isRestarted in [false, true] {
      if isRestarted { try harness.reopen() }
      harness.index()
      #expect(harness.replica.status.unindexedBytes < Harness.smallJournal.smallestIndexingBytes)
      for filters in [["none/+"], ["quiet/3/x"], ["quiet/3/#", "quiet/4/x"]] {
        let (found, bytes) = try bytesRead(by: harness) { try read(filters, from: harness) }
        #expect(try found == matches(of: filters, in: log))
        #expect(bytes < harness.replica.status.bytes / 8, "\(filters)")
      }
    }
  }

  @Test("A history and the last messages read little more than their records")
  func backwardsIsCheap() throws {
    let (harness, log) = try filled(3000, seed: 9) { $0.readChunkBytes = 256 << 10 }
    let expected = try matches(of: ["quiet/3/x"], in: log)
    let (found, bytes) = try bytesRead(by: harness) {
      try Seen.all(harness.history("quiet/3/x") + harness.page(.last(100), ["quiet/3/x"]).pieces)
    }
    #expect(found == expected.reversed() + expected)
    #expect(bytes < 2 * expected.count * 1000)
  }

  @Test("An index that fails its check is built again")
  func rebuilt() throws {
    let (harness, log) = try filled(1000, seed: 4)
    let files = indexFiles(of: harness)
    let intact = files.map { harness.disk.files[$0]!.content }
    harness.disk.files[files[0]] = harness.disk.files[files[1]]
    harness.disk.files[files[1]]!.content.removeLast()
    harness.disk.files[files[2]] = nil
    #expect(try read(["quiet/#"], from: harness) == matches(of: ["quiet/#"], in: log))
    #expect(harness.replica.status.unindexedBytes > 2 * Harness.smallJournal.segmentBytes)
    harness.index()
    #expect(files.map { harness.disk.files[$0]?.content } == intact)
  }

  @Test("A full disk leaves segments without an index, and readers are served. Later they get one")
  func fullDisk() throws {
    let (harness, log) = try filled(600, seed: 4)
    let files = indexFiles(of: harness)
    for file in files { harness.disk.files[file] = nil }
    try harness.reopen()
    harness.settle()
    harness.disk.isFull = true
    harness.index()
    #expect(indexFiles(of: harness).isEmpty && harness.replica.status.indexObstacle != nil)
    #expect(try read(["quiet/#"], from: harness) == matches(of: ["quiet/#"], in: log))
    harness.disk.isFull = false
    harness.tick(after: 60_000)
    harness.index()
    #expect(indexFiles(of: harness) == files && harness.replica.status.indexObstacle == nil)
  }

  @Test("The active segment is closed when its index has filled its memory")
  func memory() throws {
    let (harness, _) = try filled(40, seed: 4) { $0.activeIndexBytes = 100 }
    #expect(indexFiles(of: harness).count == 1 && harness.replica.store.log.activeIndexBytes == 0)
  }

  @Test("Readers at one offset with different filters share neither a read nor what was read ahead")
  func differentFilters() throws {
    let (harness, log) = try filled(1500, seed: 5)
    let tickets = try Self.filters.map { try harness.ask(.after(.zero), $0) }
    harness.settle()
    for (ticket, filters) in zip(tickets, Self.filters) {
      let page = try #require(harness.takeRead(ticket)).result.get()
      #expect(try Seen.all(page.pieces) == matches(of: filters, in: log).filter { $0.offset <= page.upTo.value })
    }
    var at = Offset.zero
    var readsAhead = 0
    for _ in 0..<30 {
      at = try harness.page(.after(at), ["busy"], maximumBytes: 600).upTo
      if harness.replica.service.reader.readAhead != nil { readsAhead += 1 }
      #expect(try read(["quiet/#"], after: at, from: harness) == matches(of: ["quiet/#"], in: log, after: at))
    }
    #expect(readsAhead > 0)
  }

  @Test("No number of expired messages hides a topic, and a later read does not pass them again")
  func expired() throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    harness.publish([Draft("room", "hello")])
    for _ in 0..<60 {
      harness.publish((0..<100).map { _ in Draft("room", "", timeToLive: 1) })
      harness.settle()
    }
    harness.wall.milliseconds += 1
    // The disk is so slow that one page cannot pass all of them.
    let last = ReadRequest(filters: [try Filter("room")], start: .last(50), maximumBytes: 1 << 20)
    let pages = try pages(of: .read(last), from: harness, readTime: .milliseconds(300), keepsExpiredRuns: true)
    let found = Array(pages.joined())
    #expect(pages.count > 1 && found.map(\.payload) == ["hello"])
    let (again, bytes) = try bytesRead(by: harness) { try Seen.all(harness.history("room")) }
    #expect(again == found && bytes < 2000)
  }

  /// Asks for one page after the other, as a router does. Each has its newest message first.
  private func pages(
    of operation: ShardRequest.Operation, from harness: Harness, readTime: TimeSpan = .zero,
    keepsExpiredRuns: Bool = false
  ) throws
    -> [[Seen]]
  {
    var request = ShardRequest(edge: EdgeLoopID(1), ticket: harness.ticket(), operation)
    request.operation.progress = BackwardProgress()
    var pages: [[Seen]] = []
    repeat {
      if !keepsExpiredRuns { harness.replica.service.reader.expiredRuns = ExpiredRuns(harness.settings.reading) }
      harness.receive(request)
      while !harness.reads.isEmpty {
        harness.now = harness.now + readTime
        harness.read()
      }
      let reply = try #require(harness.replies.last).reply
      harness.replies = []
      if case .history(let history) = reply { pages.append(Seen.all(try history.result.get())) }
      if case .read(let read) = reply { pages.append(Seen.all(try read.result.get().pieces).reversed()) }
      request.operation.progress = reply.progress
    } while request.operation.progress?.steps.isEmpty == false && pages.count < 1000
    return pages
  }

  enum Budget: CaseIterable { case bytes, calls, time }

  @Test(
    "A backward page ends at its budget and says where, also if it is empty", arguments: Budget.allCases, [false, true])
  func backwardPages(budget: Budget, isIndexed: Bool) throws {
    let (harness, log) = try filled(400, seed: 6) {
      if budget == .bytes { $0.examinedBytesPerRead = 2000 }
      if budget == .calls { $0.callsPerRead = 3 }
    }
    let (withoutBudget, _) = try filled(400, seed: 6) { $0.callsPerRead = 100_000 }
    for _ in 0..<10 {
      harness.publish((0..<30).map { _ in Draft("busy", "", timeToLive: 1) })
      harness.settle()
    }
    harness.wall.milliseconds += 1
    if isIndexed { harness.index() }
    func last(_ filter: String, bytes: Int = 1 << 20) throws -> ShardRequest.Operation {
      .read(ReadRequest(filters: [try Filter(filter)], start: .last(90), maximumBytes: bytes))
    }
    let busy = Array(try matches(of: ["busy"], in: log).suffix(90))
    let cases: [(ShardRequest.Operation, [Seen])] = try [
      (.history(HistoryRequest(topic: Topic("busy"), before: nil, limit: 90)), busy), (last("busy"), busy),
      (last("#"), log.filter { $0.topic != "busy" || busy.contains($0) }),
      (last("#", bytes: 4000), Seen.all(withoutBudget.page(.last(90), ["#"], maximumBytes: 4000).pieces)),
    ]
    for (operation, expected) in cases {
      let pages = try pages(of: operation, from: harness, readTime: budget == .time ? .seconds(1) : .zero)
      #expect(pages[0].isEmpty && pages.count { !$0.isEmpty } > 1)
      #expect(Array(pages.joined()) == expected.reversed())
    }
  }

  @Test("The last messages of a topic take one way to the disk for each segment")
  func fewWays() throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    for _ in 0..<60 {
      harness.publish([Draft("room")] + (0..<20).map { _ in Draft("other") })
      harness.settle()
    }
    harness.index()
    let before = harness.replica.counters.diskReads
    #expect(try harness.history("room").count == 60)
    #expect(Int(harness.replica.counters.diskReads - before) <= harness.replica.store.log.segmentCount + 1)
  }

  @Test("Records that lie close together are read in one call, and others alone", arguments: [900, 1100])
  func holes(distance: Int) throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    let other = Draft("other", String(repeating: ".", count: distance))
    harness.publish([Draft("room"), other, Draft("room"), other])
    harness.settle()
    harness.index()
    let (found, bytes) = try bytesRead(by: harness) { try harness.history("room").flatMap { Seen.all([$0]) } }
    #expect(found.count == 2 && (bytes > distance) == (distance < 1024))
  }

  @Test(
    "Several topics are followed in growing reads only while their records are close together", arguments: [15, 16])
  func hops(between: Int) throws {
    let harness = try Harness { $0.recentTailBytes = 0 }
    for _ in 0..<30 {
      harness.publish([Draft("room/1")] + (0..<between).map { _ in Draft("other") })
      harness.settle()
    }
    harness.index()
    let before = harness.replica.counters.diskReads
    #expect(Seen.all(try harness.page(.last(30), ["room/+"]).pieces).count == 30)
    #expect((harness.replica.counters.diskReads - before < 20) == (between == 15))
  }

  @Test("A subscriber that replays a busy topic needs about one read from the disk for each page")
  func replay() throws {
    let (harness, _) = try filled(1500, seed: 9)
    var page = try harness.page(.after(.zero), ["busy"], maximumBytes: 600)
    let before = harness.replica.counters.diskReads
    for _ in 0..<50 { page = try harness.page(.after(page.upTo), ["busy"], maximumBytes: 600) }
    #expect(page.upTo > Offset(200) && harness.replica.counters.diskReads - before < 75)
  }

  @Test("If retention has deleted messages, the gap is reported as usual")
  func gap() throws {
    let (harness, _) = try filled(1500, seed: 11)
    harness.settings.cluster.retention = .init(age: .seconds(60), bytes: 1 << 30)
    harness.settings.snapshotEveryEntries = 50
    try harness.reopen()
    for number in 0..<200 {
      harness.publish([Draft("busy", "\(number)" + String(repeating: ".", count: 100))])
      harness.settle()
      harness.tick(after: 1000)
      harness.settle()
    }
    #expect(harness.replica.first > Offset(1))
    let page = try harness.page(.after(.zero), ["quiet/+/x"])
    #expect(page.gap?.reason == .expired)
  }

  @Test("Following a topic backwards through one large batch reads each entry once")
  func backwards() {
    var entries = ByteBuffer()
    for offset in 1...500 as ClosedRange<UInt64> {
      let stamp = RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 0), term: 1)
      ControlEntry.append(.noOp, body: UnsafeRawBufferPointer(start: nil, count: 0), stamp: stamp, into: &entries)
    }
    let bytes = entries.freeze()
    var search = BackwardSearch()
    var found = [UInt64]()
    let wanted = Array(stride(from: 500 as UInt64, through: 1, by: -3))
    for offset in wanted { _ = search.withEntry(Offset(offset), in: bytes) { found.append($0.offset.value) } }
    #expect(found == wanted && search.examined == 500)
    let isBeyondFound = search.withEntry(Offset(501), in: bytes) { _ in }
    #expect(!isBeyondFound)
  }
}
