import Core
import Journal
import Shard
import ShardAPI
import Testing

@testable import Replica

@Suite struct ReadTests {
  /// A log of several segments, of which little is in memory, and its messages.
  private func filled(_ count: Int = 300, seed: UInt64 = 5) throws -> (Harness, [Seen]) {
    let harness = try Harness {
      $0.recentTailBytes = 1000
      $0.readChunkBytes = 600
    }
    var random = SeededGenerator(seed: seed)
    var seen: [Seen] = []
    while seen.count < count {
      var drafts: [Draft] = []
      for _ in 0...random.below(3) {
        drafts.append(Draft("t/\(random.below(6))", "\(seen.count)", flags: random.below(4) == 0 ? .retain : []))
        seen.append(Seen(offset: UInt64(seen.count + 1), topic: drafts.last!.topic, payload: "\(seen.count)"))
      }
      harness.publish(drafts)
      harness.settle()
    }
    harness.replies = []
    return (harness, seen)
  }

  @Test("Current values come in pages, oldest first. One that is replaced meanwhile is left to the log")
  func valuePages() throws {
    let harness = try Harness {
      $0.firstValuesPageBytes = 100
      $0.valuesPageBytes = 300
    }
    func set(_ number: Int, _ payload: String) {
      harness.publish([Draft("t/\(number)", payload, flags: .retain)])
      harness.settle()
    }
    for number in (0..<30).reversed() { set(number, "\(number)") }
    var page = try harness.page(.current, ["t/+"])
    var found = Seen.all(page.pieces)
    let start = page.upTo
    set(3, "new")
    while page.hasMoreValues {
      page = try harness.page(.values(after: Offset(try #require(found.last).offset), upTo: start), ["t/+"])
      #expect(page.byteCount <= 300 && page.upTo == start)
      found += Seen.all(page.pieces)
    }
    #expect(found.map(\.payload) == (0..<30).reversed().filter { $0 != 3 }.map { "\($0)" })
    #expect(Seen.all(try harness.page(.after(start), ["t/+"]).pieces).map(\.payload) == ["new"])
  }

  @Test("A reader with very many filters gets full pages")
  func manyFilters() throws {
    let (harness, log) = try filled()
    let filters = (0..<20_000).map { "t/\($0)" }
    #expect(Seen.all(try harness.page(.after(.zero), filters).pieces) == log)
  }

  @Test("A list of topics that takes several turns has the busy ones too, and ends")
  func busyTopics() throws {
    let harness = try Harness { _ in }
    harness.publish((0..<500).map { Draft("t/\($0)", "x") })
    harness.settle()
    harness.replica.limitReads(to: TimeSlice(.zero) { .zero })
    let ticket = try harness.ask(.topics(after: .zero), ["t/+"])
    try #require(harness.replica.hasQueuedReads)
    var output = ReplicaOutput()
    while harness.replica.hasQueuedReads {
      harness.publish([Draft("t/0", "x")])
      harness.settle()
      harness.replica.service.reader.continueQueued(harness.replica.role.readContext, into: &output)
    }
    harness.replies += output.replies
    let page = try #require(harness.takeRead(ticket)).result.get()
    #expect(page.upTo == page.committed && Set(Seen.all(page.pieces).map(\.topic)).count == 500)
  }

  @Test("A search waits for few parts of another account's searches, however many there are")
  func accounts() throws {
    let harness = try Harness { _ in }
    harness.publish((0..<500).map { Draft("t/\($0)", "x") })
    harness.settle()
    harness.replica.limitReads(to: TimeSlice(.zero) { .zero })
    for _ in 0..<100 { _ = try harness.ask(.topics(after: .zero), ["t/+"]) }
    let read = ReadRequest(filters: [try Filter("t/+")], start: .topics(after: .zero), maximumBytes: 1 << 20)
    let request = ShardRequest(edge: EdgeLoopID(1), ticket: harness.ticket(), account: AccountID(1), .read(read))
    harness.receive(request)
    var output = ReplicaOutput()
    for _ in 0..<20 {
      harness.replica.service.reader.continueQueued(harness.replica.role.readContext, into: &output)
    }
    harness.replies += output.replies
    #expect(Seen.all(try #require(harness.takeRead(request.ticket)).result.get().pieces).count == 500)
  }

  @Test("Only a limited number of reads keep their entries from the disk while they wait for their turn")
  func heldReads() throws {
    let (harness, _) = try filled()
    let slice = TimeSlice.unlimited
    harness.replica.limitReads(to: slice)
    let tickets = try (0..<500).map { number in
      slice.limit = .seconds(1)
      let ticket = try harness.ask(.after(Offset(UInt64(number * 37 % 200))), ["t/+"])
      slice.limit = .zero
      while !harness.reads.isEmpty { harness.read() }
      return ticket
    }
    #expect((128..<256).contains(harness.replica.service.reader.queue.count))
    #expect(tickets.contains { if case .failure(.overloaded)? = harness.takeRead($0)?.result { true } else { false } })
  }

  @Test("Very many exact filters are looked up over several turns")
  func exactFilters() throws {
    let harness = try Harness { _ in }
    let topics = (0..<500).map { "t/\($0)" }
    harness.publish(topics.map { Draft($0, "x") })
    harness.settle()
    harness.replica.limitReads(to: TimeSlice(.zero) { .zero })
    let ticket = try harness.ask(.topics(after: .zero), topics)
    try #require(harness.replica.hasQueuedReads)
    var output = ReplicaOutput()
    while harness.replica.hasQueuedReads {
      harness.replica.service.reader.continueQueued(harness.replica.role.readContext, into: &output)
    }
    harness.replies += output.replies
    #expect(Seen.all(try #require(harness.takeRead(ticket)).result.get().pieces).map(\.topic) == topics)
  }

  @Test("Pages of any size add up to the whole log, from memory and from the disk")
  func pages() throws {
    let (harness, log) = try filled()
    for maximumBytes in [1, 100, 1000, 1 << 20] {
      var at = Offset.zero
      var found: [Seen] = []
      var pages = 0
      while at < harness.replica.committed {
        let page = try harness.page(.after(at), ["t/1", "t/4"], maximumBytes: maximumBytes)
        #expect(page.upTo > at)
        #expect(page.gap == nil)
        let seen = Seen.all(page.pieces)
        if maximumBytes == 1 { #expect(seen.count <= 1) }
        found += seen
        at = page.upTo
        pages += 1
      }
      #expect(found == log.filter { $0.topic == "t/1" || $0.topic == "t/4" })
      if maximumBytes == 1 << 20 { #expect(pages == 1) }
    }
  }

  @Test("A read without matches returns after a limited range, and exact topics without new messages need no read")
  func bounded() throws {
    let (harness, _) = try filled()
    harness.settings.examinedBytesPerRead = 2000
    try harness.reopen()
    let first = try harness.page(.after(.zero), ["none/+"])
    #expect(first.pieces.isEmpty)
    #expect(first.upTo > .zero && first.upTo < first.committed)
    let reads = harness.replica.counters.diskReads
    let exact = try harness.page(.after(.zero), ["none"])
    #expect(exact.upTo == exact.committed)
    #expect(harness.replica.counters.diskReads == reads)
  }

  @Test("A cursor beyond the end of the log receives a gap notice and continues at the end")
  func future() throws {
    let (harness, _) = try filled(20)
    let end = harness.replica.committed
    let page = try harness.page(.after(end.advanced(by: 5)), ["#"])
    #expect(page.gap == ReadGap(reason: .future, from: end.advanced(by: 5), to: end))
    #expect(page.upTo == end)
    #expect(page.pieces.isEmpty)
    let latest = try harness.page(.latest, ["#"])
    #expect(latest.upTo == end && latest.pieces.isEmpty && latest.gap == nil)
  }

  @Test("The last N messages of every topic are returned in log order, and only the newest if there are too many")
  func last() throws {
    let (harness, log) = try filled()
    for count in [0, 1, 3, 1000] {
      let page = try harness.page(.last(count), ["t/+"])
      let expected = (0..<6).flatMap { topic in log.filter { $0.topic == "t/\(topic)" }.suffix(count) }.sorted {
        $0.offset < $1.offset
      }
      #expect(Seen.all(page.pieces) == expected)
      #expect(page.upTo == harness.replica.committed)
    }
    harness.settings.maximumChainRecords = 10
    try harness.reopen()
    #expect(Seen.all(try harness.page(.last(1000), ["#"]).pieces) == Array(log.suffix(10)))
    #expect(Seen.all(try harness.page(.last(5), ["#"], maximumBytes: 1).pieces) == Array(log.suffix(1)))
  }

  @Test("A page of last messages says that it is truncated exactly if it leaves out a wanted message")
  func truncatedLast() throws {
    let (harness, _) = try filled()
    harness.settings.maximumChainRecords = 6
    try harness.reopen()
    let whole = try harness.page(.last(1), ["t/+"])
    #expect(Seen.all(whole.pieces).count == 6 && !whole.isTruncated)
    #expect(try !harness.page(.last(1), ["t/+"], maximumBytes: whole.byteCount).isTruncated)
    #expect(try harness.page(.last(1), ["t/+"], maximumBytes: whole.byteCount - 1).isTruncated)
    #expect(try harness.page(.last(2), ["t/+"]).isTruncated)
    harness.settings.maximumChainRecords = 5
    try harness.reopen()
    #expect(try harness.page(.last(1), ["t/+"]).isTruncated)
  }

  @Test("A history returns the messages of one topic, newest first, from any offset")
  func history() throws {
    let (harness, log) = try filled()
    let topic = log.filter { $0.topic == "t/2" }
    #expect(Seen.all(try harness.history("t/2", limit: 1000)) == topic.reversed())
    #expect(Seen.all(try harness.history("t/2", limit: 4)) == topic.suffix(4).reversed())
    for before in [0, 1, 2, 100, 101, 102, 103, topic[10].offset, 250, 10_000] as [UInt64] {
      let expected = topic.filter { $0.offset < before }.suffix(7).reversed()
      #expect(Seen.all(try harness.history("t/2", before: before, limit: 7)) == Array(expected), "before \(before)")
    }
    #expect(try harness.history("none").isEmpty)
    #expect(try harness.history("t/2", limit: 0).isEmpty)
  }

  @Test("Current values all belong to the same offset of the log")
  func current() throws {
    let (harness, log) = try filled()
    harness.publish([Draft("t/0", "now", flags: .retain), Draft("t/1", "", flags: .clear)])
    let ticket = try harness.ask(.current, ["t/#"])
    let before = try #require(harness.takeRead(ticket)).result.get()
    #expect(before.isCurrentValues)
    #expect(before.upTo.value == UInt64(log.count))
    #expect(!Seen.all(before.pieces).contains { $0.payload == "now" })
    harness.settle()
    let after = try harness.page(.current, ["t/#"])
    let topics = Seen.all(after.pieces)
    #expect(topics.contains { $0.topic == "t/0" && $0.payload == "now" })
    #expect(!topics.contains { $0.topic == "t/1" })
    #expect(topics.map(\.offset) == topics.map(\.offset).sorted())
    #expect(after.upTo.value == UInt64(log.count) + 2)
  }

  @Test("A read can start at any time, even before the first message or after the last one")
  func time() throws {
    let harness = try Harness {
      $0.recentTailBytes = 0
      $0.readChunkBytes = 500
    }
    for number in 0..<100 {
      harness.wall.milliseconds = 1_000_000 + Int64(number) * 10
      harness.publish([Draft("a", "\(number)")])
      harness.settle()
    }
    for (time, first) in [
      (0, 0), (1_000_000, 0), (1_000_001, 1), (1_000_455, 46), (1_000_990, 99), (1_000_991, 100), (9_000_000, 100),
    ] {
      let page = try harness.page(.time(WallTime(milliseconds: Int64(time))), ["#"])
      #expect(Seen.all(page.pieces).map(\.payload) == (first..<100).map { "\($0)" }, "time \(time)")
      #expect(page.upTo == page.committed)
    }
  }

  @Test("No kind of read returns messages after their time to live")
  func timeToLive() throws {
    let harness = try Harness()
    harness.publish([
      Draft("a", "short", flags: .retain, timeToLive: 1000), Draft("a", "long"),
      Draft("b", "short too", flags: .retain, timeToLive: 1000),
    ])
    harness.settle()
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).count == 3)
    harness.wall.milliseconds += 1000
    #expect(Seen.all(try harness.page(.earliest, ["#"]).pieces).map(\.payload) == ["long"])
    #expect(Seen.all(try harness.page(.last(9), ["#"]).pieces).map(\.payload) == ["long"])
    #expect(Seen.all(try harness.history("a")).map(\.payload) == ["long"])
    #expect(try harness.page(.current, ["#"]).pieces.isEmpty)
  }

  @Test("The next page of a subscriber that reads on is ready before it asks, and nothing is lost or repeated")
  func readAhead() throws {
    let (harness, log) = try filled()
    harness.settings.recentTailBytes = 0
    harness.settings.readChunkBytes = 2048
    try harness.reopen()
    var seen = [Seen]()
    var position = Offset.zero
    var readyPages = 0
    while position < harness.replica.committed {
      let ticket = try harness.ask(.after(position), ["#"], maximumBytes: 2048)
      let ready = harness.takeRead(ticket)
      if ready != nil { readyPages += 1 }
      harness.settle()
      let page = try #require(ready ?? harness.takeRead(ticket)).result.get()
      seen += Seen.all(page.pieces)
      position = page.upTo
    }
    #expect(seen == log)
    #expect(readyPages > 0)
  }

  @Test("Equal reads in progress are combined")
  func joined() throws {
    let (harness, log) = try filled()
    harness.settings.recentTailBytes = 0
    try harness.reopen()
    let tickets = try (0..<50).map { _ in try harness.ask(.after(.zero), ["#"]) }
    #expect(harness.reads.count == 1)
    let before = harness.replica.counters.diskReads
    harness.settle()
    for ticket in tickets {
      #expect(Seen.all(try #require(harness.takeRead(ticket)).result.get().pieces) == log)
    }
    #expect(harness.replica.counters.joinedReads >= 49 * (harness.replica.counters.diskReads - before))
  }

  @Test("If too many reads wait for the disk, more are refused as overloaded")
  func overloaded() throws {
    let (harness, _) = try filled()
    harness.settings.recentTailBytes = 0
    harness.settings.maximumWaitingReads = 3
    try harness.reopen()
    let tickets = try (0..<5).map { _ in try harness.ask(.after(.zero), ["#"]) }
    for ticket in tickets[3...] {
      guard case .failure(.overloaded) = try #require(harness.takeRead(ticket)).result else {
        Issue.record("taken")
        continue
      }
    }
    harness.settle()
    for ticket in tickets[..<3] { _ = try #require(harness.takeRead(ticket)).result.get() }
    #expect(harness.replica.status.waitingReads == 0)
  }

  @Test("A read of a damaged part of the log is refused, and the error names the file")
  func rotten() throws {
    let (harness, _) = try filled()
    harness.settings.recentTailBytes = 0
    try harness.reopen()
    let name = JournalFileName.segment(Offset(1))
    harness.disk.files[name]!.content[200] ^= 1
    let ticket = try harness.ask(.after(.zero), ["#"])
    harness.settle()
    guard case .failure(.damaged(let why)) = try #require(harness.takeRead(ticket)).result else {
      Issue.record("read")
      return
    }
    #expect(why.contains(name.text))
  }
}
