internal import Core

/// The body of the last response to a publish. In a batch for one topic, the next one differs only in its offset. A result is valid until the next call.
struct PublishResponseBody: ~Copyable {
  /// The body, followed by the topic without escapes.
  private var text = ByteBuffer()
  private var length = 0
  private var offsetEnds = (0, 0)
  private var last: (offset: Offset, time: WallTime, isDuplicate: Bool)?

  private var body: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: text.readPointer, count: length) }

  mutating func render(
    _ topic: UnsafeRawBufferPointer, _ position: Position, _ time: WallTime, isDuplicate: Bool, with renderer: EventRenderer
  ) -> UnsafeRawBufferPointer {
    text.removeAll()
    offsetEnds = renderer.appendPublished(topic, position.shard, position.offset, time, isDuplicate: isDuplicate, into: &text)
    length = text.count
    text.append(topic)
    last = (position.offset, time, isDuplicate)
    return body
  }

  /// Returns nil if the body must be rendered.
  @inline(__always) mutating func next(_ topic: UnsafeRawBufferPointer, _ position: Position, _ time: WallTime, isDuplicate: Bool)
    -> UnsafeRawBufferPointer?
  {
    guard let last, last.offset.next == position.offset, last.time == time, last.isDuplicate == isDuplicate,
      topic.isEqual(to: UnsafeRawBufferPointer(start: text.readPointer + length, count: text.count - length)),
      text.incrementDecimal(before: offsetEnds.0), text.incrementDecimal(before: offsetEnds.1)
    else { return nil }
    self.last?.offset = position.offset
    return body
  }
}
