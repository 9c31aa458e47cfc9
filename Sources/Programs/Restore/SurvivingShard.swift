package import Core
internal import FeatureKit
package import Journal
internal import Replica
internal import Shard

/// The files of one shard in the data directory of a stopped broker.
package struct ReplicaFiles<Storage: Disk> {
  let directory: String
  /// Nil for a standalone node, whose log names no members.
  let broker: NodeID?
  let disk: Storage
  /// Damage to the directory that can concern this shard.
  let losses: [String]

  package init(directory: String, broker: NodeID?, disk: Storage, losses: [String]) {
    self.directory = directory
    self.broker = broker
    self.disk = disk
    self.losses = losses
  }
}

/// One shard of a cluster that has lost its majority, taken from the best of the replicas that are left. If no
/// survivor has created it yet, it is taken from the log of its parent.
package struct SurvivingShard {
  package let backup: ShardBackup
  /// The directory of that replica. Nil if there is none, and the shard is empty.
  package let directory: String?
  /// What is known to be missing, for the operator.
  package let losses: [String]

  /// The time of the newest entry.
  package var time: WallTime { backup.state.time }

  /// Reads all shards. A log can contain a split that the saved map lacks, so this also returns the map.
  package static func all<Storage: Disk>(in saved: ShardMap, from replicas: [ShardID: [ReplicaFiles<Storage>]]) throws
    -> (shards: [SurvivingShard], map: ShardMap)
  {
    var map = saved
    var shards: [SurvivingShard] = []
    while shards.count < map.count {
      let shard = try SurvivingShard(ShardID(shards.count), in: map, from: replicas)
      shards.append(shard)
      guard let newer = shard.backup.state.half?.map, newer.count > map.count else { continue }
      map = newer
      shards = []
    }
    return (shards, map)
  }

  /// Reads the messages of all shards, and counts those that `old` keeps and `new` does not.
  package static func countDeletions(
    in shards: [SurvivingShard], of map: ShardMap, by new: ClusterSettings, replacing old: ClusterSettings,
    at time: WallTime
  ) throws -> UInt64 {
    let oldRules = RetentionRules(old, for: ShardID(0), in: ShardMap(1))
    var preview = DeletionPreview(of: new, restoringInto: map, at: time)
    for shard in shards {
      while let record = try shard.backup.next() {
        if !oldRules.isTooOld(record, at: time) { preview.add(record, now: time) }
      }
    }
    return preview.deletedMessages(at: time)
  }

  private init<Storage: Disk>(_ id: ShardID, in map: ShardMap, from replicas: [ShardID: [ReplicaFiles<Storage>]]) throws
  {
    let half = ShardHalf(id, in: map)
    let ancestry = map.ancestry(of: id)
    var candidates: [Candidate<Storage>] = []
    var unreadable: [String] = []
    for shard in ancestry {
      for files in replicas[shard] ?? [] {
        do {
          let replica = try SalvagedReplica(disk: files.disk, of: shard, for: ancestry, tables: .restorable)
          guard replica.hasWantedTopics else { continue }
          candidates.append(Candidate(wanted: half, shard: shard, files: files, replica: replica))
        } catch let error as DiskError {
          unreadable.append("\(files.directory): \(error)")
        } catch { throw RestoreError("shard \(shard) in \(files.directory): \(error)") }
      }
      let inherited = map.inherited(by: shard)
      let parentHasNoMore = candidates.contains { $0.losses.isEmpty || $0.replica.state.applied > inherited }
      if inherited == .zero || parentHasNoMore { break }
    }
    candidates.sort { $0.isPreferred(to: $1) }
    // A damaged replica can lack more than one that is a little behind.
    guard let newest = candidates.first,
      let best = candidates.min(by: { $0.entriesMissing(of: newest) < $1.entriesMissing(of: newest) })
    else {
      backup = try ShardBackup(id, state: ShardState(tables: .restorable).narrowed(to: half), start: .zero) { nil }
      directory = nil
      losses = unreadable + ["no directory has a replica, so all messages and state are missing"]
      return
    }
    var losses = unreadable + best.losses
    if best.entriesBehind(newest) > 0 {
      losses.append(
        "the newest \(best.entriesBehind(newest)) entries are left out, because only the damaged replica in \(newest.files.directory) has them"
      )
    }
    for diverged in candidates where diverged.replica.hasDiverged {
      losses.append(
        "\(diverged.files.directory): the replica has diverged, and only one version is restored; 'tidings export --data DIR --shard \(id)' prints each"
      )
    }
    self.losses = losses
    directory = best.files.directory
    backup = try best.backup()
  }
}

