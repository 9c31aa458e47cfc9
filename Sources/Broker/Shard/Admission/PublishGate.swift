public import Core
internal import FeatureKit
public import ShardAPI

/// Decides whether a record may be appended. Everything that was appended before counts as committed, so two publishes
/// with the same key in one turn become one message.
///
/// The gate stores what is appended but not yet applied, in two generations. It removes a whole generation when the
/// last entry of that generation is applied.
///
/// It never changes the state. The state is `inout`, and all functions are `mutating`, because the compiler would
/// otherwise copy both for each record.
public struct PublishGate {
  public enum Decision: Equatable, Sendable {
    /// Append the record. `previous` is the offset of the topic's previous record.
    case accept(previous: Offset)
    case duplicate(IdempotencyKeys.Use)
    /// An edge repeats a message whose key may have been removed.
    case retryTooLate
    case headMoved(Offset)
    case predecessorMissing
    /// The topics and current values of the shard, or those of the record's owner, would take too much memory.
    case memoryFull
    /// The record's owner has reached its limit of bytes in the log.
    case ownerFull
    /// The record's idempotency key would evict the key of another account.
    case keysFull
    /// The topic is closed. Its last record has this offset.
    case closed(Offset)
    /// The record's `TopicChange` is not allowed.
    indirect case changeRefused(ShardError)
  }

  private struct Generation {
    var heads = ByteKeyTable<Offset>()
    var keys = ByteKeyTable<IdempotencyKeys.Use>()
    /// Whether these records close a topic, or delete it.
    var closed = ByteKeyTable<Bool>()
    /// The rows of the `TopicTable`, as these records leave them.
    var rows = ByteKeyTable<Any>()
    var last = Offset.zero
    var values = PendingValues()
    var bytesByOwner = ByteKeyTable<Int>()
    /// The size of the names in `keys`.
    var keyBytes = 0

    mutating func removeAll() {
      heads.removeAll()
      keys.removeAll()
      keyBytes = 0
      closed.removeAll()
      rows.removeAll()
      last = .zero
      values.removeAll()
      if !bytesByOwner.isEmpty { bytesByOwner.removeAll() }
    }
  }

  private var newer = Generation()
  private var older = Generation()
  private var retryKeys = RetryKeys()
  private var keyName: [UInt8] = []

  public var memory: ShardMemory
  /// The retention rules of the newest settings. The state gets them only when their entry is committed, but a limit
  /// for each owner applies here at once.
  public var rules: RetentionRules

  public init(memory: ShardMemory = .largest, rules: RetentionRules = RetentionRules()) {
    self.memory = memory
    self.rules = rules
  }

  /// The keys of publishers that are appended, and may not be in the state yet.
  public var pendingKeyCount: Int { newer.keys.count + older.keys.count }

