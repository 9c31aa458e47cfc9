internal import Core
internal import EdgeKit
internal import ShardAPI

/// A member of a topic.
struct PresenceMemberKey: Hashable {
  var topic: Topic
  var id: Bytes

  var row: PresenceRow { .member(PresenceEntry(topic: topic, id: id)) }
}

/// The topics that a connection has entered or watches. Most connections have none.
final class ConnectionPresence {
  struct Membership {
    var topic: Topic
    var id: Bytes
    /// Whether the client has been notified that it entered.
    var isConfirmed: Bool
    var answer: PresenceService.Answer?
  }

  struct Watch {
    let topic: Topic
    /// Whether the client must receive the full list before any changes.
    var needsFullList = true
  }

  var memberships: [Membership] = []
  var watches: [Watch] = []
  /// Whether full lists wait for the client's turn.
  var hasScheduledLists = false
  /// When the node next checks that the client is still there, and when it last asked for a sign of life.
  var nextCheck: Instant?
  var probedAt: Instant?
}

/// The presence of all clients on one reactor: what to report to each shard, what the shards reported, and who receives
/// it.
///
/// ```
///   connections ─ enter, watch ─▶ reporters ─ reports ─▶ leaders of the shards
///        ▲                                                 │
///        └─ watchers ◀─────────── mirror ◀──── changes ────┘
/// ```
final class PresenceRegistry {
  private struct Watcher: Hashable {
    let topic: Topic
    let connection: SlotKey
  }

  private struct Deadline: Comparable {
    let time: Instant
    let key: PresenceMemberKey

    static func < (a: Deadline, b: Deadline) -> Bool { a.time < b.time }
  }

  static let timerInterval = TimeSpan.milliseconds(100)

  let reporters: Reporters<PresenceRow>
  var mirror = PresenceMirror()
  /// By shard.
  private var watchQuotas: [Quota]
  private(set) var watchers: [Topic: [SlotKey]] = [:]
  /// The positions in `watchers`. With a search, a crowd that leaves would take quadratic time.
  private var watcherIndices: [Watcher: Int] = [:]
  /// A watched topic counts towards the quota of its first watcher.
  private var firstWatchers: [Topic: Owner] = [:]
  private(set) var holders: [PresenceMemberKey: [SlotKey]] = [:]
  /// The members for which one connection that has ended still counts, and until when.
  private var lingering: [PresenceMemberKey: Instant] = [:]
  /// When to look at `lingering`. A member is in it only once, however often its clients come and go.
  private var deadlines = PriorityQueue<Deadline>()
  private var membersWithDeadline: Set<PresenceMemberKey> = []
  /// Connections that must receive a full list.
  var connectionsToUpdate: [SlotKey] = []

  private unowned(unsafe) let edge: EdgeContext

  init(_ registry: Registry) {
    edge = registry.edge
    // A client that watches a topic again and again makes the leader send all its members each time.
    reporters = Reporters(in: registry, spacing: Self.timerInterval, operation: PresenceOperation.report)
    watchQuotas = Array(repeating: Quota(count: PresenceLimits.watchedTopics), count: edge.shardMap.count)
    registry.shardSplit.append { [unowned self] in moveWatches(from: $0, to: $1) }
  }

  var isActive: Bool { !deadlines.isEmpty || !connectionsToUpdate.isEmpty }

  private func shard(of topic: Topic) -> ShardID { edge.shard(of: topic.bytes) }

  // MARK: Members

  func enter(_ key: PresenceMemberKey, data: Bytes, _ connection: SlotKey, at time: WallTime, owner: Owner = .implicit)
  {
    let isNew = holders[key] == nil && lingering[key] == nil
    holders[key, default: []].append(connection)
    if isNew {
      let entry = PresenceEntry(topic: key.topic, id: key.id, data: data, since: time, owner: owner)
      return reporters[shard(of: key.topic)].change(.member(entry), by: 1)
    }
    // The new connection replaces one that has ended.
    change(key, data: data, connections: lingering.removeValue(forKey: key) == nil ? 1 : 0)
  }

