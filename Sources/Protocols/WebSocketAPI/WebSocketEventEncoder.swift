internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import WebSocket

/// Encodes messages as frames of `tidings.v1`.
final class WebSocketEventEncoder: EventEncoder {
  enum Compression {
    case none
    /// A small event is sent as it is, unless its client catches up.
    case exceptSmallLiveEvents
    case all
  }

  /// A smaller event fits into one packet anyway, and each event loop that has a subscriber would compress it again.
  private static let smallestCompressedLiveEvent = 1400

  let hasHeartbeats = true
  private let renderer: EventRenderer
  private let deflater: Deflater?
  /// The sizes of the events that the deflater gets.
  private let compressedSizes: ClosedRange<Int>
  private let compressingAll: WebSocketEventEncoder?
  private let sendsBinary: Bool
  private var content = ByteBuffer()
  private var compressed = ByteBuffer()

  init(_ renderer: EventRenderer, _ compression: Compression, sendsBinary: Bool) {
    self.renderer = renderer
    self.sendsBinary = sendsBinary
    deflater = compression == .none ? nil : Deflater()
    let skipsSmall = compression == .exceptSmallLiveEvents
    compressedSizes = (skipsSmall ? Self.smallestCompressedLiveEvent : 0)...Deflater.largestMessage
    compressingAll = skipsSmall ? WebSocketEventEncoder(renderer, .all, sendsBinary: sendsBinary) : nil
  }

  var forCatchingUp: any EventEncoder { compressingAll ?? self }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    appendEvents(of: record, shard, isCurrent: isCurrent, id: nil, into: &buffer)
  }

  /// `id` names the subscription, as JSON. A binary frame has the event on its first line, and then the payload.
  func appendEvents(of record: RecordSpan, _ shard: ShardID, isCurrent: Bool, id: Bytes?, into buffer: inout ByteBuffer)
  {
    record.forEachEvent(isCurrent: isCurrent) { kind in
      let isBinary = sendsBinary && kind.reservedType == nil && record.hasBinaryPayload
      let opcode: WebSocketOpcode = isBinary ? .binary : .text
      content.removeAll()
      content.appendObject { json in
        json.plainText("op") { $0.append("event") }
        // A line break in the client's JSON would end the first line.
        if let id { json.value("id") { $0.append(compacting: id.bytes) } }
        renderer.addEvent(kind, record, shard, withData: !isBinary, to: &json)
      }
      if isBinary {
        content.append(UInt8(ascii: "\n"))
        content.append(record.payload)
      }
      guard let deflater, compressedSizes.contains(content.count) else {
        return content.withBytes { WebSocketEncoder.append(opcode, $0, into: &buffer) }
      }
      compressed.removeAll()
      content.withBytes { deflater.compress($0, into: &compressed) }
      compressed.withBytes { WebSocketEncoder.append(opcode, $0, isCompressed: true, into: &buffer) }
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

  func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer) {
    buffer.append(operation: "stale") { $0.array("topics", of: filters.map(\.description)) }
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
