internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Reading
internal import SSE

/// Encodes messages as server-sent events. The ID of each is the subscriber's cursor. An unstored message has none.
final class ServerSentEventEncoder: EventEncoder {
  enum IDs {
    case cursors
    /// With `ClientCursor.addingNote`. An `EventSource` repeats its URL with the last cursor that it has seen, and only
    /// this note shows whether the `added` in that URL has taken effect.
    case cursorsBeforeJoin
    /// For the start of added filters, from which no client can resume.
    case none
  }

  let carriesCursor: Bool
  let hasHeartbeats = true
  private let renderer: EventRenderer
  /// Whether the data is the whole event as JSON, instead of the payload.
  private let isJSON: Bool
  private let isChunked: Bool
  /// What follows the cursor in each ID.
  private let note: StaticString

  init(_ renderer: EventRenderer, isJSON: Bool, isChunked: Bool, ids: IDs = .cursors) {
    carriesCursor = ids != .none
    note = ids == .cursorsBeforeJoin ? ClientCursor.addingNote : ""
    self.renderer = renderer
    self.isJSON = isJSON
    self.isChunked = isChunked
  }

  static func appendID(
    _ positions: [Position], note: StaticString, _ renderer: EventRenderer, into buffer: inout ByteBuffer
  ) {
    buffer.append("id: ")
    renderer.appendCursor(positions, into: &buffer)
    buffer.append(note)
    buffer.append(UInt8(ascii: "\n"))
  }

  /// The head begins a chunk, and the message ends it.
  @inline(__always) func appendHead(cursor: RawSpan, before length: Int, into buffer: inout ByteBuffer) {
    let idLength = "id: \n".utf8.count + cursor.byteCount + note.utf8CodeUnitCount
    let count = idLength + length - HTTPChunkEncoder.chunkEnd.utf8CodeUnitCount
    if isChunked { HTTPChunkEncoder.chunkStart(count: count, into: &buffer) }
    buffer.append("id: ")
    buffer.append(cursor)
    if note.utf8CodeUnitCount > 0 { buffer.append(note) }
    buffer.append(UInt8(ascii: "\n"))
  }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    let hasHead = carriesCursor && !isCurrent && !record.isUnstored
    buffer.append(asChunk: isChunked && !hasHead) { buffer in
      record.forEachEvent(isCurrent: isCurrent) { appendEvent($0, record, shard, into: &buffer) }
    }
    if isChunked, hasHead { buffer.append(HTTPChunkEncoder.chunkEnd) }
  }

  /// One line of text without an event type.
  func appendSimple(_ record: RecordSpan, cursor: RawSpan, into buffer: inout ByteBuffer) -> Int? {
    let payload = record.payload
    guard !isJSON, record.flags.subtracting([.json, .retain]) == .text, record.type.isEmpty,
      SSEEncoder.isOneLine(payload)
    else { return nil }
    let length = "data: \n\n".utf8.count + payload.byteCount + HTTPChunkEncoder.chunkEnd.utf8CodeUnitCount
    appendHead(cursor: cursor, before: length, into: &buffer)
    buffer.append(count: length) { text in
      text.store(Self.beforeData.bytes, at: 0)
      text.store(payload, at: Self.beforeData.utf8CodeUnitCount)
      text.store(Self.afterData.bytes, at: length - Self.afterData.utf8CodeUnitCount)
    }
    if isChunked { return length }
    buffer.truncate(to: buffer.count - HTTPChunkEncoder.chunkEnd.utf8CodeUnitCount)
    return length - HTTPChunkEncoder.chunkEnd.utf8CodeUnitCount
  }

  private static var beforeData: StaticString { "data: " }
  /// The end of the event, and of its chunk.
  private static var afterData: StaticString { "\n\n\r\n" }

  private func appendEvent(_ kind: EventKind, _ record: RecordSpan, _ shard: ShardID, into buffer: inout ByteBuffer) {
    if kind.reservedType != nil || (!record.type.isEmpty && EventType.isOneLine(record.type)) {
      buffer.append("event: ")
      if let type = kind.reservedType { buffer.append(type) } else { buffer.append(record.type) }
      buffer.append(UInt8(ascii: "\n"))
    }
    if !isJSON, !record.sender.isEmpty, EventType.isOneLine(record.sender) {
      buffer.append("sender: ")
      buffer.append(record.sender)
      buffer.append(UInt8(ascii: "\n"))
    }
    if isJSON {
      buffer.append("data: ")
      renderer.appendEvent(kind, record, shard, into: &buffer)
      buffer.append("\n\n")
    } else if kind == .closed || kind == .deleted || kind == .removed {
      SSEEncoder.append(data: record.topic, into: &buffer)
    } else if record.flags.contains(.text) || record.payload.isEmpty {
      SSEEncoder.append(data: record.payload, into: &buffer)
    } else {
      buffer.append("data: ")
      Base64.append(encoded: record.payload, into: &buffer)
      buffer.append("\n\n")
    }
  }

  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { buffer in
      buffer.append(":\n")
      // The empty line must be omitted without an ID: some clients treat it as an event without data.
      guard let positions else { return }
      Self.appendID(positions, note: note, renderer, into: &buffer)
      buffer.append(UInt8(ascii: "\n"))
    }
  }

  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { buffer in
      if carriesCursor { Self.appendID(positions, note: note, renderer, into: &buffer) }
      buffer.append(event: Notice("gap") { $0.members(of: gap) })
    }
  }

  func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { $0.append(event: .stale(filters)) }
  }
}

extension ByteBuffer {
  mutating func append(event notice: Notice) {
    append(text: "event: tidings.\(notice.name)\ndata: ")
    append(notice.object)
    append("\n\n")
  }
}
