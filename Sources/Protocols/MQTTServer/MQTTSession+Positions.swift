internal import Core
internal import EdgeKit
internal import MQTT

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
  func renderWithPosition(_ record: RecordView, _ shard: ShardID, _ sent: [Position]) {
    let position = edge.renderer.text(of: sent.map { $0.shard == shard ? Position(shard, record.offset) : $0 })
    let rendered = rendered[2]
    rendered.bytes.removeAll()
    rendered.rendering = rendered.encoder.appendPacket(
      record.span, wall: edge.time(of: record, shard), position: position, into: &rendered.bytes)
  }
}

extension MQTTSession {
  func wantsPosition(of record: RecordView) -> Bool {
    var isWanted = false
    subscriptions.forEach(matching: record.topic) { if $0.wantsPositions { isWanted = true } }
    return isWanted
  }
}
