public import Core
public import Feeds

/// The members that are present on the topics of one shard, as reported by the edges.
///
/// ```
///   edge ─ announcement ─▶ ┌──────────────────────────────┐ ─ receipt ─▶ edge
///                          │ topic  ─▶ members ─▶ reports │
///   edge ─ query ────────▶ │ source ─▶ last heartbeat     │ ─ list ────▶ edge
///                          └──────────────────────────────┘ ─ pushes ──▶ edges that watch
/// ```
///
/// A source is one reactor of one edge.
///
/// - The table exists only in memory, on the leader of the shard. A new leader starts with an empty table, and the
///   edges send everything again.
/// - Each announcement is applied once and in order: each source numbers its announcements. If one is missing, the
///   receipt requests a full sync.
/// - A member is present while at least one source reports it. The members of a silent source stay for a grace
///   period; if the source or its clients return within it, no change is reported.
/// - Until the table has settled, it reports no member as left: a missing member may not have been announced yet.
///
/// It runs on the reactor of the shard's replica.
public struct PresenceTable {
  struct Source {
    let number: UInt64
    var edge: EdgeReactorID
    var sequence: UInt64
    var lastHeartbeat: Instant
    var syncNumber: UInt32 = 0
    var memberCount = 0
    /// How many of the members the current full sync has confirmed.
    var confirmedCount = 0
    var watched: [Int] = []
    var lastPush: UInt64 = 0
    /// Returned again if the last announcement is repeated.
    var lastReceipt: PresenceReceipt
  }

  let shard: ShardID
  let settings: PresenceSettings
  /// Increases with each new leader of the shard. 0 means that this replica does not lead.
  public private(set) var number: UInt64 = 0
  public private(set) var isSettled = false
  private var settlesAt = Instant.zero
  var topics = StableIndexArray<PresenceTopic>()
  /// Only for lookup. Its order is not deterministic.
  private var topicIndices: [Topic: Int] = [:]
  var sources = StableIndexArray<Source>()
  private var sourceIndices: [UInt64: Int] = [:]
  /// Topics with changes that their watchers have not received yet.
  private var changedTopics: [Int] = []
  /// A member of two topics counts twice.
  public var memberCount: Int { quota.total.count }
  public var byteCount: Int { quota.total.bytes }
  private var quota: Quota
  public private(set) var rejected: UInt64 = 0

  public init(shard: ShardID, settings: PresenceSettings = PresenceSettings()) {
    self.shard = shard
    self.settings = settings
    quota = Quota(count: settings.shardMembers, bytes: settings.shardBytes, entryBytes: 256)
  }

  mutating func limit(to memory: ShardMemory) { quota.memory = memory.presence }

  public var sourceCount: Int { sourceIndices.count }

  /// Starts an empty table when the replica becomes leader.
  public mutating func begin(_ number: UInt64, at now: Instant) {
    self = PresenceTable(shard: shard, settings: settings)
    self.number = number
    // The node of an earlier leader may have had members, whose clients are reconnecting. That includes a standalone
    // node that has restarted.
    settlesAt = now + (number > 1 ? PresenceLimits.grace : settings.settlingTime)
    isSettled = settlesAt == now
  }

  /// Clears the table when the replica stops leading.
  public mutating func end() { self = PresenceTable(shard: shard, settings: settings) }

  // MARK: Announcements

