public import Core

/// The properties of an opened log that a `RaftGroup` needs: its end, the terms of its entries and the membership.
///
/// Create it for the start of the log, then `add` the entries. If the entry before the first one is unknown, use the
/// first entry as the base.
public struct LogSummary: Sendable {
  var terms: LogTerms
  var memberships: MembershipHistory
  /// The time of the newest entry. A leader never stamps an earlier one.
  public var time: WallTime
  /// The offset up to which the log is durable. Nil means all of it.
  public var durable: Offset?
  /// The offset up to which entries are known to be committed, at least that of the snapshot.
  public var committed: Offset
  /// The offset of the state in the newest snapshot.
  public var snapshot: Offset?
  /// The offset up to which the disk proves that entries were committed, even if the log does not reach it.
  ///
  /// No leader may have other entries there.
  public var provenCommitted = Offset.zero

  /// Creates a summary without entries. `membership` is the one at `base`, from the snapshot or from the creation of
  /// the group.
  public init(base: LogPosition = .zero, membership: Membership, time: WallTime = WallTime(milliseconds: 0)) {
    terms = LogTerms(base: base)
    memberships = MembershipHistory(base: membership, at: base.offset)
    self.time = time
    committed = base.offset
  }

  public var last: Offset { terms.last }

  /// Adds complete, checked entries. They must follow the previous ones.
  public mutating func add(_ entries: Bytes) {
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) {
        precondition(entry.offset == terms.last.next, "there is a gap in the log")
        terms.append(upTo: entry.lastOffset, term: entry.term)
        time = entry.time
        if entry.kind == .membership, let membership = Membership(decoding: entry.body.bytes) {
          memberships.append(membership, at: entry.offset)
        }
      }
    }
  }

  /// Discards the known membership. The replica then learns it from its leader.
  public mutating func clearMembership() {
    memberships = MembershipHistory(base: Membership(voters: []), at: memberships.changes[0].at)
  }
}

/// The memberships in the log, newest last. The newest one is in force, whether it is committed or not (§4.1).
struct MembershipHistory: Sendable {
  private(set) var changes: [(at: Offset, membership: Membership)]

  init(base: Membership, at offset: Offset) { changes = [(offset, base)] }

  var current: Membership { changes[changes.count - 1].membership }
  var currentOffset: Offset { changes[changes.count - 1].at }
  var base: Membership { changes[0].membership }

  /// Returns the membership at `offset`, or the oldest known one if that is later.
  func inForce(at offset: Offset) -> Membership { (changes.last { $0.at <= offset } ?? changes[0]).membership }

  mutating func append(_ membership: Membership, at offset: Offset) { changes.append((offset, membership)) }

  /// Removes the memberships from `from` on. Returns whether the current membership has changed.
  mutating func truncate(from: Offset) -> Bool {
    let before = changes.count
    while changes.count > 1, currentOffset >= from { changes.removeLast() }
    return changes.count != before
  }

  /// Returns whether the node may campaign: it votes in the current membership, or in an earlier one that may still be
  /// in force elsewhere, because the later ones are not committed.
  ///
  /// In the second case, it can be the only node whose log is new enough to be elected, although it is being removed
  /// (§4.2.2).
  func allowsCampaign(by node: NodeID, committed: Offset) -> Bool {
    for change in changes.reversed() {
      if change.membership.isVoter(node) { return true }
      if change.at <= committed { return false }
    }
    return false
  }

  /// Returns the offset of the membership that ended the node's vote, or 0 if it votes now or in no known membership.
  func endOfVote(of node: NodeID) -> Offset {
    guard let index = changes.lastIndex(where: { $0.membership.isVoter(node) }), index + 1 < changes.count else {
      return .zero
    }
    return changes[index + 1].at
  }

  /// Removes old memberships, but keeps the one at `base`.
  mutating func compact(upTo base: Offset) {
    while changes.count > 1, changes[1].at <= base { changes.removeFirst() }
  }
}
