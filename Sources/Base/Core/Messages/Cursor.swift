/// A position in the message stream: for each shard, the offset up to which a subscriber has seen everything.
///
/// The text form is `v1~CLUSTER~SHARD.OFFSET~SHARD.OFFSET…` on every transport. A shard that is not listed is at offset
/// 0: nothing of it has been seen.
///
/// Five or more positions can be packed into one part: `~FIRST-WIDTH`, followed by one number for each shard from FIRST
/// on. Each number has WIDTH base64url digits, and is the offset plus one, or 0 if the shard is not listed. Plain
/// positions after the packed part override it, so a client can advance a cursor without unpacking it.
///
/// Optional *notes* follow the positions. A cursor from a database can have a `DatabaseSnapshot`. A poll that has lost
/// messages ahead of it adds `~known` with positions, and then the `FilterChecksum` of its filters.
public struct Cursor: Hashable, Sendable, CustomStringConvertible {
  /// The largest number of shards in a cluster, and therefore of positions in a cursor.
  public static let maximumPositions = 1024
  /// The length in bytes of the longest possible cursor: every position with the largest numbers.
  public static let maximumLength = 48 + 3 * maximumPositions * (27 + widestPacked)
  /// Cursors with fewer positions are not packed, so that people can read them.
  private static let fewestPacked = 5
  /// The most digits for one packed position. The width must fit into one decimal digit.
  private static let widestPacked = 9

  public var cluster: ClusterID
  /// The positions in ascending order of shard, at most one for each shard.
  public private(set) var positions: [Position]
  /// Messages that were lost up to these positions need no gap notice, because the reader was already told or started
  /// later. This field only suppresses gap notices, so a cursor is still correct without it.
  public var known: [Position] = []
  /// The checksum of the filters that `known` applies to. Nil if the filters cannot change, as for a consumer.
  private var knownFilters: UInt32?
  /// Only release 0.3.0 set this field. It is kept so that cursors of that release encode to the same bytes again.
  package var due: [Position] = []
  public var seen: DatabaseSnapshot?

  public init(cluster: ClusterID, positions: [Position] = []) {
    self.cluster = cluster
    self.positions = positions.sorted { $0.shard < $1.shard }
  }

  public subscript(shard: ShardID) -> Offset {
    get { positions.first { $0.shard == shard }?.offset ?? .zero }
    set {
      if let index = positions.firstIndex(where: { $0.shard >= shard }) {
        if positions[index].shard == shard {
          positions[index].offset = newValue
        } else {
          positions.insert(Position(shard, newValue), at: index)
        }
      } else {
        positions.append(Position(shard, newValue))
      }
    }
  }

  /// Sets `known` and ties it to `filters`, so that a client that changes its filters still gets all gap notices.
  public mutating func setKnown(_ positions: [Position], for filters: [Filter]?) {
    known = positions
    knownFilters = positions.isEmpty ? nil : filters.map(FilterChecksum.of)
  }

  /// Returns `known`, or no positions if it was recorded for different filters.
  public func known(for filters: [Filter]) -> [Position] {
    knownFilters == nil || knownFilters == FilterChecksum.of(filters) ? known : []
  }

  /// This cursor as the starting point of a client that chooses its own filters. `known` is dropped if it has no
  /// checksum, as in the cursor of a consumer or of release 0.3.0, because it may apply to different filters.
  public var startOfAnyFilters: Cursor {
    var cursor = self
    if knownFilters == nil { cursor.known = [] }
    return cursor
  }

  /// The part of `known` that can be stored. The stored format has no checksum, so positions that depend on one are
  /// dropped.
  var storedKnown: [Position] { knownFilters == nil ? known : [] }

  /// The last shard in which the cursor has advanced.
  public var newestShard: ShardID { positions.last { $0.offset > .zero }?.shard ?? ShardID(0) }

  /// The cursor with only its cluster and positions.
  public var withoutNotes: Cursor { Cursor(cluster: cluster, positions: positions) }

  /// Moves a stored cursor to one that its reader has acknowledged.
  public mutating func acknowledge(_ other: Cursor) {
    for position in other.positions { advance(to: position) }
    if !other.storedKnown.isEmpty { known = other.known }
  }

  /// Marks the message at `position` as seen. A position never moves backwards.
  public mutating func advance(to position: Position) {
    if self[position.shard] < position.offset { self[position.shard] = position.offset }
  }

  public var description: String {
    var buffer = ByteBuffer(capacity: 32 + positions.count * 8)
    write(into: &buffer)
    return buffer.freeze().text
  }

  public func write(into buffer: inout ByteBuffer) {
    Cursor.writePrefix(cluster, into: &buffer)
    Cursor.write(positions, into: &buffer)
    writeNotes(into: &buffer)
  }

