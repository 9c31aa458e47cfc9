internal import Core
internal import EdgeKit
internal import JSON
internal import ShardAPI
internal import Streams

/// Collects a stream's data for one response. It reads past its size limit if necessary, so that a response never ends
/// in the middle of an append.
final class StreamData: StreamSink {
  let status: StreamStatus
  let format: StreamFormat
  /// Where the response begins.
  let start: StreamPosition
  private let limit: Int
  /// The messages of a JSON stream are separated by commas.
  private var collected = ByteBuffer()
  /// The position after the last collected message.
  private(set) var next: StreamPosition
  /// Whether the last message was appended together with others that are not collected yet.
  private(set) var isWithinAppend = false
  /// Whether nothing will ever follow the collected data.
  private(set) var isClosed = false

  init(_ status: StreamStatus, from position: StreamPosition, limit: Int) {
    self.status = status
    self.limit = limit
    format = StreamFormat(status.properties?.contentType ?? Bytes())
    start = position
    next = position
  }

  var isEmpty: Bool { collected.isEmpty }
  var contentType: Bytes { status.properties?.contentType ?? StreamRequest.defaultType }
  var wantedBytes: Int { isWithinAppend || collected.count < limit ? max(limit - collected.count, limit / 4) : 0 }

  func add(_ record: RecordView) {
    if record.flags.contains(.close) { isClosed = true }
    guard !record.flags.contains(.noMessage) else { return }
    let change = StreamChange(record)
    let position = status.position(of: record, change)
    guard position > next else { return }
    next = position
    isWithinAppend = change?.isLast == false
    if !EventType.isAnnouncement(record.type.bytes) { format.append(record, to: &collected) }
  }

  /// Call this when the scan has reached the end of the stream.
  func reachEnd() {
    // Several positions can denote the beginning. Return the canonical one, which is the end of an empty stream.
    if next == .start { next = status.end }
    if status.isClosed, next <= status.end { isClosed = true }
  }

  /// Returns the collected data, and keeps no memory.
  func take() -> Bytes {
    var taken = ByteBuffer()
    swap(&taken, &collected)
    return taken.freeze()
  }
}

/// How the data of a stream is sent.
enum StreamFormat {
  /// The messages are elements of an array.
  case json
  case text
  /// Server-sent events contain the data as Base64.
  case binary

  init(_ type: Bytes) {
    if StreamProperties.isSameType(type, Bytes("application/json")) {
      self = .json
    } else {
      self = type.text.lowercased().hasPrefix("text/") ? .text : .binary
    }
  }

  /// Appends a message to the data that was collected before.
  func append(_ record: RecordView, to data: inout ByteBuffer) {
    guard case .json = self else { return data.append(record.payload) }
    if !data.isEmpty { data.append(UInt8(ascii: ",")) }
    if record.flags.contains(.json) {
      data.append(record.payload)
    } else if record.flags.contains(.text) {
      data.append(jsonString: record.payload.bytes)
    } else {
      data.append(UInt8(ascii: "\""))
      Base64.append(encoded: record.payload.bytes, into: &data)
      data.append(UInt8(ascii: "\""))
    }
  }

  /// The body of a response with this data.
  func body(_ data: Bytes) -> Bytes {
    guard case .json = self else { return data }
    var body = ByteBuffer(capacity: data.count + 2)
    body.append(UInt8(ascii: "["))
    body.append(data)
    body.append(UInt8(ascii: "]"))
    return body.freeze()
  }
}

extension Bytes {
  /// The bytes at the end that begin a UTF-8 character without completing it.
  var unfinishedCharacter: Bytes {
    for length in 0..<Swift.min(3, count) {
      let byte = self[count - 1 - length]
      if byte & 0xc0 == 0x80 { continue }
      // The first byte has as many leading ones as the character has bytes.
      return (~byte).leadingZeroBitCount > length + 1 ? Bytes(slice(count - 1 - length..<count).array) : Bytes()
    }
    return Bytes()
  }
}
