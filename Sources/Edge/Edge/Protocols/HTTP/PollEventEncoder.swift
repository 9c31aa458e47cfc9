internal import Core

/// Encodes messages as elements of the array in the response to a poll. A comma follows each.
final class PollEventEncoder: EventEncoder {
  let transport = Transport.longPoll
  private let renderer: EventRenderer

  init(_ renderer: EventRenderer) { self.renderer = renderer }

  func appendMessage(_ record: RecordView, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer) {
    record.forEachEvent(isCurrent: isCurrent) { kind in
      buffer.append(UInt8(ascii: "{"))
      renderer.appendEvent(kind, record, shard, into: &buffer)
      buffer.append("},")
    }
  }
}
