public import Core
internal import FeatureKit
public import Journal
internal import MQTTSessions
internal import Replica
internal import Shard
internal import ShardAPI

/// Writes the shards of a new cluster, with one node as their only member, from the shards of a backup.
public final class Restoration {
  /// The memory for entries that are not written yet, in all shards together, and in one.
  private static let bufferBytes = (all: 64 << 20, each: 4 << 20)

  let sources: [ShardBackup]
  let oldShards: ShardMap
  public let newShards: ShardMap
  /// By old shard, the new ones that can get some of its topics.
  let destinations: [Set<ShardID>]
  let keepsPositions: Bool
  /// The ID of the new cluster.
  public let cluster: ClusterID
  private let parent: ClusterID
  private let replacesParent: Bool
  private let restoredAt: WallTime
  var targets: [RestoredState]
  /// The last offset that each new shard has used.
  var ends: [Offset]
  /// Each new log begins after this offset.
  private(set) var starts: [Offset] = []
  var map: OffsetMap
  /// An offset far above all old ones, and before everything new. See `Ancestor.end`.
  let base: Offset
  /// Set by `countDeletions`.
  private var deletions: (preview: DeletionPreview, oldRules: RetentionRules, time: WallTime)?
  public private(set) var firstStart: FirstStartExpiry?
  /// Set this before `write`. Webhooks that were held in the backup stay held in any case.
  public var holdsWebhooks = false

  /// `sources` are all shards of the backup, in order. `parent` is the ID of their cluster.
  public init(
    _ sources: [ShardBackup], of parent: ClusterID, from oldShards: ShardMap, to wanted: ShardMap,
    _ settings: ClusterSettings, replacesParent: Bool, at now: WallTime, random: UInt64
  )
    throws(TopicError)
  {
    self.oldShards = oldShards
    keepsPositions = oldShards.splits.elementsEqual(wanted.splits) { $0.parent == $1.parent && $0.test == $1.test }
    // Other shards get logs of their own, and inherit nothing.
    let splits =
      keepsPositions ? oldShards.splits : wanted.splits.map { ShardMap.Split($0.parent, by: $0.test, slot: $0.slot) }
    newShards = try ShardMap(splits: splits)
    let bounds = ShardBounds.all(in: wanted)
    destinations = ShardBounds.all(in: oldShards).map { old in
      Set(wanted.all.filter { old.mayShareTopics(with: bounds[$0.index]) })
    }
    map = OffsetMap(oldShards)
    self.sources = sources
    self.parent = parent
    self.replacesParent = replacesParent
    restoredAt = now
    if replacesParent, keepsPositions {
      cluster = ClusterID(restoredFrom: parent, random: random)
    } else {
      cluster = ClusterID(random)
    }
    base = Self.base(after: sources.map(\.state.applied).max() ?? .zero, at: now)
    var empty = RestoredState(tables: .restorable)
    // Lower numbers are in the keys of published wills.
    _ = empty.add(
      .newestWill(sources.map { $0.state.tables[SessionTable.self].newestWill }.max() ?? 0), to: SessionTable.self)
    targets = newShards.all.map { [newShards, keepsPositions] shard in
      var target = empty
      // All shards of a cluster have had the same clocks.
      target.keepDoubts(of: sources[keepsPositions ? shard.index : 0].state)
      let separatesEvents = sources.contains { $0.state.expiry.rules.separatesEvents }
      if !settings.rules.isEmpty || !keepsPositions {
        target.use(RetentionRules(settings, for: shard, in: newShards, separatesEvents: separatesEvents))
      }
      return target
    }
    // The inherited messages of a fork are counted from its start, and must not reach into the log if that start has
    // expired.
    ends =
      keepsPositions
      ? sources.map(\.start) : Array(repeating: base.advanced(by: TopicChange.maximumRecords), count: newShards.count)
  }

