internal import Core

/// Translates old cursors and positions to new ones, when a restore changes the shards.
///
/// A table of all messages would not fit into memory, so the caller makes every lookup twice. Before `beginCopying`, a
/// lookup only records what is needed and returns a placeholder. After `finishCopying`, it returns the real answer.
struct OffsetMap {
  private let oldShards: ShardMap
  private var isCollecting = true
  /// For each cursor that was looked up: the ends of all new logs just before the cursor's next message was copied.
  private var cursors: [Position: [Offset]] = [:]
  /// For each old shard, the cursors that its messages have not passed yet, lowest last.
  private var waiting: [[Offset]] = []
  /// The messages that were looked up, by their position in the shard that first appended them. A session does not know
  /// where a split has moved a message.
  private var wanted: Set<Position> = []
  private var messages: [Position: Position] = [:]

  init(_ oldShards: ShardMap) { self.oldShards = oldShards }

  /// An offset in the new shard that precedes all of the old shard's messages after `cursor`.
  mutating func offset(after cursor: Position, in shard: ShardID) -> Offset {
    guard isCollecting else { return cursors[cursor]![shard.index] }
    cursors[cursor] = []
    return .zero
  }

  /// The new position of a message; nil if the backup does not have it.
  mutating func position(of old: Position) -> Position? {
    let message = oldShards.position(old.shard, old.offset)
    if isCollecting { wanted.insert(message) }
    return messages[message]
  }

  mutating func beginCopying() {
    isCollecting = false
    waiting = Array(repeating: [], count: oldShards.count)
    for cursor in cursors.keys { waiting[cursor.shard.index].append(cursor.offset) }
    for index in waiting.indices { waiting[index].sort(by: >) }
  }

  /// Call this before a message is added. `ends` are the last offsets of the new logs.
  mutating func note(_ old: Position, movesTo new: Position, ends: [Offset]) {
    pass(old, ends: ends)
    guard !wanted.isEmpty else { return }
    let message = oldShards.position(old.shard, old.offset)
    if wanted.contains(message) { messages[message] = new }
  }

  mutating func finishCopying(ends: [Offset]) {
    for index in waiting.indices { pass(Position(ShardID(index), Offset(.max)), ends: ends) }
  }

  private mutating func pass(_ old: Position, ends: [Offset]) {
    while let offset = waiting[old.shard.index].last, offset < old.offset {
      waiting[old.shard.index].removeLast()
      cursors[Position(old.shard, offset)] = ends
    }
  }
}
