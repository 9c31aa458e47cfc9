internal import Core
internal import FeatureKit
internal import ShardAPI

/// The members that are present on the topics of one shard. A member is present while at least one edge reports it.
///
/// Until the leader has heard from all edges, the table tells nobody that a member has left: another edge may still
/// report it.
struct PresenceTable {
  private var reports = ReportedTable<PresenceEntry>()
  private var watches = ReportedTable<Topic>()
  private(set) var topics = ByteKeyTable<PresenceTopic>()
  private(set) var isSettled = false
  /// Topics with changes that their watchers have not received yet.
  private var changedTopics: [PresenceTopic] = []
  /// Edges that need all members of a topic.
  private var pendingStates = ReportedTable<Topic>()
  /// A member of two topics counts twice.
  var quota = Quota(count: PresenceLimits.shardMembers, bytes: PresenceLimits.shardBytes, entryBytes: 256)
  var topicMembers = PresenceLimits.topicMembers

  var hasPushes: Bool { !changedTopics.isEmpty || pendingStates.count > 0 }

  func topic(_ name: Bytes) -> PresenceTopic? { name.withUnsafeBytes { topics[$0] } }

  // MARK: Reports

  mutating func apply(_ report: Report<PresenceRow>, of edge: EdgeIdentity) -> [PresenceRejection] {
    report.rows.compactMap { row, count in
      switch row {
      case .member(let entry):
        return set(entry, count: count, by: edge).map {
          PresenceRejection(topic: entry.topic, id: entry.id, reason: $0)
        }
      case .watch(let topic):
        watches.set(topic.bytes, to: topic, count: count, by: edge)
        pendingStates.set(topic.bytes, to: topic, count: count, by: edge)
        return nil
      }
    }
  }

  mutating func handle(_ event: EdgeEvent) {
    watches.handle(event)
    pendingStates.handle(event)
    for entry in reports.handle(event) { merge(entry, hasNewData: false) }
    guard case .settled = event else { return }
    isSettled = true
    pendingStates = watches
  }

  private mutating func set(_ entry: PresenceEntry, count: UInt32, by edge: EdgeIdentity) -> PresenceRejection.Reason? {
    let key = entry.key
    let before = reports[key]
    if before.isEmpty, count > 0, let refusal = add(entry) { return refusal }
    // A repeated report must not overwrite newer data from another edge. Nor must a client that renews its stream
    // through another edge, while its earlier report still exists.
    let earlier = before.first { $0.edge == edge }.map { [$0] } ?? before
    reports.set(key, to: entry, count: count, by: edge)
    merge(entry, hasNewData: count > 0 && !earlier.contains { $0.value.data == entry.data })
    return nil
  }

  private mutating func add(_ entry: PresenceEntry) -> PresenceRejection.Reason? {
    let summary = PresenceMember(id: entry.id, data: entry.data, since: entry.since, connections: 0)
    let member = PresenceTopic.Member(summary: summary, owner: entry.owner)
    let amount = Quota.Amount(count: 1, bytes: member.byteCount)
    let topic = topic(entry.topic.bytes) ?? PresenceTopic(name: entry.topic)
    guard quota.allows(amount, for: entry.owner) else { return .shardFull }
    guard topic.hasRoom(for: entry.owner, capacity: topicMembers) else { return .topicFull }
    entry.topic.bytes.withUnsafeBytes { _ = topics.insert($0, default: topic) }
    topic.members.insert(member, at: topic.insertionIndex(of: entry.id))
    quota.add(amount, for: entry.owner)
    markChanged(entry.id, of: topic)
    return nil
  }

  /// Updates a member after one of its reports has changed.
  private mutating func merge(_ entry: PresenceEntry, hasNewData: Bool) {
    guard let topic = topic(entry.topic.bytes), let index = topic.index(of: entry.id) else { return }
    let member = topic.members[index]
    let remaining = reports[entry.key]
    guard let newest = remaining.last?.value else {
      topic.members.remove(at: index)
      quota.remove(Quota.Amount(count: 1, bytes: member.byteCount), for: member.owner)
      markChanged(entry.id, of: topic)
      return removeIfIdle(topic)
    }
    // A message between nodes has 32 bits for the number.
    topic.members[index].summary.connections = Int(UInt32(clamping: remaining.reduce(0) { $0 + Int($1.count) }))
    topic.members[index].summary.since = min(member.summary.since, newest.since)
    // The data must not outlast the connections that have set it.
    let data = member.summary.data
    guard newest.data != data, hasNewData || !remaining.contains(where: { $0.value.data == data }) else { return }
    let growth = Quota.Amount(bytes: newest.data.count - data.count)
    // The member stays present with its earlier data. A refusal would make only this edge forget it.
    guard quota.allows(growth, for: member.owner) else { return }
    quota.add(growth, for: member.owner)
    topic.members[index].summary.data = newest.data
    markChanged(entry.id, of: topic)
  }

  private mutating func markChanged(_ id: Bytes, of topic: PresenceTopic) {
    guard !watches[topic.name.bytes].isEmpty else { return }
    if topic.changedMembers.isEmpty { changedTopics.append(topic) }
    topic.changedMembers.append(id)
  }

  private mutating func removeIfIdle(_ topic: PresenceTopic) {
    if topic.isIdle { topic.name.bytes.withUnsafeBytes { _ = topics.remove($0) } }
  }

  // MARK: Pushes

  /// The members of a topic can have megabytes, so they wait until the edge is ready for more.
  mutating func pushStates(
    isReady: (EdgeIdentity) -> Bool = { _ in true }, _ push: (PresenceChange, EdgeIdentity) -> Void
  ) {
    for index in (0..<pendingStates.count).reversed() {
      for pending in pendingStates[at: index] where isReady(pending.edge) {
        let topic = topic(pending.value.bytes) ?? PresenceTopic(name: pending.value)
        for part in topic.fullState(isPartial: !isSettled) { push(part, pending.edge) }
        pendingStates.set(topic.name.bytes, to: topic.name, count: 0, by: pending.edge)
      }
    }
  }

  mutating func pushChanges(_ push: (PresenceChange, EdgeIdentity) -> Void) {
    for topic in exchange(&changedTopics, with: []) {
      for part in topic.drainChanges(isPartial: !isSettled) {
        for watcher in watches[topic.name.bytes] { push(part, watcher.edge) }
      }
      removeIfIdle(topic)
    }
  }
}
