public import Core

/// Writes a gzip file (RFC 1952) part by part, with a `Deflater` that others use in between.
///
/// No part refers to an earlier one. So a response that is compressed over several turns needs no state of zlib, which
/// would take 256 KiB.
public struct GzipWriter: ~Copyable {
  /// The magic number, the method deflate, no flags, no time, and an unknown operating system.
  private static let header: [UInt8] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]
  /// The end of an empty stored block, which `Deflater` leaves out.
  private static let endOfPart: [UInt8] = [0, 0, 0xff, 0xff]
  private static let emptyLastBlock: [UInt8] = [3, 0]

  private var output = ByteBuffer()
  private var checksum: UInt = 0
  /// The size of the parts so far, before compression.
  public private(set) var length = 0

  public init() { output.append(Self.header) }

  public mutating func append(_ part: RawSpan, with deflater: Deflater) {
    guard !part.isEmpty else { return }
    checksum = ZlibStream.checksum(of: part, continuing: checksum)
    length += part.byteCount
    deflater.compress(part, into: &output)
    output.append(Self.endOfPart)
  }

  /// Returns the file. Call it once.
  public mutating func finish() -> Bytes {
    output.append(Self.emptyLastBlock)
    output.append(littleEndian: UInt32(truncatingIfNeeded: checksum))
    output.append(littleEndian: UInt32(truncatingIfNeeded: length))
    return exchange(&output, with: ByteBuffer()).freeze()
  }
}
