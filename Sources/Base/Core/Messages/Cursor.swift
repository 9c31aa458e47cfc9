/// A position in the message stream: for each shard, the offset up to which a subscriber has seen everything. A shard
/// that is not listed is at offset 0: nothing of it has been seen.
///
/// Clients get a cursor as text, such as `v1~867f9a1dc36c~3.17`: see Cursor+Text.swift. What they send back is a
/// `ClientCursor`.
public struct Cursor: Hashable, Sendable {
  /// The largest number of shards in a cluster, and therefore of positions in a cursor.
  public static let maximumPositions = 1024

  public var cluster: ClusterID
  /// The positions in ascending order of shard, at most one for each shard.
  public private(set) var positions: [Position]
  /// Keeps a reader from getting the same gap notice twice.
  ///
  /// Suppose that a reader is at offset 10, and a topic with a message at offset 50 was deleted at offset 60. The reader
  /// gets a gap notice, and a page that ends at offset 20. The lost message is still ahead, so the next poll would get the
  /// notice again. `known` at 60 says that the reader has been told of everything that was lost by then. A cursor
  /// without `known` is still correct.
  public var known: [Position] = []
  /// A checksum of the filters for which the reader was told. With other filters, the reader may have lost other
  /// messages, so `known` does not apply. Nil if the filters cannot change, as for a consumer.
  var knownFilters: UInt32?
  /// Set by `tidings.cursor()` in PostgreSQL: the transactions whose messages the reader skips.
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
    knownFilters = positions.isEmpty ? nil : filters.map(Self.checksum)
  }

  /// Returns `known`, or no positions if it was recorded for different filters.
  public func known(for filters: [Filter]) -> [Position] {
    knownFilters == nil || knownFilters == Self.checksum(of: filters) ? known : []
  }

  /// A sum, so that neither the order of the filters nor a repeated filter changes it.
  static func checksum(of filters: [Filter]) -> UInt32 {
    Set(filters).reduce(0) { $0 &+ UInt32(truncatingIfNeeded: $1.bytes.withUnsafeBytes { StableHash.of($0) }) }
  }

  /// The part of `known` that can be stored. The stored format has no checksum, so positions that depend on one are
  /// dropped.
  var storedKnown: [Position] { knownFilters == nil ? known : [] }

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
}
