internal import Core
internal import Feeds
internal import JSON
internal import MQTT
internal import SSE
internal import WebSocket
internal import Reading

/// Renders records in each format, into buffers that the caller provides. It has no access to sockets.
final class EventRenderer {
  /// The event type that reports that a current value was cleared.
  static let clearedType: StaticString = "tidings.cleared"
  /// The event type that reports that a topic was closed. No message follows.
  static let closedType: StaticString = "tidings.closed"
  /// The event type of a gap in server-sent events.
  static let gapType: StaticString = "tidings.gap"

  /// The prefix `v1~CLUSTER` of every cursor.
  private let cursorPrefix: Bytes
  private let deflater = Deflater()
  private var json = ByteBuffer(capacity: 1024)
  /// The messages of a batch have the same time, which is formatted once.
  private var lastTime: WallTime?
  private var lastTimestamp = ByteBuffer()
  /// Scratch memory for the properties of a PUBLISH packet, and for the packet itself.
  var properties = ByteBuffer(capacity: 256)
  var packet = ByteBuffer(capacity: 1024)

  /// Only for the fault `cursorTooFar`.
  var isCursorTooFar = false

  init(cluster: ClusterID) {
    var buffer = ByteBuffer(capacity: 16)
    Cursor.writePrefix(cluster, into: &buffer)
    cursorPrefix = buffer.freeze()
  }

  // MARK: Cursors

  /// Appends a cursor. By default it omits shards at offset 0, because a missing shard means the same. The cursor at
  /// the start of a subscription contains all shards: a client that merges several cursors must be able to distinguish
  /// a shard without messages so far from one that it does not read.
  func appendCursor(_ shards: [ShardID], _ offsets: [Offset], namingAll: Bool = false, into buffer: inout ByteBuffer) {
    buffer.append(cursorPrefix)
    for index in shards.indices where namingAll || offsets[index] > .zero { Cursor.write(shards[index], offsets[index], into: &buffer) }
  }

  func appendCursor(_ shard: ShardID, _ offset: Offset, into buffer: inout ByteBuffer) {
    buffer.append(cursorPrefix)
    if offset > .zero { Cursor.write(shard, offset, into: &buffer) }
  }

  func appendID(_ shards: [ShardID], _ offsets: [Offset], into buffer: inout ByteBuffer) {
    buffer.append("id: ")
    appendCursor(shards, isCursorTooFar ? offsets.map(\.next) : offsets, into: &buffer)
    buffer.append(UInt8(ascii: "\n"))
  }

  /// Appends the position of a reader. For a single subscription, this allocates nothing.
  func appendID(of reader: Reader, into buffer: inout ByteBuffer) {
    guard reader.cursors.count == 1, !isCursorTooFar else { return appendID(reader.shards, reader.offsets(of: reader.shards), into: &buffer) }
    buffer.append("id: ")
    buffer.append(cursorPrefix)
    let cursors = reader.cursors[0].shardCursors
    for index in cursors.indices where cursors[index].offset > .zero { Cursor.write(cursors[index].shard, cursors[index].offset, into: &buffer) }
    buffer.append(UInt8(ascii: "\n"))
  }

  /// Appends an event that contains only an ID, so that the client can resume before it has received a message.
  func appendIDOnly(_ shards: [ShardID], _ offsets: [Offset], into buffer: inout ByteBuffer) {
    appendID(shards, offsets, into: &buffer)
    buffer.append(UInt8(ascii: "\n"))
  }

  // MARK: Events

  /// Appends a message without the ID that some formats place before it. If it closes its topic, another event says so.
  func appendBody(
    _ record: RecordView, _ shard: ShardID, as format: EventFormat, wall: WallTime, retained: Bool = false, into buffer: inout ByteBuffer
  ) {
    let flags = record.flags
    if !flags.contains(.noMessage) || format.transport == .mqtt {
      appendMessage(record, shard, as: format, wall: wall, retained: retained, into: &buffer)
    }
    if flags.contains(.close), !retained { appendClosed(record, shard, as: format, into: &buffer) }
  }

