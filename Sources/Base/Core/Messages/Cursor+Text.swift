// The text of a cursor, which is the same on every transport. docs/reference/cursors.md describes it for users.
//
//   v1~867f9a1dc36c~3.17~4.20~db-7-50-100~known:3.60:4.25~filters:1a2b3c4d
//      └─ cluster ─┘└positions┘└ snapshot ┘└─────────── notes ────────────┘
//
// Five or more positions can be packed into one part: `FIRST-WIDTH`, followed by one number for each shard from FIRST
// on. Each number has WIDTH base64url digits, and is the offset plus one, or 0 if the shard is not listed. For example,
// `2-1DAF` means `2.2~4.4`. A plain position after the packed part or after a note overrides the earlier position of
// its shard, so a client can advance a cursor by appending to it.

// MARK: Writing

extension Cursor: CustomStringConvertible {
  /// The length in bytes of the longest cursor. Its positions, its notes and its snapshot each need at most a third.
  /// A shard can appear both packed and plain, and the longest plain position, `~65535.18446744073709551615`, has 27
  /// bytes. The 48 are for the prefix and the names of the notes.
  public static let maximumLength = 48 + 3 * maximumPositions * (27 + widestPacked)
  /// Cursors with fewer positions are not packed, so that people can read them.
  private static let fewestPacked = 5
  /// The most digits for one packed position. The width must fit into one decimal digit.
  private static let widestPacked = 9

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

  /// Writes what follows the positions.
  fileprivate func writeNotes(into buffer: inout ByteBuffer) {
    if let seen { buffer.append(text: "~" + seen.text) }
    guard !known.isEmpty else { return }
    buffer.append(text: "~known" + Cursor.listInNote(known))
    if let knownFilters { buffer.append(text: "~filters:" + String(knownFilters, radix: 16)) }
  }

