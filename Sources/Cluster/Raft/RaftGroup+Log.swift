internal import Core

/// Changing the log in memory and requesting the disk writes.
extension RaftGroup {
  /// Appends complete entries that follow `last`. If `cut` is set, it first truncates the log there. The caller has checked the
  /// entries.
  ///
  /// If `isWritten` is true, the owner appends them to its log itself.
  mutating func appendToLog(_ entries: Bytes, cut: Offset? = nil, isWritten: Bool = false, into output: inout RaftOutput) {
    if let cut { truncate(from: cut, into: &output) }
    var found: [(Offset, Membership)] = []
    entries.withUnsafeBytes { memory in
      var at = 0
      var start = 0
      var first = log.last.next
      var runTerm: Term = 0
      var previous = log.last
      for entry in RecordSequence(trusting: memory) {
        let length = entry.length
        precondition(entry.offset == previous.next, "the entries are not consecutive")
        let entryTerm = entry.term
        if entryTerm != runTerm {
          if previous > log.last { log.append(upTo: previous, term: runTerm) }
          runTerm = entryTerm
        }
        if at > start, at + length - start > settings.maximumAppendBytes {
          entryCache.append(entries.slice(start..<at), first: first, last: previous)
          start = at
          first = entry.offset
        }
        if entry.kind == .membership, let membership = Membership(decoding: entry.body) { found.append((entry.offset, membership)) }
        previous = entry.offset
        newestTime = entry.time
        at += length
      }
      guard at > start else { return }
      log.append(upTo: previous, term: runTerm)
      entryCache.append(start == 0 ? entries : entries.slice(start..<at), first: first, last: previous)
    }
    entryCache.evict(durable: durable)
    if !isWritten { output.writes.append(LogWrite(truncateFrom: cut, entries: entries, last: log.last, generation: generation)) }
    for (offset, membership) in found {
      memberships.append(membership, at: offset)
      membershipChanged(into: &output)
    }
  }

  private mutating func truncate(from cut: Offset, into output: inout RaftOutput) {
    precondition(cut > provenCommitted, "a committed entry would be truncated")
    counters.truncations += 1
    log.truncate(from: cut)
    entryCache.truncate(from: cut)
    noteTruncation(from: cut)
    durable = min(durable, Offset(cut.value - 1))
    if memberships.truncate(from: cut) { membershipChanged(into: &output) }
  }

  mutating func noteTruncation(from offset: Offset) {
    generation += 1
    truncations.append(Truncation(generation: generation, from: offset))
  }

  /// Marks everything up to `offset` as committed.
  mutating func commit(upTo offset: Offset, into output: inout RaftOutput) {
    guard offset > committed else { return }
    let before = committed
    committed = offset
    provenCommitted = max(provenCommitted, offset)
    received = max(received, offset)
    output.committed = offset
    for change in memberships.changes where change.at > before && change.at <= offset {
      output.facts.append(.membershipCommitted(change.membership, at: change.at))
    }
  }
}