  private func appendMessage(
    _ record: RecordView, _ shard: ShardID, as format: EventFormat, wall: WallTime, retained: Bool, into buffer: inout ByteBuffer
  ) {
    switch format {
    case .sse, .sseUntilClose:
      appendServerSentBody(record, into: &buffer)
    case .sseJSON, .sseJSONUntilClose, .ndjson, .ndjsonUntilClose, .json, .webSocket, .webSocketDeflated:
      if format.transport == .sse { appendTypeLine(record, into: &buffer) }
      appendFramed(as: format, into: &buffer) { appendJSON(record, shard, operation: $0, retained: retained, into: &$1) }
    case .mqtt3: appendMQTT(record, .v311, wall: wall, into: &buffer)
    case .mqtt5: appendMQTT(record, .v5, wall: wall, into: &buffer)
    case .mqtt3Framed: appendFramedMQTT(record, .v311, wall: wall, into: &buffer)
    case .mqtt5Framed: appendFramedMQTT(record, .v5, wall: wall, into: &buffer)
    case .individual: preconditionFailure("individually served clients have no shared stream")
    }
  }

  private func appendClosed(_ record: RecordView, _ shard: ShardID, as format: EventFormat, into buffer: inout ByteBuffer) {
    // In MQTT, the message itself says it.
    if format.transport == .mqtt { return }
    if format.transport == .sse {
      buffer.append("event: ")
      buffer.append(Self.closedType)
      buffer.append(UInt8(ascii: "\n"))
    }
    if format == .sse || format == .sseUntilClose { return SSEEncoder.append(data: record.topic, into: &buffer) }
    appendFramed(as: format, into: &buffer) { appendNotice(Self.closedType, record, shard, operation: $0, into: &$1) }
  }

  /// Appends an event that is one line of JSON. `appendEvent` learns whether the event is an operation of a WebSocket.
  private func appendFramed(as format: EventFormat, into buffer: inout ByteBuffer, _ appendEvent: (Bool, inout ByteBuffer) -> Void) {
    switch format {
    case .sseJSON, .sseJSONUntilClose:
      buffer.append("data: ")
      appendEvent(false, &buffer)
      buffer.append("\n\n")
    case .ndjson, .ndjsonUntilClose:
      appendEvent(false, &buffer)
      buffer.append(UInt8(ascii: "\n"))
    case .json:
      appendEvent(false, &buffer)
      buffer.append(UInt8(ascii: ","))
    case .webSocket, .webSocketDeflated:
      json.removeAll()
      appendEvent(true, &json)
      json.withUnsafeBytes { text in
        if format == .webSocket { WebSocketEncoder.append(.text, text, into: &buffer) } else { appendDeflatedFrame(of: text, into: &buffer) }
      }
    case .sse, .sseUntilClose, .mqtt3, .mqtt5, .mqtt3Framed, .mqtt5Framed, .individual: preconditionFailure("the format contains no JSON")
    }
  }

  private func appendDeflatedFrame(of text: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    var packed = ByteBuffer(capacity: text.count / 2 + 64)
    deflate(text, into: &packed)
    packed.withUnsafeBytes { WebSocketEncoder.append(.text, $0, isCompressed: true, into: &buffer) }
  }

  func deflate(_ message: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    deflater.compress(message, into: &buffer)
  }

  private func appendTypeLine(_ record: RecordView, into buffer: inout ByteBuffer) {
    if record.flags.contains(.clear) {
      buffer.append("event: ")
      buffer.append(Self.clearedType)
      buffer.append(UInt8(ascii: "\n"))
    } else if !record.type.isEmpty, EventType.isOneLine(record.type) {
      buffer.append("event: ")
      buffer.append(record.type)
      buffer.append(UInt8(ascii: "\n"))
    }
  }

