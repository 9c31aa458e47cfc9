public import Core
public import FeatureKit
public import ShardAPI

/// The state machine of a shard. It is identical on all replicas that have applied the same log.
///
/// ```
/// log entry ──apply──▶ topic heads · current values · deletions · leases · idempotency keys · tables of features ──▶ snapshot
/// ```
///
/// This is a value: the copy for a snapshot does not change when the original does.
public struct ShardState {
  public internal(set) var topics = TopicHeads()
  public internal(set) var visibility = RecordVisibility()
  public internal(set) var deletions = Deletions()
  public internal(set) var keys = IdempotencyKeys()
  public package(set) var tables: FeatureTables
  var leases = LeaseTable()
  /// The limits for `keys` and `tables`.
  public private(set) var memory = ShardMemory.largest
  /// The newest settings in the log. It has none before they change or delete something.
  public package(set) var settings: ClusterSettings?
  /// The offset of the last applied entry.
  public internal(set) var applied = Offset.zero
  /// The time stamp of that entry. Time stamps never decrease.
  public internal(set) var time = WallTime(milliseconds: 0)
  /// The number of messages applied since the shard was created.
  public internal(set) var messages: UInt64 = 0
  /// The entries that are not messages.
  var nonMessages = NonMessageEntries()
  /// The `forgetTopics` and the `eraseDeleted` that have not finished their work.
  var forgetting: Sweep?
  var hiding: Sweep?
  /// No removed topic had a message after this offset.
  var forgottenUpTo = Offset.zero
  /// The topic that `expiredTopics` examined last. Not part of snapshots.
  private var searchIndex = 0
  private var keyName: [UInt8] = []

  /// What a topic that begins with a change takes in the `TopicTable`, besides its name.
  private static var rowBytes: Int { 640 }
  /// What the shard remembers of a removed message.
  static var removalBytes: Int { 64 }

  public init(tables: FeatureTables = FeatureTables()) { self.tables = tables }

  /// Applies one committed entry, and appends the results of its commands to `outcomes`.
  ///
  /// After an error the state is unchanged, and no further entry may be applied to it. With `countsOwner`, a message
  /// counts in `OwnedBytes`. Only the leader's `PublishGate` reads these, so replicas need not agree on that.
  public mutating func apply(_ entry: RecordView, countsOwner: Bool = false, outcomes: inout [CommandOutcome])
    throws(ShardStateError)
  {
    let offset = entry.offset
    guard offset == applied.next else { throw .outOfOrder(expected: applied.next, found: offset) }
    if visibility.endsWithinRequest { abandonRequest(unlessContinuedBy: entry) }
    switch entry.kind {
    case .record:
      applyRecord(entry, offset, countsOwner: countsOwner)
    case .command:
      var commands = try ShardCommand.decode(entry.body)
      for index in commands.indices { commands[index] = try commands[index].decoded(for: tables) }
      for case .split(let split) in commands where commands.count > 1 || split.offset != offset {
        throw .misplacedSplit
      }
      nonMessages.append(offset)
      for command in commands { outcomes.append(perform(command, at: entry.time)) }
    case .noOp, .membership:
      nonMessages.append(offset)
    case .erased: throw .erased(offset)
    case nil:
      throw .malformedCommand("unknown kind of entry")
    }
    applied = offset
    time = entry.time
  }

  @inline(__always) private mutating func applyRecord(_ record: RecordView, _ offset: Offset, countsOwner: Bool) {
    if TopicChange.isIn(record) {
      if let removal = MessageRemoval(in: record) {
        apply(removal, of: record)
      } else if let change = TopicChange(record) {
        guard change.effect != .part else { return visibility.requests.add(record) }
        apply(change.effect, of: record, countsOwner: countsOwner)
      }
    } else if tables.topicCount > 0, !record.isSilent {
      tables.apply(record, newest: topics.newest(record.topic))
    }
    leases.apply(record, &topics)
    if record.isSilent {
      nonMessages.append(offset)
    } else {
      topics.apply(record)
      messages += 1
    }
    if countsOwner {
      topics.ownedBytes.add(
        record, bytes: record.length, topicExists: !record.isSilent || topics.newest(record.topic) > .zero)
    }
    keys.apply(record, name: &keyName)
  }

