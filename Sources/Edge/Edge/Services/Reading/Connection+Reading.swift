internal import Core
internal import Feeds
internal import Reading

/// Connects the reader of a client with the shards, the feeds, and the client's protocol.
extension Connection: ReaderClient {
  var cluster: ClusterID { edge.settings.cluster }
  var readingLimits: ReadingLimits { edge.settings.reading }
  var feeds: FeedClients { edge.fanout.feedClients }
  var isFull: Bool { isClosed || output.pendingBytes >= edge.settings.reading.window }

  func time(of record: RecordView, _ shard: ShardID) -> WallTime { edge.time(of: record, shard) }

  func send(_ read: LogReader.Read) -> UInt32 { edge.reading.send(read, for: self) }

  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool {
    guard let reader else { return false }
    return client.deliver(record, cursors, for: reader, self)
  }

  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool {
    reader.map { client.deliverAll(records, cursors, for: $0, self) } ?? false
  }

  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool {
    reader.map { client.deliverCurrent(record, shard, for: $0, self) } ?? false
  }

  func report(_ gap: SubscriptionGap) {
    guard let reader, !reader.onlyFindsStart else { return }
    edge.counters.gaps += 1
    if let subscriptions { subscriptions.report(.gap(gap, reader)) } else { notify(.gap(gap), of: reader) }
  }

  func announceStart() -> Bool {
    guard let reader, !reader.onlyFindsStart else { return false }
    guard reader.hasSubscriptions else {
      notify(.mayStart, of: reader)
      return false
    }
    let started = reader.announceStarts()
    if !started.isEmpty { subscriptions?.report(.started(started.map { reader.cursors[$0] }, reader)) }
    return !started.isEmpty
  }

  func continueReading() { edge.reading.scheduleReader(of: self) }
}
