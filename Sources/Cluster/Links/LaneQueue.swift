internal import Core
internal import Wire

/// The messages that wait in one lane of a connection. They are encoded as one stream of bytes, which can be removed in
/// pieces of any length.
final class LaneQueue {
  /// Full segments. Those before `first` were removed.
  private var segments: [Bytes] = []
  private var first = 0
  /// The segment that new messages are written to.
  private var tail = ByteBuffer()
  /// The number of bytes already removed from the first segment, or from the tail if there is none.
  private var offset = 0
  /// The number of waiting bytes.
  private(set) var count = 0
  /// The number of bytes that were ever removed.
  private(set) var removed = 0

  /// Encodes a message at the end. Throws and appends nothing if it is too long.
  func append(_ message: NodeMessage, limit: Int) throws(WireError) {
    if tail.count >= LinkBounds.segmentBytes { closeSegment() }
    let before = tail.count
    try message.encode(into: &tail, limit: limit)
    count += tail.count - before
  }

  /// Passes the next bytes to `body` and removes them.
  func consume(atMost limit: Int, _ body: (RawSpan) -> Void) {
    if first < segments.count {
      let segment = segments[first]
      let end = min(segment.count, offset + limit)
      passBytes(segment.readPointer + offset, end - offset, body)
      extendLifetime(segment)
      advance(to: end)
      if end == segment.count { dropSegment() }
    } else {
      let end = min(tail.count, offset + limit)
      passBytes(tail.readPointer + offset, end - offset, body)
      advance(to: end)
      if end == tail.count {
        tail.removeAll(keepingCapacity: tail.capacity <= 2 * LinkBounds.segmentBytes)
        offset = 0
      }
    }
  }

  private func passBytes(_ start: UnsafeRawPointer, _ count: Int, _ body: (RawSpan) -> Void) {
    body(unsafe RawSpan(_unsafeStart: start, byteCount: count))
  }

  private func advance(to end: Int) {
    count -= end - offset
    removed += end - offset
    offset = end
  }

  private func closeSegment() {
    var full = ByteBuffer()
    swap(&full, &tail)
    segments.append(full.freeze())
  }

  private func dropSegment() {
    segments[first] = Bytes()
    first += 1
    offset = 0
    if first == segments.count {
      segments.removeAll(keepingCapacity: true)
      first = 0
    }
  }
}
