internal import Core

/// The footer after every append. The next append overwrites it.
///
/// If the footer exists, the write was completed. It also records what was durable when the write was made.
///
///
/// ```
///  0  "DONE"   read as an entry length, this would be far too large
///  4  u32  CRC-32C of bytes 8 ..< 32
///  8  u64  last offset before the footer
/// 16  u64  durable offset when written
/// 24  u64  position of the footer in its file
/// ```
struct AppendFooter: Equatable {
  static let size = 32
  static let magic: UInt32 = 0x454e_4f44

  var last: Offset
  var durable: Offset
  var position: Int

  func append(to buffer: inout ByteBuffer) {
    let start = buffer.reserve(Self.size)
    start.storeBytes(of: Self.magic.littleEndian, as: UInt32.self)
    start.storeBytes(of: last.value.littleEndian, toByteOffset: 8, as: UInt64.self)
    start.storeBytes(of: durable.value.littleEndian, toByteOffset: 16, as: UInt64.self)
    start.storeBytes(of: UInt64(position).littleEndian, toByteOffset: 24, as: UInt64.self)
    let checksum = CRC32C.of(UnsafeRawBufferPointer(start: start + 8, count: Self.size - 8))
    start.storeBytes(of: checksum.littleEndian, toByteOffset: 4, as: UInt32.self)
    buffer.advance(Self.size)
  }

  func encoded() -> Bytes {
    var buffer = ByteBuffer(capacity: Self.size)
    append(to: &buffer)
    return buffer.freeze()
  }

  /// Reads the footer at the start of `bytes`, which are at `position` in their file. Returns nil if there is none.
  init?(_ bytes: UnsafeRawBufferPointer, position: Int) {
    guard bytes.count >= Self.size, bytes.number(0, UInt32.self) == Self.magic else { return nil }
    guard bytes.number(24) == UInt64(position) else { return nil }
    let sealed = UnsafeRawBufferPointer(rebasing: bytes[8..<Self.size])
    guard CRC32C.of(sealed) == bytes.number(4, UInt32.self) else { return nil }
    self.init(last: Offset(bytes.number(8)), durable: Offset(bytes.number(16)), position: position)
  }

  init(last: Offset, durable: Offset, position: Int) {
    self.last = last
    self.durable = durable
    self.position = position
  }
}

extension JournalLog {
  /// The number of bytes of the last write that the next write to a segment overwrites.
  package static var overwrittenBytes: Int { AppendFooter.size }
}