  /// Chooses where the new offsets begin, so that no position is ever used for two messages.
  ///
  /// The old cluster may have come further than `end`, so at least 10 billion offsets stay unused. The same backup may
  /// have been restored before, so the clock chooses among the next trillion: it advances by a million offsets a second,
  /// which is more than a shard uses, and wraps around after 11 days. After dozens of restores in a row, the range
  /// shrinks, so that there is always room for another one.
  static func base(after end: Offset, at now: WallTime) -> Offset {
    let range = max(1, min(1_000_000_000_000, (ShardBackup.maximumOffset - end.value) / 64))
    let lowest = end.value + 1 + range / 100
    let clock = UInt64(clamping: now.milliseconds) % range * 1000 % range
    return Offset(lowest + (clock + range - lowest % range) % range)
  }

  /// Adds the old cluster to the ancestors of the new one.
  public func addParent(to settings: inout ClusterSettings) {
    let ancestor = Ancestor(cluster: parent, end: base, shardCount: oldShards.count)
    settings.descend(from: ancestor, keepingPositions: keepsPositions)
    settings.noteRestore(at: restoredAt, replacingParent: replacesParent)
  }

  /// Writes the shards to empty disks, one for each, and returns the number of messages.
  public func write<Storage: Disk>(to disks: [Storage], of node: NodeID) throws -> UInt64 {
    copyTopicsBeforeLogs()
    starts = ends
    if !keepsPositions {
      let before = (targets, ends)
      try copyTables()
      (targets, ends) = before
    }
    map.beginCopying()

    let bufferBytes = min(Restoration.bufferBytes.each, Restoration.bufferBytes.all / disks.count)
    let logs = try zip(disks, starts).map { try ReplicaBuilder(disk: $0, after: $1, bufferBytes: bufferBytes) }
    for log in logs { try log.begin() }
    let time = try copyMessages(to: logs)
    map.finishCopying(ends: ends)
    closeTopics()
    for source in sources { source.state.forEachLease { targets[shard(of: $0, in: source)].add($1, of: $0) } }
    try copyTables()

    let hasForgotten = sources.contains { $0.state.newestForgotten > .zero }
    for (index, log) in logs.enumerated() {
      let forgotten = keepsPositions ? sources[index].state.newestForgotten : hasForgotten ? starts[index] : .zero
      if keepsPositions { targets[index].keepLosses(of: sources[index].state) }
      // A damaged log can lack more than its state knows.
      if !keepsPositions || sources[index].state.oldestNeeded <= starts[index] {
        targets[index].loseEverything(upTo: starts[index])
      }
      targets[index].place(in: ShardHalf(ShardID(index), in: newShards))
      let end = keepsPositions ? base : ends[index].next
      try log.finish(targets[index].finish(at: end, time, forgottenUpTo: forgotten), on: node)
    }
    return targets.reduce(0) { $0 + $1.state.messages }
  }

  /// Call this before `write`, to get `deletedMessages` and `firstStart`.
  public func countDeletions(by new: ClusterSettings, replacing old: ClusterSettings, at time: WallTime) {
    firstStart = FirstStartExpiry(of: new, in: newShards, at: time)
    guard !keepsPositions || new.rules != old.rules else { return }
    let oldRules = RetentionRules(old, for: ShardID(0), in: ShardMap(1))
    deletions = (DeletionPreview(of: new, restoringInto: newShards, at: time), oldRules, time)
  }

  /// How many of the written messages the new shards and rules do not keep, although the old ones would.
  public var deletedMessages: UInt64 { deletions.map { $0.preview.deletedMessages(at: $0.time) } ?? 0 }

  private func shard(of topic: UnsafeRawBufferPointer, in source: ShardBackup) -> Int {
    keepsPositions ? source.id.index : newShards.shard(of: topic).index
  }

