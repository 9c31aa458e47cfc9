/// A position in the message stream: for each shard, the offset up to which a subscriber has seen everything.
///
/// The text form is `v1~CLUSTER~SHARD.OFFSET~SHARD.OFFSET…` on every transport. A shard that is not listed is at
/// offset 0: nothing of it has been seen.
public struct Cursor: Hashable, Sendable, CustomStringConvertible {
  /// The largest number of shards in a cluster, and therefore of positions in a cursor.
  public static let maximumPositions = 1024
  /// The length in bytes of the longest possible cursor: every position with the largest numbers.
  public static let maximumLength = 16 + maximumPositions * 27

  public var cluster: ClusterID
  /// The positions in ascending order of shard, at most one for each shard.
  public private(set) var positions: [Position]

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
    for position in positions { Cursor.write(position.shard, position.offset, into: &buffer) }
  }

  /// Writes `v1~CLUSTER`, for callers that write a cursor piece by piece.
  public static func writePrefix(_ cluster: ClusterID, into buffer: inout ByteBuffer) {
    buffer.append("v1~")
    buffer.append(text: cluster.description)
  }

  @inlinable public static func write(_ shard: ShardID, _ offset: Offset, into buffer: inout ByteBuffer) {
    buffer.append(UInt8(ascii: "~"))
    buffer.append(decimal: UInt64(shard.value))
    buffer.append(UInt8(ascii: "."))
    buffer.append(decimal: offset.value)
  }
}

/// The reason why a text is not a cursor.
public struct CursorError: Error, Equatable, Sendable, CustomStringConvertible {
  public let description: String
}

extension Cursor {
  public init(parsing text: String) throws(CursorError) {
    let hint = "a cursor looks like v1~0123456789ab~3.1042; send it back exactly as you received it"
    guard text.utf8.count <= Cursor.maximumLength else { throw CursorError(description: "the cursor is too long; \(hint)") }
    let parts = text.split(separator: "~", omittingEmptySubsequences: false)
    guard parts.count >= 2, parts[0] == "v1" else {
      throw CursorError(description: "this is not a cursor, or its version is unknown; \(hint)")
    }
    guard let cluster = ClusterID(parts[1]) else {
      throw CursorError(description: "the cluster in the cursor must have twelve hexadecimal digits; \(hint)")
    }
    guard parts.count - 2 <= Cursor.maximumPositions else { throw CursorError(description: "the cursor lists too many shards; \(hint)") }
    var positions: [Position] = []
    for part in parts.dropFirst(2) {
      let numbers = part.split(separator: ".", omittingEmptySubsequences: false)
      guard numbers.count == 2, let shard: UInt16 = Cursor.decimal(numbers[0]), let offset: UInt64 = Cursor.decimal(numbers[1]) else {
        throw CursorError(description: "'\(part)' in the cursor is not SHARD.OFFSET; \(hint)")
      }
      if let last = positions.last, last.shard.value >= shard {
        throw CursorError(description: "the cursor must list each shard once, in ascending order; \(hint)")
      }
      positions.append(Position(ShardID(shard), Offset(offset)))
    }
    self.cluster = cluster
    self.positions = positions
  }

  private static func decimal<T: FixedWidthInteger>(_ text: Substring) -> T? {
    guard !text.isEmpty, text.utf8.allSatisfy(\.isDigit) else { return nil }
    return T(text)
  }
}
