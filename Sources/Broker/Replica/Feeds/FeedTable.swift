internal import Core
internal import ShardAPI

/// The feeds of all edges. Each committed record is matched once against the filters of all feeds. Adjacent matching
/// records of a batch are pushed as one slice.
struct FeedTable {
  private struct Feed {
    var edge: EdgeLoopID
    var filters = 0
    var pushedUpTo: Offset
    /// See `InterestChange.pausesPushes`.
    var isPaused = false
    var pieces: [Bytes] = []
    /// The current run of matching records in the batch, or empty.
    var runStart = 0
    var runEnd = 0
  }

  /// How long edges need to open their feeds at a new leader. One that was refused during the election waits up to 40
  /// ms, and then for its next tick.
  static let openingTime = TimeSpan.milliseconds(200)

  /// Until this time, some edges may not have opened their feeds. They can read stored messages later, but would lose
  /// unstored ones.
  var completeAt = Instant.zero
  private var trie = FilterTrie()
  /// The feeds by number. An entry without filters is unused, or belongs to a feed in `dead`.
  private var feeds: [Feed] = []
  private var free: [Int] = []
  /// Ended feeds whose filters have yet to be removed from the trie. That is done in steps, because an edge can have
  /// 100,000 filters.
  private var dead = Queue<(index: Int, sweep: FilterTrie.Sweep)>()
  /// For lookups only.
  private var byEdge: [EdgeLoopID: Int] = [:]
  private var found: [UInt32] = []
  /// The feeds with a run in the current batch, and those with pieces in the current commit.
  private var running: [UInt32] = []
  private var pushing: [UInt32] = []
  private var lastTopic = UnsafeRawBufferPointer(start: nil, count: 0)
  /// See `AddressedReply.pushNumber`.
  private var pushNumber: UInt32 = 0

  var count: Int { byEdge.count }
  var isEmpty: Bool { byEdge.isEmpty }

  mutating func change(_ change: InterestChange, of edge: EdgeLoopID, committed: Offset) {
    let index = byEdge[edge] ?? addFeed(edge, committed)
    feeds[index].isPaused = change.pausesPushes
    for filter in change.add { trie.insert(filter, UInt32(index)) }
    var removed = 0
    for filter in change.remove where trie.remove(filter, UInt32(index)) { removed += 1 }
    feeds[index].filters += change.add.count - removed
    if feeds[index].filters == 0 {
      free.append(index)
      byEdge[edge] = nil
    }
  }

  private mutating func addFeed(_ edge: EdgeLoopID, _ committed: Offset) -> Int {
    let feed = Feed(edge: edge, pushedUpTo: committed)
    let index: Int
    if let reused = free.popLast() {
      feeds[reused] = feed
      index = reused
    } else {
      feeds.append(feed)
      index = feeds.count - 1
    }
    byEdge[edge] = index
    return index
  }

  /// Ends the feed of an edge that is gone. Call `sweep` afterwards, until there is nothing to sweep.
  mutating func remove(_ edge: EdgeLoopID) {
    guard let index = byEdge.removeValue(forKey: edge) else { return }
    feeds[index].filters = 0
    feeds[index].pieces = []
    dead.append((index, FilterTrie.Sweep()))
  }

  mutating func edges(thatMayWant filter: Filter) -> [EdgeLoopID] {
    var matched: [UInt32] = []
    if !filter.hasWildcard { filter.bytes.withUnsafeBytes { trie.match($0, into: &matched) } }
    let candidates = filter.hasWildcard ? Array(feeds.indices) : Set(matched).sorted().map { Int($0) }
    return candidates.filter { feeds[$0].filters > 0 }.map { feeds[$0].edge }
  }

  var needsSweep: Bool { !dead.isEmpty }

  mutating func sweep(rows: Int) {
    guard let index = dead.first?.index else { return }
    trie.remove(UInt32(index), continuing: &dead[0].sweep, by: rows)
    if dead[0].sweep.isFinished { free.append(dead.removeFirst().index) }
  }

  /// Ends all feeds. Returns their edges.
  mutating func removeAll() -> [EdgeLoopID] {
    guard !isEmpty else { return [] }
    let edges = feeds.filter { $0.filters > 0 }.map(\.edge)
    self = FeedTable()
    return edges
  }

  mutating func beginBatch() { lastTopic = UnsafeRawBufferPointer(start: nil, count: 0) }

