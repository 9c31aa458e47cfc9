internal import Core

/// What consensus knows about the log of one replica: the terms and memberships of its entries, the newest entries
/// themselves, and how far it is durable and committed. It knows nothing about roles and elections.
///
/// Invariants: `base ≤ committed ≤ last` and `durable ≤ last`. Entries at or below `committed` are never truncated.
struct RaftLog: ~Copyable {
  /// A truncation of the log. Writes of generations before `generation` count only below `from`.
  private struct Truncation {
    var generation: UInt64
    var from: Offset
  }

  private(set) var terms: LogTerms
  var entryCache: EntryCache
  var memberships: MembershipHistory
  private(set) var committed: Offset
  /// The offset up to which entries were committed, even if they are not in this log.
  ///
  /// A leader with other entries there has lost acknowledged messages.
  private(set) var provenCommitted: Offset
  private(set) var durable: Offset
  private(set) var generation: UInt64 = 0
  /// The time of the newest entry.
  private(set) var newestTime: WallTime
  /// The truncations that reports of earlier writes may not include, oldest first.
  private var truncations: [Truncation] = []
  /// The offset of the state in the newest durable snapshot.
  var snapshot: Offset?
  /// See `RaftGroup.erasedUpTo`.
  var erasedUpTo = Offset.zero

  init(_ summary: LogSummary, cacheBytes: Int) {
    let known = min(max(summary.committed, summary.terms.base.offset), summary.terms.last)
    terms = summary.terms
    entryCache = EntryCache(limit: cacheBytes)
    memberships = summary.memberships
    committed = known
    provenCommitted = max(known, summary.provenCommitted)
    durable = min(summary.durable ?? summary.terms.last, summary.terms.last)
    newestTime = summary.time
    snapshot = summary.snapshot
  }

  var base: LogPosition { terms.base }
  var last: Offset { terms.last }
  var end: LogPosition { terms.end }
  func term(at offset: Offset) -> Term? { terms.term(at: offset) }

  /// Appends complete entries that follow `last`, and caches them in parts of about `partBytes`. Returns the
  /// memberships among them, which the caller adds to `memberships` one by one.
  mutating func append(_ entries: Bytes, partBytes: Int) -> [(Offset, Membership)] {
    var found: [(Offset, Membership)] = []
    entries.withUnsafeBytes { memory in
      var at = 0
      var start = 0
      var first = terms.last.next
      var runTerm: Term = 0
      var previous = terms.last
      for entry in RecordSequence(trusting: memory) {
        let length = entry.length
        precondition(entry.offset == previous.next, "the entries are not consecutive")
        let entryTerm = entry.term
        if entryTerm != runTerm {
          if previous > terms.last { terms.append(upTo: previous, term: runTerm) }
          runTerm = entryTerm
        }
        if at > start, at + length - start > partBytes {
          entryCache.append(entries.slice(start..<at), first: first, last: previous)
          start = at
          first = entry.offset
        }
        if entry.kind == .membership, let membership = Membership(decoding: entry.body.bytes) {
          found.append((entry.offset, membership))
        }
        previous = entry.lastOffset
        newestTime = entry.time
        at += length
      }
      guard at > start else { return }
      terms.append(upTo: previous, term: runTerm)
      entryCache.append(start == 0 ? entries : entries.slice(start..<at), first: first, last: previous)
    }
    entryCache.evict(durable: durable)
    return found
  }

  /// Returns whether the current membership has changed.
  mutating func truncate(from cut: Offset) -> Bool {
    precondition(cut > provenCommitted, "a committed entry would be truncated")
    terms.truncate(from: cut)
    entryCache.truncate(from: cut)
    noteTruncation(from: cut)
    durable = min(durable, Offset(cut.value - 1))
    return memberships.truncate(from: cut)
  }

  private mutating func noteTruncation(from offset: Offset) {
    generation += 1
    truncations.append(Truncation(generation: generation, from: offset))
  }

