/// A cursor as a client holds it, with all its notes.
///
/// A client can write anything into a cursor, such as shard 900 in a cluster of two shards. A shard's number indexes
/// arrays all over the node, so this type does not hand out its positions. Ask a `ShardMap` for the offset in one of the
/// map's own shards, or get a `Cursor` from `checked(against:)`.
public struct ClientCursor: Hashable, Sendable {
  /// How far the filters that a request adds have come with their start. The cursor's own positions are always those of
  /// the filters that the client already had.
  struct AddedStart: Hashable, Sendable {
    /// A checksum of the added filters. For other filters, this progress would skip messages.
    var filters: UInt32
    var positions: [Position]
    var lastValue: Position?
  }

  var given: Cursor
  /// The last current value that the client received, if further ones follow.
  var lastValue: Position?
  /// Whether the filters that the client's request adds have yet to start.
  public internal(set) var isAdding = false
  var addedStart: AddedStart?

  /// With `lastValue`, the client first gets the current values after that one, and then the messages after the cursor.
  public init(_ cursor: Cursor, lastValue: Position? = nil) {
    given = cursor
    self.lastValue = lastValue
  }

  public var cluster: ClusterID { given.cluster }

  /// See `Cursor.seen`.
  public var seen: DatabaseSnapshot? {
    get { given.seen }
    set { given.seen = newValue }
  }

  /// The offset of a cursor that has exactly one position.
  public var onlyOffset: Offset? { given.positions.count == 1 ? given.positions[0].offset : nil }

  /// This cursor as the starting point of a client that chooses its own filters. `known` is dropped if it has no
  /// checksum, as in the cursor of a consumer, because it may apply to different filters.
  public var startOfAnyFilters: ClientCursor {
    var cursor = self
    if given.knownFilters == nil { cursor.given.known = [] }
    return cursor
  }

  // MARK: Checking

  /// The cursor in the shards of this map. Returns nil if the cursor has advanced in a shard that the map lacks.
  public func checked(against map: ShardMap) -> Cursor? { map.isOlder(than: self) ? nil : limited(to: map) }

  /// The cursor without the shards that the map lacks. Reading from it repeats messages if the map `isOlder`.
  package func limited(to map: ShardMap) -> Cursor {
    var cursor = Cursor(cluster: cluster, positions: given.positions.filter { $0.shard.index < map.count })
    cursor.known = given.known.filter { $0.shard.index < map.count }
    cursor.knownFilters = given.knownFilters
    cursor.seen = seen
    return cursor
  }

  /// The highest shard with an offset above 0, or else shard 0. Shards are numbered in the order of their creation, so a
  /// node whose map lacks this one must wait for that split before it uses the cursor.
  public var newestShard: ClientShard {
    ClientShard(given.positions.last { $0.offset > .zero }?.shard ?? ShardID(0))
  }

  /// See `ClusterSettings.translate`.
  package func translated(by settings: ClusterSettings, for filters: [Filter], into cluster: ClusterID, map: ShardMap)
    -> ClientCursor?
  {
    // The values come shard by shard, and the restored cluster can have other shards. So they all come again.
    settings.translate(given, for: filters, into: cluster, map: map).map {
      ClientCursor($0, lastValue: isAmongValues ? Position(ShardID(0), .zero) : nil)
    }
  }

  // MARK: Current values

  /// Whether the client still lacks some of the current values.
  public var isAmongValues: Bool { lastValue != nil }

  /// The offset after which the client lacks the current values of this shard. Nil if the client has all of them.
  package func valuesEnd(in shard: ShardID) -> Offset? {
    guard let lastValue, shard >= lastValue.shard else { return nil }
    return shard == lastValue.shard ? lastValue.offset : .zero
  }

  // MARK: Added filters

  /// Notes that these added filters have not started yet, and where their start continues.
  public mutating func markAdding(_ filters: [Filter], continuingAt start: ClientCursor?) {
    isAdding = true
    // The note has no room for a second cluster ID. Without the note, the start only begins again.
    guard let start, start.cluster == cluster else { return }
    addedStart = AddedStart(
      filters: Cursor.checksum(of: filters), positions: start.given.positions, lastValue: start.lastValue)
  }

  /// Where the start of these added filters continues. Nil if it has not begun.
  public func start(ofAdded filters: [Filter]) -> ClientCursor? {
    guard let addedStart, addedStart.filters == Cursor.checksum(of: filters) else { return nil }
    return ClientCursor(Cursor(cluster: cluster, positions: addedStart.positions), lastValue: addedStart.lastValue)
  }
}

/// The position of a message, as a client has sent it. Like a `ClientCursor`, it can name a shard that does not exist.
public struct ClientPosition: Hashable, Sendable, CustomStringConvertible {
  private let given: Position

  public init(_ position: Position) { given = position }

  /// Reads a text such as `3.17`.
  public init?(_ text: String) {
    guard let position = try? Position(parsing: text[...]) else { return nil }
    given = position
  }

  public var shard: ClientShard { ClientShard(given.shard) }
  public var offset: Offset { given.offset }
  public var description: String { given.description }

  /// Returns the position if the map has its shard.
  public func checked(against map: ShardMap) -> Position? { map.contains(shard) ? given : nil }

  /// Returns the position if this shard has appended or inherited the entry there.
  public func checked(in shard: ShardID, of map: ShardMap) -> Position? {
    map.holds(given, in: shard) ? given : nil
  }
}

/// The number of a shard that a client has named. The node can wait for that shard, but cannot look it up.
public struct ClientShard: Hashable, Sendable {
  fileprivate let given: ShardID

  fileprivate init(_ shard: ShardID) { given = shard }
}

extension ShardMap {
  public func contains(_ shard: ClientShard) -> Bool { shard.given.index < count }

  /// Whether the cursor has advanced in a shard that this map does not have yet.
  public func isOlder(than cursor: ClientCursor) -> Bool { !contains(cursor.newestShard) }

  /// The offset after which a client with this cursor continues in the shard.
  public func offset(of shard: ShardID, in cursor: ClientCursor) -> Offset { offset(of: shard, in: cursor.given) }
}
