public import Core
internal import EdgeKit
public import Feeds

/// The members of one group at one edge, and the messages that the shards have assigned to them.
///
/// ```
///  shards ── push ──▶ queue ── each message to the next member ──▶ clients
///         ◀─ acknowledge ──── the client has the message ◀────────── │
///         ◀─ release ──────── there is no member left, or none accepts messages
/// ```
public final class SharedGroup {
  public struct Message {
    public let shardIndex: Int
    public let offset: Offset
    public let record: Bytes
    /// The opening of the membership to which the leader has assigned the message.
    let opening: UInt64
  }

  /// This edge's membership in the group at one shard.
  struct ShardMembership {
    let shard: ShardID
    /// A new number whenever the shard has another leader; 0 until the edge has chosen it.
    var opening: UInt64 = 0
    /// The opening of the last request to join. A leader that still knows this edge knows it by this number.
    var reportedOpening: UInt64 = 0
    /// The leader has answered, and assigns messages to this edge.
    var isJoined = false
    /// The numbers that the leader received last.
    var reported: (members: Int, credit: Int) = (0, 0)
    /// The expiry that the leader received last.
    var reportedExpiry: UInt32 = 0
    /// The expiry that the leader has confirmed.
    var confirmedExpiry: UInt32 = 0
    /// The leader has refused the membership. The request is repeated later.
    var isRefused = false
    /// Messages that clients have received and not acknowledged.
    var held: Set<Offset> = []
    /// How many of them are leased to workers that have left. They must not use the credit of the members.
    var leasedToAbsent = 0
    /// To be sent to the leader.
    var acknowledged: [Offset] = []
    var released: [Offset] = []
    /// Memberships that have ended and that the leader still assumes, with the messages that it has assigned to them.
    var obsolete: [(opening: UInt64, offsets: [Offset])] = []
    /// The held messages that each unanswered request to join has named. Repeated requests can overtake each other. If
    /// the release of such a message came first, the message would stay assigned to this edge forever. If a later
    /// opening came first, the earlier one would replace it.
    var announced: [[Offset]] = []
    /// The number of unanswered requests.
    var pendingRequests = 0

    var hasUnsent: Bool { !acknowledged.isEmpty || !released.isEmpty || !obsolete.isEmpty }
    var isIdle: Bool { reported.members == 0 && held.isEmpty && !hasUnsent && pendingRequests == 0 }
    var isOpeningNew: Bool { opening != reportedOpening }

    /// Prepares the first request to join with a new opening, which returns all messages that are not held. Returns
    /// false if it must wait.
    mutating func beginOpening() -> Bool {
      guard announced.isEmpty, !isRefused else { return false }
      reportedOpening = opening
      reported = (0, 0)
      released = []
      return true
    }

    /// Removes the releases that can be sent now.
    mutating func takeReleases() -> [Offset] {
      guard !released.isEmpty else { return [] }
      let waiting = Set(announced.joined())
      defer { released.removeAll { !waiting.contains($0) } }
      return released.filter { !waiting.contains($0) }
    }

    mutating func joinAnswered(_ join: GroupMembership, isAccepted: Bool) {
      if let index = announced.firstIndex(of: join.holding) { announced.remove(at: index) }
      if isAccepted, join.opening != opening {
        obsolete.append((join.opening, join.holding.filter { !held.contains($0) }))
      }
    }
  }

  /// The meaning of a shard's reply for the members.
  enum Answer {
    case nothing
    /// From now on, a member will receive each published message.
    case live
    /// The shard accepts no more groups of this owner.
    case full
  }

  /// After this many rounds of maintenance, messages that no member has accepted are released.
  private static var idleRoundLimit: Int { 2 }

  public let name: GroupName
  /// Who is charged for the requests of the group: the member that joined last. All members have the same owner.
  var payer: ClientAccess?
  var memberships: [ShardMembership]
  /// All members. They take turns.
  var members: [(key: SlotKey, member: any GroupMember)] = []
  private var memberKeys: Set<SlotKey> = []
  var nextMember = 0
  /// The members whose subscription is confirmed when the group is live.
  public var waitingMembers: Set<SlotKey> = []
  /// Messages that are assigned to this edge and not to a member.
  var queue: [Message] = []
  /// The held messages that a `GroupWorker` has.
  var leases: [Position: WorkerLease] = [:]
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

  init(_ name: GroupName, shards: [ShardID]) {
    self.name = name
    memberships = shards.map { ShardMembership(shard: $0) }
  }

