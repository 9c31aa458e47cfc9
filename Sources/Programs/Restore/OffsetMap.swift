internal import Core

/// Translates old positions when the shards change.
///
/// A table of all messages would not fit into memory. So every question is asked twice: before the messages are copied,
/// when it is only noted, and after that.
struct OffsetMap {
  private let oldShards: ShardMap
  private var isCollecting = true
  /// The cursors that were asked for, with the ends of all new logs just before the next message of the cursor's shard
  /// was copied.
  private var cursors: [Position: [Offset]] = [:]
  /// For each old shard, the cursors that its messages have not passed yet, lowest last.
  private var waiting: [[Offset]] = []
  /// By the shard that has appended them, because a session does not know where a split has moved a message.
  private var wanted: Set<Position> = []
  private var messages: [Position: Position] = [:]

  init(_ oldShards: ShardMap) { self.oldShards = oldShards }

  /// The offset in the new shard after which it has all messages of the old shard that followed `cursor`.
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
