internal import Core
internal import EdgeKit
internal import JSON

/// Encodes messages as elements of the array in the response to a poll. A comma follows each.
final class PollEventEncoder: EventEncoder {
  private let renderer: EventRenderer

  init(_ renderer: EventRenderer) { self.renderer = renderer }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    record.forEachEvent(isCurrent: isCurrent) { kind in
      renderer.appendEvent(kind, record, shard, into: &buffer)
      buffer.append(",")
    }
  }

  func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer) {
    buffer.appendObject { json in
      json.member("type", "tidings.stale")
      json.array("topics", of: filters.map(\.description))
    }
    buffer.append(",")
  }
}

extension JSONBuilder {
  /// The member `events`, from the output of a `PollEventEncoder`.
  mutating func member(events: RawSpan) {
    array("events") {
      if !events.isEmpty { $0.value(nil) { $0.append(events.extracting(droppingLast: 1)) } }
    }
  }
}
