internal import Core
internal import EdgeKit
internal import ShardAPI
internal import Streams

/// Receives the records that a `StreamScanner` reads.
protocol StreamSink: AnyObject {
  /// How much to read next; 0 if it has enough.
  var wantedBytes: Int { get }
  func add(_ record: RecordView)
}

/// Reads the records of a stream from a position on, page by page. It never passes over missing messages: it stops at a
/// gap, and the request fails if the stream was deleted in the meantime.
final class StreamScanner {
  private unowned let request: StreamRequest
  private let topic: Bytes
  /// The stream as it was before the first read.
  private let status: StreamStatus
  /// The log was examined up to this offset.
  private(set) var after: Offset
  /// The last record of the stream that is not needed any more.
  private var last: Offset
  /// A record that is known to belong to the stream, or 0. A later one without a previous record begins another stream.
  private var known: Offset
  /// Retention has deleted a part of the log after `last`. The next record shows whether the stream had messages there.
  private var mayHaveGap = false
  private var hasAwaitedLeader = false

  /// Whether nothing follows at the moment.
  private(set) var isAtEnd = false
  /// Whether it has stopped because retention has deleted the next messages. The next `run` continues after them.
  private(set) var hasGap = false
  /// The stream was deleted, and its name is used again.
  private(set) var isReplaced = false

  init(_ request: StreamRequest, _ status: StreamStatus, _ topic: Bytes, from position: StreamPosition) {
    self.request = request
    self.topic = topic
    self.status = status
    after = status.offset(at: position)
    last = status.offset(at: position)
    known = status.newest
  }

  /// Calls `then` when the sink has enough, at a gap, or at the end.
  func run(into sink: any StreamSink, then: @escaping () -> Void) {
    isAtEnd = false
    hasGap = false
    guard sink.wantedBytes > 0 else { return then() }
    request.read(topic, after: after, maximumBytes: sink.wantedBytes) { [self] page in
      if page.gap?.reason == .expired { mayHaveGap = true }
      let isConsumed = page.pieces.allSatisfy { piece in
        piece.withUnsafeBytes { bytes in RecordSequence(trusting: bytes).allSatisfy { pass($0, to: sink) } }
      }
      if isReplaced { return request.fail(Problem(StreamRefusal.notFound)) }
      guard isConsumed else { return then() }
      after = max(after, page.upTo)
      guard page.upTo >= page.committed else { return run(into: sink, then: then) }
      // This broker is behind the leader that reported the stream's status, so this is not the real end.
      guard page.upTo >= status.newest else { return readAgainFromLeader(into: sink, then: then) }
      hasAwaitedLeader = false
      isAtEnd = true
      guard last < status.newest else { return then() }
      // Messages are missing at the end. They have expired, or the stream was deleted.
      hasGap = mayHaveGap
      mayHaveGap = false
      last = status.newest
      confirmExistence(then: then)
    }
  }

  /// Asks for the stream's status, which waits until the shard has a leader, and then reads again from that leader.
  /// Clients thus do not notice a handover of leadership.
  private func readAgainFromLeader(into sink: any StreamSink, then: @escaping () -> Void) {
    guard !hasAwaitedLeader else { return request.fail(Problem(ShardError.electing)) }
    hasAwaitedLeader = true
    confirmExistence { [self] in run(into: sink, then: then) }
  }

  /// Returns false if the scan stops before this record.
  private func pass(_ record: RecordView, to sink: any StreamSink) -> Bool {
    guard sink.wantedBytes > 0, belongsToStream(record) else { return false }
    // A shard forgets a topic whose messages have all expired, so the next message has no previous one.
    hasGap = mayHaveGap && (record.previous > last || (record.previous == .zero && last > status.start))
    mayHaveGap = false
    if hasGap {
      after = Offset(record.offset.value - 1)
      last = record.previous
      return false
    }
    after = record.offset
    last = record.offset
    sink.add(record)
    return true
  }

  /// Returns false for the records of a later stream with the same name. Pass the records in their order.
  func belongsToStream(_ record: RecordView) -> Bool {
    if known == .zero { known = record.offset }
    if record.previous == .zero, record.offset > known { isReplaced = true }
    return !isReplaced
  }

  /// Ends the request if the stream is no longer the one that was read.
  func confirmExistence(then: @escaping () -> Void) {
    request.findStatus(of: topic) { [self] current in
      guard current?.start == status.start else { return request.fail(Problem(StreamRefusal.notFound)) }
      then()
    }
  }
}