  /// Decides on `record`. An accepted record counts as appended at `offset`.
  ///
  /// The key is checked before everything else. A publisher that repeats a successful conditional publish, or the one
  /// that has closed the topic, therefore learns that it succeeded.
  ///
  /// The decision also applies to the `parts` records before this one, which belong to the same request.
  public mutating func admit(
    _ record: RecordView, parts: Int = 0, partBytes: Int = 0, expectedHead: Offset?, expectsValue: Bool = false,
    lacksPredecessor: Bool = false, isFromServer: Bool = false,
    at offset: Offset, time: WallTime,
    over state: inout ShardState
  ) -> Decision {
    let key = record.messageKey
    if let use = earlierUse(of: key, on: record.topic, at: time, over: &state) { return .duplicate(use) }
    if let key = EdgeKey.parts(of: key), state.keys.edges.isForgotten(key) { return .retryTooLate }
    if lacksPredecessor {
      // A queue of 1,000 messages for a closed topic then fails with one request, instead of one message at a time.
      let isInVain = !TopicChange.isIn(record) && isClosed(record.topic, over: &state)
      return isInVain ? .closed(newest(record.topic, over: &state)) : .predecessorMissing
    }
    let account = rules.areSpecific ? limitedAccount(of: record) : nil
    if let account, hasReached(account.limit, in: account.name, record, over: &state) { return .ownerFull }
    if state.memory.protectsKeys, evictsAnotherKey(key, at: time, over: &state) { return .keysFull }
    let accountMemory = account.map { memoryIfNew($0.name, for: record, over: &state) } ?? 0
    let topic = record.topic
    let hasChange = TopicChange.isIn(record)
    var growth = PendingValues.Growth()
    if hasChange {
      // A change cannot be taken back, so its memory is checked first.
      let head = newest(topic, over: &state)
      guard
        let needed = growthIfRoom(
          for: record, isNewTopic: head == .zero, plus: accountMemory, isFromServer: isFromServer,
          over: &state)
      else { return .memoryFull }
      growth = needed
      if let refusal = admitChange(record, parts: parts, at: offset, time, over: &state) {
        return .changeRefused(refusal)
      }
      if record.isSilent {
        newer.values.add(growth, for: record.owner)
        newer.last = offset
        note(key, at: offset, time)
        if let removal = MessageRemoval(in: record) {
          return .accept(previous: endsValue(removal, record, over: &state) ? removal.offset : .zero)
        }
        // Edges may have the deleted messages in their caches. `previous` tells them the offset of the newest one.
        return .accept(previous: TopicChange(record)?.effect == .delete ? head : .zero)
      }
    } else if parts > 0 {
      return .changeRefused(.incomplete)
    } else if isClosed(topic, over: &state) {
      return .closed(newest(topic, over: &state))
    }
    let (index, isNew) = newer.heads.insert(topic, default: .zero)
    if isNew { newer.heads[at: index] = older.heads[topic] ?? state.topics.newest(topic) }
    let previous = newer.heads[at: index]
    let lacksValue = expectsValue ? !currentValue(topic, over: &state).exists(at: time) : false
    if let expectedHead, expectedHead != previous || lacksValue {
      if isNew { newer.heads.remove(topic) }
      return .headMoved(previous)
    }
    if !hasChange, previous == .zero || record.flags.contains(.retain) || accountMemory > 0 {
      guard
        let needed = growthIfRoom(
          for: record, isNewTopic: previous == .zero, plus: accountMemory, isFromServer: isFromServer,
          over: &state)
      else {
        if isNew { newer.heads.remove(topic) }
        return .memoryFull
      }
      growth = needed
    }
    if growth.own > 0 { newer.values.add(growth, for: record.owner) }
    if record.isSilent {
      // It only renews a lease. The head stays, but its entry makes `hasRecords` true, so the lease cannot run out
      // before the commit.
      newer.last = offset
      note(key, at: offset, time)
      return .accept(previous: .zero)
    }
    if !hasChange, state.tables.topicCount + newer.rows.count + older.rows.count > 0 {
      _ = consultTable(record, at: offset, time, TopicHead(newest: previous, isClosed: false), over: &state)
    }
    newer.heads[at: index] = offset
    account?.name.withUnsafeBytes { newer.bytesByOwner.add(partBytes + record.length, to: $0) }
    if record.flags.contains(.clear) {
      newer.values.clear(topic)
    } else if record.flags.contains(.retain) {
      newer.values.set(record, at: offset, time)
    }
    newer.last = offset
    if record.flags.contains(.close) { newer.closed.set(topic, true) }
    note(key, at: offset, time)
    return .accept(previous: previous)
  }

  /// Whether the topic has a message with this idempotency key, as far as the shard remembers.
  @inline(never) public mutating func hasMessage(
    withKey key: Bytes, on topic: UnsafeRawBufferPointer, at time: WallTime, over state: inout ShardState
  ) -> Bool {
    key.withUnsafeBytes { earlierUse(of: $0, on: topic, at: time, over: &state) != nil }
  }

