public import Core

/// How far a replica has got with erasing and checking its log, saved so that this work resumes after a restart. Losing
/// it only costs time.
///
/// It is stored after the `DurableMark` in the same slot, and includes that mark's checksum. So a write that is cut
/// off after the mark cannot pair the new mark with the progress of an old one.
public struct UpkeepProgress: Equatable, Sendable {
  private static var size: Int { ChecksummedFile.headerSize + 40 }

  /// The number of `eraseDeleted` commands that the next two fields reflect.
  public var erasures: UInt64 = 0
  /// Messages that were deleted up to this offset are gone from the snapshots, and from the segments before
  /// `nextToErase`.
  public var erasableUpTo = Offset.zero
  public var nextToErase = Offset.zero
  /// Where the check of the files continues after a start.
  public var nextToCheck = Offset.zero

  public init() {}

  /// Empty if there is no progress.
  func encoded(after mark: UInt32) -> Bytes {
    guard self != UpkeepProgress() else { return Bytes() }
    var buffer = ByteBuffer(capacity: Self.size)
    ChecksummedFile.begin("TIDEKEEP", into: &buffer)
    for value in [UInt64(mark), erasures, erasableUpTo.value, nextToErase.value, nextToCheck.value] {
      buffer.append(littleEndian: value)
    }
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  init(_ bytes: UnsafeRawBufferPointer, after mark: UInt32) {
    guard bytes.count >= Self.size,
      let body = ChecksummedFile.open("TIDEKEEP", UnsafeRawBufferPointer(rebasing: bytes[..<Self.size])),
      body.number(0) == UInt64(mark)
    else { return }
    erasures = body.number(8)
    erasableUpTo = Offset(body.number(16))
    nextToErase = Offset(body.number(24))
    nextToCheck = Offset(body.number(32))
  }
}
