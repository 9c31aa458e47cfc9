public import Core
public import FeatureKit
public import ShardAPI

/// The state machine of a shard. It is identical on all replicas that have applied the same log.
///
/// ```
/// log entry ──apply──▶ topic heads · current values · deletions · expiry · leases · idempotency keys · tables of features ──▶ snapshot
/// ```
///
/// This is a value: the copy for a snapshot does not change when the original does.
public struct ShardState {
  public internal(set) var topics = TopicHeads()
  public internal(set) var visibility = RecordVisibility()
  public internal(set) var deletions = Deletions()
  /// The replica removes deletions from this list when it begins to erase them.
  public var recentDeletions = RecentDeletions()
  public internal(set) var expiry = Expiry()
  public internal(set) var keys = IdempotencyKeys()
  public package(set) var tables: FeatureTables
  var leases = LeaseTable()
  /// The limits for `keys` and `tables`.
  public private(set) var memory = ShardMemory.largest
  /// The newest settings in the log of shard 0. It has none before they change.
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
  var forgottenTopics = ForgottenTopics()
  var gapMarks = GapMarks()
  var hiddenChanges = HiddenChanges()
  private var keyName: [UInt8] = []

  /// The memory of a row in the `TopicTable` without its name. A topic that begins with a `TopicChange` has such a row.
  private static var rowBytes: Int { 640 }
  /// The memory for remembering one removed message.
  static var removalBytes: Int { 64 }

  public init(tables: FeatureTables = FeatureTables()) { self.tables = tables }