  /// Applies an announcement of an edge. States that the edge requested follow with the next `drainPushes`, after the
  /// receipt.
  public mutating func apply(_ announcement: PresenceAnnouncement, from edge: EdgeReactorID, at now: Instant)
    -> PresenceReceipt
  {
    let sequence = announcement.sequence
    guard
      let sourceIndex = sourceIndices[announcement.source]
        ?? (announcement.begins ? addSource(announcement, edge, now) : nil)
    else {
      return PresenceReceipt(table: number, sequence: sequence, pushes: 0, wantsWhole: true)
    }
    sources[sourceIndex]!.edge = edge
    sources[sourceIndex]!.lastHeartbeat = now
    let last = sources[sourceIndex]!.sequence
    if sequence == last { return sources[sourceIndex]!.lastReceipt }
    // A delayed, older announcement. No edge waits for its receipt.
    if sequence < last { return PresenceReceipt(table: number, sequence: sequence, pushes: 0) }
    // A source may only continue a sequence that this table has seen. After a change of leader it must start with a
    // full sync.
    guard announcement.begins || sequence == last + 1 else {
      return PresenceReceipt(table: number, sequence: sequence, pushes: 0, wantsWhole: true)
    }
    sources[sourceIndex]!.sequence = sequence
    if announcement.begins { beginFullSync(sourceIndex) }
    var refused: [PresenceRejection] = []
    for entry in announcement.entries {
      if let rejection = apply(entry, sourceIndex) { refused.append(rejection) }
    }
    rejected += UInt64(refused.count)
    for topic in announcement.unwatch { unwatch(topic, sourceIndex) }
    var states: [Int] = []
    for topic in announcement.watch { states.append(watch(topic, sourceIndex)) }
    if announcement.completes {
      endFullSync(sourceIndex)
      states = sources[sourceIndex]!.watched
    }
    let receipt = PresenceReceipt(
      table: number, sequence: sequence, pushes: sources[sourceIndex]!.lastPush, refused: refused)
    sources[sourceIndex]!.lastReceipt = receipt
    for topic in states { pendingStates.append((sourceIndex, topic)) }
    return receipt
  }

  /// Full states to send, as pairs of source and topic.
  private var pendingStates: [(Int, Int)] = []

  private mutating func addSource(_ announcement: PresenceAnnouncement, _ edge: EdgeReactorID, _ now: Instant) -> Int {
    let receipt = PresenceReceipt(table: number, sequence: 0, pushes: 0)
    // Sequences start at 1. An announcement with 0 counts as a repetition, and changes nothing.
    let before = max(announcement.sequence, 1) - 1
    let source = Source(
      number: announcement.source, edge: edge, sequence: before, lastHeartbeat: now, lastReceipt: receipt)
    let sourceIndex = sources.insert(source)
    sourceIndices[announcement.source] = sourceIndex
    return sourceIndex
  }

  private mutating func beginFullSync(_ sourceIndex: Int) {
    sources[sourceIndex]!.syncNumber &+= 1
    sources[sourceIndex]!.confirmedCount = 0
    let watched = sources[sourceIndex]!.watched
    sources[sourceIndex]!.watched = []
    for topic in watched {
      topics[topic]!.watchers.removeAll { $0 == sourceIndex }
      removeTopicIfIdle(topic)
    }
  }

  private mutating func apply(_ entry: PresenceEntry, _ source: Int) -> PresenceRejection? {
    let id = entry.member.id
    guard entry.member.connections > 0 else {
      if let topic = topicIndices[entry.topic], let memberIndex = topics[topic]!.index(of: id) {
        removeReport(memberIndex, of: topic, by: source)
      }
      return nil
    }
    let known = topicIndices[entry.topic].flatMap { topic in topics[topic]!.index(of: id).map { (topic, $0) } }
    if let (topic, memberIndex) = known {
      update(memberIndex, of: topic, entry.member, source)
      return nil
    }
    let amount = Quota.Amount(count: 1, bytes: id.count + entry.member.data.count)
    guard quota.allows(amount, for: entry.owner) else {
      return PresenceRejection(topic: entry.topic, id: id, reason: .shardFull)
    }
    if let topic = topicIndices[entry.topic], !topics[topic]!.hasRoom(for: entry.owner, capacity: settings.topicMembers)
    {
      return PresenceRejection(topic: entry.topic, id: id, reason: .topicFull)
    }
    let topic = findOrAddTopic(entry.topic)
    let memberIndex = topics[topic]!.insertionIndex(of: id)
    let syncNumber = sources[source]!.syncNumber
    let report = PresenceTopic.Report(
      source: source, connections: entry.member.connections, data: entry.member.data, syncNumber: syncNumber)
    topics[topic]!.members.insert(
      PresenceTopic.Member(
        id: id, data: entry.member.data, since: entry.member.since, reports: [report], owner: entry.owner),
      at: memberIndex)
    sources[source]!.memberCount += 1
    sources[source]!.confirmedCount += 1
    quota.add(amount, for: entry.owner)
    markChanged(topic, id)
    return nil
  }

