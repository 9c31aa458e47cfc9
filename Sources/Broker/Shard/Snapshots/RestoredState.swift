package import Core
package import FeatureKit
internal import ShardAPI

/// Builds the state of a new shard from the messages and the states in a backup. The caller decides on shards and
/// offsets.
///
/// Topics and keys are built again from the messages that the backup has, so that nothing refers to a message that has
/// expired or was deleted.
package struct RestoredState {
  package private(set) var state: ShardState
  private var keyName: [UInt8] = []
  private var requests = IncompleteRequests()

  package init(tables: FeatureTables) { state = ShardState(tables: tables) }

  /// Sets the retention rules. Call this before the first message, so that each message is counted under its rule and
  /// its owner.
  package mutating func use(_ rules: RetentionRules) { state.expiry.use(rules, after: .zero, at: state.time) }

  /// Copies the periods of doubtful timestamps, because restored messages keep their timestamps.
  package mutating func keepDoubts(of source: ShardState) { state.expiry.doubts = source.expiry.doubts }

  /// Marks all messages up to `last` as lost, so that readers with an older cursor get a gap notice for any topic.
  package mutating func loseEverything(upTo last: Offset) {
    state.expiry.restore(Expiry.Loss(topics: RetentionRules.Topics(), last: last, cause: last))
  }

  /// Copies the records of lost and deleted messages, for a shard that keeps its offsets.
  package mutating func keepLosses(of source: ShardState) {
    for loss in source.expiry.losses {
      let (last, cause) = (min(loss.last, source.applied), min(loss.cause, source.applied))
      state.expiry.restore(Expiry.Loss(topics: loss.topics, last: last, cause: cause))
    }
    for topic in source.visibility.deletedTopics.entries(after: .zero, upTo: source.applied) {
      state.visibility.deletedTopics.add(topic)
    }
  }

  /// Adds what is left of a topic from before the log: its newest offset there, and perhaps its current value.
  package mutating func add(_ topic: UnsafeRawBufferPointer, _ old: TopicHeads.Head, newest: Offset, value: Bytes?) {
    let creator =
      value.map { value in withExtendedLifetime(value) { Bytes(copying: value.recordView.owner) } } ?? Bytes()
    _ = state.topics.restore(
      topic, TopicHeads.Head(newest: newest, time: old.time, count: 0, bytes: 0), creator: creator, retained: value)
  }

  package mutating func add(_ message: RecordView, isCurrentValue: Bool) {
    // The new log has nothing to hide, and the topic can have lost messages before this one.
    state.topics.setFloor(at: state.topics.insertTopic(of: message), to: .zero)
    state.topics.apply(message)
    if TopicChange(message)?.effect == .part {
      requests.add(message)
    } else {
      state.count(message, parts: requests.complete(), isKept: true)
    }
    // The value that has replaced it may be missing, because its time to live has passed.
    if message.flags.contains(.retain), !isCurrentValue { state.topics.dropValue(of: message.topic) }
    state.keys.apply(message, name: &keyName)
    state.messages += 1
  }

  package mutating func close(_ topic: UnsafeRawBufferPointer) { _ = state.topics.restoreClosed(topic) }

  /// The time of the renewal does not matter, because the first leader starts all leases again.
  package mutating func add(_ lease: Lease, of topic: UnsafeRawBufferPointer) {
    state.restore(LeaseTable.Entry(lease: lease, renewed: WallTime(milliseconds: 0)), of: topic)
  }

  /// Adds an item to the table of a feature. Returns false if the table refuses it.
  package mutating func add<Table: FeatureTable>(_ item: Table.Item, to table: Table.Type) -> Bool {
    state.tables[table].restore(item)
  }

  /// Call this after the topics and the tables were added.
  package mutating func add(start: Offset, of topic: UnsafeRawBufferPointer) {
    // All that remains of a deleted topic is its name, which can be personal data.
    if state.topics.head(topic) != nil || state.tables.ofTopics?.hasRow(for: topic) == true {
      state.visibility.raiseStart(of: topic, to: start)
    }
  }

  /// Notes the shard's last split, so that nobody expects the topics of its children in its log.
  package mutating func place(in half: ShardHalf) {
    let lastSplit = half.map.lastSharedOffset(of: half.shard)
    if lastSplit > .zero { state.visibility.keep(half, upTo: lastSplit) }
  }

  /// Returns the state after an entry at `end` that is no message. Offsets before it may be without entries.
  ///
  /// The old cluster may have had more than the backup, so every reader with a cursor before `end` gets a gap.
  package func finish(at end: Offset, _ time: WallTime, forgottenUpTo: Offset) -> ShardState {
    var state = state
    state.applied = end
    state.time = time
    state.forgottenUpTo = forgottenUpTo
    state.gapMarks.forgottenUpTo = end
    state.nonMessages = NonMessageEntries(runs: [], knownAfter: end) ?? NonMessageEntries()
    // Streams without messages are in no tally. A census covers them.
    if state.tables.topicCount > 0 { state.expiry.uncountAll(upTo: end) }
    // New replicas must get the snapshot, because the log lacks the commands.
    if end.value > 1 { state.deletions.erasable = Offset(1)...Offset(end.value - 1) }
    return state
  }
}

extension ShardState {
  package var newestForgotten: Offset { forgottenUpTo }

  /// Hides what has expired while a backup was reading the messages. Only a restore may use the result.
  package mutating func expire(as later: Expiry) {
    for index in 0..<topics.count {
      let floor = topics.withTopic(at: index) { max(self.floor(of: $0), later.formerStart(of: $0)) }
      topics.setFloor(at: index, to: floor)
    }
    visibility.hiddenUpTo = applied
    expiry = later
  }

  /// Continues after entries that are lost. Only a restore may use the result: it builds topics and keys again from the
  /// messages that exist.
  package mutating func skip(to offset: Offset) { applied = offset }

  /// The state of a replica that has missed splits, as if it had applied them. Only a restore may use the result.
  package func narrowed(to wanted: ShardHalf) -> ShardState {
    let lastSplit = wanted.map.lastSharedOffset(of: wanted.shard)
    guard lastSplit > .zero, wanted.map.count >= (half?.map.count ?? 0) else { return self }
    var state = self
    state.applied = max(applied, lastSplit)
    state.keep(wanted, upTo: state.applied)
    return state
  }

  package func forEachLease(_ body: (UnsafeRawBufferPointer, Lease) -> Void) {
    for index in 0..<leases.table.count { leases.table.withKey(at: index) { body($0, leases.table[at: index].lease) } }
  }

  package func forEachStart(_ body: (UnsafeRawBufferPointer, Offset) -> Void) {
    for index in 0..<visibility.starts.count {
      visibility.starts.withKey(at: index) { body($0, visibility.starts[at: index]) }
    }
  }
}
