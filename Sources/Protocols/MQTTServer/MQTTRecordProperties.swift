internal import Core
internal import EdgeKit
internal import MQTT
internal import ShardAPI

/// What MQTT adds to the `MessageProperties` of a record.
enum MQTTRecordProperties {
  /// The user properties that correspond to fields of a record.
  static let typeName: StaticString = "tidings-event"
  static let keyName: StaticString = "tidings-key"
  static let cursorName: StaticString = "tidings-cursor"
  /// The message is the last one of its topic.
  static let closeName: StaticString = "tidings-close"
  /// It is `false` in a message that is not stored.
  static let storedName: StaticString = "tidings-stored"
  /// Requests the position of each message in SUBSCRIBE, and contains it in PUBLISH.
  static let positionName: StaticString = "tidings-position"
  /// The verified name of the publisher.
  static let senderName: StaticString = "tidings-sender"

  /// Messages that were not published over MQTT have no QoS of their own, so the subscription decides. An unstored one
  /// cannot be sent again.
  static func qos(of record: RecordView) -> MQTTQoS {
    if record.isUnstored { return .atMostOnce }
    let properties = record.properties
    guard properties.count >= MessageProperties.headerSize, properties[0] == MessageProperties.layout else {
      return .exactlyOnce
    }
    return MQTTQoS(rawValue: properties[1]) ?? .exactlyOnce
  }

  /// Whether the message was not published over MQTT.
  static func isForeign(_ record: RecordView) -> Bool {
    let properties = record.properties
    return properties.count < MessageProperties.headerSize || properties[0] != MessageProperties.layout
      || properties[1] == MessageProperties.noQoS
  }

  static func begin(_ qos: MQTTQoS, into buffer: inout ByteBuffer) {
    buffer.append(MessageProperties.layout)
    buffer.append(qos.rawValue)
  }
}

/// The fields of a record that an MQTT client sets with user properties.
struct MQTTRecordFields {
  var type = Bytes()
  var key = Bytes()
  /// Whether the message closes its topic.
  var closesTopic = false
  var isStored = true
  /// The remaining properties.
  var properties = MQTTProperties()

  init(_ properties: MQTTProperties) {
    self.init(
      properties.list.compactMap { property in
        if case .pair(let name, let value) = property.value { MQTTUserProperty(name, value) } else { nil }
      })
  }

  init(_ userProperties: [MQTTUserProperty]) {
    for property in userProperties {
      if property.name.isEqual(to: MQTTRecordProperties.typeName) {
        type = property.value
      } else if property.name.isEqual(to: MQTTRecordProperties.keyName) {
        key = property.value
      } else if property.name.isEqual(to: MQTTRecordProperties.closeName) {
        closesTopic = property.value.isEqual(to: "true")
      } else if property.name.isEqual(to: MQTTRecordProperties.storedName) {
        isStored = !property.value.isEqual(to: "false")
      } else if !MessageProperties.isReserved(property.name) {
        // Reserved properties are dropped instead of refused, because a bridge republishes what it has received.
        properties.appendUserProperty(property.name, property.value)
      }
    }
    guard type.isEmpty, userProperties.contains(where: { $0.name.isEqual(to: "specversion") }) else { return }
    var event = MessageProperties()
    event.pairs = userProperties.map { ($0.name, $0.value) }
    type = event.cloudEventType
  }
}

extension Bytes {
  init(static text: StaticString) {
    self.init(copying: text.bytes)
  }

  func isEqual(to text: StaticString) -> Bool {
    bytes.isEqual(to: text)
  }
}