  private mutating func apply(_ removal: MessageRemoval, of record: RecordView) {
    guard visibility.add(removal) else { return }
    topics.accounts.deposit(UInt32(Self.removalBytes), of: record.owner, at: record.offset)
    deletions.add(bytes: 0, after: Offset(removal.offset.value - 1), at: record.offset, record.time)
    let value = topics.retainedValue(record.topic)
    if withExtendedLifetime(value, { value?.recordView.offset }) == removal.offset {
      topics.dropValue(of: record.topic)
    }
  }

  private mutating func apply(_ effect: TopicChange.Effect, of record: RecordView, countsOwner: Bool) {
    let offset = record.offset
    let head = topics.head(record.topic)
    let parts = visibility.requests.complete()
    tables.apply(record, newest: head?.newest ?? .zero)
    let beginning =
      effect == .begin && (head?.newest ?? .zero) == .zero
      ? Offset((parts?.offsets.lowerBound ?? offset).value - 1) : .zero
    let start = visibility.raiseStart(of: record.topic, to: effect == .delete ? offset : beginning)
    // The leader deletes only what has expired, and its records have no key. Expiry is no gap.
    let isLoss = effect == .delete && head != nil && !record.key.isEmpty
    if isLoss, let head {
      visibility.deletedTopics.add(
        DeletedTopics.Entry(last: head.newest, disguisedName: DeletedTopics.disguise(record.topic)))
    }
    if isLoss || (start == .zero && (effect == .delete || beginning > .zero)) {
      let payer = head.map(topics.creator) ?? Bytes(copying: record.owner)
      let topicBytes = TopicHeads.memory(ofTopic: record.topic)
      let bytes = effect == .delete ? topicBytes / 2 : topicBytes + Self.rowBytes
      payer.withUnsafeBytes { topics.accounts.deposit(UInt32(bytes), of: $0, at: offset) }
    }
    if effect == .delete {
      deletions.add(bytes: head?.bytes ?? 0, after: start, at: offset, record.time)
      topics.ownedBytes.delete(record.topic, at: offset)
      topics.delete(record.topic)
      leases.remove(record.topic, &topics)
    } else if let parts {
      topics.add(parts, before: record)
      if countsOwner { topics.ownedBytes.add(record, bytes: Int(clamping: parts.bytes)) }
      messages += parts.count
    }
  }

  mutating func abandonRequest(unlessContinuedBy entry: RecordView) {
    guard let parts = visibility.requests.abandon(unlessContinuedBy: entry) else { return }
    let first = parts.offsets.lowerBound.value
    for index in 0..<parts.count { nonMessages.append(Offset(first + index)) }
    deletions.add(bytes: parts.bytes, after: Offset(first - 1), at: entry.offset, entry.time)
  }

  /// Topics that neither a current value nor a feature keeps, for whose name and time of the newest record `isExpired`
  /// is true. Each call examines up to `limit` topics until it has found `most`, and continues where the last one
  /// stopped.
  public mutating func expiredTopics(
    examining limit: Int, atMost most: Int, _ isExpired: (UnsafeRawBufferPointer, WallTime) -> Bool
  ) -> [Bytes] {
    var found: [Bytes] = []
    for _ in 0..<min(limit, topics.count) where found.count < most {
      searchIndex = (searchIndex + 1) % topics.count
      if hasExpired(topicAt: searchIndex, isExpired) {
        topics.withTopic(at: searchIndex) { found.append(Bytes(copying: $0)) }
      }
    }
    return found
  }

