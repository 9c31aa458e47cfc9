internal import Core
internal import Journal

/// A read from the disk that has ended, and what it shows.
struct FinishedRead {
  enum Outcome {
    case entries(ReadEntries)
    case snapshotPart(Bytes)
    /// The log was truncated in the meantime, or retention has deleted the file.
    case outdated
    /// The disk cannot be read at the moment. This says nothing about the data.
    case unavailable(String)
    /// The file is changed, cut, missing, or has been unreadable for long. `offset` is the first entry that is affected.
    case damaged(String, offset: Offset)
  }

  let ticket: ReadTicket
  let plan: ReadPlan
  /// `DiskCheck` turns an error into damage when it has lasted.
  var outcome: Outcome
  /// The read has failed, although other files could be read.
  let isUnreadable: Bool
  let cost: ReadCost

  /// `cuts` is the journal's counter at the time of the plan.
  init(
    _ ticket: ReadTicket, _ plan: ReadPlan, cuts: UInt64, _ result: Result<CheckedRead, DiskError>,
    in log: borrowing JournalLog
  ) {
    self.ticket = ticket
    self.plan = plan
    isUnreadable = if case .failure(let error) = result { error.kind == .unreadable } else { false }
    cost = if case .success(let read) = result { read.cost } else { ReadCost() }
    let found = cuts == log.counters.cuts ? Self.classify(result, of: plan) : .outdated
    if case .damaged = found, log.lastOffset(in: plan.file) == nil { outcome = .outdated } else { outcome = found }
  }

  private static func classify(_ result: Result<CheckedRead, DiskError>, of plan: ReadPlan) -> Outcome {
    switch result {
    case .failure(let error):
      return error.kind == .missing ? .damaged("\(error)", offset: plan.from) : .unavailable("\(error)")
    case .success(let read):
      if case .snapshot = plan.file {
        return read.bytes.count == plan.length
          ? .snapshotPart(read.bytes) : .damaged("\(plan.file) is too short", offset: plan.from)
      }
      do throws(JournalDamage) {
        return .entries(try read.entries())
      } catch {
        guard case .badEntry(_, _, let offset) = error else { return .damaged("\(error)", offset: plan.from) }
        return .damaged("\(error)", offset: offset)
      }
    }
  }

  var entries: ReadEntries? { if case .entries(let entries) = outcome { entries } else { nil } }
  var snapshotPart: Bytes? { if case .snapshotPart(let bytes) = outcome { bytes } else { nil } }

  var hasFailed: Bool {
    switch outcome {
    case .entries, .snapshotPart, .outdated: false
    case .unavailable, .damaged: true
    }
  }
}

/// Holds back the results of reads that keep failing. Edges, features and consensus all repeat a failed read, so they
/// back off here, together.
struct FailedReads {
  /// After this time without a failure, the next one is passed on at once again.
  private static var memory: TimeSpan { .seconds(2) }

  private var held: [FinishedRead] = []
  private var retry = RetrySchedule(first: .milliseconds(50), longest: .milliseconds(500))

  /// Returns false if the read must be passed on now.
  mutating func hold(_ read: FinishedRead, at now: Instant) -> Bool {
    guard let due = retry.dueAt, now - due < Self.memory else {
      retry.succeeded()
      retry.failed(at: now)
      return false
    }
    held.append(read)
    return true
  }

  mutating func removeDue(at now: Instant) -> [FinishedRead] {
    guard !held.isEmpty, retry.isDue(at: now) else { return [] }
    retry.failed(at: now)
    return exchange(&held, with: [])
  }
}
