public import Core

/// Encodes frames (RFC 6455, section 5), with lengths in the shortest form.
public enum WebSocketEncoder {
  /// The maximum size of the reason in a close frame, in bytes.
  public static let largestCloseReason = FrameLayout.largestControlPayload - 2

  /// The size of the header of a server frame with a payload of this size.
  @inlinable public static func headerSize(payloadCount: Int) -> Int {
    payloadCount < 126 ? 2 : payloadCount <= 0xffff ? 4 : 10
  }

  /// Appends the header of a server frame. Exactly `payloadCount` bytes of payload must follow on the wire.
  public static func append(
    header opcode: WebSocketOpcode, payloadCount: Int, isFinal: Bool = true, isCompressed: Bool = false,
    into buffer: inout ByteBuffer
  ) {
    buffer.append(count: headerSize(payloadCount: payloadCount)) {
      write(opcode, payloadCount, isFinal, isCompressed, mask: 0, to: &$0)
    }
  }

  /// Appends a server frame.
  public static func append(
    _ opcode: WebSocketOpcode, _ payload: RawSpan, isFinal: Bool = true, isCompressed: Bool = false,
    into buffer: inout ByteBuffer
  ) {
    append(header: opcode, payloadCount: payload.byteCount, isFinal: isFinal, isCompressed: isCompressed, into: &buffer)
    buffer.append(payload)
  }

  /// Appends a server frame whose payload `body` writes directly into the buffer.
  ///
  /// `sizeHint` is the expected payload size. If the actual size needs a longer or shorter header, the payload is moved
  /// by a few bytes.
  @inlinable public static func append(
    _ opcode: WebSocketOpcode, sizeHint: Int, isCompressed: Bool = false, into buffer: inout ByteBuffer,
    body: (inout ByteBuffer) -> Void
  ) {
    let estimatedSize = headerSize(payloadCount: sizeHint)
    let start = buffer.count
    buffer.makeRoom(for: estimatedSize + sizeHint)
    buffer.append(count: estimatedSize) { _ in }
    body(&buffer)
    writeReservedHeader(opcode, isCompressed, headerAt: start, estimatedSize, &buffer)
  }

  @usableFromInline static func writeReservedHeader(
    _ opcode: WebSocketOpcode, _ isCompressed: Bool, headerAt start: Int, _ estimatedSize: Int,
    _ buffer: inout ByteBuffer
  ) {
    let count = buffer.count - start - estimatedSize
    precondition(count >= 0, "the body must not remove existing bytes from the buffer")
    buffer.replace(start..<start + estimatedSize, count: headerSize(payloadCount: count)) {
      write(opcode, count, true, isCompressed, mask: 0, to: &$0)
    }
  }

  /// Appends a client frame, masked with `mask`.
  public static func append(
    masked opcode: WebSocketOpcode, _ payload: RawSpan, mask: WebSocketMask, isFinal: Bool = true,
    isCompressed: Bool = false, into buffer: inout ByteBuffer
  ) {
    let size = headerSize(payloadCount: payload.byteCount) + 4
    buffer.append(count: size + payload.byteCount) { frame in
      write(opcode, payload.byteCount, isFinal, isCompressed, mask: FrameLayout.maskBit, to: &frame)
      frame.storeBytes(of: mask.littleEndian.littleEndian, toByteOffset: size - 4, as: UInt32.self)
      frame.store(payload, at: size)
      var mask = mask
      mask.apply(to: size..<frame.byteCount, of: &frame)
    }
  }

  /// Appends the payload of a close frame. A reason that is too long is truncated between two characters.
  public static func append(
    closePayload code: WebSocketCloseCode, reason: RawSpan, into buffer: inout ByteBuffer
  ) {
    precondition(code.mayBeSent, "this code is not allowed in a close frame")
    var end = min(reason.byteCount, largestCloseReason)
    if end < reason.byteCount { while end > 0, reason.byte(at: end) & 0xc0 == 0x80 { end -= 1 } }
    buffer.append(bigEndian: code.rawValue)
    buffer.append(reason.extracting(..<end))
  }

  /// Appends a server's close frame.
  public static func append(
    close code: WebSocketCloseCode, reason: RawSpan, into buffer: inout ByteBuffer
  ) {
    append(.close, sizeHint: 0, into: &buffer) { append(closePayload: code, reason: reason, into: &$0) }
  }

  /// Appends a server's close frame.
  public static func append(
    close code: WebSocketCloseCode, reason: StaticString = "", into buffer: inout ByteBuffer
  ) {
    append(close: code, reason: reason.bytes, into: &buffer)
  }

  /// Appends the server's reply to a close frame. It repeats the peer's code, and is empty if the peer sent none.
  public static func append(closeReply code: WebSocketCloseCode?, into buffer: inout ByteBuffer) {
    if let code { append(close: code, into: &buffer) } else { append(header: .close, payloadCount: 0, into: &buffer) }
  }

  /// Describes the first of some frames that this encoder has written for a server. The frame ends with its payload.
  public static func firstFrame(in frames: RawSpan) -> (isPlainText: Bool, payload: Range<Int>) {
    let (start, count) =
      switch frames.byte(at: 1) {
      case UInt8(FrameLayout.twoByteLength):
        (4, Int(frames.bigEndian(UInt16.self, at: 2)))
      case UInt8(FrameLayout.eightByteLength):
        (10, Int(frames.bigEndian(UInt64.self, at: 2)))
      default: (2, Int(frames.byte(at: 1)))
      }
    return (frames.byte(at: 0) == FrameLayout.finalBit | WebSocketOpcode.text.rawValue, start..<start + count)
  }

  private static func write(
    _ opcode: WebSocketOpcode, _ payloadCount: Int, _ isFinal: Bool, _ isCompressed: Bool, mask: UInt8,
    to header: inout MutableRawSpan
  ) {
    precondition(
      !opcode.isControl || payloadCount <= FrameLayout.largestControlPayload, "a control frame has at most 125 bytes")
    let first = opcode.rawValue | (isFinal ? FrameLayout.finalBit : 0) | (isCompressed ? FrameLayout.compressedBit : 0)
    header.store(first, at: 0)
    switch headerSize(payloadCount: payloadCount) {
    case 2:
      header.store(UInt8(payloadCount) | mask, at: 1)
    case 4:
      header.store(UInt8(FrameLayout.twoByteLength) | mask, at: 1)
      header.storeBytes(of: UInt16(payloadCount).bigEndian, toByteOffset: 2, as: UInt16.self)
    default:
      header.store(UInt8(FrameLayout.eightByteLength) | mask, at: 1)
      header.storeBytes(of: UInt64(payloadCount).bigEndian, toByteOffset: 2, as: UInt64.self)
    }
  }
}