  @inline(always) private mutating func earlierUse(
    of key: UnsafeRawBufferPointer, on topic: UnsafeRawBufferPointer, at time: WallTime, over state: inout ShardState
  ) -> IdempotencyKeys.Use? {
    if let key = EdgeKey.parts(of: key) {
      if let use = retryKeys.use(key) { return use }
      return state.keys.edges.use(key)
    }
    guard !key.isEmpty else { return nil }
    IdempotencyKeys.encodeName(topic: topic, key: key, into: &keyName)
    guard let appended = keyName.withUnsafeBytes({ newer.keys[$0] ?? older.keys[$0] }) else {
      return state.keys.use(keyName, at: time)
    }
    return IdempotencyKeys.publisherLimits.isValid(appended, at: time) ? appended : nil
  }

  /// `earlierUse` has encoded the name of a publisher's key.
  @inline(always) private mutating func note(_ key: UnsafeRawBufferPointer, at offset: Offset, _ time: WallTime) {
    let use = IdempotencyKeys.Use(offset: offset, time: time)
    if let key = EdgeKey.parts(of: key) {
      retryKeys.insert(key, use)
    } else if !key.isEmpty {
      keyName.withUnsafeBytes { newer.keys.set($0, use) }
      newer.keyBytes += keyName.count
    }
  }

  /// `earlierUse` has encoded the name of a publisher's key.
  @inline(never) private mutating func evictsAnotherKey(
    _ key: UnsafeRawBufferPointer, at time: WallTime, over state: inout ShardState
  ) -> Bool {
    guard !key.isEmpty, EdgeKey.parts(of: key) == nil else { return false }
    let pending = Quota.Amount(count: pendingKeyCount, bytes: newer.keyBytes + older.keyBytes)
    return keyName.withUnsafeBytes { state.keys.publishers.evictsAnotherKey($0, after: pending, at: time) }
  }

  /// The current value of the topic, as the appended records leave it.
  private mutating func currentValue(_ topic: UnsafeRawBufferPointer, over state: inout ShardState)
    -> PendingValues.Value
  {
    if let pending = newer.values.values[topic] ?? older.values.values[topic] { return pending }
    guard let stored = state.topics.retainedValue(topic) else { return PendingValues.Value() }
    return withExtendedLifetime(stored) { PendingValues.Value(stored.recordView) }
  }

  /// Whether a client that keeps the topic's current value must drop it at this removal; see `RecordView.isDeletion`.
  @inline(never) private mutating func endsValue(
    _ removal: MessageRemoval, _ record: RecordView, over state: inout ShardState
  ) -> Bool {
    let value = currentValue(record.topic, over: &state)
    guard value.offset == removal.offset else { return record.removesClear && value.bytes == 0 }
    newer.values.clear(record.topic)
    return true
  }

  /// The memory that the record adds, or nil if there is no room for it.
  @inline(never) private mutating func growthIfRoom(
    for record: RecordView, isNewTopic: Bool, plus accountMemory: Int, isFromServer: Bool,
    over state: inout ShardState
  ) -> PendingValues.Growth? {
    var growth = PendingValues.Growth()
    if record.flags.contains(.retain) {
      growth = currentValue(record.topic, over: &state).growth(to: PendingValues.Value(record))
    }
    growth.add(accountMemory)
    if isNewTopic, !isAnnounced(record, over: &state) { growth.add(TopicHeads.memory(ofTopic: record.topic)) }
    if MessageRemoval(in: record) != nil { growth.add(ShardState.removalBytes) }
    let tier = isFromServer ? .server : Owner.tier(of: record.owner)
    return hasRoom(for: growth, of: record, tier, over: &state) ? growth : nil
  }

  /// Whether a record only renews or ends a lease or a stream whose topic has no message yet. The topic looks new, but
  /// its memory was charged when the lease or the stream began. So a full shard must not refuse this record.
  private mutating func isAnnounced(_ record: RecordView, over state: inout ShardState) -> Bool {
    let hasLease = state.leases.table.index(of: record.topic) != nil
    return record.isSilent
      ? hasLease || state.tables.ofTopics?.hasRow(for: record.topic) == true : hasLease && record.flags.contains(.close)
  }

