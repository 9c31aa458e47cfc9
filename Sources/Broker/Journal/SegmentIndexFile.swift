internal import Core

/// Encodes `<first>.index`, so that a segment can be opened without reading all of it.
///
/// The file is written when a segment is closed, and from time to time for the active one. It covers only durable entries,
/// so it also proves that they were durable.
enum SegmentIndexFile {
  private static let fixedSize = 48
  private static let pointSize = 24

  /// Encodes the index of the durable part of `segment`. `durable` is the last entry in this part.
  static func encode(_ segment: Segment, durable: Offset) -> Bytes {
    let points = segment.points.prefix { $0.position < segment.durableEnd }
    var buffer = ByteBuffer(capacity: ChecksummedFile.headerSize + fixedSize + points.count * pointSize)
    ChecksummedFile.begin("TIDEINDX", into: &buffer)
    buffer.append(littleEndian: segment.first.value)
    buffer.append(littleEndian: min(durable, segment.last).value)
    buffer.append(littleEndian: UInt64(segment.durableEnd))
    buffer.append(littleEndian: segment.firstTime.milliseconds)
    buffer.append(littleEndian: segment.latestTime.milliseconds)
    buffer.append(littleEndian: UInt64(points.count))
    for point in points {
      buffer.append(littleEndian: point.offset.value)
      buffer.append(littleEndian: point.latestBefore.milliseconds)
      buffer.append(littleEndian: UInt64(point.position))
    }
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  static func decode(_ bytes: UnsafeRawBufferPointer, first: Offset) -> Segment? {
    guard let body = ChecksummedFile.open("TIDEINDX", bytes), body.count >= fixedSize, body.number(0) == first.value else { return nil }
    let count = Int(truncatingIfNeeded: body.number(40))
    guard count > 0, body.count == fixedSize + count * pointSize else { return nil }
    var segment = Segment(first: first)
    segment.last = Offset(body.number(8))
    segment.end = Int(truncatingIfNeeded: body.number(16))
    segment.firstTime = WallTime(milliseconds: body.number(24, Int64.self))
    segment.latestTime = WallTime(milliseconds: body.number(32, Int64.self))
    for number in 0..<count {
      let start = fixedSize + number * pointSize
      segment.points.append(
        IndexPoint(
          offset: Offset(body.number(start)), latestBefore: WallTime(milliseconds: body.number(start + 8, Int64.self)),
          position: Int(truncatingIfNeeded: body.number(start + 16))))
    }
    segment.durableEnd = segment.end
    segment.indexedEnd = segment.end
    segment.isCreated = true
    return segment
  }
}
