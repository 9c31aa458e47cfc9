public import Core
internal import ShardAPI

/// Delivers the current values with which a subscription starts, at the client's pace.
extension LogReader {
  /// The position up to which current values were delivered; nil if none remain.
  public final var valuesPosition: Position? {
    cursors.first?.shardCursors.lazy.compactMap { cursor in cursor.values.map { Position(cursor.shard, $0.after) } }
      .first
  }

  final func firstWithValues(among aligned: AlignedCursors) -> (cursorIndex: Int, shardIndex: Int)? {
    aligned.first { cursors[$0.cursorIndex].shardCursors[$0.shardIndex].values != nil }
  }

  final func receiveValues(_ page: ReadReply.Page, _ cursorIndex: Int, _ shardIndex: Int, _ client: any ReaderClient) {
    let cursor = cursors[cursorIndex].shardCursors[shardIndex]
    if let start = cursor.start { resolve(start, page, cursorIndex, shardIndex) }
    var values = cursor.values ?? PendingValues(after: .zero)
    values.pieces = page.pieces
    values.hasMore = page.hasMoreValues
    cursors[cursorIndex].shardCursors[shardIndex].values = page.pieces.isEmpty ? nil : values
    cursors[cursorIndex].shardCursors[shardIndex].isAtEnd =
      cursors[cursorIndex].shardCursors[shardIndex].offset == page.committed
    client.continueReading()
  }

  /// Delivers values of the page at hand until the client is full, or reads the next page.
  final func deliverValues(_ cursorIndex: Int, _ shardIndex: Int, _ client: any ReaderClient) {
    let cursor = cursors[cursorIndex].shardCursors[shardIndex]
    guard var values = cursor.values else { return }
    guard !values.pieces.isEmpty else {
      let aligned = AlignedCursors(shard: cursor.shard, cursorIndex: cursorIndex, shardIndex: shardIndex)
      return request(aligned, .values(after: values.after, upTo: cursor.offset), client)
    }
    let pieces = values.pieces
    let isDelivered = pieces.allSatisfy { piece in
      piece.withUnsafeBytes { bytes in
        for record in RecordSequence(trusting: bytes) where record.offset > values.after {
          guard !client.isFull, client.deliverCurrent(record, cursor.shard) else { return false }
          values.after = record.offset
        }
        return true
      }
    }
    if isDelivered { values.pieces = [] }
    cursors[cursorIndex].shardCursors[shardIndex].values = isDelivered && !values.hasMore ? nil : values
    if isDelivered { client.continueReading() }
  }
}
