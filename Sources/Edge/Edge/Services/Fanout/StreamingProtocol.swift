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
    deliverAll(record.encoded, cursors, for: reader, connection)
  }

  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: Reader.AlignedCursors, for reader: Reader, _ connection: Connection) -> Bool {
    guard let start = records.baseAddress, !records.isEmpty else { return true }
    let (edge, shard) = (connection.edge, cursors.shard)
    let (rendered, time) = (edge.fanout[format], edge.time(of: RecordView(trusting: start), shard))
    if connection.output.own.isEmpty, records.count > edge.spareOutput.capacity / 8, connection.output.own.capacity < edge.spareOutput.capacity {
      swap(&connection.output.own, &edge.spareOutput)
    }
    precondition(!rendered.carriesCursor || reader.cursors.count == 1, "a cursor in each message requires a single subscription")
    let (encoder, renderer) = (rendered.encoder, edge.fanout.renderer)
    let shardCursors = reader.cursors[0].shardCursors
    var (count, last) = (0, Offset.zero)
    for record in RecordSequence(trusting: records) {
      (count, last) = (count + 1, record.offset)
      guard rendered.carriesCursor else {
        encoder.appendMessage(record, shard, at: time, isCurrent: false, into: &connection.output.own)
        continue
      }
      let cursor = renderer.cursor(shards: shardCursors.count) {
        Position(shardCursors[$0].shard, shardCursors[$0].shard == shard ? last : shardCursors[$0].offset)
      }
      rendered.append(record, shard, at: time, cursor: cursor, to: &connection.output.own)
    }
    _ = consume shardCursors
    reader.move(cursors, to: last)
    edge.counters.catchUpEvents[rendered.transport.rawValue] += count
    edge.scheduleWrite(connection)
    return true
  }

  /// A current value has no position in the log, so a stream that breaks here starts again from the beginning.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID, for reader: Reader, _ connection: Connection) -> Bool {
    let edge = connection.edge
    edge.fanout[format].encoder.appendMessage(record, shard, at: edge.time(of: record, shard), isCurrent: true, into: &connection.output.own)
    edge.scheduleWrite(connection)
    return true
  }

  func handle(_ event: ReadEvent, of reader: Reader, _ connection: Connection) { handleInStream(event, of: reader, connection) }

  func handleInStream(_ event: ReadEvent, of reader: Reader, _ connection: Connection) {
    switch event {
    case .gap(let gap):
      connection.edge.fanout[format].encoder.appendGap(gap, reader.positions, into: &connection.output.own)
      connection.edge.scheduleWrite(connection)
    case .caughtUp: connection.edge.reading.joinAudience(reader, connection)
    default: connection.handleByDefault(event, of: reader)
    }
  }
}
