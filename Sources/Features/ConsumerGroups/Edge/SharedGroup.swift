public import Core
internal import EdgeKit
public import ShardAPI

/// The members of one group at one edge, and the messages that the shards have assigned to them.
///
/// ```
///  shards ── push ──▶ queue ── each message to the next member ──▶ clients
///         ◀─ acknowledge ──── the client has the message ◀────────── │
///         ◀─ release ──────── there is no member left, or none accepts messages
/// ```
public final class SharedGroup {
  public struct Message {
    public let offset: Offset
    public let record: Bytes
    /// The membership that has received it. That is valid while the map has this many shards.
    fileprivate var source: (shardIndex: Int, shardCount: Int)?
    var attempt = 1
    /// See `RepeatedJob.isSuspect`.
    var isSuspect = false
    /// See `GroupJob.releases`.
    var releases = 0
    var arrival = Instant.zero

    func shard(in map: ShardMap) -> ShardID {
      record.withRecord { map.shard(of: $0.topic) }
    }
  }

  /// The meaning of a shard's reply for the members.
  enum Answer {
    case nothing
    /// From now on, a member will receive each published message.
    case live
    /// The shard is overloaded, or accepts no more groups of this owner.
    case refused(ShardError)
  }

  /// After this many rounds of maintenance, messages that no member has accepted are released.
  private static var idleRoundLimit: Int { 2 }

  public let name: GroupName
  /// Who is charged for the requests of the group: the member that joined last. All members have the same owner.
  var account = Account.node
  private var map: ShardMap
  /// A split keeps their indices.
  var memberships: [ShardMembership]
  /// All members. They take turns.
  var members: [(key: SlotKey, member: any GroupMember)] = []
  private var memberKeys: Set<SlotKey> = []
  var nextMember = 0
  /// The members that are workers.
  var workers: [GroupWorker] = []
  /// The members whose subscription is confirmed when the group is live.
  public var waitingMembers: Set<SlotKey> = []
  /// Messages that are assigned to this edge and not to a member.
  var queue: [Message] = []
  /// Jobs that wait beside the queue for an empty worker, and the worker that is being emptied for them.
  var lastAttempts: [Message] = []
  var emptiedWorker: GroupWorker?
  /// The jobs that workers have.
  var leases: [Position: WorkerLease] = [:]
  /// The failed leases that wait to be copied to the dead-letter queue, and the number that is being copied.
  var deadLetters = (waiting: Queue<Position>(), inFlight: 0)
  /// Notices of expired messages, for the next member.
  var gaps: [(shard: ShardID, gap: ReadGap)] = []
  /// How many seconds the group outlives its members: the longest that one of them has asked for.
  var expiry: UInt32 = 0
  /// Whether the last member left permanently.
  private var hasLeftPermanently = false
  /// No member has accepted messages for some time. Other edges should receive them.
  var isStalled = false
  /// How many rounds of maintenance messages have been waiting.
  private var idleRounds = 0
  var isScheduled = false

  init(_ name: GroupName, in map: ShardMap) {
    self.name = name
    self.map = map
    memberships = map.shards(of: name.filter).map { ShardMembership(shard: $0) }
  }

  /// Whether a member will receive each message that is published from now on, even while the stored sessions here are
  /// disconnected.
  public var isLive: Bool { memberships.allSatisfy { $0.isLive(withExpiry: expiry) } }
  var isFinished: Bool { members.isEmpty && queue.isEmpty && leases.isEmpty && memberships.allSatisfy(\.isIdle) }

  func shardIndex(of shard: ShardID) -> Int? { memberships.firstIndex { $0.shard == shard } }
  public func shard(of message: Message) -> ShardID { memberships[shardIndex(of: message)].shard }
  /// Unlike its shard, it stays the same when that splits.
  public func position(of message: Message) -> Position { map.position(shard(of: message), message.offset) }

  func shardIndex(of message: Message) -> Int {
    if let source = message.source, source.shardCount == map.count { return source.shardIndex }
    guard let index = shardIndex(of: message.shard(in: map)) else { preconditionFailure("it is for another filter") }
    return index
  }

  /// Adds a member. It may accept messages that no other one did.
  func join(_ key: SlotKey, as member: any GroupMember) {
    guard memberKeys.insert(key).inserted else { return }
    members.append((key, member))
    if let worker = member as? GroupWorker { workers.append(worker) }
    isStalled = false
  }

  func leave(_ key: SlotKey, isPermanent: Bool) {
    members.removeAll { $0.key == key }
    workers.removeAll { $0.key == key }
    memberKeys.remove(key)
    waitingMembers.remove(key)
    guard members.isEmpty else { return }
    hasLeftPermanently = isPermanent
    queue += exchange(&lastAttempts, with: [])
    emptiedWorker = nil
    releaseQueue()
  }