  private mutating func update(_ memberIndex: Int, of topic: Int, _ member: PresenceMember, _ source: Int) {
    let syncNumber = sources[source]!.syncNumber
    let hasNewData: Bool
    if let index = topics[topic]!.members[memberIndex].reports.firstIndex(where: { $0.source == source }) {
      let before = topics[topic]!.members[memberIndex].reports[index]
      // A repeated report must not overwrite newer data from another edge.
      hasNewData = before.data != member.data
      if before.syncNumber != syncNumber { sources[source]!.confirmedCount += 1 }
      topics[topic]!.members[memberIndex].reports[index].connections = member.connections
      topics[topic]!.members[memberIndex].reports[index].data = member.data
      topics[topic]!.members[memberIndex].reports[index].syncNumber = syncNumber
    } else {
      // Nor must a client that renews its stream through another edge. Its earlier report still exists.
      hasNewData = !topics[topic]!.members[memberIndex].reports.contains { $0.data == member.data }
      topics[topic]!.members[memberIndex].reports.append(
        PresenceTopic.Report(source: source, connections: member.connections, data: member.data, syncNumber: syncNumber)
      )
      sources[source]!.memberCount += 1
      sources[source]!.confirmedCount += 1
    }
    if member.since < topics[topic]!.members[memberIndex].since {
      topics[topic]!.members[memberIndex].since = member.since
    }
    if hasNewData { setData(member.data, of: memberIndex, in: topic) }
  }

  private mutating func setData(_ data: Bytes, of memberIndex: Int, in topic: Int) {
    guard topics[topic]!.members[memberIndex].data != data else { return }
    let change = Quota.Amount(bytes: data.count - topics[topic]!.members[memberIndex].data.count)
    let owner = topics[topic]!.members[memberIndex].owner
    // The member stays present with its earlier data. A refusal would make only this edge forget it.
    guard quota.allows(change, for: owner) else { return }
    quota.add(change, for: owner)
    topics[topic]!.members[memberIndex].data = data
    markChanged(topic, topics[topic]!.members[memberIndex].id)
  }

  private mutating func removeReport(_ memberIndex: Int, of topic: Int, by source: Int) {
    guard let index = topics[topic]!.members[memberIndex].reports.firstIndex(where: { $0.source == source }) else {
      return
    }
    let report = topics[topic]!.members[memberIndex].reports.remove(at: index)
    sources[source]!.memberCount -= 1
    if report.syncNumber == sources[source]!.syncNumber { sources[source]!.confirmedCount -= 1 }
    if let last = topics[topic]!.members[memberIndex].reports.last {
      // The data must not outlast the connections that have set it.
      let remaining = topics[topic]!.members[memberIndex]
      if !remaining.reports.contains(where: { $0.data == remaining.data }) {
        setData(last.data, of: memberIndex, in: topic)
      }
      return
    }
    let member = topics[topic]!.members.remove(at: memberIndex)
    quota.remove(Quota.Amount(count: 1, bytes: member.byteCount), for: member.owner)
    markChanged(topic, member.id)
    removeTopicIfIdle(topic)
  }

  /// Ends a full sync: removes the members that it did not contain.
  private mutating func endFullSync(_ source: Int) {
    guard sources[source]!.memberCount > sources[source]!.confirmedCount else { return }
    let syncNumber = sources[source]!.syncNumber
    removeReports(of: source) { $0.syncNumber != syncNumber }
  }

  private mutating func removeReports(of source: Int, where isOver: (PresenceTopic.Report) -> Bool) {
    for topic in topics.indices {
      guard var memberIndex = topics[topic]?.members.count else { continue }
      while memberIndex > 0 {
        memberIndex -= 1
        if topics[topic]!.members[memberIndex].reports.contains(where: { $0.source == source && isOver($0) }) {
          removeReport(memberIndex, of: topic, by: source)
          if topics[topic] == nil { break }
        }
      }
    }
  }

