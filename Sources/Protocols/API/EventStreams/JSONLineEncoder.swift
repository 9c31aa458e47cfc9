internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Reading

/// Encodes messages as NDJSON: one object per line.
final class JSONLineEncoder: EventEncoder {
  let hasHeartbeats = true
  private let renderer: EventRenderer
  private let isChunked: Bool

  init(_ renderer: EventRenderer, isChunked: Bool) {
    self.renderer = renderer
    self.isChunked = isChunked
  }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    buffer.append(asChunk: isChunked) { buffer in
      record.forEachEvent(isCurrent: isCurrent) { kind in
        renderer.appendEvent(kind, record, shard, into: &buffer)
        buffer.append("\n")
      }
    }
  }

  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { $0.append("\n") }
  }

  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { $0.append(line: Notice("gap") { $0.members(of: gap) }) }
  }

  func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { $0.append(line: .stale(filters)) }
  }
}

extension ByteBuffer {
  mutating func append(line notice: Notice) {
    appendObject { $0.member(notice.name, json: notice.object) }
    append("\n")
  }
}
