internal import Core
internal import Feeds
internal import Reading

/// A protocol whose clients receive the shared stream of an `Audience`.
protocol StreamingProtocol: ClientProtocol {
  var format: EventFormat { get }
}

/// While a client catches up, the same messages are written to its connection alone.
extension StreamingProtocol {
  func deliver(_ record: RecordView, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    let edge = connection.edge
    let (rendered, time) = (edge.fanout[format], edge.time(of: record, cursors.shard))
    if rendered.carriesCursor {
      reader.move(cursors, to: record.offset)
      edge.scratch.removeAll()
      rendered.encoder.appendMessage(record, cursors.shard, at: time, isCurrent: false, into: &edge.scratch)
      rendered.encoder.appendHead(cursor: reader.cursor(by: edge.fanout.renderer), before: edge.scratch.count, into: &connection.output.own)
      edge.scratch.withUnsafeBytes { connection.output.own.append($0) }
    } else {
      rendered.encoder.appendMessage(record, cursors.shard, at: time, isCurrent: false, into: &connection.output.own)
    }
    edge.counters.catchUpEvents[rendered.transport.rawValue] += 1
    edge.scheduleWrite(connection)
    return true
  }

  /// A current value has no position in the log, so a stream that breaks here starts again from the beginning.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) {
    let edge = connection.edge
    edge.fanout[format].encoder.appendMessage(record, shard, at: edge.time(of: record, shard), isCurrent: true, into: &connection.output.own)
    edge.scheduleWrite(connection)
  }

  func report(_ gap: SubscriptionGap, _ reader: Reader, _ connection: Connection) {
    connection.edge.fanout[format].encoder.appendGap(gap, reader.positions, into: &connection.output.own)
    connection.edge.scheduleWrite(connection)
  }

  func caughtUp(_ reader: Reader, _ connection: Connection) { connection.edge.reading.joinAudience(reader, connection) }
}