  /// Writes the optional parts after the positions: the database snapshot, `known`, and its checksum.
  public func writeNotes(into buffer: inout ByteBuffer) {
    if let seen { buffer.append(text: "~" + seen.text) }
    guard !known.isEmpty || !due.isEmpty else { return }
    buffer.append(text: "~known")
    Cursor.write(known, into: &buffer)
    if let knownFilters { return buffer.append(text: FilterChecksum.text(of: knownFilters)) }
    guard !due.isEmpty else { return }
    buffer.append(text: "~due")
    Cursor.write(due, into: &buffer)
  }

  /// Writes what follows the prefix, in the shorter form. The shards must ascend.
  public static func write(_ positions: [Position], into buffer: inout ByteBuffer) {
    guard let width = packedWidth(of: positions), let first = positions.first?.shard.index,
      let last = positions.last?.shard.index
    else {
      for position in positions { write(position.shard, position.offset, into: &buffer) }
      return
    }
    buffer.append(UInt8(ascii: "~"))
    buffer.append(decimal: UInt64(first))
    buffer.append(UInt8(ascii: "-"))
    buffer.append(decimal: UInt64(width))
    let length = (last - first + 1) * width
    let digits = buffer.reserve(length).initializeMemory(
      as: UInt8.self, repeating: Base64.urlSafeDigit(0), count: length)
    for position in positions {
      precondition((first...last).contains(position.shard.index), "the shards of a cursor do not ascend")
      let end = (position.shard.index - first + 1) * width
      for place in 0..<width {
        digits[end - 1 - place] = Base64.urlSafeDigit((position.offset.value + 1) >> UInt64(6 * place))
      }
    }
    buffer.advance(length)
  }

  /// Returns the number of digits per shard in the packed form, or nil if the plain form should be used.
  private static func packedWidth(of positions: [Position]) -> Int? {
    guard positions.count >= fewestPacked else { return nil }
    var widest = 0
    var plainLength = 0
    for position in positions {
      let bits = UInt64.bitWidth - position.offset.next.value.leadingZeroBitCount
      widest = max(widest, (bits + 5) / 6)
      // At least the length of `~SHARD.OFFSET`, so that the plain form is never the longer one.
      plainLength += 4 + (bits + UInt16.bitWidth - position.shard.value.leadingZeroBitCount) * 31 / 100
    }
    let shards = positions[positions.count - 1].shard.index - positions[0].shard.index + 1
    return widest <= widestPacked && shards * widest < plainLength ? widest : nil
  }

  /// Writes `v1~CLUSTER`, for callers that write a cursor piece by piece.
  public static func writePrefix(_ cluster: ClusterID, into buffer: inout ByteBuffer) {
    buffer.append("v1~")
    buffer.append(text: cluster.description)
  }

  @inlinable @inline(always) public static func write(_ shard: ShardID, _ offset: Offset, into buffer: inout ByteBuffer)
  {
    buffer.append(UInt8(ascii: "~"))
    buffer.append(decimal: UInt64(shard.value))
    buffer.append(UInt8(ascii: "."))
    buffer.append(decimal: offset.value)
  }
}

/// A checksum that ties `Cursor.known` to a set of filters. Its text is `~due~0-8HHHHHHHH~0.0`, with eight hexadecimal
/// digits.
///
/// The odd syntax keeps cursors valid for release 0.3.0, which refuses new parts and unknown shards. That release reads
/// the digits as a packed position of shard 0, overrides it with `0.0`, and concludes that no gap notice is due.
private enum FilterChecksum {
  private static let mark = "0-8"
  private static let digits = 8

  static func of(_ filters: [Filter]) -> UInt32 {
    Set(filters).reduce(0) { $0 &+ UInt32(truncatingIfNeeded: $1.bytes.withUnsafeBytes { StableHash.of($0) }) }
  }

  static func text(of value: UInt32) -> String {
    "~due~\(mark)\(String(UInt64(value) | 1 << 32, radix: 16).suffix(digits))~0.0"
  }

  static func find(in parts: ArraySlice<Substring>) -> (value: UInt32, parts: Range<Int>)? {
    guard let first = parts.firstIndex(of: "due"), first + 1 < parts.endIndex,
      parts[first + 1].dropLast(digits) == mark, let value = UInt32(parts[first + 1].suffix(digits), radix: 16)
    else { return nil }
    // A client that appends a position of shard 0 removes `0.0`, as the manual tells it to.
    let end = parts[(first + 2)...].first == "0.0" ? first + 3 : first + 2
    return (value, first..<end)
  }
}

/// The reason why a text is not a cursor.
public struct CursorError: Error, Equatable, Sendable, CustomStringConvertible {
  public let description: String
}

private let hint = "a cursor looks like v1~0123456789ab~3.1042; send it back exactly as you received it"

extension Position {
  public init(parsing text: Substring) throws(CursorError) {
    let numbers = text.split(separator: ".", omittingEmptySubsequences: false)
    guard numbers.count == 2, let shard: UInt16 = Cursor.decimal(numbers[0]),
      let offset: UInt64 = Cursor.decimal(numbers[1])
    else {
      throw CursorError(description: "'\(text.prefix(40))' in the cursor is not SHARD.OFFSET; \(hint)")
    }
    self.init(ShardID(shard), Offset(offset))
  }
}

