public import Core
public import Feeds

/// Reports the members of one edge reactor to the leader of one shard, and requests updates for the topics that clients
/// watch.
///
/// ```
///   enter, leave, watch ──▶ members ──▶ nextRequest() ──▶ leader ──▶ handleReply(receipt) ──▶ members entered or rejected
///                              ▲
///                              └─ full sync: when a receipt or a push shows that something is missing
/// ```
///
/// Only one announcement is pending at a time, so none can overtake another. If nothing changes, it sends an empty
/// announcement as a heartbeat, which also finds a new leader. It runs on the reactor of its edge.
public struct PresenceAnnouncer {
  /// Changes are collected for this long before they are sent.
  public static let batchingInterval = TimeSpan.milliseconds(100)
  /// An edge without changes sends a heartbeat this often.
  static let heartbeatInterval = TimeSpan.seconds(1)
  /// The delay after an announcement fails.
  static let retryDelay = TimeSpan.milliseconds(250)
  /// An announcement without a reply has failed after this time.
  static let replyTimeout = TimeSpan.seconds(15)

  struct Key: Hashable {
    var topic: Topic
    var id: Bytes
  }

  private struct LocalMember {
    let key: Key
    let owner: Owner
    var data: Bytes
    var since: WallTime
    /// 0 means that the member left and the leader does not know yet.
    var connections: Int
    var isDirty: Bool
  }

  private struct Watch {
    let topic: Topic
    var isWanted: Bool
    var isDirty: Bool
  }

  private struct PendingAnnouncement {
    var ticket: Ticket
    var sequence: UInt64
    var sentAt: Instant
    var members: [Int] = []
    var watches: [Int] = []
    var isPartOfFullSync = false
    var completesFullSync = false
  }

  /// The progress of a full sync, which sends all members and watches in several parts.
  private struct FullSync {
    var nextMember = 0
    var nextWatch = 0
    var hasBegun = false
  }

  public let shard: ShardID
  private let source: UInt64
  private var members = StableIndexArray<LocalMember>()
  /// Only for lookup. Its order is not deterministic.
  private var memberIndices: [Key: Int] = [:]
  private var dirtyMembers: [Int] = []
  private var watches = StableIndexArray<Watch>()
  private var watchIndices: [Topic: Int] = [:]
  private var dirtyWatches: [Int] = []
  private var sequence: UInt64 = 0
  private var pending: PendingAnnouncement?
  private var fullSync: FullSync?
  /// The leader has everything up to `sequence`, and `lastPush` is the number of its last push.
  private var isSynced = false
  private var tableNumber: UInt64 = 0
  private var lastPush: UInt64 = 0
  private var earliestNextSend = Instant.zero
  private var lastSentAt = Instant.zero

  /// `source` must be unique: no other reactor of any edge has it or has had it.
  public init(shard: ShardID, source: UInt64) {
    self.shard = shard
    self.source = source
  }

  /// Whether `nextRequest` must be called periodically.
  public var isActive: Bool { !memberIndices.isEmpty || !watchIndices.isEmpty || pending != nil }

  // MARK: Members and watches

  /// Adds one connection of a member.
  public mutating func enter(_ topic: Topic, _ id: Bytes, data: Bytes, since: WallTime, owner: Owner = .implicit) {
    let key = Key(topic: topic, id: id)
    if let place = memberIndices[key] {
      if members[place]!.connections == 0 { members[place]!.since = since }
      members[place]!.connections += 1
      members[place]!.data = data
      return markDirty(place)
    }
    let place = members.insert(
      LocalMember(key: key, owner: owner, data: data, since: since, connections: 1, isDirty: false))
    memberIndices[key] = place
    markDirty(place)
  }

  /// Changes the data of a member.
  public mutating func change(_ topic: Topic, _ id: Bytes, data: Bytes) {
    guard let place = memberIndices[Key(topic: topic, id: id)], members[place]!.data != data else { return }
    members[place]!.data = data
    markDirty(place)
  }

  /// Removes one connection of a member.
  public mutating func leave(_ topic: Topic, _ id: Bytes) {
    guard let place = memberIndices[Key(topic: topic, id: id)], members[place]!.connections > 0 else { return }
    members[place]!.connections -= 1
    markDirty(place)
  }

