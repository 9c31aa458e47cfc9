public import Core
public import Journal
public import Raft
public import ShardAPI

/// The actions that a replica requests from its owner. The replica's methods add to this value, and the owner empties
/// and reuses it.
///
/// The replies can be sent immediately. A reply that must wait until data is durable is not added before.
public struct ReplicaOutput: Sendable {
  /// Batches for the disk, in this order. Their results are reported to `completed` and `failed`. The facts in this
  /// value are for the replica itself, and are empty when a method returns.
  public var disk = JournalOutput()
  /// Reads, in any order. Their results are reported to `readCompleted`.
  public var reads: [ReplicaRead] = []
  /// Earlier reads that nobody waits for. Report those that the disk has not begun to `readDropped`.
  public var unwantedReads: [ReadTicket] = []
  /// In order. Each edge must receive its replies in this order.
  public var replies: [AddressedReply] = []
  /// Messages for the other replicas of the shard. Each replica must get its messages in this order.
  public var messages: [AddressedReplicaMessage] = []
  public var facts: [ReplicaFact] = []
  /// Replies that can go to any edge event loop of this node.
  public var notices: [ShardReply] = []
  /// The committed entries in order, if the settings request them.
  package var commits: [Bytes] = []

  public init() {}

  public var isEmpty: Bool {
    disk.isEmpty && reads.isEmpty && replies.isEmpty && messages.isEmpty && facts.isEmpty && notices.isEmpty
      && unwantedReads.isEmpty
  }

  public mutating func removeAll() {
    disk.removeAll()
    reads.clear()
    unwantedReads.clear()
    replies.clear()
    messages.clear()
    commits.clear()
    facts.clear()
    notices.clear()
  }

  mutating func send(_ message: RepairMessage, to node: NodeID) {
    messages.append(AddressedReplicaMessage(to: node, message: .repair(message)))
  }
}

/// A reply, and the edge that must receive it.
public struct AddressedReply: Sendable {
  public var edge: EdgeLoopID
  public var reply: ShardReply
  /// Equal for all pushes that a shard has made in one step from the same records.
  public var pushNumber: UInt32

  public init(edge: EdgeLoopID, reply: ShardReply, pushNumber: UInt32 = 0) {
    self.pushNumber = pushNumber
    self.edge = edge
    self.reply = reply
  }
}

/// Identifies a read of a replica.
public struct ReadTicket: Hashable, Sendable {
  public var value: UInt64
  public init(_ value: UInt64) { self.value = value }
}

/// A disk read that a replica requests from its owner.
public struct ReplicaRead: Sendable {
  public var ticket: ReadTicket
  public var plan: ReadPlan
  public var purpose: DiskReadPriority
}

/// Why a replica cannot continue a log that is not damaged.
public enum OutdatedReason: Sendable, Equatable, CustomStringConvertible {
  /// The other replicas have erased this entry. This happens to a replica that was removed from the shard and returns
  /// later.
  case erased(Offset)
  case firstMembersUnknown
  /// The leader has asked for a new copy, to free the disk.
  case diskFull
  /// The old log was deleted for the leader's snapshot, which then did not fit.
  case noSpaceForSnapshot

  public var description: String {
    switch self {
    case .erased(let offset): "the entry at offset \(offset) was erased before this replica had it"
    case .firstMembersUnknown: "the first members of the shard are unknown"
    case .diskFull: "the disk is full, and the log of the leader is smaller"
    case .noSpaceForSnapshot: "the disk has no space for the log from the leader"
    }
  }
}

/// An event that may interest an operator.
public enum ReplicaFact: Sendable, Equatable {
  /// The log was opened, with this result and these limits.
  case opened(JournalVerdict, first: Offset, committed: Offset)
  /// The journal has failed. The replica refuses publishes until its owner has opened a new one.
  case journalFailed(String)
  /// The shard cannot be served completely. The text gives the cause.
  case damaged(String)
  /// A read from the disk has failed, and is repeated. This is reported at most once a minute.
  case readFailed(String)
  /// A snapshot on the disk is damaged. The replica writes a new one.
  case snapshotDamaged(String)
  case snapshotReplaced
  /// The files could not be read when the replica was opened. It refuses every request.
  case unreadable(String)
  /// The log is not damaged, but cannot be continued. The replica copies the log of the others.
  case outdated(OutdatedReason)
  case full
  case spaceAvailable
  case snapshotWritten(Offset)
  case snapshotRefused(Offset)
  case trimmed(first: Offset)
  /// Deleted messages of this size were removed from the disk.
  case erased(bytes: Int)
  /// This replica now leads and serves the shard.
  case becameLeader(term: Term)
  case steppedDown(term: Term)
  /// The known leader has changed.
  case leaderChanged(NodeID?, term: Term)
  case membershipChanged(Membership)
  /// The members cannot be changed, because these nodes do not answer and their votes are needed.
  case membersUnreachable([NodeID])
  /// The replica was far behind and received the leader's state, up to this offset.
  case snapshotInstalled(Offset)
  /// The damaged log was deleted. The replica copies the log of the others.
  case rebuilding
  /// The repair is complete. The replica has the whole log and votes again.
  case repaired
  /// The leader lacks entries that are committed here, so this replica does not follow it. A majority will decide which
  /// version continues.
  case disputed(at: Offset, from: NodeID)
  /// A majority follows a leader that lacks entries which are committed here. This replica no longer participates, and
  /// keeps its log.
  case diverged(Divergence)
  /// A leader contradicts its own earlier message, or that of another leader of the same term. The message was ignored.
  case leaderContradictsItself(at: Offset, from: NodeID)
  /// All data is on the disk after a call of `close`.
  case closed
  /// The log has newer settings than the node has given to this replica.
  indirect case settingsLearned(ClusterSettings)
  /// The log has a newer shard map than the node has given to this replica: the shard has split, or the split that
  /// created it has completed.
  case mapLearned(ShardMap)
}