  /// Whether a member will receive each message that is published from now on, even while the stored sessions here are
  /// disconnected.
  public var isLive: Bool { memberships.allSatisfy { $0.isJoined && $0.confirmedExpiry >= expiry } }
  var isFinished: Bool { members.isEmpty && queue.isEmpty && memberships.allSatisfy(\.isIdle) }

  public func shardIndex(of shard: ShardID) -> Int? { memberships.firstIndex { $0.shard == shard } }
  public func shard(of message: Message) -> ShardID { memberships[message.shardIndex].shard }

  /// Adds a member. It may accept messages that no other one did.
  func join(_ key: SlotKey, as member: any GroupMember) {
    guard memberKeys.insert(key).inserted else { return }
    members.append((key, member))
    isStalled = false
  }

  func leave(_ key: SlotKey, isPermanent: Bool) {
    members.removeAll { $0.key == key }
    memberKeys.remove(key)
    waitingMembers.remove(key)
    guard members.isEmpty else { return }
    hasLeftPermanently = isPermanent
    releaseQueue()
  }

  /// The shard's leader may not know this edge any more. It assigns the messages in the queue again.
  func handleLeaderChange(_ index: Int, opening: UInt64) {
    memberships[index].opening = opening
    memberships[index].isJoined = false
    // An administrator may have removed the group, and its expiry with it.
    memberships[index].reportedExpiry = 0
    memberships[index].released += queue.filter { $0.shardIndex == index }.map(\.offset)
    queue.removeAll { $0.shardIndex == index }
  }

  // MARK: Messages

