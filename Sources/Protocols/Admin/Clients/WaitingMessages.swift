internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI

/// Counts the messages that the client of a stored session receives when it returns. The session has only cursors, so
/// they are read from the log.
final class WaitingMessages {
  /// Counting stops at the first of these limits.
  private static let maximumBytes = 16 << 20
  private static let longestCount = TimeSpan.seconds(1)
  private static let pageBytes = 128 << 10

  private(set) var messages = 0
  /// Of the payloads that were read.
  private(set) var bytes = 0
  /// Whether counting has stopped early, or a shard has not answered or has split meanwhile.
  private(set) var isIncomplete = false

  private let client: Client
  private let deadline: Instant
  private let map: ShardMap
  private var reads: [(shard: ShardID, after: Offset, filters: [Filter])] = []
  private var bytesRead = 0
  /// Several subscriptions can match the same message.
  private var counted: Set<Position> = []

  init(of session: SessionSummary, _ client: Client) {
    self.client = client
    map = client.context.shardMap
    deadline = client.context.now + Self.longestCount
    guard let progress = try? MQTTSessionProgress(decoding: session.progress.bytes) else { return }
    // They are before the cursors, and are sent again.
    messages = progress.inFlight.count { !$0.isReceived } + progress.backlog.count
    let saved = session.filters
    for cursor in progress.cursors {
      let filters = cursor.subscriptions.filter(saved.indices.contains).compactMap { try? Filter(saved[$0]) }
      for shard in map.shards(of: filters) {
        if let place = cursor.cursor(of: shard, in: map) { reads.append((shard, Offset(place.offset), filters)) }
      }
    }
  }

  func count(then: @escaping (WaitingMessages) -> Void) {
    guard bytesRead < Self.maximumBytes, client.context.now < deadline, let read = reads.popLast() else {
      isIncomplete = isIncomplete || !reads.isEmpty || client.context.shardMap.count > map.count
      return then(self)
    }
    let query = PageQuery.messages(read.filters, after: read.after, maximumBytes: Self.pageBytes)
    client.readAsAdministrator(query, from: read.shard) { [self] result in
      if case .success(let page) = result {
        add(page, of: read.shard)
        if page.upTo < page.committed { reads.append((read.shard, page.upTo, read.filters)) }
        if page.isBehind { isIncomplete = true }
      } else {
        isIncomplete = true
      }
      count(then: then)
    }
  }

  private func add(_ page: ReadReply.Page, of shard: ShardID) {
    bytesRead += page.byteCount
    for piece in page.pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) where !record.flags.contains(.noMessage) {
          guard !record.isExpired(at: client.context.wallTime), counted.insert(Position(shard, record.offset)).inserted
          else { continue }
          messages += 1
          bytes += record.payload.count
        }
      }
    }
  }
}