  // MARK: Watching

  /// A source always receives the full state, even if it already watched: it may have stopped and restarted between two
  /// announcements.
  private mutating func watch(_ name: Topic, _ source: Int) -> Int {
    let topic = findOrAddTopic(name)
    guard !topics[topic]!.watchers.contains(source) else { return topic }
    topics[topic]!.watchers.append(source)
    sources[source]!.watched.append(topic)
    return topic
  }

  private mutating func unwatch(_ name: Topic, _ source: Int) {
    guard let topic = topicIndices[name] else { return }
    topics[topic]!.watchers.removeAll { $0 == source }
    sources[source]!.watched.removeAll { $0 == topic }
    removeTopicIfIdle(topic)
  }

  private mutating func markChanged(_ topic: Int, _ id: Bytes) {
    guard !topics[topic]!.watchers.isEmpty else { return }
    if topics[topic]!.changedMembers.isEmpty { changedTopics.append(topic) }
    topics[topic]!.changedMembers.append(id)
  }

  private mutating func findOrAddTopic(_ name: Topic) -> Int {
    if let index = topicIndices[name] { return index }
    let index = topics.insert(PresenceTopic(name: name))
    topicIndices[name] = index
    return index
  }

  private mutating func removeTopicIfIdle(_ topic: Int) {
    guard let state = topics[topic], state.isIdle else { return }
    topicIndices[state.name] = nil
    topics.remove(at: topic)
  }

  // MARK: Time

  /// Handles timeouts. Call it every 50 to 100 ms.
  public mutating func tick(at now: Instant) {
    guard number > 0 else { return }
    for sourceIndex in sources.indices {
      guard let source = sources[sourceIndex] else { continue }
      if now - source.lastHeartbeat >= settings.heartbeatTimeout { removeSource(sourceIndex) }
    }
    if !isSettled, now >= settlesAt {
      isSettled = true
      for sourceIndex in sources.indices {
        for topic in sources[sourceIndex]?.watched ?? [] { pendingStates.append((sourceIndex, topic)) }
      }
    }
  }

  private mutating func removeSource(_ sourceIndex: Int) {
    guard let source = sources[sourceIndex] else { return }
    if source.memberCount > 0 { removeReports(of: sourceIndex) { _ in true } }
    for topic in source.watched {
      topics[topic]!.watchers.removeAll { $0 == sourceIndex }
      removeTopicIfIdle(topic)
    }
    pendingStates.removeAll { $0.0 == sourceIndex }
    sourceIndices[source.number] = nil
    sources.remove(at: sourceIndex)
  }

  // MARK: Pushes

  /// Whether `drainPushes` has full states to send. Changes wait for the next tick.
  public var hasPendingStates: Bool { !pendingStates.isEmpty }

  /// Returns the pending full states and, with `changes`, the changes since the last call.
  public mutating func drainPushes(changes: Bool) -> [PresenceDelivery] {
    if pendingStates.isEmpty, changedTopics.isEmpty { return [] }
    var builder = PresencePushBuilder(shard: shard, table: number)
    for (source, topic) in pendingStates {
      guard let state = topics[topic], state.watchers.contains(source) else { continue }
      for change in state.fullState(isPartial: !isSettled) { builder.add(change, to: source) }
    }
    pendingStates.removeAll(keepingCapacity: true)
    if changes {
      for topic in changedTopics {
        guard topics[topic]?.changedMembers.isEmpty == false else { continue }
        let parts = topics[topic]!.drainChanges(isPartial: !isSettled)
        for watcher in topics[topic]!.watchers { for part in parts { builder.add(part, to: watcher) } }
        removeTopicIfIdle(topic)
      }
      changedTopics.removeAll(keepingCapacity: true)
    }
    return builder.build { source in
      sources[source]!.lastPush += 1
      return (sources[source]!.edge, sources[source]!.lastPush)
    }
  }

  // MARK: Lookup

  /// The index of a topic in `topics`.
  func topicIndex(of topic: Topic) -> Int? { topicIndices[topic] }
}
