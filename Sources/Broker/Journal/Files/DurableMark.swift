internal import Core

/// A small file beside the log that records how far the log was durable, and which files must therefore exist. Recovery
/// uses it to detect a truncated or missing log.
///
/// The file has two slots that are written alternately, so that one of them is always intact.
struct DurableMark: Equatable {
  static let slotSpacing = 4096
  static let fileSize = 2 * slotSpacing
  static let size = ChecksummedFile.headerSize + 64

  /// The number of this mark. The newer slot has the higher number.
  var sequence: UInt64 = 0
  /// The offset up to which every entry was durable. It is lower than in an older mark if entries were truncated since.
  var durable = Offset.zero
  /// The first offset of the log. Segments before it are being removed. 0 means unknown.
  var first = Offset.zero
  /// The first offset of the segment that was being written. 0 means unknown.
  var active = Offset.zero
  /// The offset up to which every entry was committed. This is a hint and may be out of date.
  var committed = Offset.zero
  /// The offset up to which the log is still being filled after a reset, or 0 if it is complete.
  ///
  /// The reset installed a snapshot at this offset, so the snapshot does not prove that the log reached it.
  var fillTarget = Offset.zero
  /// Whether the log is being reset. If so, the other fields describe the new log, or are 0 if no file in the directory
  /// counts.
  var isResetting = false
  /// The `HardState.promise` that was durable. The file of term and vote cannot have a lower one.
  var promise: UInt64 = 0
  var progress = UpkeepProgress()

  var position: Int { sequence.isMultiple(of: 2) ? 0 : Self.slotSpacing }

  func encoded() -> Bytes {
    var buffer = ByteBuffer(capacity: Self.size)
    ChecksummedFile.begin("TIDEMARK", into: &buffer)
    for value in [sequence, durable.value, first.value, active.value, committed.value, fillTarget.value] {
      buffer.append(littleEndian: value)
    }
    buffer.append(littleEndian: UInt64(isResetting ? 1 : 0))
    buffer.append(littleEndian: promise)
    ChecksummedFile.seal(&buffer)
    let checksum = buffer.withUnsafeBytes { Self.checksum(in: $0) }
    buffer.append(progress.encoded(after: checksum))
    return buffer.freeze()
  }

  private static func checksum(in slot: UnsafeRawBufferPointer) -> UInt32 {
    ChecksummedFile.checksum(in: slot, after: "TIDEMARK") ?? 0
  }

  /// Returns the whole file with this mark in its slot.
  func encodedFile() -> Bytes {
    var buffer = ByteBuffer(capacity: Self.fileSize)
    buffer.append([UInt8](repeating: 0, count: position))
    buffer.append(encoded())
    buffer.append([UInt8](repeating: 0, count: Self.fileSize - buffer.count))
    return buffer.freeze()
  }

  init() {}

  init?(slot bytes: UnsafeRawBufferPointer) {
    guard bytes.count >= Self.size,
      let body = ChecksummedFile.open("TIDEMARK", UnsafeRawBufferPointer(rebasing: bytes[..<Self.size]))
    else { return nil }
    sequence = body.number(0)
    durable = Offset(body.number(8))
    first = Offset(body.number(16))
    active = Offset(body.number(24))
    committed = Offset(body.number(32))
    fillTarget = Offset(body.number(40))
    isResetting = body.number(48) & 1 == 1
    promise = body.number(56)
    progress = UpkeepProgress(UnsafeRawBufferPointer(rebasing: bytes[Self.size...]), after: Self.checksum(in: bytes))
  }

  /// Reads the intact marks from the whole file, the older one first.
  static func slots(of file: UnsafeRawBufferPointer) -> [DurableMark] {
    let marks = [0, slotSpacing].compactMap { start in
      DurableMark(slot: UnsafeRawBufferPointer(rebasing: file.dropFirst(start))).flatMap {
        $0.position == start ? $0 : nil
      }
    }
    return marks.sorted { $0.sequence < $1.sequence }
  }
}
