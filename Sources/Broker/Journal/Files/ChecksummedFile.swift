public import Core

extension UnsafeRawBufferPointer {
  /// Reads a little-endian number at `position`.
  func number<T: FixedWidthInteger & BitwiseCopyable>(_ position: Int, _ type: T.Type = UInt64.self) -> T {
    T(littleEndian: loadUnaligned(fromByteOffset: position, as: T.self))
  }
}

/// The header of every small file in a data directory: `magic u64 | version u32 | CRC-32C u32` of everything after it.
public enum ChecksummedFile {
  static let headerSize = 16
  static let version: UInt32 = 1

  /// Returns whether a newer release wrote the file. Such a file is not damaged, and must not be changed.
  ///
  /// Later versions repeat their number in all four bytes, so that a few flipped bits cannot turn version 1 into one of
  /// them.
  static func isNewer(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard bytes.count >= headerSize, bytes[..<4].elementsEqual("TIDE".utf8) else { return false }
    return bytes[8] > version && bytes[8..<12].allSatisfy { $0 == bytes[8] }
  }

  /// The whole file with this content.
  public static func encode(_ magic: StaticString, _ content: Bytes) -> Bytes {
    var buffer = ByteBuffer(capacity: headerSize + content.count)
    begin(magic, into: &buffer)
    buffer.append(content)
    seal(&buffer)
    return buffer.freeze()
  }

  /// The content of a whole file; nil if the file is damaged.
  public static func decode(_ magic: StaticString, _ file: Bytes) -> Bytes? {
    file.withUnsafeBytes { open(magic, $0) != nil } ? file.slice(headerSize..<file.count) : nil
  }

  static func begin(_ magic: StaticString, into buffer: inout ByteBuffer) {
    precondition(magic.utf8CodeUnitCount == 8 && buffer.isEmpty)
    buffer.append(magic)
    buffer.append(littleEndian: version)
    buffer.append(littleEndian: UInt32(0))
  }

  /// Writes the checksum of everything after the header, and of `body`, which follows in the file.
  static func seal(_ buffer: inout ByteBuffer, followedBy body: Bytes = Bytes()) {
    var checksum = buffer.withUnsafeBytes { CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[headerSize...])) }
    checksum = body.withUnsafeBytes { CRC32C.of($0, continuing: checksum) }
    buffer.store(littleEndian: checksum, at: 12)
  }

  /// Returns the content after the header, or nil if the magic number, the version or the checksum is wrong.
  static func open(_ magic: StaticString, _ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    guard let stored = checksum(in: bytes, after: magic) else { return nil }
    let rest = UnsafeRawBufferPointer(rebasing: bytes[headerSize...])
    return CRC32C.of(rest) == stored ? rest : nil
  }

  /// Returns the checksum in the header, or nil if the magic number or the version is wrong.
  static func checksum(in bytes: UnsafeRawBufferPointer, after magic: StaticString) -> UInt32? {
    guard bytes.count >= headerSize else { return nil }
    let expected = UnsafeRawBufferPointer(start: magic.utf8Start, count: 8)
    guard bytes[..<8].elementsEqual(expected), bytes.number(8, UInt32.self) == version else { return nil }
    return bytes.number(12, UInt32.self)
  }
}