  /// The shard's leader may not know this edge any more. It assigns the messages in the queue again.
  func detach(_ index: Int) {
    memberships[index].detach()
    queue.removeAll { shardIndex(of: $0) == index }
    lastAttempts.removeAll { shardIndex(of: $0) == index }
  }

  func reportAgain(_ index: Int) { memberships[index].reportAgain() }

  // MARK: Messages

  /// Adds assigned messages to the queue. If the last member has just left, they are returned.
  func receive(
    _ pieces: [Bytes], gap: ReadGap?, repeats: [RepeatedJob] = [], from shard: ShardID, at now: Instant = .zero
  ) {
    guard let shardIndex = shardIndex(of: shard) else { return }
    if let gap { gaps.append((shard, gap)) }
    let repeats = Dictionary(repeats.map { ($0.job.offset, $0) }) { first, _ in first }
    let queued = Set((queue + lastAttempts).lazy.filter { self.shardIndex(of: $0) == shardIndex }.map(\.offset))
    // A release that the leader has not answered may still arrive, or arrive again. It then takes back the new
    // assignment too. The answer to a release comes before any assignment that the release has caused.
    let returning = Set(memberships[shardIndex].outbox.released + memberships[shardIndex].outbox.releasing.joined())
    for piece in pieces {
      var start = 0
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          // After a lost contact, a leader assigns messages again that are still here. No client must receive them
          // twice.
          if memberships[shardIndex].held[record.offset] == nil, !queued.contains(record.offset),
            leases[map.position(shard, record.offset)] == nil, !returning.contains(record.offset)
          {
            let whole = piece.slice(start..<start + record.length)
            queue.append(
              Message(
                offset: record.offset, record: whole, source: (shardIndex, map.count),
                attempt: repeats[record.offset]?.job.attempt ?? 1,
                isSuspect: repeats[record.offset]?.isSuspect ?? false, releases: repeats[record.offset]?.releases ?? 0,
                arrival: now))
            memberships[shardIndex].doubtful.remove(record.offset)
          }
          start += record.length
        }
      }
    }
    if members.isEmpty { releaseQueue() }
  }

  /// Distributes the queue, one message after another, until `deliver` returns false because no member accepts the
  /// message.
  func distribute(_ deliver: (Message) -> Bool) {
    var given = 0
    while given < queue.count, deliver(queue[given]) { given += 1 }
    guard given > 0 else { return }
    queue.removeFirst(given)
    idleRounds = 0
  }

  func hold(_ message: Message) { memberships[shardIndex(of: message)].held[message.offset] = message }

  /// The message is done. No other member receives it.
  public func acknowledge(_ message: Message) {
    memberships[shardIndex(of: message)].held[message.offset] = nil
    memberships[shardIndex(of: message)].outbox.acknowledged.append(message.offset)
  }

  /// The shard's leader must assign the message to another member.
  public func release(_ message: Message) {
    memberships[shardIndex(of: message)].held[message.offset] = nil
    memberships[shardIndex(of: message)].outbox.released.append(message.offset)
  }

  /// The client that had the message is gone, so another one can receive the message. If the contact to the leader was
  /// lost since, another edge may have had the message too, and only the leader knows.
  public func requeue(_ message: Message) {
    let membership = memberships[shardIndex(of: message)]
    // If it is no longer held, a session that was resumed has claimed it meanwhile.
    guard membership.isJoined, !membership.doubtful.contains(message.offset), !members.isEmpty,
      membership.held[message.offset] != nil
    else { return release(message) }
    memberships[shardIndex(of: message)].held[message.offset] = nil
    queue.insert(message, at: 0)
  }

  /// Handles the reply to the claim of a session.
  public func handleClaimReply(_ messages: [Message], _ refusal: ShardError?) {
    for message in messages { memberships[shardIndex(of: message)].held[message.offset] = nil }
    switch refusal {
    case nil:
      // The result is in the log. The shard may have assigned the messages to this edge before it received the claim.
      removeQueued(at: Set(messages.map(position)))
    case .claimedByOther: break
    // There was no leader. The session has the messages, and repeats the claim when it resumes.
    case .some: messages.forEach(release)
    }
  }

  private func releaseQueue() {
    for message in queue { memberships[shardIndex(of: message)].outbox.released.append(message.offset) }
    queue.removeAll()
  }

  // MARK: Shards

  /// Follows the newest split of the map. Each half is joined like a new leader, with the messages of its own topics.
  /// Returns the index of the child's membership if that is an additional one.
  ///
  /// Acknowledgements no longer have their topics, so both halves get them. No other message has the same offset in the
  /// history that they share.
  func split(_ parent: ShardID, _ child: ShardID, in newMap: ShardMap) -> Int? {
    defer { map = newMap }
    guard let index = shardIndex(of: parent) else { return nil }
    detach(index)
    reportAgain(index)
    memberships[index].isWaitingToJoin = false
    memberships[index].outbox.released = []
    guard newMap.overlaps(name.filter, child) else { return nil }
    guard newMap.overlaps(name.filter, parent) else {
      memberships[index].shard = child
      return nil
    }
    var added = memberships[index]
    added.shard = child
    added.pendingRequests = 0
    added.outbox.releasing = []
    added.held = added.held.filter { $0.value.shard(in: newMap) == child }
    for offset in added.held.keys { memberships[index].held[offset] = nil }
    memberships.append(added)
    moveLeases(from: index, to: memberships.count - 1, in: newMap)
    return memberships.count - 1
  }

  /// The operations to send to the shard's leader now, in this order. `credit` is how many messages the MQTT members
  /// accept at once, or nil if none. Without `mayJoin`, a request to join stays for later, and sets `isWaitingToJoin`.
  func nextOperations(
    for shardIndex: Int, credit: Int?, freePlaces: Int? = nil, mayJoin: Bool = true, at now: Instant = .zero
  ) -> [GroupOperation] {
    let ofWorkers =
      memberships[shardIndex].runningJobs + lastAttempts.count { self.shardIndex(of: $0) == shardIndex }
      + (freePlaces ?? 0)
    let ofSessions = min(credit ?? memberships[shardIndex].held.count, GroupLimits.memberCredit)
    let offer = ShardMembership.Offer(
      members: min(members.count, GroupLimits.members), credit: min(ofSessions + ofWorkers, GroupLimits.credit))
    var operations = memberships[shardIndex].outbox.removeEndedAttempts()
    if memberships[shardIndex].mustJoin(with: offer, hasWorkers: freePlaces != nil),
      !members.isEmpty || hasJobs(of: shardIndex)
    {
      guard mayJoin else {
        memberships[shardIndex].isWaitingToJoin = true
        return operations
      }
      memberships[shardIndex].didSend(offer)
      operations.append(.join(report(shardIndex, offer, at: now)))
    }
    memberships[shardIndex].finishReport()
    if !members.isEmpty, let operation = memberships[shardIndex].extendExpiry(to: expiry) {
      operations.append(operation)
    }
    operations += memberships[shardIndex].outbox.removeRest()
    if members.isEmpty, let operation = memberships[shardIndex].leave(isPermanent: hasLeftPermanently) {
      operations.append(operation)
    }
    return operations
  }

  private func hasJobs(of shardIndex: Int) -> Bool {
    !memberships[shardIndex].held.isEmpty || leases.values.contains { $0.shardIndex == shardIndex }
  }

  private func report(_ shardIndex: Int, _ offer: ShardMembership.Offer, at now: Instant) -> GroupMembership {
    let leased = leases.filter { $0.value.shardIndex == shardIndex }.sorted { $0.key.offset < $1.key.offset }
    let holding = Array(memberships[shardIndex].held.keys) + leased.filter(\.value.hasFailed).map(\.key.offset)
    // Claims have room of their own. Behind a full list of running jobs, the leader would never refute a false one.
    let running = Array(leased.filter { !$0.value.hasFailed && !$0.value.isClaim }.prefix(GroupLimits.credit))
    let claimed = Array(leased.filter(\.value.isClaim).prefix(GroupLimits.credit))
    return GroupMembership(
      members: offer.members, credit: offer.credit, holding: Array(holding.sorted().prefix(GroupLimits.offsets)),
      leases: (running + claimed).map { $0.value.report(of: $0.key.offset, at: now) })
  }

  /// Handles a leader's reply to an operation. The reply to a claim is handled by the sender of the claim.
  func handleReply(_ operation: GroupOperation, _ shardIndex: Int, _ refusal: ShardError?) -> Answer {
    memberships[shardIndex].handleReply(operation, refusal)
    switch operation {
    case .join(let membership) where membership.members > 0:
      guard let refusal else { return isLive ? .live : .nothing }
      return refusal == .quotaExceeded || refusal == .overloaded ? .refused(refusal) : .nothing
    case .extendExpiry: return refusal == nil && isLive ? .live : .nothing
    default: return .nothing
    }
  }

  /// Releases messages that no member has accepted for a while, and repeats refused requests. Call this periodically.
  /// Returns true if there is something to send.
  func runMaintenance() -> Bool {
    for index in memberships.indices { memberships[index].endRefusal() }
    let hasOutput = members.isEmpty || memberships.contains(where: \.hasUnsent)
    guard !queue.isEmpty else {
      idleRounds = 0
      return hasOutput
    }
    idleRounds += 1
    guard idleRounds > SharedGroup.idleRoundLimit else { return hasOutput }
    isStalled = true
    for index in memberships.indices { memberships[index].require(.lowerCredit) }
    releaseQueue()
    return true
  }
}

extension SharedGroup.Message {
  /// For a message that a session has received at another edge.
  public init(_ record: RecordView) { self.init(offset: record.offset, record: Bytes(copying: record.encoded)) }
}
