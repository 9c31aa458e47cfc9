internal import Core
internal import Journal
internal import Raft

/// Compares entries that a new leader and this replica should have in common.
///
/// Raft assumes that entries with the same offset and term are equal. That is true unless a majority forgets its votes.
/// Then one term may have had two leaders, and a replica would continue the entries of one leader with those of the
/// other.
struct EntryComparer {
  enum Verdict {
    case equal
    case differs(from: Offset)
    /// This replica must first read its own entry, and pass it to `add`. Without a plan, it was deleted, and there is
    /// nothing to compare.
    case unknown(ReadPlan?)
  }

  private let store: ReplicaStore
  /// An entry of this log that was read for a comparison with a leader's entry.
  private var known: (entry: LogPosition, checksum: UInt32)?

  init(_ store: ReplicaStore) { self.store = store }

  /// Compares the entry `shared`, which both this log and the message contain.
  func compare(_ append: AppendEntries, at shared: LogPosition, in group: borrowing RaftGroup) -> Verdict {
    // Only committed entries are erased.
    guard append.entries.withEntry(shared.offset, { $0.kind }) != .erased else { return .equal }
    guard let own = checksum(of: shared) else { return .unknown(store.log.plan(single: shared.offset)) }
    guard let other = append.entries.withEntry(shared.offset, { $0.checksum }), own != other else { return .equal }
    let (offset, isExact) = firstDifference(from: append, upTo: shared)
    return .differs(from: isExact ? offset : group.startOfTerm(at: offset))
  }

  /// The offset is exact if the entries are in memory. Otherwise the logs can differ from the start of its term.
  private func firstDifference(from append: AppendEntries, upTo shared: LogPosition) -> (Offset, isExact: Bool) {
    append.entries.withUnsafeBytes { memory in
      // It is unknown whether the entries before the first one are equal, or those that are not in memory.
      var isPreviousEqual = false
      for entry in RecordSequence(trusting: memory) where entry.offset <= shared.offset {
        let own = checksum(of: LogPosition(offset: entry.offset, term: entry.term))
        if let own, own != entry.checksum, entry.kind != .erased { return (entry.offset, isPreviousEqual) }
        isPreviousEqual = own != nil
      }
      return (shared.offset, false)
    }
  }

  private func checksum(of entry: LogPosition) -> UInt32? {
    if let known, known.entry == entry { return known.checksum }
    // A replica that copies the log receives erased entries, and the next leader may not have erased them yet.
    return store.batch(holding: entry.offset)?.withEntry(entry.offset) { $0.kind == .erased ? nil : $0.checksum } ?? nil
  }

  /// Handles this replica's own entry after it was read. Returns whether the held message can be compared now.
  mutating func add(_ entry: Bytes?, for held: HeldAppend) -> Bool {
    // The entry was truncated in the meantime, or it is damaged, which was reported. The leader repeats its message.
    guard let entry, !entry.isEmpty else { return false }
    let own = entry.withUnsafeBytes { memory in
      let entry = RecordView(trusting: memory.baseAddress.unsafelyUnwrapped)
      return entry.kind == .erased ? nil : entry.checksum
    }
    // An erased entry was the same as that of the other replicas.
    guard let checksum = own ?? held.append.entries.withEntry(held.entry.offset, { $0.checksum }) else { return false }
    known = (held.entry, checksum)
    return true
  }
}

/// A leader's message that waits until it is known whether it continues this replica's log.
struct HeldAppend {
  var entry: LogPosition
  var append: AppendEntries
  var from: NodeID
  var incarnation: UInt32
}
