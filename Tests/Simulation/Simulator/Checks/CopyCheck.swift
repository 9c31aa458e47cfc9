internal import Core
internal import ShardAPI
internal import Wire

/// Reads what a broker answers on one link, and checks that it pushes a stored message once, however many event loops
/// of the other node want it.
final class CopyCheck {
  /// A length and a lane precede each piece on a link.
  private static let headerSize = 5
  /// A replica that is opened again after a failed write can commit its last entries a second time.
  private static let toleratedBytes = 4000

  private var stream = ByteBuffer()
  private var live = ByteBuffer()
  private var pushed: Set<Position> = []
  private var firstBytes = 0
  private var repeatedBytes = 0

  func add(_ bytes: UnsafeRawBufferPointer) throws {
    stream.append(bytes)
    while stream.count >= Self.headerSize {
      let end = Self.headerSize + stream.withUnsafeBytes { Int($0.loadUnaligned(as: UInt32.self).littleEndian) }
      guard stream.count >= end else { break }
      if stream.bytes.byte(at: 4) == WireLane.live.rawValue {
        live.append(stream.bytes.extracting(Self.headerSize..<end))
      }
      stream.removeFirst(end)
    }
    while let frame = removeFrame() {
      switch try NodeMessage(decoding: frame) {
      case .reply(_, let reply): count(reply)
      case .sharedPush(let shared): count(shared.reply)
      default: break
      }
    }
    guard repeatedBytes > firstBytes / 5 + Self.toleratedBytes else { return }
    throw CheckError("\(firstBytes) bytes of messages have cost \(firstBytes + repeatedBytes)")
  }

  private func removeFrame() -> Bytes? {
    let step = WireFrame.next(in: live.bytes)
    guard case .frame(let frame) = step else { return nil }
    let bytes = Bytes(copying: live.bytes.extracting(0..<frame.length))
    live.removeFirst(frame.length)
    return bytes
  }

  private func count(_ reply: ShardReply) {
    guard case .push(let push) = reply else { return }
    for piece in push.pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          let isFirst = pushed.insert(Position(push.shard, record.offset)).inserted
          if isFirst { firstBytes += record.length } else { repeatedBytes += record.length }
        }
      }
    }
  }
}
