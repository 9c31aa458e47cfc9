public import Core

/// Encodes a chunked body, for responses whose length is not known at the start.
public enum HTTPChunkEncoder {
  /// Appends the line before a chunk of `count` bytes. The caller then sends the bytes, followed by `chunkEnd`.
  @inlinable @inline(__always) public static func chunkStart(count: Int, into buffer: inout ByteBuffer) {
    precondition(count > 0, "a chunk must not be empty, because that would end the body")
    buffer.append(count: lineLength(count)) { storeLine(count, in: &$0) }
  }

  /// The bytes after the data of a chunk.
  @inlinable public static var chunkEnd: StaticString { "\r\n" }

  /// Appends one chunk, or nothing if `bytes` is empty.
  public static func chunk(_ bytes: RawSpan, into buffer: inout ByteBuffer) {
    guard bytes.byteCount > 0 else { return }
    chunkStart(count: bytes.byteCount, into: &buffer)
    buffer.append(bytes)
    buffer.append(chunkEnd)
  }

  /// Converts everything in the buffer from `start` into one chunk. Does nothing if there is nothing. Returns the
  /// length of the line before the chunk's data.
  @discardableResult public static func chunk(from start: Int, in buffer: inout ByteBuffer) -> Int {
    let count = buffer.count - start
    guard count > 0 else { return 0 }
    let line = lineLength(count)
    buffer.makeRoom(for: line + 2)
    buffer.replace(start..<start, count: line) { storeLine(count, in: &$0) }
    buffer.append(chunkEnd)
    return line
  }

  /// Appends only the data of complete chunks that this type has written. They are not checked.
  public static func appendData(ofChunks chunks: RawSpan, into buffer: inout ByteBuffer) {
    var at = 0
    while at < chunks.byteCount {
      var count = 0
      while case let digit = chunks.byte(at: at), digit != UInt8(ascii: "\r") {
        count = count << 4 | Int(digit.isDigit ? digit - UInt8(ascii: "0") : digit - UInt8(ascii: "a") + 10)
        at += 1
      }
      at += chunkEnd.utf8CodeUnitCount
      buffer.append(chunks.extracting(at..<at + count))
      at += count + chunkEnd.utf8CodeUnitCount
    }
  }

  /// Appends the end of the body.
  public static func lastChunk(into buffer: inout ByteBuffer) {
    buffer.append("0\r\n\r\n")
  }

  /// Writes the line before a chunk: its length in hexadecimal.
  @inlinable @inline(__always) static func storeLine(_ count: Int, in line: inout MutableRawSpan) {
    var rest = count
    var at = line.byteCount &- 2
    line.store(chunkEnd.bytes, at: at)
    while at > 0 {
      at &-= 1
      line.store(hexadecimalDigit(UInt8(truncatingIfNeeded: rest) & 15), at: at)
      rest &>>= 4
    }
  }

  @inlinable static func lineLength(_ count: Int) -> Int { (Int.bitWidth &+ 3 &- count.leadingZeroBitCount) &>> 2 &+ 2 }

  @inlinable static func hexadecimalDigit(_ digit: UInt8) -> UInt8 {
    digit &+ (digit < 10 ? UInt8(ascii: "0") : UInt8(ascii: "a") - 10)
  }
}
