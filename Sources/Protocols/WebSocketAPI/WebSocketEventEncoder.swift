internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import WebSocket

/// Encodes messages as text frames of `tidings.v1`.
final class WebSocketEventEncoder: EventEncoder {
  let hasHeartbeats = true
  private let renderer: EventRenderer
  private let deflater: Deflater?
  private var text = ByteBuffer()
  private var compressed = ByteBuffer()

  init(_ renderer: EventRenderer, isCompressed: Bool) {
    self.renderer = renderer
    deflater = isCompressed ? Deflater() : nil
  }

  func appendMessage(
    _ record: RecordView, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    record.forEachEvent(isCurrent: isCurrent) { kind in
      text.removeAll()
      text.appendObject { json in
        json.plainText("op") { $0.append("event") }
        renderer.addEvent(kind, record, shard, to: &json)
      }
      guard let deflater else { return text.withUnsafeBytes { WebSocketEncoder.append(.text, $0, into: &buffer) } }
      compressed.removeAll()
      text.withUnsafeBytes { deflater.compress($0, into: &compressed) }
      compressed.withUnsafeBytes { WebSocketEncoder.append(.text, $0, isCompressed: true, into: &buffer) }
    }
  }

  /// With the cursor, a client whose filters did not match anything lately does not have to read that part again later.
  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {
    WebSocketEncoder.append(header: .ping, payloadCount: 0, into: &buffer)
    guard let positions else { return }
    buffer.append(operation: "cursor") { $0.member("cursor", text: renderer.text(of: positions, namingAll: true)) }
  }

  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {
    buffer.append(operation: "gap") { json in
      json.member("id", json: Bytes(gap.subscription))
      json.members(of: gap)
    }
  }
}

extension ByteBuffer {
  /// Appends a text frame with an object whose first member is `op`.
  mutating func append(operation: StaticString, _ members: (inout JSONBuilder) -> Void) {
    WebSocketEncoder.append(.text, sizeHint: 200, into: &self) { buffer in
      buffer.appendObject { json in
        json.plainText("op") { $0.append(operation) }
        members(&json)
      }
    }
  }
}
