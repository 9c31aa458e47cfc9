internal import Core
public import ShardAPI

extension FeedPush {
  /// Splits the push for transfer over links. Each part has about `limit` bytes or one larger record, and an `upTo` of
  /// its own. The pieces are sliced between records and not copied.
  public func parts(ofAtMost limit: Int = WireLimits.pageBytes) -> [FeedPush] {
    guard pieces.reduce(0, { $0 + $1.count }) > limit else { return [self] }
    var parts: [FeedPush] = []
    var part = FeedPush(shard: shard, pieces: [], upTo: .zero)
    var bytes = 0
    for piece in pieces {
      var start = 0
      var end = 0
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          if bytes > 0, bytes + record.length > limit {
            if end > start { part.pieces.append(piece.slice(start..<end)) }
            parts.append(part)
            part.pieces = []
            bytes = 0
            start = end
          }
          part.upTo = record.offset
          bytes += record.length
          end += record.length
        }
      }
      part.pieces.append(piece.slice(start..<end))
    }
    part.upTo = upTo
    part.expiredUpTo = expiredUpTo
    parts.append(part)
    return parts
  }
}
