internal import Core
internal import Journal
internal import Raft

/// Compares entries that a new leader and this replica should have in common.
///
/// Raft assumes that entries with the same offset and term are equal. That is true unless a majority forgets its votes. Then one term may have had
/// two leaders, and a replica would continue the entries of one leader with those of the other.
extension ShardReplica {
  /// Whether consensus can handle the message now. If not, the leader is disputed, or this replica must first read its own entry.
  func compare(_ append: AppendEntries, from node: NodeID, incarnation: UInt32, into output: inout ReplicaOutput) -> Bool {
    guard let shared = group.sharedEntry(in: append) else { return true }
    // Only committed entries are erased.
    guard append.entries.withEntry(shared.offset, { $0.kind }) != .erased else { return true }
    guard let own = checksum(of: shared) else { return !read(shared, for: append, from: node, incarnation: incarnation, into: &output) }
    guard let other = append.entries.withEntry(shared.offset, { $0.checksum }), own != other else { return true }
    group.reject(append, from: node, differingFrom: firstDifference(from: append, upTo: shared), at: clock, into: &consensus)
    return false
  }

  /// The exact offset if the entries are in memory. Otherwise the start of the term in which the logs differ.
  private func firstDifference(from append: AppendEntries, upTo shared: LogPosition) -> Offset {
    append.entries.withUnsafeBytes { memory in
      // It is unknown whether the entries before the first one are equal, or those that are not in memory.
      var isPreviousEqual = false
      for entry in RecordSequence(trusting: memory) where entry.offset <= shared.offset {
        let own = checksum(of: LogPosition(offset: entry.offset, term: entry.term))
        if let own, own != entry.checksum, entry.kind != .erased { return isPreviousEqual ? entry.offset : group.startOfTerm(at: entry.offset) }
        isPreviousEqual = own != nil
      }
      return group.startOfTerm(at: shared.offset)
    }
  }

  private func checksum(of entry: LogPosition) -> UInt32? {
    if let comparison, comparison.entry == entry { return comparison.checksum }
    return batch(holding: entry.offset)?.withEntry(entry.offset) { $0.checksum }
  }

  /// The append that contains an entry, if it is in memory.
  func batch(holding offset: Offset) -> Bytes? {
    if let batch = tail.batch(holding: offset) { return batch }
    for index in 0..<queue.count where !queue[index].bytes.isEmpty && queue[index].first <= offset && offset <= queue[index].last {
      return queue[index].bytes
    }
    return nil
  }

  /// Returns false if the entry is not on the disk either. It was deleted in the meantime, and there is nothing to compare.
  private func read(
    _ entry: LogPosition, for append: AppendEntries, from node: NodeID, incarnation: UInt32, into output: inout ReplicaOutput
  ) -> Bool {
    // One waiting message is sufficient, because the leader repeats it.
    if transfers.contains(where: { if case .comparison = $0.transfer { true } else { false } }) { return true }
    guard let plan = log.plan(single: entry.offset) else { return false }
    read(
      plan, for: .comparison(HeldAppend(entry: entry, append: append, from: node, incarnation: incarnation), cuts: log.counters.cuts),
      into: &output)
    return true
  }

  /// Handles this replica's own entry after it was read.
  func finishComparison(_ held: HeldAppend, _ entry: Bytes?, into output: inout ReplicaOutput) {
    // The entry was truncated in the meantime, or it is damaged, which was reported. The leader repeats its message.
    guard repair == nil, let entry, !entry.isEmpty else { return }
    let own = entry.withUnsafeBytes { memory in
      let entry = RecordView(trusting: memory.baseAddress.unsafelyUnwrapped)
      return entry.kind == .erased ? nil : entry.checksum
    }
    // An erased entry was the same as that of the other replicas.
    guard let checksum = own ?? held.append.entries.withEntry(held.entry.offset, { $0.checksum }) else { return }
    comparison = (held.entry, checksum)
    receive(.raft(.append(held.append), incarnation: held.incarnation), from: held.from, at: clock, into: &output)
  }
}

/// A leader's message that waits until it is known whether it continues this replica's log.
struct HeldAppend {
  var entry: LogPosition
  var append: AppendEntries
  var from: NodeID
  var incarnation: UInt32
}
