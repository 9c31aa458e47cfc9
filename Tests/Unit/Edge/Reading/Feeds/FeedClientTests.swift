import Core
import Reading
import ShardAPI
import Testing

@Suite("Feed client")
struct FeedClientTests {
  let shard = ShardID(0)

  /// The change that the client sends to its shard next.
  private func nextChange(_ client: inout FeedClient) throws -> SentRequest<InterestChange> {
    let change = client.nextChange()
    return try #require(change)
  }

  private func filter(_ text: String) throws -> Filter { try Filter(text) }

  @Test("A filter is requested once for all its subscribers, and removed with the last one")
  func holders() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    client.hold(a)
    client.hold(a)
    let change = try nextChange(&client)
    #expect(change.add == [a] && change.remove.isEmpty)
    #expect(!client.hasChange)
    #expect(client.liveFrom(a) == nil && client.coverage(of: [a]) == nil)
    let becameLive = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(7)))
    #expect(becameLive)
    #expect(client.liveFrom(a) == Offset(7) && client.coverage(of: [a]) == Offset(7) && client.upTo == Offset(7))
    client.release(a)
    #expect(!client.hasChange)
    client.release(a)
    let last = try nextChange(&client)
    #expect(last.remove == [a] && last.add.isEmpty)
    #expect(client.heldFilters == 0)
  }

  @Test("A filter that is added and removed, or removed and added, within a turn causes no request")
  func withinATurn() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    client.hold(a)
    client.release(a)
    let afterRelease = client.nextChange()
    #expect(afterRelease == nil)
    client.hold(a)
    let change = try nextChange(&client)
    _ = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(3)))
    client.release(a)
    client.hold(a)
    let afterHold = client.nextChange()
    #expect(afterHold == nil)
    #expect(client.liveFrom(a) == Offset(3))
    client.append(FeedPush(shard: shard, pieces: [Pushes.record(4, "a")], upTo: Offset(4)))
    #expect(client.coverage(of: [a]) == Offset(3))
  }

  @Test("A filter that is removed before the reply and then added again waits for the reply to its own request")
  func heldAgain() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    client.hold(a)
    let first = try nextChange(&client)
    client.release(a)
    _ = try nextChange(&client)
    client.hold(a)
    let third = try nextChange(&client)
    _ = client.handle(InterestReply(shard: shard, ticket: first.ticket, liveFrom: Offset(2)))
    #expect(client.liveFrom(a) == nil)
    _ = client.handle(InterestReply(shard: shard, ticket: third.ticket, liveFrom: Offset(9)))
    #expect(client.liveFrom(a) == Offset(9))
  }

  @Test("After an interruption, a feed requests all its filters again and covers nothing until the reply arrives")
  func reopen() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    let b = try filter("b/#")
    client.hold(a)
    client.hold(b)
    let change = try nextChange(&client)
    _ = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(1)))
    client.append(FeedPush(shard: shard, pieces: [Pushes.record(2, "a")], upTo: Offset(2)))
    client.reopen()
    #expect(client.coverage(of: [a]) == nil)
    let again = try nextChange(&client)
    #expect(Set(again.add) == [a, b] && again.remove.isEmpty)
    let isOfTheOldOpening = !client.acceptOrHold(
      FeedPush(shard: shard, pieces: [Pushes.record(7, "a")], upTo: Offset(7)))
    #expect(isOfTheOldOpening)
    // The reply to the old request, which was in transit when the feed was interrupted.
    let wasWaitedFor = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(1)))
    #expect(!wasWaitedFor)
    let isLiveAtOnce = client.handle(InterestReply(shard: shard, ticket: again.ticket, liveFrom: Offset(8)))
    #expect(!isLiveAtOnce && client.upTo == Offset(2), "the missed messages come first")
    let asked = client.nextRead()
    let read = try #require(asked)
    #expect(read.filters == [a, b] && read.start == .after(Offset(2)))
    let second = client.nextRead()
    #expect(second == nil, "only one read at a time")
    // Pushed before the reply to the read arrives. The reply contains one of the two messages too.
    let isFirst = client.acceptOrHold(
      FeedPush(shard: shard, pieces: [Pushes.record(9, "a"), Pushes.record(11, "a")], upTo: Offset(11)))
    #expect(!isFirst)
    let page = ReadReply.Page(
      pieces: [Pushes.record(5, "a"), Pushes.record(9, "a")], upTo: Offset(9), committed: Offset(9))
    guard
      case .page(let missed) = client.handleCatchUpReply(
        ReadReply(shard: shard, ticket: read.ticket, result: .success(page)))
    else {
      Issue.record("the reply was not accepted")
      return
    }
    client.append(missed)
    let released = client.finishCatchUp()
    let held = try #require(released)
    for push in held { client.append(push) }
    #expect(held.map { $0.upTo } == [Offset(11)] && held.flatMap(\.pieces).count == 1)
    #expect(
      client.upTo == Offset(11) && client.liveFrom(a) == Offset(1), "subscribers notice no interruption")
    #expect(client.coverage(of: [a, b]) == Offset(9), "earlier messages can have been removed meanwhile")
    var seen: [UInt64] = []
    client.cache.forEach(after: Offset(9)) {
      seen.append($0.offset.value)
      return true
    }
    #expect(seen == [11] && missed.pieces.count == 2)
  }

  @Test("A feed with many filters requests them again in several changes, and continues only when all are answered")
  func reopenInSteps() throws {
    var client = FeedClient(shard: shard)
    let filters = try (0...FeedClient.filtersPerChange).map { try filter("t/\($0)") }
    for each in filters { client.hold(each) }
    while let change = client.nextChange() {
      _ = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(1)))
    }
    client.reopen()
    for isLast in [false, true] {
      _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
      let held = client.finishCatchUp()
      #expect((held != nil) == isLast)
    }
    #expect(client.coverage(of: filters) == Offset(1))
  }

  @Test("A filter that is added while a feed catches up is live from the end of the catch-up")
  func filterAddedDuringCatchUp() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    let b = try filter("b")
    client.hold(a)
    let change = try nextChange(&client)
    _ = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(1)))
    client.reopen()
    client.hold(b)
    let again = try nextChange(&client)
    _ = client.handle(InterestReply(shard: shard, ticket: again.ticket, liveFrom: Offset(4)))
    let asked = client.nextRead()
    let read = try #require(asked)
    #expect(read.filters == [a])
    _ = client.acceptOrHold(FeedPush(shard: shard, pieces: [Pushes.record(5, "b")], upTo: Offset(5)))
    let page = ReadReply.Page(pieces: [], upTo: Offset(6), committed: Offset(6))
    if case .page(let push) = client.handleCatchUpReply(
      ReadReply(shard: shard, ticket: read.ticket, result: .success(page)))
    {
      client.append(push)
    }
    let held = client.finishCatchUp()
    #expect(held?.isEmpty == true)
    #expect(client.liveFrom(a) == Offset(1) && client.liveFrom(b) == Offset(6))
  }

  @Test("A feed catches up with the system topics too, however many filters it has", arguments: [1, 300])
  func systemTopics(rooms: Int) throws {
    var client = FeedClient(shard: shard)
    let topics = (0..<rooms).map { "chat/\($0)" } + ["$tidings/failures"]
    for topic in topics { client.hold(try filter(topic)) }
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
    client.reopen()
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(4)))
    let asked = client.nextRead()
    let read = try #require(asked)
    #expect(topics.allSatisfy { read.filters.match(Bytes($0)) })
  }

  @Test("After a feed has caught up, its cache serves nothing that may have been removed meanwhile")
  func removedDuringInterruption() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    client.hold(a)
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
    client.append(FeedPush(shard: shard, pieces: [Pushes.record(2, "a")], upTo: Offset(2)))
    client.reopen()
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(3)))
    let asked = client.nextRead()
    let page = ReadReply.Page(pieces: [], upTo: Offset(3), committed: Offset(3))
    let reply = ReadReply(shard: shard, ticket: try #require(asked).ticket, result: .success(page))
    if case .page(let push) = client.handleCatchUpReply(reply) { client.append(push) }
    _ = client.finishCatchUp()
    #expect(client.coverage(of: [a]) == Offset(3))
  }

  @Test("A topic counts as closed when everything before its end was read, until its name is used again")
  func closedTopics() throws {
    var client = FeedClient(shard: shard)
    let a = try filter("a")
    client.hold(a)
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
    client.reopen()
    _ = client.handle(
      InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(4), closed: [a]))
    #expect(!client.isClosed(a), "messages before the end are missing")
    let asked = client.nextRead()
    let read = try #require(asked)
    let page = ReadReply.Page(pieces: [Pushes.record(3, "a")], upTo: Offset(4), committed: Offset(4))
    if case .page(let push) = client.handleCatchUpReply(
      ReadReply(shard: shard, ticket: read.ticket, result: .success(page)))
    {
      client.append(push)
    }
    _ = client.finishCatchUp()
    #expect(client.isClosed(a))
    // Nobody listens for a moment.
    client.release(a)
    client.hold(a)
    #expect(client.isClosed(a))
    Bytes("a").withUnsafeBytes { client.topicBegins($0) }
    #expect(!client.isClosed(a))
    client.close(a)
    client.release(a)
    _ = try nextChange(&client)
    client.hold(a)
    #expect(!client.isClosed(a), "only the shard knows")
  }

  @Test("Pushes beyond the limit are read again later")
  func overflow() throws {
    var client = FeedClient(shard: shard)
    client.hold(try filter("a"))
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
    client.reopen()
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(2)))
    let large = Bytes([UInt8](repeating: 0, count: (16 << 20) + 1))
    _ = client.acceptOrHold(FeedPush(shard: shard, pieces: [large], upTo: Offset(9)))
    let asked = client.nextRead()
    let read = try #require(asked)
    let page = ReadReply.Page(pieces: [], upTo: Offset(3), committed: Offset(9))
    if case .page(let push) = client.handleCatchUpReply(
      ReadReply(shard: shard, ticket: read.ticket, result: .success(page)))
    {
      client.append(push)
    }
    let isDone = client.finishCatchUp() != nil
    #expect(!isDone && client.needsCatchUpRead, "there is more to read")
    let next = client.nextRead()
    #expect(next?.start == .after(Offset(3)))
  }

  /// A feed for `a` that has everything up to offset 1, and is pushed what follows `liveFrom`.
  private func interrupted(until liveFrom: UInt64) throws -> FeedClient {
    var client = FeedClient(shard: shard)
    client.hold(try filter("a"))
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(1)))
    client.reopen()
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(liveFrom)))
    return client
  }

  /// Answers the next read with one message. Returns how many bytes it has asked for.
  @discardableResult
  private func answer(_ client: inout FeedClient, upTo: UInt64, of committed: UInt64, after time: TimeSpan = .zero)
    throws -> Int
  {
    let asked = client.nextRead()
    let read = try #require(asked)
    let page = ReadReply.Page(pieces: [Pushes.record(upTo, "a")], upTo: Offset(upTo), committed: Offset(committed))
    let reply = ReadReply(shard: shard, ticket: read.ticket, result: .success(page))
    if case .page(let push) = client.handleCatchUpReply(reply, at: Instant.zero + time) { client.append(push) }
    return read.maximumBytes
  }

  @Test("The window grows to 4 MiB while reads are quick, and shrinks when they are slow")
  func window() throws {
    var client = try interrupted(until: 100)
    let sizes = try [0, 0, 0, 0, 0, 2, 1, 0].enumerated().map { index, seconds in
      try answer(&client, upTo: UInt64(2 + index), of: 100, after: .seconds(seconds)) >> 10
    }
    #expect(sizes == [256, 512, 1024, 2048, 4096, 4096, 2048, 2048])
  }

  @Test("A feed that cannot hold its pushes pauses them, and afterwards reads up to where they begin again")
  func pause() throws {
    var client = try interrupted(until: 2)
    let large = Bytes([UInt8](repeating: 0, count: (16 << 20) + 1))
    _ = client.acceptOrHold(FeedPush(shard: shard, pieces: [large], upTo: Offset(3)))
    let pause = try nextChange(&client)
    var ends: [Bool] = []
    for end: UInt64 in [4, 5] {
      try answer(&client, upTo: end, of: end)
      ends.append(client.finishCatchUp() != nil)
    }
    let resumption = try nextChange(&client)
    ends.append(client.finishCatchUp() != nil)
    _ = client.handle(InterestReply(shard: shard, ticket: resumption.ticket, liveFrom: Offset(7)))
    ends.append(client.finishCatchUp() != nil)
    try answer(&client, upTo: 7, of: 8)
    ends.append(client.finishCatchUp() != nil)
    #expect(pause.operation.pausesPushes && !resumption.operation.pausesPushes)
    #expect(ends == [false, false, false, false, true])
  }

  @Test("A pause ends when the subscribers who have missed messages have left")
  func pauseForNobody() throws {
    var client = try interrupted(until: 2)
    let large = Bytes([UInt8](repeating: 0, count: (16 << 20) + 1))
    _ = client.acceptOrHold(FeedPush(shard: shard, pieces: [large], upTo: Offset(9)))
    client.release(try filter("a"))
    let pause = try nextChange(&client)
    let asked = client.nextRead()
    let read = try #require(asked)
    let page = ReadReply.Page(pieces: [], upTo: Offset(3), committed: Offset(100))
    let step = client.handleCatchUpReply(ReadReply(shard: shard, ticket: read.ticket, result: .success(page)))
    if case .expired = step { client.abandonCatchUp() }
    let resumption = try nextChange(&client)
    #expect(pause.operation.pausesPushes && !resumption.operation.pausesPushes)
  }

  @Test("Pushes and replies that the last page has overtaken repeat no message, and promise none")
  func overtaken() throws {
    var client = try interrupted(until: 2)
    let b = try filter("b")
    client.hold(b)
    let change = try nextChange(&client)
    try answer(&client, upTo: 5, of: 5)
    let held = client.finishCatchUp()
    #expect(held != nil && client.liveFrom(b) == nil)
    _ = client.handle(InterestReply(shard: shard, ticket: change.ticket, liveFrom: Offset(3)))
    #expect(client.liveFrom(b) == Offset(5))
    var push = FeedPush(shard: shard, pieces: [Pushes.record(5, "a"), Pushes.record(6, "a")], upTo: Offset(6))
    client.removeRead(from: &push)
    #expect(push.pieces == [Pushes.record(6, "a")])
  }

  @Test("A new subscriber does not make a feed read further, because the held pushes lead to its start")
  func newSubscriber() throws {
    var client = try interrupted(until: 2)
    let b = try filter("b")
    client.hold(b)
    _ = client.acceptOrHold(FeedPush(shard: shard, pieces: [Pushes.record(3, "a")], upTo: Offset(3)))
    _ = client.handle(InterestReply(shard: shard, ticket: try nextChange(&client).ticket, liveFrom: Offset(4)))
    try answer(&client, upTo: 2, of: 2)
    let (early, page) = (client.finishCatchUp(), client.removeHeldAsPage())
    #expect(early == nil && !client.needsCatchUpRead && page?.pieces == [Pushes.record(3, "a")])
    client.append(try #require(page))
    let held = client.finishCatchUp()
    #expect(held?.isEmpty == true && client.liveFrom(b) == Offset(4))
  }

  /// A simple model of the shard: its filters, and a log of topics.
  private struct Shard {
    var held: [Filter] = []
    var log: [String] = []
    var outbox: [ShardReply] = []

    mutating func change(_ change: SentRequest<InterestChange>) {
      for filter in change.remove { if let index = held.firstIndex(of: filter) { held.remove(at: index) } }
      held += change.add
      outbox.append(
        .interest(InterestReply(shard: ShardID(0), ticket: change.ticket, liveFrom: Offset(UInt64(log.count)))))
    }

    mutating func publish(_ topics: [String]) {
      var pieces: [Bytes] = []
      for topic in topics {
        log.append(topic)
        let record = Pushes.record(UInt64(log.count), topic)
        if held.contains(where: { filter in Bytes(topic).withUnsafeBytes { filter.matches($0) } }) {
          pieces.append(record)
        }
      }
      if !pieces.isEmpty {
        outbox.append(.push(FeedPush(shard: ShardID(0), pieces: pieces, upTo: Offset(UInt64(log.count)))))
      }
    }
  }

  @Test(
    "The cache contains every matching message after the coverage, and the shard has exactly the held filters",
    arguments: 1...20)
  func model(seed: UInt64) throws {
    var chance = SeededGenerator(seed: seed)
    var client = FeedClient(shard: shard, cacheBytes: 2000)
    var model = Shard()
    var changes: [SentRequest<InterestChange>] = []
    let filters = try ["a", "b", "a/+", "a/#", "#", "c/1"].map { try Filter($0) }
    let topics = ["a", "b", "a/1", "a/2", "c/1", "c/2"]
    var holders = [Int](repeating: 0, count: filters.count)
    for _ in 0..<600 {
      let index = chance.below(filters.count)
      switch chance.below(8) {
      case 0:
        client.hold(filters[index])
        holders[index] += 1
      case 1 where holders[index] > 0:
        client.release(filters[index])
        holders[index] -= 1
      case 2: if let change = client.nextChange() { changes.append(change) }
      case 3: if !changes.isEmpty { model.change(changes.removeFirst()) }
      case 4, 5: model.publish((0...chance.below(3)).map { _ in topics[chance.below(topics.count)] })
      default:
        guard !model.outbox.isEmpty else { continue }
        switch model.outbox.removeFirst() {
        case .interest(let reply): _ = client.handle(reply)
        case .push(let push): client.append(push)
        default: break
        }
      }
      try check(client, model, filters, holders, seed)
    }
    while let change = client.nextChange() { changes.append(change) }
    for change in changes { model.change(change) }
    let expected = filters.indices.filter { holders[$0] > 0 }.map { filters[$0].description }
    #expect(model.held.map(\.description).sorted() == expected.sorted(), "seed \(seed)")
  }

  private func check(_ client: FeedClient, _ model: Shard, _ filters: [Filter], _ holders: [Int], _ seed: UInt64) throws
  {
    for (filter, count) in zip(filters, holders) {
      guard count > 0 else { continue }
      guard let coverage = client.coverage(of: [filter]) else {
        #expect(!client.covers([filter], after: client.upTo) && !client.areAllFiltersLive)
        continue
      }
      #expect(
        client.covers([filter], after: coverage)
          && (coverage == .zero || !client.covers([filter], after: Offset(coverage.value - 1))))
      #expect(coverage <= client.upTo)
      var found: [UInt64] = []
      client.cache.forEach(after: coverage) { record in
        if filter.matches(record.topic) { found.append(record.offset.value) }
        return true
      }
      let covered = model.log.indices.prefix(Int(client.upTo.value)).dropFirst(Int(coverage.value))
      let wanted = covered.filter { index in Bytes(model.log[index]).withUnsafeBytes { filter.matches($0) } }.map {
        UInt64($0 + 1)
      }
      try #require(found == wanted, "seed \(seed), \(filter)")
    }
  }
}