  /// Applies the rule of `Quota`. Only the leader decides, so the limit need not be in the log.
  private mutating func hasRoom(
    for growth: PendingValues.Growth, of record: RecordView, _ tier: Quota.Tier,
    over state: inout ShardState
  ) -> Bool {
    // The cluster keeps its list of brokers as a current value. Clients must not be able to prevent a change of it.
    // Presence events get no such exception, because clients decide how many topics they have.
    if Topic.isSystem(record.topic), !record.isAnnouncement { return true }
    let total = state.topicMemory + older.values.growth + newer.values.growth + growth.total
    let limit = memory.topics
    if limit.accepts(oneOf: growth.total, besides: total - growth.total, for: tier) { return true }
    if growth.total > 0, total > limit.room(for: tier) { return false }
    let owner = record.owner
    guard growth.own > 0, tier != .server else { return true }
    let pending = (older.values.growthByOwner[owner] ?? 0) + (newer.values.growthByOwner[owner] ?? 0)
    return state.topics.accounts.bytes(of: owner) + pending + growth.own <= limit.share(used: total, for: tier)
  }

  @inline(never) private func limitedAccount(of record: RecordView) -> (name: Bytes, limit: Int)? {
    guard !record.owner.isEmpty else { return nil }
    let rule = rules.all[rules.index(of: record.topic)]
    return rules.bytesPerOwner(of: record, under: rule).map { (OwnedBytes.account(of: record.owner, under: rule), $0) }
  }

  /// The numbers for a record that was refused with `ownerFull`.
  public mutating func userLimitRefusal(of record: RecordView, at time: WallTime, over state: inout ShardState)
    -> UserLimitRefusal
  {
    guard let (account, limit) = limitedAccount(of: record) else { preconditionFailure("the record has no limit") }
    let used = storedBytes(of: account, on: record.topic, over: &state)
    let end = account.withUnsafeBytes { state.firstExpiry(of: $0, on: record.topic) }
    let seconds = end.map { max(1, ($0.milliseconds &- time.milliseconds) / 1000 + 1) } ?? 0
    return UserLimitRefusal(ownBytes: UInt64(used), size: UInt64(limit), waitSeconds: UInt32(clamping: seconds))
  }

  /// The memory that counting the first message of an owner takes. Closing, deleting and clearing are never refused for it.
  @inline(never) private mutating func memoryIfNew(
    _ account: Bytes, for record: RecordView, over state: inout ShardState
  ) -> Int {
    guard record.flags.isDisjoint(with: [.noMessage, .clear]) else { return 0 }
    let topic = record.topic
    return account.withUnsafeBytes { name in
      let isKnown =
        older.bytesByOwner[name] != nil || newer.bytesByOwner[name] != nil || state.ownedBytes(of: name, on: topic) > 0
      return isKnown ? 0 : OwnedBytes.Sums.memory(ofAccount: name, sums: 1)
    }
  }

  /// Whether the record must be refused because its owner has reached its limit of bytes in the log.
  ///
  /// The size of the record does not matter. Otherwise a large message could be refused, and a smaller one after it be
  /// stored.
  @inline(never) private mutating func hasReached(
    _ limit: Int, in account: Bytes, _ record: RecordView, over state: inout ShardState
  )
    -> Bool
  {
    storedBytes(of: account, on: record.topic, over: &state) >= limit && !releases(record, over: &state)
  }

  private mutating func storedBytes(of account: Bytes, on topic: UnsafeRawBufferPointer, over state: inout ShardState)
    -> Int
  {
    account.withUnsafeBytes { name in
      (older.bytesByOwner[name] ?? 0) + (newer.bytesByOwner[name] ?? 0) + state.ownedBytes(of: name, on: topic)
    }
  }

  /// An owner at a limit can still close, delete and clear what exists. The record must be small, because it is stored
  /// like any other: with 60 kB of properties, clearing would be a way around the limit.
  @inline(never) private mutating func releases(_ record: RecordView, over state: inout ShardState) -> Bool {
    let content = record.type.count + record.contentType.count + record.properties.count + record.payload.count
    guard content <= RecordLayout.largestRelease else { return false }
    if record.flags.contains(.clear) { return currentValue(record.topic, over: &state).bytes != 0 }
    guard record.flags.contains(.noMessage) else { return false }
    // Deleting an empty stream must succeed too. A refused deletion could be repeated, with an audit event each time.
    let isEmptyStream = record.isSilent && state.tables.ofTopics?.hasRow(for: record.topic) == true
    guard isEmptyStream || newest(record.topic, over: &state) > .zero else { return false }
    return record.flags.contains(.close) || [.delete, .remove].contains(TopicChange(record)?.effect)
  }

