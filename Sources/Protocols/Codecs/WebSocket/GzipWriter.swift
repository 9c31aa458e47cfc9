public import Core

/// Writes a gzip file (RFC 1952) part by part, with a `Deflater` that others use in between.
///
/// No part refers to an earlier one. So a response that is compressed over several turns needs no compressor of its own,
/// which would take 166 KiB.
public struct GzipWriter: ~Copyable {
  /// The magic number, the method deflate, no flags, no time, and an unknown operating system.
  private static let header: [UInt8] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]
  /// The end of an empty stored block, which `Deflater` leaves out.
  private static let endOfPart: [UInt8] = [0, 0, 0xff, 0xff]
  private static let storedBlock: UInt8 = 0
  private static let emptyLastBlock: [UInt8] = [3, 0]

  private var output = ByteBuffer()
  private var checksum: UInt32 = 0
  /// The size of the parts so far, before compression.
  public private(set) var length = 0

  public init() { output.append(Self.header) }

  public mutating func append(_ part: RawSpan, with deflater: Deflater) {
    guard !part.isEmpty else { return }
    checksum = Deflater.checksum(of: part, continuing: checksum)
    length += part.byteCount
    deflater.compress(part, into: &output)
    output.append(Self.endOfPart)
  }

  /// Appends a part as it is, in stored blocks. That takes hardly more time than copying it.
  public mutating func append(uncompressed part: RawSpan) {
    checksum = Deflater.checksum(of: part, continuing: checksum)
    length += part.byteCount
    for start in stride(from: 0, to: part.byteCount, by: Int(UInt16.max)) {
      let count = UInt16(clamping: part.byteCount - start)
      output.append(Self.storedBlock)
      output.append(littleEndian: count)
      output.append(littleEndian: ~count)
      output.append(part.extracting(start..<start + Int(count)))
    }
  }

  /// Removes and returns what has been written so far. A reader can unpack all parts in it without the rest of the file.
  public mutating func takeOutput() -> Bytes { exchange(&output, with: ByteBuffer()).freeze() }

  /// Returns the file, or what `takeOutput` has left of it. Call it once.
  public mutating func finish() -> Bytes {
    output.append(Self.emptyLastBlock)
    output.append(littleEndian: checksum)
    output.append(littleEndian: UInt32(truncatingIfNeeded: length))
    return takeOutput()
  }
}
