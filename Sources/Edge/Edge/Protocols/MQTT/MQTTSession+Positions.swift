internal import Core
internal import MQTT
internal import Reading

/// Positions for MQTT clients that request them. The position of a message is a cursor after it, which can be used with
/// every transport.
///
/// These clients are served individually, because each has its own cursor. Current values have no position in any
/// transport: a client that has received only some of them must start again.
extension MQTTService {
  /// Reads the user property `tidings-position` of a SUBSCRIBE packet. It is "1" or missing.
  func wantsPositions(_ request: MQTTSubscribeRequest) -> Result<Bool, TextParseError> {
    guard let value = request.properties.userProperty(MQTTRecordProperties.positionName) else { return .success(false) }
    return value.isEqual(to: "1") ? .success(true) : .failure(TextParseError("tidings-position must be 1 or omitted."))
  }

  /// Renders a message for a single client, because its position contains the client's own cursor.
  func renderWithPosition(_ record: RecordView, _ shard: ShardID, _ reader: Reader) {
    scratch.removeAll()
    fanout.renderer.appendCursor([], [], into: &scratch)
    reader.forEachPosition { eachShard, offset in
      let offset = eachShard == shard ? record.offset : offset
      if offset > .zero { Cursor.write(eachShard, offset, into: &scratch) }
    }
    let position = scratch.withUnsafeBytes { Bytes(copying: $0) }
    let rendered = rendered[2]
    rendered.bytes.removeAll()
    rendered.rendering = rendered.encoder.appendPacket(record, wall: edge.time(of: record, shard), position: position, into: &rendered.bytes)
  }
}

extension Reader {
  /// Calls `body` for each shard, in order, with the offset up to which everything has been sent. A subscription whose
  /// start is unknown is skipped: its messages follow its SUBACK.
  fileprivate func forEachPosition(_ body: (ShardID, Offset) -> Void) {
    guard cursors.count > 1 else {
      for shardCursor in cursors[0].shardCursors where shardCursor.phase == .ready { body(shardCursor.shard, shardCursor.offset) }
      return
    }
    for shard in shards {
      let offsets = shardCursors(in: shard).map { cursors[$0.cursorIndex].shardCursors[$0.shardIndex] }.filter { $0.phase == .ready }.map(\.offset)
      if let least = offsets.min() { body(shard, least) }
    }
  }
}

extension MQTTSession {
  func wantsPosition(of record: RecordView) -> Bool {
    var isWanted = false
    subscriptions.forEach(matching: record.topic) { if $0.wantsPositions { isWanted = true } }
    return isWanted
  }
}
