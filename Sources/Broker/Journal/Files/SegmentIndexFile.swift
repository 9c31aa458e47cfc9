internal import Core

/// Encodes `<first>.index`, so that a segment can be opened without reading all of it.
///
/// The file is written when a segment is closed, and from time to time for the active one. It covers only durable
/// entries, so it also proves that they were durable.
enum SegmentIndexFile {
  private static let fixedSize = 64
  private static let pointSize = 40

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
    // The entries that are not durable are read again at the next start. Then they must not count twice.
    append(segment.durableEnd == segment.end ? segment.sizes : points.last?.sizesBefore ?? EntrySizes(), to: &buffer)
    for point in points {
      buffer.append(littleEndian: point.offset.value)
      buffer.append(littleEndian: point.latestBefore.milliseconds)
      buffer.append(littleEndian: UInt64(point.position))
      append(point.sizesBefore, to: &buffer)
    }
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  private static func append(_ sizes: EntrySizes, to buffer: inout ByteBuffer) {
    buffer.append(littleEndian: UInt64(sizes.messages))
    buffer.append(littleEndian: UInt64(sizes.bookkeeping))
  }

  /// No segment has 4 GiB, so sums of these sizes cannot overflow.
  private static func sizes(at position: Int, in body: UnsafeRawBufferPointer) -> EntrySizes {
    EntrySizes(
      messages: Int(UInt32(clamping: body.number(position, UInt64.self))),
      bookkeeping: Int(UInt32(clamping: body.number(position + 8, UInt64.self))))
  }

  static func decode(_ bytes: UnsafeRawBufferPointer, first: Offset) -> Segment? {
    guard let body = ChecksummedFile.open("TIDEINDX", bytes), body.count >= fixedSize, body.number(0) == first.value
    else { return nil }
    let count = Int(truncatingIfNeeded: body.number(40))
    guard count > 0, body.count == fixedSize + count * pointSize else { return nil }
    var segment = Segment(first: first)
    segment.last = Offset(body.number(8))
    segment.end = Int(truncatingIfNeeded: body.number(16))
    segment.firstTime = WallTime(milliseconds: body.number(24, Int64.self))
    segment.latestTime = WallTime(milliseconds: body.number(32, Int64.self))
    segment.sizes = sizes(at: 48, in: body)
    for number in 0..<count {
      let start = fixedSize + number * pointSize
      segment.points.append(
        IndexPoint(
          offset: Offset(body.number(start)), latestBefore: WallTime(milliseconds: body.number(start + 8, Int64.self)),
          position: Int(truncatingIfNeeded: body.number(start + 16)), sizesBefore: sizes(at: start + 24, in: body)))
    }
    segment.durableEnd = segment.end
    segment.indexedEnd = segment.end
    segment.isCreated = true
    return segment
  }
}