extension Cursor {
  public init(parsing text: String) throws(CursorError) {
    guard text.utf8.count <= Cursor.maximumLength else {
      throw CursorError(description: "the cursor is too long; \(hint)")
    }
    var parts = text.split(separator: "~", omittingEmptySubsequences: false)
    guard parts.count >= 2, parts[0] == "v1" else {
      throw CursorError(description: "this is not a cursor, or its version is unknown; \(hint)")
    }
    guard let cluster = ClusterID(parts[1]) else {
      throw CursorError(description: "the cluster in the cursor must have twelve hexadecimal digits; \(hint)")
    }
    var seen: DatabaseSnapshot?
    if let index = parts[2...].firstIndex(where: { $0.hasPrefix("db-") }) {
      seen = DatabaseSnapshot(parts.remove(at: index))
      if seen == nil {
        throw CursorError(description: "the part of the cursor that begins with db- is not valid; \(hint)")
      }
    }
    let mark = parts.firstIndex(of: "known") ?? parts.count
    self.init(cluster: cluster, positions: try Cursor.positions(in: parts[2..<mark]))
    self.seen = seen
    if mark < parts.count { try readNotes(parts[(mark + 1)...]) }
  }

  /// Parses everything after `~known`. That can include positions, because the manual tells clients to advance a cursor
  /// by appending them.
  private mutating func readNotes(_ parts: ArraySlice<Substring>) throws(CursorError) {
    let checksum = FilterChecksum.find(in: parts)
    let end = checksum?.parts.lowerBound ?? endOfNotes(in: parts)
    let dueMark = parts[..<end].firstIndex(of: "due") ?? end
    known = try Cursor.positions(in: parts[..<dueMark])
    due = try Cursor.positions(in: parts[dueMark..<end].dropFirst())
    if checksum == nil {
      // Only a packed note can name a shard that the cursor does not list. Written unpacked, it would read as a position.
      let listed = Set(positions.map(\.shard))
      known.removeAll { !listed.contains($0.shard) }
      due.removeAll { !listed.contains($0.shard) }
    }
    knownFilters = known.isEmpty ? nil : checksum?.value
    for part in parts[(checksum?.parts.upperBound ?? end)...] {
      let position = try Position(parsing: part)
      self[position.shard] = position.offset
    }
    guard positions.count <= Cursor.maximumPositions else {
      throw CursorError(description: "the cursor lists too many shards; \(hint)")
    }
  }

  /// Finds the end of notes that have no checksum. A note is either one packed part, or a list that names each of the
  /// cursor's shards at most once.
  private func endOfNotes(in parts: ArraySlice<Substring>) -> Int {
    var unnamed = Set(positions.map(\.shard))
    for index in parts.indices {
      if parts[index] == "due" {
        unnamed = Set(positions.map(\.shard))
      } else if parts[index].contains("-") {
        unnamed = []
      } else if Cursor.decimal(parts[index].prefix { $0 != "." }).flatMap({ (shard: UInt16) in
        unnamed.remove(ShardID(shard))
      }) == nil {
        return index
      }
    }
    return parts.endIndex
  }

  private static func positions(in parts: ArraySlice<Substring>) throws(CursorError) -> [Position] {
    var offsets: [ShardID: Offset] = [:]
    var rest = parts
    if let packed = rest.first.flatMap(Cursor.unpack) {
      offsets = packed
      rest = rest.dropFirst()
    }
    var listed: Set<ShardID> = []
    for part in rest {
      let position = try Position(parsing: part)
      guard listed.insert(position.shard).inserted else {
        throw CursorError(description: "the cursor must list each shard once; \(hint)")
      }
      offsets[position.shard] = position.offset
    }
    guard offsets.count <= Cursor.maximumPositions else {
      throw CursorError(description: "the cursor lists too many shards; \(hint)")
    }
    return offsets.map { Position($0.key, $0.value) }.sorted { $0.shard < $1.shard }
  }

  private static func unpack(_ part: Substring) -> [ShardID: Offset]? {
    let halves = part.split(separator: "-", maxSplits: 1, omittingEmptySubsequences: false)
    guard halves.count == 2, let first: UInt16 = decimal(halves[0]), let width: Int = decimal(halves[1].prefix(1)),
      width > 0
    else { return nil }
    let digits = Array(halves[1].utf8.dropFirst())
    guard !digits.isEmpty, digits.count.isMultiple(of: width), Int(first) + digits.count / width - 1 <= UInt16.max
    else { return nil }
    var offsets: [ShardID: Offset] = [:]
    for index in 0..<digits.count / width {
      var number: UInt64 = 0
      for digit in digits[index * width..<(index + 1) * width] {
        guard let value = Base64.value(of: digit, .urlSafe) else { return nil }
        number = number << 6 | UInt64(value)
      }
      if number > 0 { offsets[ShardID(Int(first) + index)] = Offset(number - 1) }
    }
    return offsets
  }

  static func decimal<T: FixedWidthInteger>(_ text: Substring) -> T? {
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit) else { return nil }
    return T(text)
  }
}