  /// Matches the record at `range` of the current batch.
  mutating func offer(_ topic: UnsafeRawBufferPointer, at range: Range<Int>, of batch: Bytes) {
    if !topic.isEqual(to: lastTopic) {
      found.clear()
      trie.match(topic, into: &found)
      if needsSweep { found.removeAll { [feeds] in feeds[Int($0)].filters == 0 } }
      lastTopic = topic
    }
    for number in found { extendRun(number, range, batch) }
  }

  private mutating func extendRun(_ number: UInt32, _ range: Range<Int>, _ batch: Bytes) {
    let index = Int(number)
    let start = feeds[index].runStart
    let end = feeds[index].runEnd
    if end == range.upperBound { return }
    if end == range.lowerBound, end > start {
      feeds[index].runEnd = range.upperBound
      return
    }
    if end > start {
      appendPiece(index, batch.slice(start..<end))
    } else {
      running.append(number)
    }
    feeds[index].runStart = range.lowerBound
    feeds[index].runEnd = range.upperBound
  }

  private mutating func appendPiece(_ index: Int, _ piece: Bytes) {
    if feeds[index].pieces.isEmpty { pushing.append(UInt32(index)) }
    feeds[index].pieces.append(piece)
  }

  mutating func endBatch(_ batch: Bytes) {
    for number in running {
      let index = Int(number)
      let start = feeds[index].runStart
      let end = feeds[index].runEnd
      appendPiece(index, end - start == batch.count ? batch : batch.slice(start..<end))
      feeds[index].runStart = 0
      feeds[index].runEnd = 0
    }
    running.clear()
    lastTopic = UnsafeRawBufferPointer(start: nil, count: 0)
  }

  /// Sends one push to each feed with matching records.
  mutating func push(
    _ shard: ShardID, upTo committed: Offset, expired: Offset, counting counters: inout ReplicaCounters,
    into output: inout ReplicaOutput
  ) {
    pushNumber &+= 1
    // A feed can have ended since its records were offered.
    for number in pushing where feeds[Int(number)].filters > 0 {
      let index = Int(number)
      let pieces = feeds[index].pieces
      feeds[index].pieces = []
      if feeds[index].isPaused { continue }
      feeds[index].pushedUpTo = committed
      counters.pushes += 1
      for piece in pieces { counters.pushedBytes += UInt64(piece.count) }
      output.replies.append(
        AddressedReply(
          edge: feeds[index].edge,
          reply: .push(FeedPush(shard: shard, pieces: pieces, upTo: committed, expiredUpTo: expired)),
          pushNumber: pushNumber))
    }
    pushing.clear()
  }

  /// Sends unstored messages to each feed that matches them. They follow what is committed.
  mutating func push(
    unstored records: Bytes, _ shard: ShardID, after committed: Offset, into output: inout ReplicaOutput
  ) {
    guard !isEmpty else { return }
    beginBatch()
    records.withUnsafeBytes { memory in
      var at = 0
      for record in RecordSequence(trusting: memory) {
        offer(record.topic, at: at..<at + record.length, of: records)
        at += record.length
      }
    }
    endBatch(records)
    pushNumber &+= 1
    for number in pushing {
      let push = FeedPush(shard: shard, pieces: exchange(&feeds[Int(number)].pieces, with: []), upTo: committed)
      output.replies.append(
        AddressedReply(edge: feeds[Int(number)].edge, reply: .unstored(push), pushNumber: pushNumber))
    }
    pushing.clear()
  }

  /// Reports the shard's progress to the feeds without matching records: those of `edges`, or all.
  mutating func pushProgress(
    _ shard: ShardID, upTo committed: Offset, expired: Offset, to edges: Set<EdgeLoopID>? = nil,
    into output: inout ReplicaOutput
  ) {
    pushNumber &+= 1
    for index in edges?.compactMap({ byEdge[$0] }).sorted() ?? Array(feeds.indices) {
      guard feeds[index].filters > 0, !feeds[index].isPaused, feeds[index].pushedUpTo < committed else { continue }
      feeds[index].pushedUpTo = committed
      output.replies.append(
        AddressedReply(
          edge: feeds[index].edge,
          reply: .push(FeedPush(shard: shard, pieces: [], upTo: committed, expiredUpTo: expired)),
          pushNumber: pushNumber))
    }
  }
}
