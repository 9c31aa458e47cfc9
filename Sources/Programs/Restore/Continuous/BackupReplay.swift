public import Core
internal import FeatureKit
internal import Shard

/// Where a replay keeps the messages of the log until the restore writes them. They need not fit into memory.
public protocol MessageSpool: AnyObject {
  func append(_ messages: Bytes) throws -> Range<Int>
  func read(_ range: Range<Int>) throws -> Bytes
}

/// Applies the log files of a continuous backup to the states of a base, as a replica applies its log to its snapshot.
///
/// Only the final state says which messages are still stored. So the messages wait in a spool, and the restore reads
/// them afterwards.
public final class BackupReplay {
  /// One shard of a base. Each of `parts` reads a file with messages.
  public struct BaseShard {
    let snapshot: Bytes
    let start: Offset
    let parts: [() throws -> Bytes]

    public init(snapshot: Bytes, start: Offset, parts: [() throws -> Bytes]) {
      (self.snapshot, self.start, self.parts) = (snapshot, start, parts)
    }
  }

  private final class ReplayedShard {
    var state: ShardState
    let base: BaseShard
    /// The offset of the base's state. The log has the messages after it.
    let baseEnd: Offset
    var spooled: [Range<Int>]

    init(_ state: ShardState, base: BaseShard, baseEnd: Offset, spooled: [Range<Int>] = []) {
      (self.state, self.base, self.baseEnd, self.spooled) = (state, base, baseEnd, spooled)
    }
  }

  private let cluster: ClusterID
  private let limit: WallTime
  private let spool: any MessageSpool
  private var shards: [ShardID: ReplayedShard] = [:]
  private var previous: UInt32?
  public private(set) var shardMap: ShardMap
  /// The time of the last file that was applied; see `LogFile.time`.
  public private(set) var time: WallTime?

  /// Entries with a later time than `limit` are left out, in all shards.
  public init(
    _ base: [BaseShard], of cluster: ClusterID, in map: ShardMap, upTo limit: WallTime?, spool: any MessageSpool
  )
    throws(RestoreError)
  {
    (self.cluster, self.shardMap, self.spool) = (cluster, map, spool)
    self.limit = limit ?? WallTime(milliseconds: .max)
    for (index, shard) in base.enumerated() {
      do {
        let state = try ShardState(snapshot: shard.snapshot, tables: .restorable)
        let kept = BaseShard(snapshot: Bytes(), start: shard.start, parts: shard.parts)
        shards[ShardID(index)] = ReplayedShard(state, base: kept, baseEnd: state.applied)
      } catch { throw RestoreError("shard \(index): \(error)") }
    }
  }

  /// Pass the files in order, beginning with `BaseName.first`.
  public func apply(_ file: LogFile) throws {
    let name = LogFile.name(file.number)
    guard file.cluster == cluster else {
      throw RestoreError("the file '\(name)' belongs to the cluster \(file.cluster), not to \(cluster)")
    }
    guard file.previous == (previous ?? file.previous) else {
      throw RestoreError("the file '\(name)' does not continue the one before, so one of them is from another backup")
    }
    for run in file.runs {
      do { try apply(run) } catch let error as ShardStateError {
        throw RestoreError("the file '\(name)' does not fit shard \(run.shard): \(error)")
      }
    }
    (previous, time) = (file.checksum, file.time)
  }

  private func apply(_ run: LogFile.Run) throws {
    var messages = ByteBuffer()
    var outcomes: [CommandOutcome] = []
    let found = shards[run.shard]
    func flush() throws {
      guard messages.count > 0 else { return }
      found?.spooled.append(try spool.append(Bytes(copying: messages.bytes)))
      messages.removeAll()
    }
    try run.entries.forEachEntry { entry in
      guard entry.time <= limit else { return }
      guard let shard = found else { throw ShardStateError.outOfOrder(expected: .zero, found: entry.offset) }
      guard entry.offset > shard.state.applied else { return }
      if let split = ShardSplit(in: entry) {
        try flush()
        shards[split.child] = ReplayedShard(
          try shard.state.child(applying: entry), base: shard.base, baseEnd: shard.baseEnd, spooled: shard.spooled)
        if split.map.count > shardMap.count { shardMap = split.map }
      }
      try shard.state.apply(entry, outcomes: &outcomes)
      outcomes.removeAll(keepingCapacity: true)
      if entry.belongsInBackup { messages.append(entry.encoded) }
    }
    try flush()
  }

  /// The shards after the files that were applied.
  public func finish() throws(RestoreError) -> [ShardBackup] {
    var backups: [ShardBackup] = []
    for id in shardMap.all {
      // The clocks of two shards can put a later split before the limit, and an earlier one after it.
      guard let shard = shardMap.ancestry(of: id).lazy.compactMap({ self.shards[$0] }).first else {
        throw RestoreError("the base has no shards")
      }
      let lacksSplit = shard.state.applied < shardMap.lastSharedOffset(of: id)
      let state = lacksSplit ? shard.state.narrowed(to: ShardHalf(id, in: shardMap)) : shard.state
      var (parts, spooled) = (shard.base.parts[...], shard.spooled[...])
      backups.append(
        try ShardBackup(id, state: state, start: shard.base.start) { [spool] in
          if let part = parts.popFirst() { return try Self.messages(in: part(), upTo: shard.baseEnd) }
          return try spooled.popFirst().map(spool.read)
        })
    }
    return backups
  }

  /// The last page of a base can reach beyond its state, and the log has those messages too.
  private static func messages(in part: Bytes, upTo end: Offset) -> Bytes {
    // `ShardBackup` reports an invalid message.
    guard part.hasOnlyValidEntries else { return part }
    var length = 0
    part.forEachEntry { if $0.offset <= end { length += $0.length } }
    return part.slice(0..<length)
  }
}

extension RecordView {
  /// False for entries that are no messages, and for the current value that describes the nodes of the old cluster.
  var belongsInBackup: Bool { kind == .record && !(flags.contains(.retain) && Topic.isSystem(topic)) }
}

extension ShardBackup {
  /// Reads and checks all messages, as a restore does.
  public func readAll() throws { while try next() != nil {} }
}
