internal import Core
internal import Feeds

/// Explains why the bytes of a command or a snapshot are invalid.
struct FormatError: FieldReaderError {
  static let truncated = FormatError(reason: "unexpected end of data")

  let reason: String
}

extension FieldReader<FormatError> {
  @_lifetime(self: copy self)
  mutating func time() throws(FormatError) -> WallTime { WallTime(milliseconds: try i64()) }

  /// Skips a 16-bit length and the bytes after it. Returns the range of these bytes.
  @_lifetime(self: copy self)
  mutating func field() throws(FormatError) -> Range<Int> { try skip(Int(try u16())) }

  @_lifetime(self: copy self)
  mutating func copiedField() throws(FormatError) -> Bytes { Bytes(copying: bytes.extracting(try field())) }

  @_lifetime(self: copy self)
  mutating func consumerName() throws(FormatError) -> String {
    let range = try field()
    guard range.count <= Consumer.maximumNameLength else { throw FormatError(reason: "consumer name too long: \(range.count) bytes") }
    guard let name = text(range) else { throw FormatError(reason: "consumer name is not UTF-8") }
    return name
  }

  @_lifetime(self: copy self)
  mutating func filters() throws(FormatError) -> [Filter] {
    let count = Int(try u16())
    guard count <= Consumer.maximumFilters else { throw FormatError(reason: "too many filters: \(count)") }
    var filters: [Filter] = []
    for _ in 0..<count { filters.append(try filter()) }
    return filters
  }

  @_lifetime(self: copy self)
  mutating func filter() throws(FormatError) -> Filter {
    let name = try copiedField()
    do throws(TopicError) { return try Filter(name) } catch { throw FormatError(reason: "\(error)") }
  }

  @_lifetime(self: copy self)
  mutating func cursor() throws(FormatError) -> Cursor {
    let cluster = ClusterID(try u64())
    let count = Int(try u16())
    guard count <= Cursor.maximumPositions else { throw FormatError(reason: "too many positions in a cursor: \(count)") }
    var positions: [Position] = []
    positions.reserveCapacity(count)
    for _ in 0..<count {
      let position = Position(try shard(), Offset(try u64()))
      if let last = positions.last, last.shard >= position.shard { throw FormatError(reason: "cursor positions out of order") }
      // So the union of any cursors is within the limit as well.
      guard position.shard.index < Cursor.maximumPositions else { throw FormatError(reason: "no cluster has shard \(position.shard)") }
      positions.append(position)
    }
    return Cursor(cluster: cluster, positions: positions)
  }
}

/// The encoders check no limits. What exceeds one does not decode, so `CommandEntry` refuses it.
extension ByteBuffer {
  mutating func append(field bytes: UnsafeRawBufferPointer) {
    append(littleEndian: UInt16(clamping: bytes.count))
    append(bytes)
  }

  mutating func append(field bytes: Bytes) {
    bytes.withUnsafeBytes { append(field: $0) }
  }

  mutating func append(field text: String) {
    var text = text
    text.withUTF8 { append(field: UnsafeRawBufferPointer($0)) }
  }

  mutating func append(cursor: Cursor) {
    append(littleEndian: cursor.cluster.value)
    append(littleEndian: UInt16(cursor.positions.count))
    for position in cursor.positions {
      append(littleEndian: position.shard.value)
      append(littleEndian: position.offset.value)
    }
  }
}
