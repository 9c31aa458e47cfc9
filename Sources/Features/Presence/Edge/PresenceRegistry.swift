internal import Core
internal import Feeds

/// A member of a topic.
struct PresenceMemberKey: Hashable {
  var topic: Topic
  var id: Bytes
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
  /// When the node next checks that the client is still there, and when it last asked for a sign of life.
  var nextCheck: Instant?
  var probedAt: Instant?
}

/// The presence of all clients on one reactor: what to report to each shard, what the shards reported, and who receives
/// it.
///
/// ```
///   connections ─ enter, watch ─▶ ShardPresence.announcer ─ requests ──▶ leaders of the shards
///        ▲                                                                  │
///        └─ watchers, holders ◀── ShardPresence.mirror ◀── pushes, receipts ┘
/// ```
final class PresenceRegistry {
  struct ShardPresence {
    var announcer: PresenceAnnouncer
    var mirror = PresenceMirror()
    var watches = Quota(count: PresenceLimits.watchedTopics)
  }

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

  private let source: UInt64
  /// By shard; nil if no client is present on its topics or watches them.
  private(set) var shardStates: [ShardPresence?]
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
  /// Shards that may need a request.
  private var shardsToUpdate: [Int] = []
  /// Connections that must receive a full list.
  var connectionsToUpdate: [SlotKey] = []

  private let shardMap: ShardMap

  init(shards: ShardMap, source: UInt64) {
    shardMap = shards
    self.source = source
    shardStates = [ShardPresence?](repeating: nil, count: shards.count)
  }

  var hasRequests: Bool { !shardsToUpdate.isEmpty }
  var isActive: Bool {
    !deadlines.isEmpty || !connectionsToUpdate.isEmpty || shardStates.contains { $0?.announcer.isActive == true }
  }

  private func shard(of topic: Topic) -> Int { shardMap.shard(of: topic.bytes).index }

  /// Updates the presence of a topic's shard, which is created if necessary.
  @discardableResult func update<Result>(_ topic: Topic, _ body: (inout ShardPresence) -> Result) -> Result {
    let index = shard(of: topic)
    if shardStates[index] == nil {
      shardStates[index] = ShardPresence(announcer: PresenceAnnouncer(shard: ShardID(index), source: source))
    }
    scheduleUpdate(of: index)
    return body(&shardStates[index]!)
  }

  func shardPresence(of topic: Topic) -> ShardPresence? { shardStates[shard(of: topic)] }

  /// Passes a message of a shard's leader to the presence of that shard.
  func receive<Result>(_ shard: ShardID, _ body: (inout ShardPresence) -> Result) -> Result? {
    guard shardStates[shard.index] != nil else { return nil }
    scheduleUpdate(of: shard.index)
    return body(&shardStates[shard.index]!)
  }

  private func scheduleUpdate(of index: Int) { if !shardsToUpdate.contains(index) { shardsToUpdate.append(index) } }

  // MARK: Members

  func enter(_ key: PresenceMemberKey, data: Bytes, _ connection: SlotKey, at time: WallTime, owner: Owner = .implicit)
  {
    holders[key, default: []].append(connection)
    if lingering.removeValue(forKey: key) != nil {
      // The new connection replaces the one that has ended. With the same data, the leader need not know.
      update(key.topic) { $0.announcer.change(key.topic, key.id, data: data) }
    } else {
      update(key.topic) { $0.announcer.enter(key.topic, key.id, data: data, since: time, owner: owner) }
    }
  }

  /// Removes a connection of a member. With `until`, the member stays present until then.
  func leave(_ key: PresenceMemberKey, _ connection: SlotKey, until: Instant?) {
    removeHolder(key, connection)
    guard let until else { return update(key.topic) { $0.announcer.leave(key.topic, key.id) } }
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
    lingering[key] = nil
    return holders.removeValue(forKey: key) ?? []
  }

  private func endLingering(of key: PresenceMemberKey) {
    if lingering.removeValue(forKey: key) != nil { update(key.topic) { $0.announcer.leave(key.topic, key.id) } }
  }

  private func endLingering(at now: Instant) {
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
    update(topic) { shard in
      shard.watches.add(Quota.Amount(count: 1), for: owner)
      shard.announcer.watch(topic)
      shard.mirror.watch(topic)
    }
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
    update(topic) { shard in
      shard.watches.remove(Quota.Amount(count: 1), for: owner)
      shard.announcer.unwatch(topic)
      shard.mirror.unwatch(topic)
    }
  }

  /// Whether this reactor can watch the topic without exceeding the owner's quota.
  func canWatch(_ topic: Topic, for owner: Owner) -> Bool {
    watchers[topic] != nil || shardPresence(of: topic)?.watches.allows(Quota.Amount(count: 1), for: owner) != false
  }

  // MARK: Time

  /// Returns the requests for the shards at the end of a turn.
  func requests(at now: Instant, from edge: EdgeReactorID) -> [(ShardID, ShardRequest)] {
    var requests: [(ShardID, ShardRequest)] = []
    for index in shardsToUpdate {
      if let request = shardStates[index]?.announcer.nextRequest(at: now, from: edge) {
        requests.append((ShardID(index), request))
      }
    }
    shardsToUpdate.removeAll(keepingCapacity: true)
    return requests
  }

  /// Handles timeouts, and updates every shard on which clients are present.
  func tick(at now: Instant) {
    endLingering(at: now)
    for index in shardStates.indices where shardStates[index]?.announcer.isActive == true { scheduleUpdate(of: index) }
  }
}
