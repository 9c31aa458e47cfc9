internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// A client with a position in a shard that is being split off.
///
/// Each event loop adopts a split at its own moment. So a client can get a position from one loop, and bring it to another
/// that does not know the shard yet. It waits for the new map, instead of being refused.
struct SplitWaiter {
  /// A loop adopts a split a second after it has heard of it, at the latest.
  static let timeout = TimeSpan.seconds(2)

  let connection: SlotKey
  let shard: ClientShard
  let since: Instant
  let then: (Result<Void, Problem>) -> Void
}

extension Connection {
  func awaitShard(_ shard: ClientShard, then: @escaping (Result<Void, Problem>) -> Void) {
    guard edge.isAwaited(shard) else { return then(.success(())) }
    edge.reading.splitWaiters.append(SplitWaiter(connection: key, shard: shard, since: edge.now, then: then))
  }
}

extension ReadingService {
  /// The split itself continues the reader. Without one, it fails like a read of a shard that does not answer.
  func awaitSplit(for reader: Reader, _ connection: Connection) {
    guard let shard = reader.cursorAheadOfMap?.newestShard else { return }
    connection.awaitShard(shard) { [unowned self, unowned connection, weak reader] _ in
      guard let reader, connection.reader === reader, reader.cursorAheadOfMap?.newestShard == shard else { return }
      reader.abandonReads()
      fail(reader, .split, connection)
    }
  }

  /// Call this after each split, and once a second.
  func resumeSplitWaiters() {
    for waiter in exchange(&splitWaiters, with: []) {
      guard let connection = connections[waiter.connection], !connection.isClosed else { continue }
      if !edge.isAwaited(waiter.shard) {
        connection.runInTurn { waiter.then(.success(())) }
      } else if now - waiter.since >= SplitWaiter.timeout {
        connection.runInTurn { waiter.then(.failure(Problem(.split))) }
      } else {
        splitWaiters.append(waiter)
      }
    }
  }
}