  /// The offset of the topic's newest record, which may not be committed yet.
  private mutating func newest(_ topic: UnsafeRawBufferPointer, over state: inout ShardState) -> Offset {
    newer.heads[topic] ?? older.heads[topic] ?? state.topics.newest(topic)
  }

  @inline(__always) private mutating func isClosed(_ topic: UnsafeRawBufferPointer, over state: inout ShardState)
    -> Bool
  {
    if newer.closed.count > 0, let isClosed = newer.closed[topic] { return isClosed }
    if older.closed.count > 0, let isClosed = older.closed[topic] { return isClosed }
    return state.topics.closedCount > 0 ? state.topics.isClosed(topic) : false
  }

  /// Lets the `TopicTable` decide about the record, and keeps the row that results. Returns why the record is refused,
  /// or nil.
  @inline(never) private mutating func consultTable(
    _ record: RecordView, at offset: Offset, _ time: WallTime, _ head: TopicHead, over state: inout ShardState
  ) -> ShardError? {
    let topic = record.topic
    let pending = (newer.rows.index(of: topic) != nil ? newer.rows : older.rows)[topic]
    let mayGrow = !TopicChange.isIn(record) || state.tables.ofTopics?.mayGrow(within: memory) == true
    switch state.tables.ofTopics?.admit(record, at: offset, time: time, head: head, after: pending, mayGrow: mayGrow) {
    case .failure(let refusal): return refusal
    case .success(let row?): newer.rows.set(topic, row)
    case .success(nil), nil: break
    }
    return nil
  }

  /// Changes the topic, as the state will when the record is committed. Returns why this is refused, or nil.
  private mutating func admitChange(
    _ record: RecordView, parts: Int, at offset: Offset, _ time: WallTime, over state: inout ShardState
  ) -> ShardError? {
    guard let change = TopicChange(record), change.effect != .part, Int(change.index) == parts,
      parts == 0 || !record.flags.contains(.noMessage)
    else { return .incomplete }
    guard change.effect != .remove else {
      return MessageRemoval(in: record).map { $0.offset < offset } == true ? nil : .invalid("the removal is damaged")
    }
    let topic = record.topic
    let head = TopicHead(newest: newest(topic, over: &state), isClosed: isClosed(topic, over: &state))
    if let refusal = consultTable(record, at: offset, time, head, over: &state) { return refusal }
    if change.effect == .delete {
      newer.heads.set(topic, .zero)
      newer.closed.set(topic, false)
      newer.values.clear(topic)
    }
    return nil
  }

  /// Whether the state may not contain all records of the topic yet.
  public func hasRecords(of topic: UnsafeRawBufferPointer) -> Bool {
    [newer, older].contains { $0.heads.index(of: topic) != nil || $0.rows.index(of: topic) != nil }
  }

  /// Removes everything up to `offset`, which is now part of the state.
  public mutating func discardApplied(upTo offset: Offset) {
    retryKeys.removeOlder(upTo: offset)
    if older.last <= offset, older.last != .zero { older.removeAll() }
    guard older.last == .zero, newer.last != .zero else { return }
    if newer.last > offset { swap(&older, &newer) } else { newer.removeAll() }
  }

  /// Removes everything, because the log was truncated to what is applied.
  public mutating func reset() { self = PublishGate(memory: memory, rules: rules) }
}

extension ByteKeyTable {
  /// Inserts or replaces the value of a key.
  mutating func set(_ key: UnsafeRawBufferPointer, _ value: Value) {
    let (index, inserted) = insert(key, default: value)
    if !inserted { self[at: index] = value }
  }
}