/// A surviving replica from which a shard could be restored.
private struct Candidate<Storage: Disk> {
  let wanted: ShardHalf
  /// The shard of the files: the wanted one, or an ancestor.
  let shard: ShardID
  let files: ReplicaFiles<Storage>
  let replica: SalvagedReplica

  var losses: [String] {
    var losses = files.losses + replica.losses
    if let broker = files.broker, !replica.isVoter(broker) {
      losses.append("the replica was being copied or removed, so it can be far behind")
    }
    if replica.state.applied < wanted.map.lastSharedOffset(of: wanted.shard) {
      losses.append("the replica ends before the shard's last split, so entries are missing")
    } else if shard != wanted.shard, wanted.map.hasCompleted(wanted.shard) {
      losses.append("only the log of the parent is left, so everything since the split is missing")
    }
    return losses.map { "\(files.directory): \($0)" }
  }

  /// As in an election, the term comes first: a longer log of an older term ends with entries that were never
  /// committed.
  func isPreferred(to other: Candidate) -> Bool {
    if replica.term != other.replica.term { return replica.term > other.replica.term }
    if replica.state.applied != other.replica.state.applied {
      return replica.state.applied > other.replica.state.applied
    }
    if losses.count != other.losses.count { return losses.count < other.losses.count }
    return replica.start < other.replica.start
  }

  func entriesBehind(_ newest: Candidate) -> UInt64 {
    let shared = replica.term == newest.replica.term ? replica.state.applied : replica.committed
    return newest.replica.state.applied.value - min(shared, newest.replica.state.applied).value
  }

  func entriesMissing(of newest: Candidate) -> UInt64 { replica.lostEntries + entriesBehind(newest) }

  /// Reads the log again piece by piece, because a restore reads all shards at the same time.
  func backup() throws -> ShardBackup {
    let id = wanted.shard
    let state = replica.state.narrowed(to: wanted)
    var pieces = replica.pieces[...]
    var disk = files.disk
    let topics = state.topics
    let everything = try Filter("#")
    return try ShardBackup(id, state: state, start: replica.start) {
      switch pieces.popFirst() {
      case nil: return nil
      case .entries(let file, let range):
        var entries = ByteBuffer(capacity: range.count)
        try disk.read(file, at: range.lowerBound, count: range.count, into: &entries)
        return try entries.withUnsafeBytes { try Self.messages(in: $0, of: id, expectedBytes: range.count) }
      case .lost(let offsets):
        // The state has a copy of each current value.
        let before = Offset(offsets.lowerBound.value - 1)
        let goal = TopicSearch.Goal.values(at: WallTime(milliseconds: 0), maximumBytes: .max)
        var search = TopicSearch(for: goal, matching: [everything], after: before, upTo: offsets.upperBound)
        _ = search.advance(in: topics)
        return Bytes(joining: search.values)
      }
    }
  }

  /// Leaves out what a backup does not have.
  private static func messages(in entries: UnsafeRawBufferPointer, of id: ShardID, expectedBytes: Int)
    throws(RestoreError) -> Bytes
  {
    var messages = ByteBuffer(capacity: expectedBytes)
    var position = 0
    while position < expectedBytes {
      let rest = UnsafeRawBufferPointer(rebasing: entries[position...])
      guard let start = rest.baseAddress, case .valid(let length) = RecordView.check(rest) else {
        throw RestoreError(
          "the files of shard \(id) have changed while they were read; copy the directory to a healthy disk, and use the copy"
        )
      }
      let entry = RecordView(trusting: start)
      if entry.belongsInBackup { messages.append(entry.encoded) }
      position += length
    }
    return messages.freeze()
  }
}