  /// Inside a note, a colon precedes each position.
  fileprivate static func listInNote(_ positions: [Position]) -> String {
    var list = ByteBuffer()
    Cursor.write(positions, into: &list)
    return list.freeze().text.split(separator: "~").map { ":" + $0 }.joined()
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
      // At least the length of `~SHARD.OFFSET`, so that the plain form is never the longer one. A bit needs less than
      // 0.31 decimal digits. The 4 is for `~`, `.`, and rounding up both numbers. So `~3.1000` gets 4 + 12 × 31 / 100 = 7.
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

extension ClientCursor: CustomStringConvertible {
  /// The note of `isAdding`, for an encoder that writes a cursor with each message.
  public static let addingNote: StaticString = "~adding:1"

  public var description: String {
    var buffer = ByteBuffer()
    Cursor.writePrefix(cluster, into: &buffer)
    Cursor.write(given.positions, into: &buffer)
    writeNotes(into: &buffer)
    return buffer.freeze().text
  }

  /// Writes what follows the positions.
  public func writeNotes(into buffer: inout ByteBuffer) {
    given.writeNotes(into: &buffer)
    if let lastValue { buffer.append(text: "~values:\(lastValue)") }
    if isAdding { buffer.append(Self.addingNote) }
    guard let addedStart else { return }
    buffer.append(text: "~added:" + String(addedStart.filters, radix: 16) + Cursor.listInNote(addedStart.positions))
    if let lastValue = addedStart.lastValue { buffer.append(text: "~addedvalues:\(lastValue)") }
  }
}

// MARK: Parsing

/// The reason why a text is not a cursor.
public struct CursorError: Error, Equatable, Sendable, CustomStringConvertible {
  public let description: String
}

private let hint = "a cursor looks like v1~0123456789ab~3.1042; send it back exactly as you received it"

extension Position {
  package init(parsing text: Substring) throws(CursorError) {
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
  /// For a program that is a client itself, and reads a node's cursor. Protocols and features cannot call this.
  package init(parsing text: String) throws(CursorError) { self = try ClientCursor(parsingAfterValues: text).given }
}

extension ClientCursor {
  /// Refuses a cursor that is among the current values, for a caller that would skip the remaining values.
  public init(parsingAfterValues text: String) throws(CursorError) {
    try self.init(parsing: text)
    guard !isAmongValues else {
      throw CursorError(description: "this cursor is among the current values, and cannot be used here; \(hint)")
    }
  }

  public init(parsing text: String) throws(CursorError) {
    guard text.utf8.count <= Cursor.maximumLength else {
      throw CursorError(description: "the cursor is too long; \(hint)")
    }
    let all = text.split(separator: "~", omittingEmptySubsequences: false)
    guard all.count >= 2, all[0] == "v1" else {
      throw CursorError(description: "this is not a cursor, or its version is unknown; \(hint)")
    }
    guard let cluster = ClusterID(all[1]) else {
      throw CursorError(description: "the cluster in the cursor must have twelve hexadecimal digits; \(hint)")
    }
    let parts = Self.translatingOldNotes(in: Array(all[2...]))
    let first = parts.prefix { $0.utf8.first?.isDigit == true }
    self.init(Cursor(cluster: cluster, positions: try Self.positions(in: first)))
    var appended: [ShardID: Offset] = [:]
    for part in parts[first.endIndex...] {
      if let note = Note(part) {
        try read(note)
      } else if part.hasPrefix("db-") {
        seen = DatabaseSnapshot(part)
        guard seen != nil else {
          throw CursorError(description: "the part of the cursor that begins with db- is not valid; \(hint)")
        }
      } else {
        let position = try Position(parsing: part)
        appended[position.shard] = position.offset
      }
    }
    guard appended.count <= Cursor.maximumPositions else { throw Self.tooManyShards }
    for (shard, offset) in appended { given[shard] = offset }
    guard given.positions.count <= Cursor.maximumPositions else { throw Self.tooManyShards }
    if given.known.isEmpty { given.knownFilters = nil }
  }

  private static var tooManyShards: CursorError {
    CursorError(description: "the cursor lists too many shards; \(hint)")
  }

  /// A part `NAME:VALUE`, whose name has only the letters a to z.
  private struct Note {
    let name: Substring
    let value: Substring

    init?(_ part: Substring) {
      guard let colon = part.firstIndex(of: ":") else { return nil }
      (name, value) = (part[..<colon], part[colon...].dropFirst())
      let letters = UInt8(ascii: "a")...UInt8(ascii: "z")
      guard !name.isEmpty, name.utf8.allSatisfy(letters.contains) else { return nil }
    }
  }

  private mutating func read(_ note: Note) throws(CursorError) {
    func checksum(_ text: Substring?) throws(CursorError) -> UInt32 {
      guard let number = text.flatMap({ UInt32($0, radix: 16) }) else {
        throw CursorError(description: "the note '\(note.name)' in the cursor is not a hexadecimal number; \(hint)")
      }
      return number
    }
    let list = note.value.split(separator: ":")
    switch note.name {
    case "known": given.known = try Self.positions(in: list[...])
    case "filters": given.knownFilters = try checksum(note.value)
    case "values": lastValue = try Position(parsing: note.value)
    case "adding": isAdding = true
    case "added":
      addedStart = AddedStart(filters: try checksum(list.first), positions: try Self.positions(in: list.dropFirst()))
    case "addedvalues":
      let position = try Position(parsing: note.value)
      addedStart?.lastValue = position
    // A newer node may have written the note, and its client may reconnect to this node.
    default: break
    }
  }

  /// Release 0.6.0 wrote a note as several parts: `values~3.17`, or `known~3.60` with an optional checksum
  /// `~due~0-81a2b3c4d~0.0`. There, `0-8` precedes the eight digits, and `0.0` is no real position. The old `known` is
  /// dropped, so a gap notice can repeat. Without a checksum, positions that a client has appended look like a part of the
  /// note, and are dropped too. Messages can then repeat, but none is skipped.
  private static func translatingOldNotes(in parts: [Substring]) -> [Substring] {
    if parts.dropLast().last == "values", let position = parts.last {
      return Array(parts.dropLast(2)) + ["values:\(position)"]
    }
    guard let start = parts.firstIndex(of: "known") else { return parts }
    // Only the checksum shows where the note ends, and where the positions that a client has appended begin.
    let fromChecksum = parts[start...].drop { $0 != "due" }.dropFirst()
    let appended = fromChecksum.first?.hasPrefix("0-8") == true ? fromChecksum.dropFirst().drop { $0 == "0.0" } : []
    // After a note, even an empty one, a position may name a shard again.
    return Array(parts[..<start]) + ["known:"] + appended
  }

  /// Parses a list that names each shard once, apart from those of a packed first part.
  private static func positions(in parts: ArraySlice<Substring>) throws(CursorError) -> [Position] {
    var offsets: [ShardID: Offset] = [:]
    var rest = parts
    if let packed = rest.first.flatMap(unpack) {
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
    guard offsets.count <= Cursor.maximumPositions else { throw tooManyShards }
    return offsets.map { Position($0.key, $0.value) }.sorted { $0.shard < $1.shard }
  }

  private static func unpack(_ part: Substring) -> [ShardID: Offset]? {
    let halves = part.split(separator: "-", maxSplits: 1, omittingEmptySubsequences: false)
    guard halves.count == 2, let first: UInt16 = Cursor.decimal(halves[0]),
      let width: Int = Cursor.decimal(halves[1].prefix(1)), width > 0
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
}

extension Cursor {
  static func decimal<T: FixedWidthInteger>(_ text: Substring) -> T? {
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit) else { return nil }
    return T(text)
  }
}