  private func appendServerSentBody(_ record: RecordView, into buffer: inout ByteBuffer) {
    appendTypeLine(record, into: &buffer)
    if record.flags.contains(.text) || record.payload.isEmpty {
      SSEEncoder.append(data: record.payload, into: &buffer)
    } else {
      buffer.append("data: ")
      Base64.append(encoded: record.payload, into: &buffer)
      buffer.append("\n\n")
    }
  }

  /// Appends an event without data, as one line of JSON.
  private func appendNotice(_ type: StaticString, _ record: RecordView, _ shard: ShardID, operation: Bool, into buffer: inout ByteBuffer) {
    appendStart(record, shard, operation: operation, into: &buffer)
    buffer.append(",\"type\":\"")
    buffer.append(type)
    buffer.append("\"}")
  }

  private func appendStart(_ record: RecordView, _ shard: ShardID, operation: Bool, into buffer: inout ByteBuffer) {
    buffer.append(operation ? "{\"op\":\"event\",\"topic\":" : "{\"topic\":")
    buffer.append(jsonString: record.topic)
    buffer.append(",\"position\":\"")
    buffer.append(decimal: UInt64(shard.value))
    buffer.append(UInt8(ascii: "."))
    buffer.append(decimal: record.offset.value)
    buffer.append("\",\"time\":\"")
    appendTimestamp(record.time, into: &buffer)
    buffer.append(UInt8(ascii: "\""))
  }

  /// Appends an event as one line of JSON.
  private func appendJSON(_ record: RecordView, _ shard: ShardID, operation: Bool, retained: Bool, into buffer: inout ByteBuffer) {
    let flags = record.flags
    if flags.contains(.clear) { return appendNotice(Self.clearedType, record, shard, operation: operation, into: &buffer) }
    appendStart(record, shard, operation: operation, into: &buffer)
    if !record.type.isEmpty {
      buffer.append(",\"type\":")
      buffer.append(jsonString: record.type)
    }
    if !record.contentType.isEmpty {
      buffer.append(",\"datacontenttype\":")
      buffer.append(jsonString: record.contentType)
    }
    if retained { buffer.append(",\"retained\":true") }
    if flags.contains(.json) {
      buffer.append(",\"data\":")
      let payload = record.payload
      buffer.append(compacting: payload.bytes)
    } else if flags.contains(.text) || record.payload.isEmpty {
      buffer.append(",\"data\":")
      buffer.append(jsonString: record.payload)
    } else {
      buffer.append(",\"data_base64\":\"")
      Base64.append(encoded: record.payload, into: &buffer)
      buffer.append(UInt8(ascii: "\""))
    }
    buffer.append(UInt8(ascii: "}"))
  }

  /// Appends `{"topic","cursor","position","time","duplicate"}`.
  func appendPublished(
    _ topic: UnsafeRawBufferPointer, _ shard: ShardID, _ offset: Offset, _ time: WallTime, isDuplicate: Bool, into buffer: inout ByteBuffer
  ) {
    buffer.append("{\"topic\":")
    buffer.append(jsonString: topic)
    buffer.append(",\"cursor\":\"")
    appendCursor(shard, offset, into: &buffer)
    buffer.append("\",\"position\":\"")
    buffer.append(decimal: UInt64(shard.value))
    buffer.append(UInt8(ascii: "."))
    buffer.append(decimal: offset.value)
    buffer.append("\",\"time\":\"")
    appendTimestamp(time, into: &buffer)
    buffer.append(isDuplicate ? "\",\"duplicate\":true}" : "\",\"duplicate\":false}")
  }

  private func appendTimestamp(_ time: WallTime, into buffer: inout ByteBuffer) {
    if time != lastTime {
      lastTime = time
      lastTimestamp.removeAll()
      lastTimestamp.append(timestamp: time)
    }
    lastTimestamp.withUnsafeBytes { buffer.append($0) }
  }