  /// Marks everything up to `offset` as committed. It must be after `committed`.
  mutating func commit(upTo offset: Offset, into output: inout RaftOutput) {
    assert(offset > committed, "the committed offset must grow")
    assert(offset <= last, "an entry that the log lacks would be applied")
    let before = committed
    committed = offset
    provenCommitted = max(provenCommitted, offset)
    output.committed = offset
    for change in memberships.changes where change.at > before && change.at <= offset {
      output.facts.append(.membershipCommitted(change.membership, at: change.at))
    }
  }

  /// Handles a report of the disk, see `RaftGroup.persisted`. Returns whether more is durable now.
  mutating func persisted(upTo offset: Offset, generation: UInt64) -> Bool {
    precondition(generation <= self.generation, "the write was never requested")
    assert(durable <= last, "more is durable than the log contains")
    var limit = min(offset, terms.last)
    if !truncations.isEmpty { truncations.removeAll { $0.generation <= generation } }
    for cut in truncations { limit = min(limit, Offset(cut.from.value - 1)) }
    guard limit > durable else { return false }
    durable = limit
    entryCache.evict(durable: durable)
    return true
  }

  mutating func compact(upTo offset: Offset) {
    precondition(offset <= committed, "an entry that is not committed was trimmed")
    terms.compact(upTo: offset)
    memberships.compact(upTo: offset)
  }

  /// Replaces the log by a snapshot. `time` is the time of the newest entry in its state.
  mutating func install(_ mark: SnapshotMark, time: WallTime) {
    precondition(mark.base.offset >= committed, "the log already contains what is in the snapshot")
    terms.reset(to: mark.base)
    entryCache.removeAll()
    noteTruncation(from: mark.base.offset.next)
    durable = mark.base.offset
    snapshot = mark.state
    provenCommitted = max(provenCommitted, mark.state)
    newestTime = max(newestTime, time)
    memberships = MembershipHistory(base: mark.membership, at: mark.base.offset)
  }

  /// Returns the newest of these entries after `compared` that this log also has, with the same offset and term.
  func newestShared(of entries: Bytes, after compared: Offset) -> LogPosition? {
    entries.withUnsafeBytes { memory in
      var newest: LogPosition?
      for entry in RecordSequence(trusting: memory) {
        guard entry.offset <= terms.last,
          terms.term(at: entry.offset) == entry.term || entry.offset <= terms.base.offset
        else { break }
        if entry.offset > max(compared, terms.base.offset) {
          newest = LogPosition(offset: entry.offset, term: entry.term)
        }
      }
      return newest
    }
  }

  /// Takes the state of a snapshot, and keeps the entries, which end before it.
  mutating func adopt(_ mark: SnapshotMark, time: WallTime) {
    precondition(last < mark.state, "the log already contains what is in the snapshot")
    snapshot = mark.state
    provenCommitted = max(provenCommitted, mark.state)
    newestTime = max(newestTime, time)
  }

  /// Returns up to which offset the log already contains the entries, the offset of the last one, and the last offset
  /// that was erased, if any.
  ///
  /// Returns nil if the entries are not consecutive.
  func knownPrefix(of append: AppendEntries) -> (known: Offset, last: Offset, erased: Offset)? {
    append.entries.withUnsafeBytes { memory in
      var previous = append.previous
      var known = previous.offset
      var erased = Offset.zero
      for entry in RecordSequence(trusting: memory) {
        let position = LogPosition(offset: entry.offset, term: entry.term)
        guard position.offset == previous.offset.next, position.term >= previous.term, position.term <= append.term
        else { return nil }
        if known == previous.offset, hasEntry(at: position) {
          // The log can end, or continue in a later term, in the middle of what an erased entry stands for.
          known = terms.newest(upTo: entry.lastOffset, termAtMost: entry.term) ?? entry.lastOffset
        }
        if entry.kind == .erased { erased = entry.lastOffset }
        previous = LogPosition(offset: entry.lastOffset, term: entry.term)
      }
      return (known, previous.offset, erased)
    }
  }

  private func hasEntry(at position: LogPosition) -> Bool {
    // Entries before the start of the log were committed, so every leader has the same ones.
    if position.offset < terms.base.offset { return true }
    guard let term = terms.term(at: position.offset) else { return false }
    return term == position.term
  }
}
