public import Core

/// The Raft metadata of a log up to an offset. It is part of every snapshot, because the entries themselves may be
/// removed.
///
/// ```
///  0  u8  version, 1
///  1  u64 base offset    9  u64 base term
/// 17  u32 runs, then for each: u64 first offset, u64 term
///     membership, as in its entry; empty if there is none yet
/// ```
public struct LogMetadata: Hashable, Sendable {
  /// Consecutive entries of one term, from `first` to the next run.
  public struct TermRun: Hashable, Sendable {
    public var first: Offset
    public var term: Term
  }

  /// The entry before the first one in the log.
  public var base: LogPosition
  public var runs: [TermRun]
  /// The membership at the end of this part. It has no voters if the replica has not received one yet.
  public var membership: Membership

  private static var version: UInt8 { 1 }
  private static var headerSize: Int { 21 }
  private static var runSize: Int { 16 }
  /// The maximum number of terms in one log, which is far more than any log keeps.
  public static var maximumRuns: Int { 1 << 20 }

  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(LogMetadata.version)
    buffer.append(littleEndian: base.offset.value)
    buffer.append(littleEndian: base.term)
    buffer.append(littleEndian: UInt32(runs.count))
    for run in runs {
      buffer.append(littleEndian: run.first.value)
      buffer.append(littleEndian: run.term)
    }
    if !membership.members.isEmpty { membership.encode(into: &buffer) }
  }

  /// Decodes the metadata. Returns nil if the bytes are not exactly one value.
  public init?(decoding bytes: RawSpan) {
    func number(_ at: Int) -> UInt64 { bytes.word(at: at) }
    guard bytes.byteCount >= LogMetadata.headerSize, bytes.byte(at: 0) == LogMetadata.version else { return nil }
    base = LogPosition(offset: Offset(number(1)), term: number(9))
    let count = Int(bytes.littleEndian(UInt32.self, at: 17))
    let end = LogMetadata.headerSize + count * LogMetadata.runSize
    guard count <= LogMetadata.maximumRuns, bytes.byteCount >= end else { return nil }
    runs = []
    runs.reserveCapacity(count)
    var previous = TermRun(first: base.offset, term: base.term)
    for index in 0..<count {
      let at = LogMetadata.headerSize + index * LogMetadata.runSize
      let run = TermRun(first: Offset(number(at)), term: number(at + 8))
      guard run.first > previous.first, index == 0 ? run.term >= previous.term : run.term > previous.term else {
        return nil
      }
      runs.append(run)
      previous = run
    }
    if bytes.byteCount == end {
      membership = Membership(voters: [])
    } else {
      guard let found = Membership(decoding: bytes.extracting(end...)) else { return nil }
      membership = found
    }
  }

  public init(base: LogPosition = .zero, runs: [TermRun] = [], membership: Membership) {
    self.base = base
    self.runs = runs
    self.membership = membership
  }

  /// The metadata of a log that begins after `start`, and has only entries of one term.
  public init(after start: Offset, term: Term, membership: Membership) {
    let base = LogPosition(offset: start, term: start > .zero ? term : 0)
    self.init(base: base, runs: [TermRun(first: start.next, term: term)], membership: membership)
  }
}

extension RaftGroup {
  /// Returns the metadata for a snapshot of the state at `offset`, which must be committed.
  public func logMetadata(at offset: Offset) -> LogMetadata {
    precondition(offset <= max(committed, log.base.offset), "the entry is not committed")
    return LogMetadata(
      base: log.base, runs: log.terms.runs(upTo: offset), membership: log.memberships.inForce(at: offset))
  }
}

extension LogSummary {
  /// Creates the summary of a log that only contains `first ... last`, from the metadata of its snapshot.
  ///
  /// Add the entries after the offset of the snapshot to it.
  public init(_ outline: LogMetadata, of state: Offset, first: Offset, last: Offset, time: WallTime) {
    let before = Offset(first.value - 1)
    var terms = LogTerms(base: outline.base)
    let end = min(state, last)
    for (index, run) in outline.runs.enumerated() {
      let next = index + 1 < outline.runs.count ? outline.runs[index + 1].first : state.next
      let upTo = min(Offset(next.value - 1), end)
      if upTo > terms.last { terms.append(upTo: upTo, term: run.term) }
    }
    terms.compact(upTo: min(before, terms.last))
    self.init(base: terms.base, membership: outline.membership, time: time)
    self.terms = terms
    committed = max(committed, min(state, last))
    snapshot = state
  }

  /// The newest membership in the log.
  public var membership: Membership { memberships.current }

  /// Returns whether `node` is the only voter. Everything in its log is then committed.
  public func decidesAlone(_ node: NodeID) -> Bool { membership.voters == [node] && !membership.isJoint }
}