  /// Adds assigned messages to the queue.
  ///
  /// A request to join can reach a new leader after the membership has ended. This leader then assigns messages that no
  /// one here would deliver, so they are returned.
  func receive(_ push: GroupPush, from shard: ShardID) {
    guard let shardIndex = shardIndex(of: shard) else { return }
    // Unlike the messages, the notice is not sent again.
    if let gap = push.gap { gaps.append((shard, gap)) }
    guard memberships[shardIndex].opening == push.opening else {
      let offsets = push.pieces.flatMap { piece in piece.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) }
      }
      return memberships[shardIndex].obsolete.append((push.opening, offsets))
    }
    let queued = Set(queue.lazy.filter { $0.shardIndex == shardIndex }.map(\.offset))
    for piece in push.pieces {
      var start = 0
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          // After a lost contact, a leader assigns messages again that are still here. No client must receive them
          // twice.
          if !memberships[shardIndex].held.contains(record.offset), !queued.contains(record.offset) {
            let whole = piece.slice(start..<start + record.length)
            queue.append(Message(shardIndex: shardIndex, offset: record.offset, record: whole, opening: push.opening))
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

  /// The message is done. No other member receives it.
  public func acknowledge(_ message: Message) {
    memberships[message.shardIndex].held.remove(message.offset)
    memberships[message.shardIndex].acknowledged.append(message.offset)
  }

  /// The shard's leader must assign the message to another member.
  public func release(_ message: Message) {
    memberships[message.shardIndex].held.remove(message.offset)
    memberships[message.shardIndex].released.append(message.offset)
  }

  /// The client that had the message is gone, so another one can receive the message. If the contact to the leader was
  /// lost since, another edge may have had the message too, and only the leader knows.
  public func requeue(_ message: Message) {
    let membership = memberships[message.shardIndex]
    guard membership.isJoined, membership.opening == message.opening, !members.isEmpty else { return release(message) }
    memberships[message.shardIndex].held.remove(message.offset)
    queue.insert(message, at: 0)
  }

  /// Handles the reply to the claim of a session.
  public func handleClaimReply(_ offsets: [Offset], _ shardIndex: Int, _ refusal: ShardError?) {
    memberships[shardIndex].held.subtract(offsets)
    switch refusal {
    // The result is in the log. The shard may have assigned the messages to this edge before it received the claim.
    case nil: queue.removeAll { $0.shardIndex == shardIndex && offsets.contains($0.offset) }
    case .claimedByOther: break
    // There was no leader. The session has the messages, and repeats the claim when it resumes.
    case .some: memberships[shardIndex].released += offsets
    }
  }

  private func releaseQueue() {
    for message in queue { memberships[message.shardIndex].released.append(message.offset) }
    queue.removeAll()
  }

  // MARK: Shards

  /// The operations to send to the shard's leader now, in this order. `credit` is how many messages the members accept
  /// at once, or nil if none.
  func nextOperations(for shardIndex: Int, credit: Int?) -> [GroupOperation] {
    let credit = min(
      credit.map { $0 + memberships[shardIndex].leasedToAbsent } ?? memberships[shardIndex].held.count,
      GroupLimits.credit)
    var operations = parts(of: memberships[shardIndex].acknowledged).map { GroupOperation.acknowledge($0) }
    memberships[shardIndex].acknowledged.removeAll()
    let members = min(self.members.count, GroupLimits.members)
    if members > 0, memberships[shardIndex].isOpeningNew, !memberships[shardIndex].beginOpening() { return operations }
    let opening = memberships[shardIndex].reportedOpening
    if members > 0, !memberships[shardIndex].isRefused {
      if memberships[shardIndex].reported != (members, credit) {
        memberships[shardIndex].reported = (members, credit)
        let holding = Array(memberships[shardIndex].held.sorted().prefix(GroupLimits.offsets))
        memberships[shardIndex].announced.append(holding)
        operations.append(.join(GroupMembership(opening: opening, members: members, credit: credit, holding: holding)))
      }
      if expiry > memberships[shardIndex].reportedExpiry {
        memberships[shardIndex].reportedExpiry = expiry
        operations.append(.extendExpiry(seconds: expiry))
      }
    }
    operations += parts(of: memberships[shardIndex].takeReleases()).map { .release(opening: opening, $0) }
    for (opening, offsets) in memberships[shardIndex].obsolete {
      operations += parts(of: offsets).map { .release(opening: opening, $0) }
      operations.append(.leave(opening: opening, isPermanent: false))
    }
    memberships[shardIndex].obsolete.removeAll()
    if members == 0, memberships[shardIndex].reported.members > 0 {
      memberships[shardIndex].reported = (0, 0)
      memberships[shardIndex].isJoined = false
      // Without members, the group can end. The next member would then create one without an expiry.
      memberships[shardIndex].reportedExpiry = 0
      memberships[shardIndex].confirmedExpiry = 0
      operations.append(.leave(opening: opening, isPermanent: hasLeftPermanently))
    }
    return operations
  }

  private func parts(of offsets: [Offset]) -> [[Offset]] {
    stride(from: 0, to: offsets.count, by: GroupLimits.offsets).map {
      Array(offsets[$0..<min(offsets.count, $0 + GroupLimits.offsets)])
    }
  }

  /// Handles a leader's reply to an operation. The reply to a claim is handled by the sender of the claim.
  func handleReply(_ operation: GroupOperation, _ shardIndex: Int, _ refusal: ShardError?) -> Answer {
    switch operation {
    case .join(let membership):
      memberships[shardIndex].joinAnswered(membership, isAccepted: refusal == nil)
      guard membership.opening == memberships[shardIndex].opening, membership.members > 0 else { break }
      guard refusal == nil else {
        memberships[shardIndex].isRefused = true
        return refusal == .quotaExceeded || refusal == .overloaded ? .full : .nothing
      }
      memberships[shardIndex].isJoined = !members.isEmpty
      return isLive ? .live : .nothing
    case .acknowledge(let offsets):
      // There was no leader for a long time. The acknowledgement is repeated until a leader receives it.
      if refusal != nil { memberships[shardIndex].acknowledged += offsets }
    case .release(let opening, let offsets):
      if refusal != nil, opening == memberships[shardIndex].reportedOpening {
        memberships[shardIndex].released += offsets
      }
    case .extendExpiry(let seconds):
      guard refusal == nil else {
        memberships[shardIndex].reportedExpiry = 0
        break
      }
      memberships[shardIndex].confirmedExpiry = max(memberships[shardIndex].confirmedExpiry, seconds)
      return isLive ? .live : .nothing
    case .claim, .finish, .delete, .reset, .confirm: break
    case .leave(let opening, _):
      // The leave is repeated, unless there are members again.
      if refusal != nil, opening == memberships[shardIndex].reportedOpening, members.isEmpty {
        memberships[shardIndex].reported = (1, 0)
      }
    }
    return .nothing
  }

  /// Releases messages that no member has accepted for a while, and repeats refused requests. Call this periodically.
  /// Returns true if there is something to send.
  func runMaintenance() -> Bool {
    var hasOutput = members.isEmpty || memberships.contains { $0.hasUnsent || $0.isOpeningNew }
    for shardIndex in memberships.indices where memberships[shardIndex].isRefused {
      memberships[shardIndex].isRefused = false
      memberships[shardIndex].reported = (0, 0)
      hasOutput = true
    }
    guard !queue.isEmpty else {
      idleRounds = 0
      return hasOutput
    }
    idleRounds += 1
    guard idleRounds > SharedGroup.idleRoundLimit else { return hasOutput }
    isStalled = true
    releaseQueue()
    return true
  }
}