  /// Whether the leader has confirmed the latest state of a member.
  public func isConfirmed(_ topic: Topic, _ id: Bytes) -> Bool {
    guard isSynced, let place = memberIndices[Key(topic: topic, id: id)] else { return false }
    return !members[place]!.isDirty && pending?.members.contains(place) != true
  }

  public mutating func watch(_ topic: Topic) {
    if let place = watchIndices[topic] {
      watches[place]!.isWanted = true
      return markWatchDirty(place)
    }
    let place = watches.insert(Watch(topic: topic, isWanted: true, isDirty: false))
    watchIndices[topic] = place
    markWatchDirty(place)
  }

  public mutating func unwatch(_ topic: Topic) {
    guard let place = watchIndices[topic] else { return }
    watches[place]!.isWanted = false
    markWatchDirty(place)
  }

  private mutating func markDirty(_ place: Int) {
    guard !members[place]!.isDirty else { return }
    members[place]!.isDirty = true
    dirtyMembers.append(place)
  }

  private mutating func markWatchDirty(_ place: Int) {
    guard !watches[place]!.isDirty else { return }
    watches[place]!.isDirty = true
    dirtyWatches.append(place)
  }

  private mutating func removeMember(_ place: Int) {
    if let slot = members.remove(at: place) { memberIndices[slot.key] = nil }
  }

  private mutating func removeWatch(_ place: Int) {
    if let watch = watches.remove(at: place) { watchIndices[watch.topic] = nil }
  }

  // MARK: Announcements

  /// Returns the next request to send, or nil if none is due.
  public mutating func nextRequest(at now: Instant, from edge: EdgeReactorID) -> ShardRequest? {
    if let sent = pending, now - sent.sentAt >= Self.replyTimeout { scheduleRetry(at: now) }
    guard pending == nil, now >= earliestNextSend else { return nil }
    guard !memberIndices.isEmpty || !watchIndices.isEmpty else {
      // No request is needed: the leader removes this source when its heartbeats stop.
      isSynced = false
      return nil
    }
    let isQuiet = dirtyMembers.isEmpty && dirtyWatches.isEmpty && isSynced
    guard !isQuiet || now - lastSentAt >= Self.heartbeatInterval else { return nil }
    if !isSynced, fullSync == nil {
      fullSync = FullSync()
      // The full sync includes all of these.
      dirtyMembers.removeAll(keepingCapacity: true)
      dirtyWatches.removeAll(keepingCapacity: true)
    }
    let announcement = fullSync != nil ? makeFullSyncPart() : makeChanges()
    sequence = announcement.sequence
    lastSentAt = now
    earliestNextSend = fullSync != nil ? now : now + Self.batchingInterval
    pending?.sentAt = now
    guard let ticket = pending?.ticket else { return nil }
    return ShardRequest(edge: edge, ticket: ticket, .presence(.announce(announcement)))
  }

  private func ticket(_ sequence: UInt64) -> Ticket { Ticket(.presence, UInt32(truncatingIfNeeded: sequence)) }

  private mutating func makeChanges() -> PresenceAnnouncement {
    var sent = PendingAnnouncement(ticket: ticket(sequence + 1), sequence: sequence + 1, sentAt: .zero)
    var announcement = PresenceAnnouncement(source: source, sequence: sequence + 1)
    var bytes = 0
    var includedCount = 0
    for place in dirtyMembers {
      guard announcement.entries.count < PresenceLimits.messageEntries, bytes < PresenceLimits.messageBytes else {
        break
      }
      includedCount += 1
      guard let slot = members[place], slot.isDirty else { continue }
      members[place]!.isDirty = false
      append(slot, to: &announcement, &bytes)
      sent.members.append(place)
    }
    dirtyMembers.removeFirst(includedCount)
    includedCount = 0
    for place in dirtyWatches {
      guard includedCount < PresenceLimits.messageEntries, bytes < PresenceLimits.messageBytes else { break }
      includedCount += 1
      guard let watch = watches[place], watch.isDirty else { continue }
      watches[place]!.isDirty = false
      if watch.isWanted { announcement.watch.append(watch.topic) } else { announcement.unwatch.append(watch.topic) }
      bytes += watch.topic.bytes.count
      sent.watches.append(place)
    }
    dirtyWatches.removeFirst(includedCount)
    pending = sent
    return announcement
  }