  /// Applies one committed entry, and appends the results of its commands to `outcomes`.
  ///
  /// After an error, no further entry may be applied to the state.
  public mutating func apply(_ entry: RecordView, outcomes: inout [CommandOutcome]) throws(ShardStateError) {
    let offset = entry.offset
    guard offset == applied.next else { throw .outOfOrder(expected: applied.next, found: offset) }
    if visibility.endsWithinRequest { abandonRequest(unlessContinuedBy: entry) }
    switch entry.kind {
    case .record:
      applyRecord(entry, offset)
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

  @inline(__always) private mutating func applyRecord(_ record: RecordView, _ offset: Offset) {
    var parts: IncompleteRequests.Parts?
    let hasChange = TopicChange.isIn(record)
    if hasChange {
      if let removal = MessageRemoval(in: record) {
        apply(removal, of: record)
      } else if let change = TopicChange(record) {
        guard change.effect != .part else { return visibility.requests.add(record) }
        parts = visibility.requests.complete()
        apply(change.effect, of: record, parts: parts)
      }
    } else if tables.topicCount > 0, !record.isSilent {
      tables.apply(record, newest: topics.newest(record.topic))
    }
    leases.apply(record, &topics)
    if record.isSilent {
      nonMessages.append(offset)
      if let filter = GapMark.filter(in: record) { gapMarks.add(filter, at: offset) }
    } else {
      if record.timeToLiveMilliseconds != 0 { noteIfOutlivedByValue(record) }
      topics.apply(record)
      messages += 1
    }
    count(record, parts: parts, isKept: hasChange || !record.isSilent)
    keys.apply(record, name: &keyName)
  }

  /// Readers skip a message whose time to live has passed. If that message has replaced or cleared a value that would
  /// have lived longer, such a reader would keep the old value.
  private mutating func noteIfOutlivedByValue(_ record: RecordView) {
    guard !record.flags.isDisjoint(with: [.retain, .clear]), let value = topics.retainedValue(record.topic) else {
      return
    }
    let end = WallTime(milliseconds: record.time.milliseconds + Int64(record.timeToLiveMilliseconds))
    if withExtendedLifetime(value, { !value.recordView.isExpired(at: end) }) {
      hiddenChanges.addUnnamed(record.topic, at: record.offset)
    }
  }

  /// Counts a record for its retention rule and its owner. A record that only changes a topic counts with the size 0.
  /// Otherwise a stream that was created and never written would have no age, and could not expire.
  @inline(__always) mutating func count(_ record: RecordView, parts: IncompleteRequests.Parts?, isKept: Bool) {
    let rule = expiry.rules.index(of: record.topic)
    if isKept { expiry.add(record, parts: parts, toRule: rule) }
    guard let limit = expiry.rules.bytesPerOwner(of: record, under: expiry.rules.all[rule]) else { return }
    topics.ownedBytes.add(
      record, bytes: record.length + Int(clamping: parts?.bytes ?? 0), under: expiry.rules.all[rule], limit: limit,
      expired: expired(underRule: rule), room: memory.limit(.rows).bytes,
      topicExists: !record.isSilent || topics.newest(record.topic) > .zero)
  }

  private mutating func apply(_ removal: MessageRemoval, of record: RecordView) {
    guard visibility.add(removal) else { return }
    topics.accounts.deposit(UInt32(Self.removalBytes), underPseudonymOf: record.owner, at: record.offset)
    topics.hideCreator(of: record.topic)
    deletions.add(bytes: 0, after: Offset(removal.offset.value - 1), at: record.offset, record.time)
    recentDeletions.add(DeletedRecords(offsets: removal.offset...removal.offset), at: record.offset)
    expiry.noteDeleted(bytes: nil, of: record.topic, at: Offset(record.offset.value - 1))
    let value = topics.retainedValue(record.topic)
    let wasValue = value?.withView { $0.offset } == removal.offset
    if wasValue { topics.dropValue(of: record.topic) }
    // A reader that misses a removed `clear` keeps the value before it, if the next value expires unread.
    let uncoversValue = record.removesClear && value?.withView { $0.timeToLiveMilliseconds != 0 } == true
    if record.isDeletion {
      hiddenChanges.add(deletion: record)
    } else if wasValue || uncoversValue {
      hiddenChanges.addUnnamed(record.topic, at: record.offset)
    }
  }

  private mutating func apply(_ effect: TopicChange.Effect, of record: RecordView, parts: IncompleteRequests.Parts?) {
    let offset = record.offset
    let head = topics.head(record.topic)
    tables.apply(record, newest: head?.newest ?? .zero)
    let beginning =
      effect == .begin && (head?.newest ?? .zero) == .zero
      ? Offset((parts?.offsets.lowerBound ?? offset).value - 1) : .zero
    let start = visibility.raiseStart(of: record.topic, to: effect == .delete ? offset : beginning)
    // Readers get a gap if a client deletes messages, but not if a stream reaches the end of its life span. The leader
    // writes the second kind of deletion itself, so it has no key.
    let isLoss = effect == .delete && head != nil && !record.key.isEmpty
    if isLoss, let head {
      visibility.deletedTopics.add(DeletedTopics.Entry(record.topic, last: head.newest, cause: offset))
      if visibility.deletedTopics.count > DeletedTopics.maximumCount { _ = forgetOldestDeletedTopic(ifBefore: offset) }
    }
    if isLoss || (start == .zero && (effect == .delete || beginning > .zero)) {
      let creator = head.map(topics.creator) ?? Bytes(copying: record.owner)
      let topicBytes = TopicHeads.memory(ofTopic: record.topic)
      let bytes = effect == .delete ? topicBytes / 2 : topicBytes + Self.rowBytes
      creator.withUnsafeBytes { topics.accounts.deposit(UInt32(bytes), underPseudonymOf: $0, at: offset) }
    }
    if effect == .delete {
      deletions.add(bytes: head?.bytes ?? 0, after: start, at: offset, record.time)
      recentDeletions.add(DeletedRecords(topic: record.topic), at: offset)
      expiry.noteDeleted(bytes: head?.bytes ?? 0, of: record.topic, at: Offset(offset.value - 1))
      visibility.hiddenUpTo = offset
      if record.isDeletion {
        hiddenChanges.add(deletion: record)
      } else {
        hiddenChanges.addUnnamed(record.topic, at: offset)
      }
      if let head { forgottenTopics.add(record.topic, endingAt: head.newest) }
      topics.ownedBytes.runs.delete(record.topic, at: offset)
      topics.delete(record.topic)
      leases.remove(record.topic, &topics)
    } else if let parts {
      topics.add(parts, before: record)
      messages += parts.count
    }
  }

  mutating func abandonRequest(unlessContinuedBy entry: RecordView) {
    guard let parts = visibility.requests.abandon(unlessContinuedBy: entry) else { return }
    let first = parts.offsets.lowerBound.value
    for index in 0..<parts.count { nonMessages.append(Offset(first + index)) }
    deletions.add(bytes: parts.bytes, after: Offset(first - 1), at: entry.offset, entry.time)
    recentDeletions.add(DeletedRecords(offsets: parts.offsets), at: entry.offset)
  }

  /// The end of a topic, and the offset after which its messages begin.
  public func topic(_ topic: UnsafeRawBufferPointer) -> (head: TopicHead, start: Offset) {
    (TopicHead(newest: topics.newest(topic), isClosed: topics.isClosed(topic)), visibility.start(of: topic))
  }

  private mutating func perform(_ command: ShardCommand, at time: WallTime) -> CommandOutcome {
    switch command {
    case .feature(let tag, let command, let isForServer, let anonymousAccount):
      guard let index = tables.index(of: tag) else { preconditionFailure("the command was decoded without its table") }
      let changesShares = isForServer || anonymousAccount != nil
      if changesShares {
        var forCommand = memory
        forCommand.isForServer = isForServer
        forCommand.anonymousAccount = anonymousAccount
        tables[index].limit(to: forCommand)
      }
      defer { if changesShares { tables[index].limit(to: memory) } }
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
    case .useRules(let rules):
      // A sweep must record in every topic which messages have expired under the old rules. A sweep that is already
      // running has passed some topics without doing so, and must start again.
      let wasChanging = expiry.isChanging
      expiry.use(rules, after: applied, at: time)
      if expiry.isChanging, !wasChanging { forgetting = nil }
      return .success(())
    case .recount:
      expiry.forgetGuesses(upTo: applied)
      return .success(())
    case .expire:
      expiry.expire(at: time, applied.next)
      return .success(())
    case .count(let census):
      expiry.apply(census, at: applied.next)
      return .success(())
    case .doubtTime(let since):
      expiry.doubts.begin(at: since)
      return .success(())
    case .trustTime:
      expiry.doubts.end(at: time)
      return .success(())
    case .eraseExpired(let filter):
      deletions.add(bytes: 0, after: .zero, at: applied.next, time)
      recentDeletions.add(DeletedRecords(matching: filter), at: applied.next)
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
    if new.version >= (settings?.version ?? 0) { settings = new }
  }

  mutating func limit(to memory: ShardMemory) {
    self.memory = memory
    keys.publishers.limit(to: memory)
    for index in tables.all.indices { tables[index].limit(to: memory) }
  }

  /// The number of messages after `from` and up to `to` that match `filters`, whether or not they have expired. Nil if
  /// it is unknown: offsets identify the messages only if the filters match every topic of the shard.
  public func messages(matching filters: [Filter], after from: Offset, upTo to: Offset) -> UInt64? {
    guard from >= visibility.sharedUpTo else { return nil }
    guard let others = nonMessages.count(after: from, upTo: to), topics.areAllMatched(by: filters) else { return nil }
    if mayHaveForgotten(after: from), !filters.contains(where: \.isEverything) { return nil }
    return to.value - from.value - others
  }
}
