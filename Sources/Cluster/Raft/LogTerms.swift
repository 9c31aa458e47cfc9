internal import Core

/// The term of every entry in the log, stored as ranges, because the entries of a term are consecutive.
///
/// Invariant: the offsets and terms in `starts` increase, and `base.offset ≤ last`.
struct LogTerms {
  struct TermStart {
    var first: Offset
    var term: Term
  }

  /// The entry before the first one in the log.
  private(set) var base: LogPosition
  private(set) var last: Offset
  private var starts: [TermStart] = []

  init(base: LogPosition) {
    self.base = base
    last = base.offset
  }

  var lastTerm: Term { starts.last?.term ?? base.term }
  var end: LogPosition { LogPosition(offset: last, term: lastTerm) }

  /// Returns the term of the entry, or nil if it is before `base` or after `last`. O(log terms), and O(1) in the last
  /// term.
  func term(at offset: Offset) -> Term? {
    guard offset <= last, offset >= base.offset else { return nil }
    guard let newest = starts.last else { return base.term }
    if offset >= newest.first { return newest.term }
    let index = firstStart(after: offset)
    return index == 0 ? base.term : starts[index - 1].term
  }

  /// Returns the first entry in the log with the same term as the entry at `offset`, or nil if the term is unknown.
  func startOfTerm(at offset: Offset) -> Offset? {
    guard offset <= last, offset > base.offset else { return nil }
    let index = firstStart(after: offset)
    return index == 0 ? base.offset.next : starts[index - 1].first
  }

  /// The first entry of the last term.
  var startOfLastTerm: Offset { starts.last?.first ?? base.offset }

  /// Returns the newest entry at or below `offset` whose term is at most `term`. Two logs can be equal up to there.
  ///
  /// Returns nil if this entry is before `base`.
  func newest(upTo offset: Offset, termAtMost term: Term) -> Offset? {
    var candidate = min(offset, last)
    while candidate > base.offset {
      let index = firstStart(after: candidate)
      guard index > 0 else { break }
      if starts[index - 1].term <= term { return candidate }
      candidate = Offset(starts[index - 1].first.value - 1)
    }
    return candidate == base.offset && base.term <= term ? candidate : nil
  }

  mutating func append(upTo newLast: Offset, term: Term) {
    precondition(newLast > last && term >= lastTerm, "terms and offsets must not decrease")
    if term != lastTerm || starts.isEmpty { starts.append(TermStart(first: last.next, term: term)) }
    last = newLast
  }

  /// Removes the entry at `from` and everything after it.
  mutating func truncate(from: Offset) {
    precondition(from > base.offset && from <= last, "the truncation is outside the log")
    last = Offset(from.value - 1)
    while let start = starts.last, start.first > last { starts.removeLast() }
  }

  /// Removes everything up to `offset`.
  mutating func compact(upTo offset: Offset) {
    guard offset > base.offset, let term = term(at: offset) else { return }
    let removed = firstStart(after: offset)
    base = LogPosition(offset: offset, term: term)
    starts.removeFirst(removed)
    // Keep the rest of the range that contains the new base.
    if last > offset, starts.first?.first != offset.next {
      starts.insert(TermStart(first: offset.next, term: term), at: 0)
    }
  }

  /// Returns the start of each term that has entries up to `offset`.
  func runs(upTo offset: Offset) -> [LogMetadata.TermRun] {
    starts.prefix(firstStart(after: offset)).map { LogMetadata.TermRun(first: $0.first, term: $0.term) }
  }

  mutating func reset(to base: LogPosition) { self = LogTerms(base: base) }

  /// Returns the index of the first range that begins after `offset`.
  private func firstStart(after offset: Offset) -> Int { starts.lowerBound { $0.first <= offset } }
}