  // MARK: Gaps and heartbeats

  /// Appends `{"reason","from","to","skipped"}`, or a WebSocket message if `operation` is set.
  func appendGap(_ gap: SubscriptionGap, operation: Bool, into buffer: inout ByteBuffer) {
    if operation {
      buffer.append("{\"op\":\"gap\",")
      if !gap.subscription.isEmpty {
        buffer.append("\"id\":")
        buffer.append(text: gap.subscription)
        buffer.append(UInt8(ascii: ","))
      }
      buffer.append("\"reason\":\"")
    } else {
      buffer.append("{\"reason\":\"")
    }
    buffer.append(text: gap.reason.rawValue)
    buffer.append("\",\"from\":\"")
    buffer.append(text: gap.from)
    buffer.append("\",\"to\":\"")
    buffer.append(text: gap.to)
    buffer.append(UInt8(ascii: "\""))
    if let skipped = gap.skipped {
      buffer.append(",\"skipped\":")
      buffer.append(decimal: skipped)
    }
    buffer.append(UInt8(ascii: "}"))
  }

  /// Appends a gap to a stream. `offsets` is where the stream continues.
  func appendGapEvent(_ gap: SubscriptionGap, as format: EventFormat, shards: [ShardID], offsets: [Offset], into buffer: inout ByteBuffer) {
    switch format {
    case .sse, .sseJSON, .sseUntilClose, .sseJSONUntilClose:
      appendID(shards, offsets, into: &buffer)
      buffer.append("event: ")
      buffer.append(Self.gapType)
      buffer.append("\ndata: ")
      appendGap(gap, operation: false, into: &buffer)
      buffer.append("\n\n")
    case .ndjson, .ndjsonUntilClose:
      buffer.append("{\"gap\":")
      appendGap(gap, operation: false, into: &buffer)
      buffer.append("}\n")
    case .json:
      appendGap(gap, operation: false, into: &buffer)
    case .webSocket, .webSocketDeflated:
      json.removeAll()
      appendGap(gap, operation: true, into: &json)
      json.withUnsafeBytes { WebSocketEncoder.append(.text, $0, into: &buffer) }
    case .mqtt3, .mqtt5, .mqtt3Framed, .mqtt5Framed, .individual: preconditionFailure("MQTT channels report gaps themselves")
    }
  }

  /// Appends a heartbeat. It contains the cursor if the cursor has changed and the format has a place for it.
  func appendHeartbeat(_ format: EventFormat, shards: [ShardID], offsets: [Offset], moved: Bool, into buffer: inout ByteBuffer) {
    switch format {
    case .sse, .sseJSON, .sseUntilClose, .sseJSONUntilClose:
      // The empty line must be omitted without an ID: some clients treat it as an event without data.
      buffer.append(":\n")
      if moved { appendIDOnly(shards, offsets, into: &buffer) }
    case .ndjson, .ndjsonUntilClose:
      buffer.append(UInt8(ascii: "\n"))
    case .webSocket, .webSocketDeflated:
      WebSocketEncoder.append(header: .ping, payloadCount: 0, into: &buffer)
      if moved { appendCursorOperation(shards, offsets, into: &buffer) }
    case .json, .mqtt3, .mqtt5, .mqtt3Framed, .mqtt5Framed, .individual:
      break
    }
  }

  /// Appends the current cursor for a WebSocket client whose filters did not match anything lately, so that it does not
  /// have to read that part again later.
  func appendCursorOperation(_ shards: [ShardID], _ offsets: [Offset], into buffer: inout ByteBuffer) {
    WebSocketEncoder.append(.text, sizeHint: 200, into: &buffer) { buffer in
      buffer.append("{\"op\":\"cursor\",\"cursor\":\"")
      appendCursor(shards, offsets, namingAll: true, into: &buffer)
      buffer.append("\"}")
    }
  }
}
