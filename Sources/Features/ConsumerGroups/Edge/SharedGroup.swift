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
    var arrival = Instant.zero

    func shard(in map: ShardMap) -> ShardID {
      record.withRecord { map.shard(of: $0.topic) }
    }
  }

  /// This edge's membership in the group at one shard.
  struct ShardMembership {
    var shard: ShardID
    /// The leader has answered, and assigns messages to this edge.
    var isJoined = false
    /// The numbers that the leader received last; nil if it is not known what the leader has.
    var reported: (members: Int, credit: Int)? = (0, 0)
    /// The leader must be told what is held or leased, also if no member is left.
    var mustReport = false
    /// The leader must be told the credit, also if that has fallen. See `nextOperations`.
    var mustLowerCredit = false
    var isWaitingToJoin = false
    /// The expiry that the leader received last.
    var reportedExpiry: UInt32 = 0
    /// The expiry that the leader has confirmed.
    var confirmedExpiry: UInt32 = 0
    /// The leader has refused the membership. The request is repeated later.
    var isRefused = false
    /// Messages that MQTT clients have received and not acknowledged.
    var held: [Offset: Message] = [:]
    /// The held messages from before the last attachment. Another edge may have had them too.
    var doubtful: Set<Offset> = []
    /// The number of leases whose attempt is not over, and the sum of `WorkerLease.countedBytes`.
    var runningJobs = 0
    var countedBytes = 0
    /// To be sent to the leader.
    var acknowledged: [Offset] = []
    var delivered: [Offset] = []
    var released: [Offset] = []
    /// Those of them that a worker had.
    var failed: [JobAttempt] = []
    /// The releases that were sent and have no answer yet.
    var releasing: [[Offset]] = []
    /// The extensions for jobs that workers keep although this edge stops.
    var handedOver: [GroupOperation] = []
    /// The number of unanswered requests.
    var pendingRequests = 0

    var hasUnsent: Bool { !acknowledged.isEmpty || !released.isEmpty || !delivered.isEmpty || reported == nil }
    var isIdle: Bool {
      reported?.members == 0 && held.isEmpty && !hasUnsent && pendingRequests == 0 && !isWaitingToJoin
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
  public var isLive: Bool { memberships.allSatisfy { $0.isJoined && $0.confirmedExpiry >= expiry } }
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
    memberships[index].isJoined = false
    memberships[index].doubtful = Set(memberships[index].held.keys)
    queue.removeAll { shardIndex(of: $0) == index }
    lastAttempts.removeAll { shardIndex(of: $0) == index }
  }

  func reportAgain(_ index: Int) {
    memberships[index].mustReport = true
    memberships[index].isRefused = false
    // An administrator may have removed the group, and its expiry with it.
    memberships[index].reportedExpiry = 0
  }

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
    let returning = Set(memberships[shardIndex].released + memberships[shardIndex].releasing.joined())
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
                isSuspect: repeats[record.offset]?.isSuspect ?? false, arrival: now))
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
    memberships[shardIndex(of: message)].acknowledged.append(message.offset)
  }

  /// The shard's leader must assign the message to another member.
  public func release(_ message: Message) {
    memberships[shardIndex(of: message)].held[message.offset] = nil
    memberships[shardIndex(of: message)].released.append(message.offset)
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
    for message in queue { memberships[shardIndex(of: message)].released.append(message.offset) }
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
    memberships[index].released = []
    guard newMap.overlaps(name.filter, child) else { return nil }
    guard newMap.overlaps(name.filter, parent) else {
      memberships[index].shard = child
      return nil
    }
    var added = memberships[index]
    added.shard = child
    added.pendingRequests = 0
    added.releasing = []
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
    var membership = memberships[shardIndex]
    defer { memberships[shardIndex] = membership }
    let ofWorkers =
      membership.runningJobs + lastAttempts.count { self.shardIndex(of: $0) == shardIndex } + (freePlaces ?? 0)
    let credit = min(min(credit ?? membership.held.count, GroupLimits.memberCredit) + ofWorkers, GroupLimits.credit)
    let members = min(self.members.count, GroupLimits.members)
    var operations = parts(of: exchange(&membership.acknowledged, with: [])).map { GroupOperation.acknowledge($0) }
    // A report no longer lists these jobs, so after it the leader would take them for untried.
    operations += parts(of: exchange(&membership.failed, with: [])).map { .countFailure($0) }
    if members == 0, membership.mustReport, membership.held.isEmpty {
      membership.mustReport = leases.values.contains { $0.shardIndex == shardIndex }
    }
    let isMember = members > 0 && !membership.isRefused
    // A job from one shard takes a place that the other shards could fill too. Telling them would cost a request to
    // each shard for each job, so they hear of it only when jobs have had to wait.
    let lowersCredit = freePlaces == nil || membership.mustLowerCredit
    let reported = membership.reported ?? (0, 0)
    let hasChanged =
      members != reported.members || credit > reported.credit || (credit < reported.credit && lowersCredit)
    if membership.mustReport || (isMember && hasChanged) {
      guard mayJoin else {
        membership.isWaitingToJoin = true
        return operations
      }
      membership.mustReport = false
      if members > 0 { membership.reported = (members, credit) }
      operations.append(.join(report(shardIndex, members: members, credit: credit, at: now)))
    }
    membership.mustLowerCredit = false
    if isMember, expiry > membership.reportedExpiry {
      membership.reportedExpiry = expiry
      operations.append(.extendExpiry(seconds: expiry))
    }
    operations += exchange(&membership.handedOver, with: [])
    operations += parts(of: exchange(&membership.delivered, with: [])).map { .delivered($0) }
    let releases = parts(of: exchange(&membership.released, with: []))
    membership.releasing += releases
    operations += releases.map { .release($0) }
    if members == 0, membership.reported?.members != 0 {
      membership.reported = (0, 0)
      membership.isJoined = false
      // Without members, the group can end. The next member would then create one without an expiry.
      membership.reportedExpiry = 0
      membership.confirmedExpiry = 0
      operations.append(.leave(isPermanent: hasLeftPermanently))
    }
    return operations
  }

  private func report(_ shardIndex: Int, members: Int, credit: Int, at now: Instant) -> GroupMembership {
    let leased = leases.filter { $0.value.shardIndex == shardIndex }.sorted { $0.key.offset < $1.key.offset }
    let holding = Array(memberships[shardIndex].held.keys) + leased.filter(\.value.hasFailed).map(\.key.offset)
    let running = leased.filter { !$0.value.hasFailed }.prefix(GroupLimits.credit)
    return GroupMembership(
      members: members, credit: credit, holding: Array(holding.sorted().prefix(GroupLimits.offsets)),
      leases: running.map { $0.value.report(of: $0.key.offset, at: now) })
  }

  private func parts<Item>(of items: [Item]) -> [[Item]] {
    stride(from: 0, to: items.count, by: GroupLimits.offsets).map {
      Array(items[$0..<min(items.count, $0 + GroupLimits.offsets)])
    }
  }

  /// Handles a leader's reply to an operation. The reply to a claim is handled by the sender of the claim.
  func handleReply(_ operation: GroupOperation, _ shardIndex: Int, _ refusal: ShardError?) -> Answer {
    switch operation {
    // The next request to join replaces them.
    case .join where refusal == .split, .delivered where refusal == .split: break
    case .join(let membership):
      guard membership.members > 0 else { break }
      if let refusal {
        memberships[shardIndex].isRefused = true
        return refusal == .quotaExceeded || refusal == .overloaded ? .refused(refusal) : .nothing
      }
      memberships[shardIndex].isJoined = !members.isEmpty
      return isLive ? .live : .nothing
    case .acknowledge(let offsets):
      // There was no leader for a long time. The acknowledgement is repeated until a leader receives it.
      if refusal != nil { memberships[shardIndex].acknowledged += offsets }
    case .release(let offsets):
      if let index = memberships[shardIndex].releasing.firstIndex(of: offsets) {
        memberships[shardIndex].releasing.remove(at: index)
      }
      if refusal != nil, refusal != .split { memberships[shardIndex].released += offsets }
    case .countFailure(let jobs): if refusal != nil { memberships[shardIndex].failed += jobs }
    case .delivered(let offsets): if refusal != nil { memberships[shardIndex].delivered += offsets }
    case .extendExpiry(let seconds):
      guard refusal == nil else {
        memberships[shardIndex].reportedExpiry = 0
        break
      }
      memberships[shardIndex].confirmedExpiry = max(memberships[shardIndex].confirmedExpiry, seconds)
      return isLive ? .live : .nothing
    case .claim, .finish, .delete, .reset, .reject, .reopen, .create, .changeLeases, .dismiss, .fetch: break
    case .leave: if refusal != nil { memberships[shardIndex].reported = nil }
    }
    return .nothing
  }

  /// Releases messages that no member has accepted for a while, and repeats refused requests. Call this periodically.
  /// Returns true if there is something to send.
  func runMaintenance() -> Bool {
    var hasOutput = members.isEmpty || memberships.contains(where: \.hasUnsent)
    for shardIndex in memberships.indices where memberships[shardIndex].isRefused {
      memberships[shardIndex].isRefused = false
      memberships[shardIndex].reported = nil
      hasOutput = true
    }
    guard !queue.isEmpty else {
      idleRounds = 0
      return hasOutput
    }
    idleRounds += 1
    guard idleRounds > SharedGroup.idleRoundLimit else { return hasOutput }
    isStalled = true
    for index in memberships.indices { memberships[index].mustLowerCredit = true }
    releaseQueue()
    return true
  }
}

extension SharedGroup.Message {
  /// For a message that a session has received at another edge.
  public init(_ record: RecordView) { self.init(offset: record.offset, record: Bytes(copying: record.encoded)) }
}
