public import Core

/// The actions and facts that a group produces. Its methods fill it, and the caller empties and reuses it.
///
/// A message that depends on a write appears here only after the write was reported. The caller can therefore perform
/// everything immediately and in any order, except where a field says otherwise.
public struct RaftOutput: Sendable {
  /// The term and vote to save durably. Then call `hardStateSaved`. If there are several, only the last one counts.
  ///
  /// They can be written before, after or together with `writes`.
  public var hardState: HardState?
  /// Changes of the log, to be made in this order. Then call `persisted`. Each one is durable only with all before it.
  public var writes: [LogWrite] = []
  /// Messages to send, in this order for each node. Lost, repeated or reordered messages only cost time.
  public var messages: [AddressedRaftMessage] = []
  /// Heartbeats to send. The heartbeats of all groups to one node can be combined, and can overtake `messages`.
  public var heartbeats: [AddressedHeartbeat] = []
  /// Replies to heartbeats, to be sent in the same way.
  public var heartbeatReplies: [AddressedHeartbeatReply] = []
  /// The offset up to which entries are committed and can be applied, in order.
  ///
  /// It can be ahead of this replica's own disk. The entries are those from `writes` and from proposals.
  public var committed: Offset?
  /// Entries to read from the log. Then call `fetched`. All of them are durable.
  public var fetches: [EntryFetch] = []
  /// Parts of the newest snapshot to read. Then call `snapshotRead`.
  public var snapshotReads: [SnapshotRead] = []
  /// Parts of a received snapshot to store next to the log, in this order. Install it after the last one, then call
  /// `snapshotInstalled`.
  public var snapshotWrites: [SnapshotWrite] = []
  /// What has happened, in order.
  public var facts: [RaftFact] = []

  public init() {}

  public var isEmpty: Bool {
    hardState == nil && writes.isEmpty && messages.isEmpty && heartbeats.isEmpty && heartbeatReplies.isEmpty
      && committed == nil && fetches.isEmpty && snapshotReads.isEmpty && snapshotWrites.isEmpty && facts.isEmpty
  }

  @inline(__always) mutating func send(_ message: RaftMessage, to node: NodeID) {
    messages.append(AddressedRaftMessage(to: node, message: message))
  }

  public mutating func removeAll() {
    hardState = nil
    writes.clear()
    messages.clear()
    heartbeats.clear()
    heartbeatReplies.clear()
    committed = nil
    fetches.clear()
    snapshotReads.clear()
    snapshotWrites.clear()
    facts.clear()
  }
}

public struct AddressedRaftMessage: Hashable, Sendable {
  public var to: NodeID
  public var message: RaftMessage
}

public struct AddressedHeartbeat: Hashable, Sendable {
  public var to: NodeID
  public var heartbeat: Heartbeat
}

public struct AddressedHeartbeatReply: Hashable, Sendable {
  public var to: NodeID
  public var reply: HeartbeatReply
}

/// A change of the log.
public struct LogWrite: Hashable, Sendable {
  /// The first entry to remove, with everything after it. A crash must not bring these entries back.
  public var truncateFrom: Offset?
  /// The entries to append after that.
  public var entries: Bytes
  /// The last one of these entries.
  public var last: Offset
  /// The number of truncations so far. Pass it to `persisted`, so that a late report does not count for truncated
  /// entries.
  public var generation: UInt64
}

/// A read of entries for a follower that needs older entries than those in memory.
public struct EntryFetch: Hashable, Sendable {
  public var follower: NodeID
  public var from: Offset
  /// The approximate size to read. Read at least one entry.
  public var maximumBytes: Int
  public var term: Term
}

/// A read of a snapshot for a follower that needs entries from before the start of the log.
public struct SnapshotRead: Hashable, Sendable {
  public var follower: NodeID
  /// The snapshot to read. Parts of different snapshots cannot be combined.
  public var state: Offset
  public var position: Int
  public var maximumBytes: Int
  public var term: Term
}

/// A part of a snapshot that is being received.
public struct SnapshotWrite: Hashable, Sendable {
  public var mark: SnapshotMark
  /// The position in the snapshot. 0 starts a new snapshot and discards an incomplete one.
  public var position: Int
  public var bytes: Bytes
  /// Whether this is the last part. Make the snapshot durable, and in the same step replace the log with an empty one
  /// that begins after `mark.base`.
  public var isLast: Bool
}
