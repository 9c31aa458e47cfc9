internal import Core
internal import Wire

/// Collects the received bytes of one lane until a message is complete.
final class LaneAssembly {
  let lane: WireLane
  var buffer = ByteBuffer()

  init(_ lane: WireLane) { self.lane = lane }

  /// Removes and returns all complete messages in one buffer; nil if there is none.
  func removeCompleteMessages(limit: Int) throws(WireError) -> Bytes? {
    var end = 0
    var missing = 0
    scan: while end < buffer.count {
      switch WireFrame.next(in: buffer.bytes.extracting(end..<buffer.count), limit: limit) {
      case .frame(let frame):
        guard frame.lane == lane else { throw .contradiction }
        end += frame.length
      case .needMore(let count):
        missing = count
        break scan
      case .refused(let refusal): throw refusal
      }
    }
    guard end > 0 else {
      // Reserve space for the whole message and for what may follow it in its last frame, so that a long message is
      // never copied.
      if missing > 0 { _ = buffer.reserve(missing + LinkBounds.frameBytes) }
      return nil
    }
    var rest = ByteBuffer()
    if end < buffer.count {
      rest = ByteBuffer(capacity: buffer.count - end + missing + LinkBounds.frameBytes)
      rest.append(buffer.bytes.extracting(end..<buffer.count))
    }
    swap(&rest, &buffer)
    rest.truncate(to: end)
    return rest.freeze()
  }
}
