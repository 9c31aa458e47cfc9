internal import Core
internal import FeatureKit
internal import Shard
internal import ShardAPI

/// Opens and ends the feeds of the edges, and pushes messages to them.
final class FeedService {
  /// How often a feed without matching messages hears how far the shard has come. That keeps the cursors of its quiet
  /// subscribers recent.
  private static let progressInterval = TimeSpan.seconds(1)

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let reader: ReplicaReader
  private var table = FeedTable()
  /// The filters of the `GapMark`s among the offered records.
  private var marked: [Filter] = []
  /// When all feeds last heard of the shard's progress, and what had expired then.
  private var lastProgress = (at: Instant.zero, expiredUpTo: Offset.zero)

  init(_ role: ReplicaRole, _ reader: ReplicaReader) {
    store = role.store
    self.role = role
    self.reader = reader
  }

  var count: Int { table.count }
  var isEmpty: Bool { table.isEmpty }

  /// Gives the edges time to open their feeds at a new leader, see `FeedTable.completeAt`.
  func awaitEdges() { table.completeAt = role.now + FeedTable.openingTime }

  func changeInterest(_ change: InterestChange, for requester: Requester, into output: inout ReplicaOutput) {
    guard role.isServing || role.isOnlyReplica, change.seen <= store.committed || role.knowsNewestOffset else {
      output.replies.append(AddressedReply(edge: requester.edge, reply: .feedEnded(store.shard, role.readRefusal)))
      return
    }
    if change.restarts { removeFeed(of: requester.edge) }
    table.change(change, of: requester.edge, committed: store.committed)
    let closed = change.add.filter { store.state.topics.isClosed($0) }
    let reply = InterestReply(shard: store.shard, ticket: requester.ticket, liveFrom: store.committed, closed: closed)
    output.replies.append(AddressedReply(edge: requester.edge, reply: .interest(reply)))
  }

  func removeFeed(of edge: EdgeLoopID) {
    let wasSweeping = table.needsSweep
    table.remove(edge)
    guard !wasSweeping, table.needsSweep else { return }
    reader.runJob { [unowned self] rows in
      table.sweep(rows: rows)
      return table.needsSweep
    }
  }

  func endAll(into output: inout ReplicaOutput) {
    for edge in table.removeAll() {
      output.replies.append(AddressedReply(edge: edge, reply: .feedEnded(store.shard, role.readRefusal)))
    }
  }

  /// Ends all feeds. Returns their edges, which the caller must inform.
  func removeAll() -> [EdgeLoopID] { table.removeAll() }

  // MARK: Committed messages

  func beginBatch() { table.beginBatch() }

  func offer(_ topic: UnsafeRawBufferPointer, at range: Range<Int>, of batch: Bytes) {
    table.offer(topic, at: range, of: batch)
  }

  func offer(silent record: RecordView) { if let filter = GapMark.filter(in: record) { marked.append(filter) } }

  func endBatch(_ batch: Bytes) { table.endBatch(batch) }

  /// Ends the feeds whose filters match a `GapMark`, because a push cannot carry a gap notice. The edge reopens its
  /// feed and reads what it has missed, which begins with the gap.
  private func endMarkedFeeds(into output: inout ReplicaOutput) {
    for filter in exchange(&marked, with: []) {
      for edge in table.edges(thatMayWant: filter) {
        removeFeed(of: edge)
        output.replies.append(AddressedReply(edge: edge, reply: .feedEnded(store.shard, .electing)))
      }
    }
  }

  func pushOffered(into output: inout ReplicaOutput) {
    if !marked.isEmpty { endMarkedFeeds(into: &output) }
    table.push(
      store.shard, upTo: store.committed, expired: store.state.expiry.expiredUpTo, counting: &store.counters,
      into: &output)
  }

  /// Two things cannot wait for `progressInterval`. An edge must stop serving expired messages from its cache. And a
  /// subscriber that has read to the end of the log joins the live stream only when the feed has come as far.
  func tick(into output: inout ReplicaOutput) {
    let readers = reader.removeAnsweredEdges()
    let expired = store.state.expiry.expiredUpTo
    if role.now - lastProgress.at >= Self.progressInterval || expired != lastProgress.expiredUpTo {
      pushProgress(into: &output)
    } else if !readers.isEmpty {
      table.pushProgress(store.shard, upTo: store.committed, expired: expired, to: readers, into: &output)
    }
  }

  func pushProgress(into output: inout ReplicaOutput) {
    lastProgress = (role.now, store.state.expiry.expiredUpTo)
    table.pushProgress(store.shard, upTo: store.committed, expired: lastProgress.expiredUpTo, into: &output)
  }

  // MARK: Unstored messages

  func push(unstored records: Bytes, from edge: EdgeLoopID, into output: inout ReplicaOutput) {
    let refusal = role.isServing || role.isOnlyReplica ? nil : role.readRefusal
    if refusal == nil, !records.isEmpty {
      return table.push(unstored: records, store.shard, after: store.committed, into: &output)
    }
    discard(unstored: records)
    let answer = refusal ?? (role.now < table.completeAt || store.hasUnappliedSplit ? .electing : nil)
    output.replies.append(AddressedReply(edge: edge, reply: .unstoredAnswer(store.shard, answer)))
  }

  func discard(unstored records: Bytes) {
    let count = records.recordCount
    store.counters.unstoredDiscarded += UInt64(count)
  }
}
