internal import Core
internal import EdgeKit
internal import MQTT
internal import ShardAPI
internal import WebSocket

/// Encodes messages as MQTT PUBLISH packets with QoS 0.
final class MQTTEventEncoder: EventEncoder {
  /// Clients are told that a topic is closed, but their subscriptions remain.
  let endsWithTopics = false
  private let version: MQTTVersion
  /// Whether each packet is in a WebSocket message.
  private let isFramed: Bool
  private var properties = ByteBuffer()
  private var packet = ByteBuffer()

  init(_ version: MQTTVersion, isFramed: Bool = false) {
    self.version = version
    self.isFramed = isFramed
  }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    if isFramed {
      packet.removeAll()
      appendPacket(record, wall: time, into: &packet)
      packet.withBytes { WebSocketEncoder.append(.binary, $0, into: &buffer) }
    } else {
      appendPacket(record, wall: time, into: &buffer)
    }
  }

  @discardableResult
  func appendPacket(_ record: RecordSpan, wall: WallTime, position: Bytes? = nil, into buffer: inout ByteBuffer)
    -> MQTTPublishRendering
  {
    properties.removeAll()
    if version == .v5 { appendProperties(record, wall, position) }
    return properties.withUnsafeBytes { properties in
      MQTTPublishRendering.append(
        version, topic: record.topic, properties: properties.bytes, payload: record.payload, into: &buffer)
    }
  }

  /// Appends the publisher's properties, and those that have their own fields in a record.
  private func appendProperties(_ record: RecordSpan, _ wall: WallTime, _ position: Bytes?) {
    var own = MQTTProperties()
    if !record.contentType.isEmpty { own.contentType = Bytes(copying: record.contentType) }
    if record.timeToLiveMilliseconds > 0 {
      let left = record.time.milliseconds + Int64(record.timeToLiveMilliseconds) - wall.milliseconds
      own.messageExpiry = UInt32(clamping: max(0, (left + 999) / 1000))
    }
    if record.flags.contains(.clear), record.withUnsafeView(MQTTRecordProperties.isForeign) {
      own.appendUserProperty(Bytes(static: MQTTRecordProperties.typeName), Bytes(static: EventType.cleared))
    } else if !record.type.isEmpty {
      own.appendUserProperty(Bytes(static: MQTTRecordProperties.typeName), Bytes(copying: record.type))
    }
    if record.flags.contains(.close) {
      own.appendUserProperty(Bytes(static: MQTTRecordProperties.closeName), Bytes("true"))
    }
    if record.isUnstored { own.appendUserProperty(Bytes(static: MQTTRecordProperties.storedName), Bytes("false")) }
    if !record.sender.isEmpty {
      own.appendUserProperty(Bytes(static: MQTTRecordProperties.senderName), Bytes(copying: record.sender))
    }
    if let position { own.appendUserProperty(Bytes(static: MQTTRecordProperties.positionName), position) }
    own.append(into: &properties)
    properties.append(MessageProperties.inMQTTFormat(record))
  }
}