  /// Returns the next part of a full sync. It omits members that left, so the leader removes them.
  private mutating func makeFullSyncPart() -> PresenceAnnouncement {
    guard var fullSync else { preconditionFailure("no full sync is in progress") }
    var sent = PendingAnnouncement(
      ticket: ticket(sequence + 1), sequence: sequence + 1, sentAt: .zero, isPartOfFullSync: true)
    var announcement = PresenceAnnouncement(source: source, sequence: sequence + 1, begins: !fullSync.hasBegun)
    fullSync.hasBegun = true
    var bytes = 0
    while fullSync.nextMember < members.indices.endIndex, announcement.entries.count < PresenceLimits.messageEntries,
      bytes < PresenceLimits.messageBytes
    {
      defer { fullSync.nextMember += 1 }
      guard let slot = members[fullSync.nextMember] else { continue }
      members[fullSync.nextMember]!.isDirty = false
      guard slot.connections > 0 else {
        removeMember(fullSync.nextMember)
        continue
      }
      append(slot, to: &announcement, &bytes)
      sent.members.append(fullSync.nextMember)
    }
    while fullSync.nextMember == members.indices.endIndex, fullSync.nextWatch < watches.indices.endIndex,
      announcement.watch.count < PresenceLimits.messageEntries, bytes < PresenceLimits.messageBytes
    {
      defer { fullSync.nextWatch += 1 }
      guard let watch = watches[fullSync.nextWatch] else { continue }
      watches[fullSync.nextWatch]!.isDirty = false
      guard watch.isWanted else {
        removeWatch(fullSync.nextWatch)
        continue
      }
      announcement.watch.append(watch.topic)
      bytes += watch.topic.bytes.count
    }
    announcement.completes =
      fullSync.nextMember == members.indices.endIndex && fullSync.nextWatch == watches.indices.endIndex
    sent.completesFullSync = announcement.completes
    self.fullSync = fullSync
    pending = sent
    return announcement
  }

  private func append(_ slot: LocalMember, to announcement: inout PresenceAnnouncement, _ bytes: inout Int) {
    let member = PresenceMember(id: slot.key.id, data: slot.data, since: slot.since, connections: slot.connections)
    announcement.entries.append(PresenceEntry(topic: slot.key.topic, member: member, owner: slot.owner))
    bytes += slot.key.topic.bytes.count + slot.key.id.count + slot.data.count
  }

  // MARK: Replies

  /// The members that a receipt confirmed or rejected.
  public struct Outcome: Sendable {
    public var entered: [(topic: Topic, id: Bytes)] = []
    public var rejected: [PresenceRejection] = []
  }

  /// Handles the leader's reply to the pending announcement.
  public mutating func handleReply(_ reply: PresenceReply, at now: Instant) -> Outcome {
    var settled = Outcome()
    guard let sent = pending, sent.ticket == reply.ticket else { return settled }
    guard case .success(.receipt(let receipt)) = reply.result, receipt.sequence == sent.sequence else {
      scheduleRetry(at: now)
      return settled
    }
    pending = nil
    if receipt.wantsWhole {
      isSynced = false
      fullSync = nil
      earliestNextSend = now
      return settled
    }
    for rejection in receipt.refused {
      guard let place = memberIndices[Key(topic: rejection.topic, id: rejection.id)] else { continue }
      removeMember(place)
      settled.rejected.append(rejection)
    }
    for place in sent.members {
      guard let slot = members[place] else { continue }
      if slot.connections > 0 {
        settled.entered.append((slot.key.topic, slot.key.id))
      } else if !slot.isDirty {
        removeMember(place)
      }
    }
    for place in sent.watches {
      if let watch = watches[place], !watch.isWanted, !watch.isDirty { removeWatch(place) }
    }
    if sent.isPartOfFullSync {
      guard sent.completesFullSync else { return settled }
      fullSync = nil
      isSynced = true
      tableNumber = receipt.table
      lastPush = receipt.pushes
    } else if receipt.table != tableNumber || receipt.pushes > lastPush {
      // A push was lost.
      isSynced = false
    }
    return settled
  }

  private mutating func scheduleRetry(at now: Instant) {
    pending = nil
    fullSync = nil
    isSynced = false
    earliestNextSend = now + Self.retryDelay
  }

  /// Whether a push is the next one in order. If one is missing, a full sync starts.
  public mutating func accepts(_ push: PresencePush) -> Bool {
    guard isSynced, push.table == tableNumber, push.number > lastPush else { return false }
    guard push.number == lastPush + 1 else {
      isSynced = false
      return false
    }
    lastPush = push.number
    return true
  }
}
