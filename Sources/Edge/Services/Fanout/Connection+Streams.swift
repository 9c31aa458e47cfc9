internal import Core
internal import Feeds
internal import HTTP
internal import Reading

/// Writes what an audience's stream contains to a single connection, while its client catches up.
extension Connection {
  /// Writes one message of a stream to this connection alone.
  func write(as format: EventFormat, _ message: (inout ByteBuffer) -> Void) {
    let start = output.own.count
    message(&output.own)
    if format.isChunked { HTTPChunkEncoder.chunk(from: start, in: &output.own) }
    edge.scheduleWrite(self)
  }

  func writeMessage(_ record: RecordView, _ aligned: Reader.AlignedCursors, _ reader: Reader, as format: EventFormat) {
    if format.carriesCursor { reader.move(aligned, to: record.offset) }
    write(as: format) { buffer in
      if format.carriesCursor { edge.fanout.renderer.appendID(of: reader, into: &buffer) }
      edge.fanout.renderer.appendBody(record, aligned.shard, as: format, wall: edge.time(of: record, aligned.shard), into: &buffer)
    }
    edge.counters.catchUpEvents[format.transport.rawValue] += 1
  }

  /// Writes a current value. It has no position in the log, so a stream that breaks here starts again from the
  /// beginning.
  func writeCurrentValue(_ record: RecordView, _ shard: ShardID, as format: EventFormat) {
    write(as: format) {
      edge.fanout.renderer.appendBody(record, shard, as: format, wall: edge.time(of: record, shard), retained: true, into: &$0)
    }
  }

  func writeGap(_ gap: SubscriptionGap, _ reader: Reader, as format: EventFormat) {
    let shards = reader.shards
    write(as: format) {
      edge.fanout.renderer.appendGapEvent(gap, as: format, shards: shards, offsets: reader.offsets(of: shards), into: &$0)
    }
  }
}
