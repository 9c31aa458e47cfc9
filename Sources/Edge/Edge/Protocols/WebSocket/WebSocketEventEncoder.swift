internal import Core
internal import Reading
internal import WebSocket

/// Encodes messages as text frames of `tidings.v1`.
final class WebSocketEventEncoder: EventEncoder {
  let transport = Transport.webSocket
  let hasHeartbeats = true
  private let renderer: EventRenderer
  private let deflater: Deflater?
  private var text = ByteBuffer()
  private var compressed = ByteBuffer()

  init(_ renderer: EventRenderer, isCompressed: Bool) {
    self.renderer = renderer
    deflater = isCompressed ? Deflater() : nil
  }

  func appendMessage(_ record: RecordView, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer) {
    record.forEachEvent(isCurrent: isCurrent) { kind in
      text.removeAll()
      text.append("{\"op\":\"event\",")
      renderer.appendEvent(kind, record, shard, into: &text)
      text.append(UInt8(ascii: "}"))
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
    WebSocketEncoder.append(.text, sizeHint: 200, into: &buffer) { buffer in
      buffer.append("{\"op\":\"cursor\",\"cursor\":\"")
      renderer.appendCursor(positions.map(\.shard), positions.map(\.offset), namingAll: true, into: &buffer)
      buffer.append("\"}")
    }
  }

  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {
    let start = "{\"op\":\"gap\"," + (gap.subscription.isEmpty ? "" : "\"id\":\(gap.subscription),")
    WebSocketEncoder.append(.text, sizeHint: 200, into: &buffer) { renderer.appendGap(gap, start: start, into: &$0) }
  }
}