  private func forEachTopic(_ body: (UnsafeRawBufferPointer, Int, ShardBackup) -> Void) {
    for source in sources {
      for index in 0..<source.state.topics.count {
        // The only current value of a system topic describes the nodes of the old cluster.
        source.state.topics.withTopic(at: index) { if !Topic.isSystem($0) { body($0, index, source) } }
      }
    }
  }

  /// Copies the topics and current values that are older than the logs. They stay before the new logs, so that they are
  /// no messages again.
  private func copyTopicsBeforeLogs() {
    forEachTopic { topic, index, source in
      let head = source.state.topics.head(at: index)
      let start = source.start(of: topic)
      var value = source.state.topics.retainedValue(at: index).flatMap { $0.recordOffset <= start ? $0 : nil }
      guard var newest = head.newest <= start ? head.newest : value?.recordOffset else { return }
      let target = shard(of: topic, in: source)
      if !keepsPositions {
        newest = ends[target].next
        ends[target] = newest
        value = value?.restamped(newest, previous: .zero)
      }
      targets[target].add(topic, head, newest: newest, value: value)
    }
  }

  /// A topic stays closed even if the message that has closed it has expired.
  private func closeTopics() {
    forEachTopic { topic, index, source in
      let head = source.state.topics.head(at: index)
      guard head.isClosed else { return }
      let target = shard(of: topic, in: source)
      if targets[target].state.topics.head(topic) == nil {
        targets[target].add(topic, head, newest: starts[target], value: nil)
      }
      targets[target].close(topic)
    }
  }

  /// The next message of an old shard. With equal times, one shard comes after the other, so the messages of a request
  /// stay together.
  private struct NextMessage: Comparable {
    let record: RecordView
    let source: Int

    static func < (a: NextMessage, b: NextMessage) -> Bool { (a.record.time, a.source) < (b.record.time, b.source) }
    static func == (a: NextMessage, b: NextMessage) -> Bool { a.source == b.source }
  }

  /// Copies all messages in the order of their times, which must not decrease within a shard. Returns the newest time.
  private func copyMessages<Storage: Disk>(to logs: [ReplicaBuilder<Storage>]) throws -> WallTime {
    var queue = PriorityQueue<NextMessage>()
    for (index, source) in sources.enumerated() {
      if let record = try source.next() { queue.add(NextMessage(record: record, source: index)) }
    }
    var time = WallTime(milliseconds: 0)
    var copy = ByteBuffer()
    while !queue.isEmpty {
      let next = queue.removeFirst()
      let old = next.record
      let source = sources[next.source]
      let target = shard(of: old.topic, in: source)
      time = max(time, old.time)
      let stamp = RecordStamp(
        offset: keepsPositions ? old.offset : ends[target].next, previous: previous(of: old, from: source, in: target),
        time: time, term: ReplicaBuilder<Storage>.term)
      map.note(Position(source.id, old.offset), movesTo: Position(ShardID(target), stamp.offset), ends: ends)
      ends[target] = stamp.offset
      copy.removeAll()
      copy.append(old.encoded)
      copy.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped) }
      let new = RecordView(trusting: copy.readPointer)
      targets[target].add(new, isCurrentValue: source.state.isCurrentValue(old))
      try logs[target].add(new)
      firstStart?.add(new)
      if let now = deletions?.time, deletions?.oldRules.isTooOld(new, at: now) == false {
        deletions?.preview.add(new, now: now)
      }
      if let record = try source.next() { queue.add(NextMessage(record: record, source: next.source)) }
    }
    return sources.reduce(time) { max($0, $1.state.time) }
  }

  /// Readers follow these offsets, so they must skip the messages that the backup lacks. One before the log tells them
  /// that messages have expired.
  private func previous(of old: RecordView, from source: ShardBackup, in target: Int) -> Offset {
    let head = targets[target].state.topics.head(old.topic)
    guard (head?.count ?? 0) == 0, old.previous > .zero, old.previous <= source.start(of: old.topic) else {
      return head?.newest ?? .zero
    }
    return keepsPositions ? old.previous : starts[target]
  }
}
