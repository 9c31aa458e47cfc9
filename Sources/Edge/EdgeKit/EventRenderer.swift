public import Core
public import JSON
public import Reading

/// Renders what several protocols have in common: cursors, and the JSON members of events.
///
/// This runs for each message, so it appends fixed pieces of JSON instead of using a `JSONBuilder`.
public final class EventRenderer {
  /// The prefix `v1~CLUSTER` of every cursor.
  private let cursorPrefix: Bytes
  private var cursorText = ByteBuffer()
  private var cursorPositions: [Position] = []
  /// The messages of a batch have the same time, which is formatted once.
  private var lastTime: WallTime?
  private var lastTimestamp = ByteBuffer()

  package init(cluster: ClusterID) {
    var buffer = ByteBuffer(capacity: 16)
    Cursor.writePrefix(cluster, into: &buffer)
    cursorPrefix = buffer.freeze()
  }

  // MARK: Cursors

  /// Returns a cursor. By default it omits shards at offset 0, because a missing shard means the same. The cursor at
  /// the start of a subscription contains all shards: a client that merges several cursors must be able to distinguish
  /// a shard without messages so far from one that it does not read.
  public func text(of positions: [Position], namingAll: Bool = false) -> Bytes {
    var buffer = ByteBuffer(capacity: 64)
    buffer.append(cursorPrefix)
    Cursor.write(namingAll ? positions : positions.filter { $0.offset > .zero }, into: &buffer)
    return buffer.freeze()
  }

  /// Returns the cursor that is sent with a message. It is valid until the next call.
  @inline(__always) public func cursor(shards count: Int, _ position: (Int) -> Position) -> UnsafeRawBufferPointer {
    cursorText.removeAll()
    cursorText.append(cursorPrefix)
    if count == 1 {
      let position = position(0)
      if position.offset > .zero { Cursor.write(position.shard, position.offset, into: &cursorText) }
    } else {
      cursorPositions.clear()
      for index in 0..<count { if case let position = position(index), position.offset > .zero { cursorPositions.append(position) } }
      Cursor.write(cursorPositions, into: &cursorText)
    }
    return UnsafeRawBufferPointer(start: cursorText.readPointer, count: cursorText.count)
  }

  public func cursor(_ positions: [Position]) -> UnsafeRawBufferPointer { cursor(shards: positions.count) { positions[$0] } }

  // MARK: Events

  /// Appends the members of an event, on one line and without the braces.
  public func appendEvent(_ kind: EventKind, _ record: RecordView, _ shard: ShardID, into buffer: inout ByteBuffer) {
    let flags = record.flags
    buffer.append("\"topic\":")
    buffer.append(jsonString: record.topic)
    appendPosition(shard, record.offset, record.time, into: &buffer)
    if flags.contains(.sender) {
      buffer.append(",\"sender\":")
      buffer.append(jsonString: record.sender)
    }
    if let type = kind.reservedType {
      buffer.append(",\"type\":\"")
      buffer.append(type)
      return buffer.append(UInt8(ascii: "\""))
    }
    if !record.type.isEmpty {
      buffer.append(",\"type\":")
      buffer.append(jsonString: record.type)
    }
    if !record.contentType.isEmpty {
      buffer.append(",\"datacontenttype\":")
      buffer.append(jsonString: record.contentType)
    }
    if kind == .currentValue { buffer.append(",\"retained\":true") }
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
  }

  /// Appends `{"topic","cursor","position","time","duplicate"}`, or `{"topic","stored","time"}` for the offset 0.
  public func appendPublished(
    _ topic: UnsafeRawBufferPointer, _ shard: ShardID, _ offset: Offset, _ time: WallTime, isDuplicate: Bool, into buffer: inout ByteBuffer
  ) {
    buffer.append("{\"topic\":")
    buffer.append(jsonString: topic)
    guard offset > .zero else {
      appendPosition(shard, offset, time, into: &buffer)
      return buffer.append(UInt8(ascii: "}"))
    }
    buffer.append(",\"cursor\":\"")
    buffer.append(cursorPrefix)
    // The cursor ends with a separator and the position.
    let start = buffer.count + 1
    Cursor.write(shard, offset, into: &buffer)
    let position = start..<buffer.count
    buffer.append("\",\"position\":\"")
    buffer.append(copyOf: position)
    buffer.append("\",\"time\":\"")
    appendTimestamp(time, into: &buffer)
    if isDuplicate { buffer.append("\",\"duplicate\":true}") } else { buffer.append("\",\"duplicate\":false}") }
  }

  /// Appends the members `position` and `time`, each after a comma. An unstored message has `stored` instead of a position.
  public func appendPosition(_ shard: ShardID, _ offset: Offset, _ time: WallTime, into buffer: inout ByteBuffer) {
    if offset == .zero {
      buffer.append(",\"stored\":false,\"time\":\"")
    } else {
      buffer.append(",\"position\":\"")
      buffer.append(decimal: UInt64(shard.value))
      buffer.append(UInt8(ascii: "."))
      buffer.append(decimal: offset.value)
      buffer.append("\",\"time\":\"")
    }
    appendTimestamp(time, into: &buffer)
    buffer.append(UInt8(ascii: "\""))
  }

  @inline(__always) private func appendTimestamp(_ time: WallTime, into buffer: inout ByteBuffer) {
    if time != lastTime {
      lastTime = time
      lastTimestamp.removeAll()
      lastTimestamp.append(timestamp: time)
    }
    lastTimestamp.withUnsafeBytes { buffer.append($0) }
  }
}

extension JSONBuilder {
  public mutating func members(of gap: SubscriptionGap) {
    member("reason", gap.reason.rawValue)
    member("from", gap.from)
    member("to", gap.to)
    if let skipped = gap.skipped { value("skipped") { $0.append(decimal: skipped) } }
  }
}
