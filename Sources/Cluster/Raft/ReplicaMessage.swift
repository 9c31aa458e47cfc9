public import Core

/// The messages between the replicas of one shard. The carrier adds the shard and the sender.
///
/// Messages can be lost, duplicated and reordered.
public enum ReplicaMessage: Hashable, Sendable {
  /// `incarnation` is the leader's number for what it knows about one member. The member's replies contain it. After a
  /// member has started again with an empty log, its earlier acknowledgements are ignored.
  case raft(RaftMessage, incarnation: UInt32)
  case repair(RepairMessage)
}

/// The messages with which replicas report on their disks, and with which a replica that cannot trust its disk gets
/// repaired.
///
/// ```
///  damaged ── request ──▶ leader   removes the replica's vote
///          ── request ──▶ leader   when that is committed: discards the replica's acknowledgements
///          ◀─ begin ─────          the replica deletes its log, copies the log of the others, and votes again when it is complete
/// ```
public enum RepairMessage: Hashable, Sendable {
  /// The replica may have lost what it acknowledged. `incident` is a new random number each time.
  case request(incident: UInt64)
  /// The leader no longer relies on anything that the replica had. The replica starts again, in this term. The log ends
  /// at `last` now, and the replica gets its vote back after that offset.
  case begin(term: Term, incident: UInt64, last: Offset)
  /// The replica has acknowledged everything up to this offset in this term, and now reports that it lacks some of it.
  case missing(term: Term, upTo: Offset, incarnation: UInt32)
  /// The disk of the replica is full, and its log there has this size. The replica repeats this as long as it is true.
  case diskFull(DiskLevel, logBytes: UInt64)
  /// The leader's log is smaller than that of a replica which cannot write any more. The replica requests a repair, and
  /// so gets the smaller log.
  case startOver(term: Term)
  /// Some committed entries on the replica's disk are damaged. It repeats this to all members until it has lost its
  /// vote, see `DamagedMembers`.
  case damageFound
  /// The leader of an idle shard asks the replica to show that it could store an entry, see `CommitProof`.
  case prove(term: Term, round: UInt64)
  /// The replica has written and synced a file of its log since it was asked.
  case proven(term: Term, round: UInt64)
}
