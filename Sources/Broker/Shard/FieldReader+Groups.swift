internal import Core
internal import Feeds

// A group is its name and its filter, each as u16 length and text. Ranges are u16 count, then u64 first and u64 last each.

/// Offsets are always below 2⁶².
private let largestOffset = UInt64.max >> 2

extension FieldReader<FormatError> {
  @_lifetime(self: copy self)
  mutating func group() throws(FormatError) -> GroupName {
    let name = try copiedField()
    guard name.count <= GroupLimits.nameBytes else { throw FormatError(reason: "group name too long: \(name.count) bytes") }
    return GroupName(name: name, filter: try filter())
  }

  @_lifetime(self: copy self)
  mutating func groupOffset() throws(FormatError) -> Offset {
    let value = try u64()
    guard value <= largestOffset else { throw FormatError(reason: "offset out of range") }
    return Offset(value)
  }

  @_lifetime(self: copy self)
  mutating func offsetRanges() throws(FormatError) -> [OffsetRange] {
    let count = Int(try u16())
    guard count <= GroupLimits.doneRanges else { throw FormatError(reason: "too many offset ranges: \(count)") }
    var ranges: [OffsetRange] = []
    for _ in 0..<count {
      let first = try groupOffset()
      let last = try groupOffset()
      guard first <= last, ranges.last.map({ $0.last < first }) ?? true else { throw FormatError(reason: "offset ranges out of order") }
      ranges.append(OffsetRange(first: first, last: last))
    }
    return ranges
  }
}

extension ByteBuffer {
  mutating func append(group: GroupName) {
    append(field: group.name)
    append(field: group.filter.bytes)
  }

  mutating func append(ranges: [OffsetRange]) {
    append(littleEndian: UInt16(clamping: ranges.count))
    for range in ranges {
      append(littleEndian: range.first.value)
      append(littleEndian: range.last.value)
    }
  }
}
