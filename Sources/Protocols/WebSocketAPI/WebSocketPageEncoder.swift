internal import Core
internal import EdgeKit
internal import WebSocket

/// The pages of the subprotocol `tidings.v1.pages`. A page is one compressed text frame with a JSON array of messages.
///
/// Frames are compressed without reference to earlier ones, so an event of 150 bytes hardly shrinks alone. In a page, it
/// takes about 12.
final class WebSocketPageEncoder: PageEncoder {
  /// A browser shows no sign of life until a frame is complete, and `tidings.js` can give up after 750 ms without one.
  /// At 400 kbit/s, this size takes 650 ms even if it does not shrink. Larger pages would compress only a little better.
  private static let largestPage = 32 << 10
  /// A larger message gains little from its neighbours. It keeps its own frame, which can be binary.
  private static let largestPayload = 16 << 10

  private let asText: WebSocketEventEncoder
  private let alone: WebSocketEventEncoder
  private let deflater = Deflater()
  private var page = ByteBuffer()
  private var joined = ByteBuffer()

  init(_ renderer: EventRenderer, alone: WebSocketEventEncoder) {
    asText = WebSocketEventEncoder(renderer, .none, sendsBinary: false)
    self.alone = alone
  }

  func appendUncompressed(_ record: RecordSpan, _ shard: ShardID, isCurrent: Bool, into buffer: inout ByteBuffer) {
    let encoder = record.payload.byteCount <= Self.largestPayload ? asText : alone
    encoder.appendEvents(of: record, shard, isCurrent: isCurrent, id: nil, into: &buffer)
  }

  func joinIntoPages(_ buffer: inout ByteBuffer, from start: Int) {
    var at = start
    while at < buffer.count {
      let rest = buffer.bytes.extracting(at..<buffer.count)
      let (isPlainText, payload) = WebSocketEncoder.firstFrame(in: rest)
      let fits = isPlainText && payload.count <= Self.largestPage
      if !fits || page.count + payload.count > Self.largestPage { finishPage() }
      if fits {
        page.append(page.isEmpty ? UInt8(ascii: "[") : UInt8(ascii: ","))
        page.append(rest.extracting(payload))
      } else {
        joined.append(rest.extracting(0..<payload.upperBound))
      }
      at += payload.upperBound
    }
    finishPage()
    buffer.truncate(to: start)
    buffer.append(contentsOf: joined)
    joined.removeAll(keepingCapacity: joined.capacity <= 2 * Self.largestPage)
  }

  private func finishPage() {
    guard !page.isEmpty else { return }
    page.append(UInt8(ascii: "]"))
    WebSocketEncoder.append(.text, sizeHint: page.count / 4, isCompressed: true, into: &joined) { frame in
      page.withBytes { deflater.compress($0, into: &frame) }
    }
    page.removeAll()
  }
}