  func change(_ key: PresenceMemberKey, data: Bytes? = nil, connections: Int = 0) {
    let shard = shard(of: key.topic)
    guard var entry = reporters[shard][key.row]?.member, connections != 0 || data != entry.data else { return }
    entry.data = data ?? entry.data
    reporters[shard].change(.member(entry), by: connections)
  }

  func isConfirmed(_ key: PresenceMemberKey) -> Bool { reporters[shard(of: key.topic)].isConfirmed(key.row) }

  /// Removes a connection of a member. With `until`, the member stays present until then.
  func leave(_ key: PresenceMemberKey, _ connection: SlotKey, until: Instant?) {
    removeHolder(key, connection)
    guard let until else { return change(key, connections: -1) }
    endLingering(of: key)
    lingering[key] = until
    if membersWithDeadline.insert(key).inserted { deadlines.add(Deadline(time: until, key: key)) }
  }

  private func removeHolder(_ key: PresenceMemberKey, _ connection: SlotKey) {
    guard var keys = holders[key], let index = keys.firstIndex(of: connection) else { return }
    keys.remove(at: index)
    holders[key] = keys.isEmpty ? nil : keys
  }

  /// Removes a member that the leader rejected, and returns its connections.
  func reject(_ key: PresenceMemberKey) -> [SlotKey] {
    reporters[shard(of: key.topic)].remove(key.row)
    lingering[key] = nil
    return holders.removeValue(forKey: key) ?? []
  }

  private func endLingering(of key: PresenceMemberKey) {
    if lingering.removeValue(forKey: key) != nil { change(key, connections: -1) }
  }

  func endLingering(at now: Instant) {
    while let first = deadlines.first, first.time <= now {
      deadlines.removeFirst()
      if let until = lingering[first.key], until > now {
        deadlines.add(Deadline(time: until, key: first.key))
      } else {
        membersWithDeadline.remove(first.key)
        endLingering(of: first.key)
      }
    }
  }

  // MARK: Watchers

  func watch(_ topic: Topic, _ connection: SlotKey, owner: Owner = .implicit) {
    let index = watchers[topic]?.count ?? 0
    watchers[topic, default: []].append(connection)
    watcherIndices[Watcher(topic: topic, connection: connection)] = index
    guard index == 0 else { return }
    firstWatchers[topic] = owner
    watchQuotas[shard(of: topic).index].add(Quota.Amount(count: 1), for: owner)
    reporters[shard(of: topic)].change(.watch(topic), by: 1)
    mirror.watch(topic)
  }

  func unwatch(_ topic: Topic, _ connection: SlotKey) {
    // The array leaves the dictionary, so that changing it does not copy it.
    guard let index = watcherIndices.removeValue(forKey: Watcher(topic: topic, connection: connection)),
      var keys = watchers.removeValue(forKey: topic)
    else { return }
    keys.swapAt(index, keys.count - 1)
    keys.removeLast()
    if index < keys.count { watcherIndices[Watcher(topic: topic, connection: keys[index])] = index }
    watchers[topic] = keys.isEmpty ? nil : keys
    guard keys.isEmpty, let owner = firstWatchers.removeValue(forKey: topic) else { return }
    watchQuotas[shard(of: topic).index].remove(Quota.Amount(count: 1), for: owner)
    reporters[shard(of: topic)].remove(.watch(topic))
    mirror.unwatch(topic)
  }

  private func moveWatches(from parent: ShardID, to child: ShardID) {
    watchQuotas.append(Quota(count: PresenceLimits.watchedTopics))
    for (topic, owner) in firstWatchers where shard(of: topic) == child {
      watchQuotas[parent.index].remove(Quota.Amount(count: 1), for: owner)
      watchQuotas[child.index].add(Quota.Amount(count: 1), for: owner)
    }
  }

  /// Whether this reactor can watch the topic without exceeding the owner's quota.
  func canWatch(_ topic: Topic, for owner: Owner) -> Bool {
    watchers[topic] != nil || watchQuotas[shard(of: topic).index].allows(Quota.Amount(count: 1), for: owner)
  }
}