  /// The messages of the topics that `expiredTopics` would find. With more than `limit` topics, it is estimated from a
  /// sample, and never 0.
  public func messagesOfExpiredTopics(examining limit: Int, _ isExpired: (UnsafeRawBufferPointer, WallTime) -> Bool)
    -> UInt64
  {
    let step = topics.count / limit + 1
    var count: UInt64 = 0
    for index in stride(from: 0, to: topics.count, by: step) where hasExpired(topicAt: index, isExpired) {
      count += UInt64(topics.head(at: index).count)
    }
    return step == 1 ? count : max(1, count * UInt64(step))
  }

  private func hasExpired(topicAt index: Int, _ isExpired: (UnsafeRawBufferPointer, WallTime) -> Bool) -> Bool {
    let head = topics.head(at: index)
    return head.retained == 0
      && topics.withTopic(at: index) { isExpired($0, head.time) && tables.ofTopics?.keeps($0) != true }
  }

  /// The end of a topic, and the offset after which its messages begin.
  public func topic(_ topic: UnsafeRawBufferPointer) -> (head: TopicHead, start: Offset) {
    (TopicHead(newest: topics.newest(topic), isClosed: topics.isClosed(topic)), visibility.start(of: topic))
  }

  private mutating func perform(_ command: ShardCommand, at time: WallTime) -> CommandOutcome {
    switch command {
    case .feature(let tag, let command, let isForServer):
      guard let index = tables.index(of: tag) else { preconditionFailure("the command was decoded without its table") }
      if isForServer {
        var forServer = memory
        forServer.isForServer = true
        tables[index].limit(to: forServer)
      }
      defer { if isForServer { tables[index].limit(to: memory) } }
      return tables[index].apply(decoded: command, at: applied.next, time: time)
    case .forgetTopics(let first):
      forgetTopics(before: first, at: time)
      return .success(())
    case .eraseDeleted(let offset, let bytes):
      eraseDeleted(upTo: offset, bytes: bytes, at: time)
      return .success(())
    case .removeOwned(let selection):
      return .success(remove(selection))
    case .useSettings(let new):
      use(new)
      return .success(())
    case .split(let split):
      become(split.parent, of: split)
      return .success(())
    case .limitMemory(let memory):
      limit(to: memory)
      return .success(())
    }
  }

  mutating func use(_ new: ClusterSettings) {
    if new.version >= settings?.version ?? 0 { settings = new }
  }

  mutating func limit(to memory: ShardMemory) {
    self.memory = memory
    keys.publishers.limit(to: memory)
    for index in tables.all.indices { tables[index].limit(to: memory) }
  }

  /// Whether a topic that is unknown here may have had messages after `offset`, because topics were removed.
  public func mayHaveForgotten(after offset: Offset) -> Bool { forgottenUpTo > offset }

  /// Whether there may have been messages after `from` and up to `to`, of any topic.
  public func mayHaveHadMessages(after from: Offset, upTo to: Offset) -> Bool {
    nonMessages.count(after: from, upTo: to) != to.value - from.value
  }

  /// The number of messages after `from` and up to `to` that match `filters`, whether or not they have expired. Nil if
  /// it is unknown: offsets identify the messages only if the filters match every topic of the shard.
  public func messages(matching filters: [Filter], after from: Offset, upTo to: Offset) -> UInt64? {
    guard from >= visibility.sharedUpTo else { return nil }
    guard let others = nonMessages.count(after: from, upTo: to), topics.areAllMatched(by: filters) else { return nil }
    if mayHaveForgotten(after: from), !filters.contains(where: \.isEverything) { return nil }
    return to.value - from.value - others
  }

  /// At most this many entries after `from` and up to `to` are messages.
  public func mostMessages(after from: Offset, upTo to: Offset) -> UInt64 {
    guard from < to else { return 0 }
    return min(
      messages, to.value - from.value - (nonMessages.count(after: max(from, nonMessages.knownAfter), upTo: to) ?? 0))
  }
}
