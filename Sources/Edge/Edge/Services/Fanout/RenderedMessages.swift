internal import Core
internal import EdgeKit

/// The messages of one format, each rendered once for all audiences of an event loop.
final class RenderedMessages {
  let encoder: any EventEncoder
  let transport: Transport
  /// A copy of `encoder.carriesCursor`, which is needed for every message.
  let carriesCursor: Bool
  /// Each format has its own, so that consecutive messages of an audience are adjacent in memory.
  var arena = RenderArena()
  private(set) var count = 0

  private var head = ByteBuffer()
  private var text = ByteBuffer()
  /// The message that is being delivered. `whole` includes the head for audiences of a single shard.
  private var last: (number: UInt64, body: RenderArena.Piece, whole: RenderArena.Piece?)?

  init(_ encoder: any EventEncoder, _ transport: Transport) {
    self.encoder = encoder
    self.transport = transport
    carriesCursor = encoder.carriesCursor
  }

  deinit { arena.freeAll() }

  /// Appends a message to the stream of an audience. `number` is the same for all audiences that receive it.
  @inline(__always) func append(
    _ record: RecordView, _ shard: ShardID, number: UInt64, at time: WallTime, cursor: () -> UnsafeRawBufferPointer,
    to audience: Audience
  ) {
    let hasOwnHead = carriesCursor && audience.shards.count > 1
    let known = last?.number == number ? last : nil
    if !hasOwnHead, let whole = known?.whole { return audience.stream.append(whole, arena: &arena) }
    text.removeAll()
    let cursor = carriesCursor ? cursor() : nil
    let length: Int
    if let known, let cursor {
      length = known.body.count
      encoder.appendHead(cursor: cursor.bytes, before: length, into: &text)
      if hasOwnHead {
        audience.stream.append(text.withUnsafeBytes { arena.store($0) }, arena: &arena)
        return audience.stream.append(known.body, arena: &arena)
      }
      text.append(UnsafeRawBufferPointer(start: known.body.start, count: length))
    } else {
      count += 1
      length = append(record, shard, at: time, cursor: cursor, to: &text)
    }
    let whole = text.withUnsafeBytes { arena.store($0) }
    last = (
      number, RenderArena.Piece(start: whole.start + (whole.count - length), count: length, chunk: whole.chunk),
      hasOwnHead ? nil : whole
    )
    audience.stream.append(whole, arena: &arena)
  }

  /// Appends an unstored message. It has no cursor, so it is the same for all audiences.
  func append(unstored record: RecordView, _ shard: ShardID, number: UInt64, to audience: Audience) {
    if let last, last.number == number { return audience.stream.append(last.body, arena: &arena) }
    count += 1
    text.removeAll()
    encoder.appendMessage(record.span, shard, at: record.time, isCurrent: false, into: &text)
    let piece = text.withUnsafeBytes { arena.store($0) }
    last = (number, piece, piece)
    audience.stream.append(piece, arena: &arena)
  }

  /// Appends a message, after a head if there is a cursor. Returns the length of the message without the head.
  @discardableResult @inline(__always) func append(
    _ record: RecordView, _ shard: ShardID, at time: WallTime, cursor: UnsafeRawBufferPointer?,
    to output: inout ByteBuffer
  ) -> Int {
    if let cursor, let length = encoder.appendSimple(record.span, cursor: cursor.bytes, into: &output) { return length }
    // The head depends on the length of the message. It is nearly always as long as the previous head, so the message
    // need not move.
    let gap = output.count..<output.count + head.count
    _ = output.reserve(gap.count)
    output.advance(gap.count)
    encoder.appendMessage(record.span, shard, at: time, isCurrent: false, into: &output)
    let length = output.count - gap.upperBound
    guard let cursor else { return length }
    head.removeAll()
    encoder.appendHead(cursor: cursor.bytes, before: length, into: &head)
    head.withUnsafeBytes { output.replace(gap, with: $0) }
    return length
  }
}
