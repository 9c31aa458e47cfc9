internal import Core
internal import Journal

/// Scrubs a replica's files: rereads its snapshots and committed entries continuously in the background, and tracks the
/// errors and damage that any read finds.
///
/// Old messages are rarely read. Without scrubbing, damage to them would be found only when another replica is lost and
/// they are needed for its replacement.
final class DiskCheck {
  /// The part of the log that the current pass has yet to read. Newer entries belong to the next pass, so that a pass
  /// ends however fast the log grows.
  private struct Pass {
    var next: Offset
    var position: ReadPosition?
    let last: Offset
    /// After a restart, the first pass resumes where the check had stopped. It reads the entries up to this offset
    /// last.
    var postponedUpTo = Offset.zero
  }

  /// A failed read, which is retried until it succeeds.
  ///
  /// A wrong checksum counts as damage at once, but an I/O error does not. A disk or cable that fails most reads for a
  /// while looks like a bad sector in each single attempt, and brokers would delete their intact replicas.
  private struct Suspect {
    var plan: ReadPlan
    /// The plan is only valid until the log is truncated.
    let cuts: UInt64
    var reason: String
    let since: Instant
    var failures = 0
    var isDamaged = false
  }

  private static var failureReportInterval: TimeSpan { .seconds(60) }
  private static var repeatInterval: TimeSpan { .milliseconds(500) }
  /// An error is damage after this number of failed attempts in a row, if they have taken at least this time.
  private static var lastingFailures: Int { 20 }
  private static var lastingTime: TimeSpan { .seconds(10) }

  private let settings: ReplicaSettings
  private let store: ReplicaStore
  private var pass: Pass?
  private var resumesAt: Offset
  private var bytesSinceSave = 0
  /// The snapshots to verify. They come before the entries.
  private var snapshots: [SnapshotCheck] = []
  /// A follower may be waiting for one of them.
  private var areSnapshotsUrgent = false
  private var reading: ReadTicket?
  private var retry = RetrySchedule(first: .milliseconds(100), longest: .seconds(2))
  private var nextPassAt: Instant
  private var failureReportedAt: Instant?
  /// At most one for each file. The first one is repeated next.
  private var suspects: [Suspect] = []
  private var repeating: ReadTicket?
  private var nextRepeatAt = Instant.zero
  /// Set until a new snapshot has replaced the damaged one.
  private(set) var snapshotDamage: String?
  private(set) var readsFailingSince: Instant?
  /// When the last pass ended. Before that, when the replica was opened.
  private(set) var completedAt: Instant

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, at now: Instant) {
    self.settings = settings
    self.store = store
    resumesAt = store.log.progress.nextToCheck
    nextPassAt = now
    completedAt = now
  }

  var isReading: Bool { reading != nil }
  var segmentDamage: String? { suspects.filter(\.isDamaged).min { $0.since < $1.since }?.reason }
  var damage: String? { segmentDamage ?? snapshotDamage }

  /// Forgets segments that retention has deleted, and reads what cannot wait for its turn.
  func tick(at now: Instant, into output: inout ReplicaOutput) {
    if !suspects.isEmpty { repeatSuspect(at: now, into: &output) }
    if snapshots.isEmpty { areSnapshotsUrgent = false }
    if readsFailingSince != nil { nextPassAt = min(nextPassAt, now) }
    if readsFailingSince != nil || areSnapshotsUrgent { _ = readNext(at: now, into: &output) }
  }

  private func repeatSuspect(at now: Instant, into output: inout ReplicaOutput) {
    let cuts = store.log.counters.cuts
    suspects.removeAll { [store] in store.log.lastOffset(in: $0.plan.file) == nil || ($0.cuts != cuts && !$0.isDamaged)
    }
    guard repeating == nil, now >= nextRepeatAt, !suspects.isEmpty else { return }
    nextRepeatAt = now + Self.repeatInterval
    var suspect = suspects.removeFirst()
    suspect.plan.bypassesCache = true
    suspects.append(suspect)
    if suspect.cuts == cuts { repeating = store.read(suspect.plan, into: &output) }
  }

  /// Requests the next read, if one is due. Returns its size.
  func readNext(at now: Instant, into output: inout ReplicaOutput) -> Int? {
    guard reading == nil, retry.isDue(at: now) else { return nil }
    let isNewPass = pass == nil && now >= nextPassAt
    if isNewPass {
      let (start, last) = (exchange(&resumesAt, with: .zero), min(store.committed, store.log.durable))
      pass = Pass(next: max(start, store.log.first), last: last, postponedUpTo: min(start, last))
      snapshots = store.log.snapshotChecks
    }
    if let pass, max(pass.next, store.log.first) > pass.last, pass.postponedUpTo > .zero {
      self.pass = Pass(next: store.log.first, last: pass.postponedUpTo)
    }
    guard var plan = nextSnapshotPlan() ?? nextSegmentPlan() else {
      guard pass.take() != nil else { return nil }
      completedAt = now
      nextPassAt = now + settings.checkPause
      // An empty log has nothing to read that could show the end of a failure.
      if isNewPass { readsFailingSince = nil }
      return nil
    }
    plan.bypassesCache = true
    reading = store.read(plan, into: &output)
    return plan.length
  }

  private func nextSnapshotPlan() -> ReadPlan? {
    // The replacement of a damaged snapshot deletes the other one too.
    snapshots.removeAll { [store, snapshotDamage] in
      snapshotDamage != nil || store.log.lastOffset(in: .snapshot($0.offset)) == nil
    }
    return snapshots.first?.nextPlan(maximumBytes: settings.readChunkBytes)
  }

  private func nextSegmentPlan() -> ReadPlan? {
    guard let pass, case let next = max(pass.next, store.log.first), next <= pass.last else { return nil }
    guard let position = pass.position, position.offset == next else {
      return store.log.plan(from: next, maximumBytes: settings.readChunkBytes)
    }
    return store.log.plan(continuing: position, maximumBytes: settings.readChunkBytes)
  }

  func verifySoon(snapshot offset: Offset) {
    areSnapshotsUrgent = true
    guard !snapshots.contains(where: { $0.offset == offset }) else { return }
    snapshots += store.log.snapshotChecks.filter { $0.offset == offset }
  }

  /// Records the outcome of any read of the replica. Returns true if the check itself had requested the read.
  func note(_ read: inout FinishedRead, at now: Instant, into output: inout ReplicaOutput) -> Bool {
    if read.isUnreadable, case .unavailable(let reason) = read.outcome, hasLasted(read.plan, reason, at: now) {
      read.outcome = .damaged(reason, offset: read.plan.from)
    }
    switch read.outcome {
    case .entries, .snapshotPart:
      readsFailingSince = nil
      if read.ticket == repeating { suspects.removeAll { [file = read.plan.file] in $0.plan.file == file } }
    case .outdated: break
    case .unavailable(let reason): noteFailure(reason, at: now, into: &output)
    case .damaged(let reason, _):
      readsFailingSince = nil
      noteDamage(reason, in: read.plan, at: now, into: &output)
    }
    if read.ticket == repeating {
      repeating = nil
      return true
    }
    guard read.ticket == reading else { return false }
    reading = nil
    if case .unavailable = read.outcome { retry.failed(at: now) } else { retry.succeeded() }
    advance(after: read, at: now, into: &output)
    return true
  }

  private func advance(after read: FinishedRead, at now: Instant, into output: inout ReplicaOutput) {
    switch read.outcome {
    case .entries(let entries):
      pass?.next = entries.next.offset
      pass?.position = entries.next
      bytesSinceSave += read.plan.length
      if bytesSinceSave >= settings.checkedBytesPerSave { savePosition(entries.next.offset) }
    case .snapshotPart(let bytes):
      guard snapshots.first?.continues(with: read.plan) == true, let isIntact = snapshots[0].add(bytes) else { return }
      snapshots.removeFirst()
      if !isIntact { noteDamage("the checksum of \(read.plan.file) is wrong", in: read.plan, at: now, into: &output) }
    case .damaged:
      if case .segment = read.plan.file, let last = store.log.lastOffset(in: read.plan.file) { pass?.next = last.next }
    case .outdated, .unavailable: break
    }
  }

  private func savePosition(_ next: Offset) {
    bytesSinceSave = 0
    var progress = store.log.progress
    progress.nextToCheck = next
    store.log.note(progress)
  }

  private func noteFailure(_ reason: String, at now: Instant, into output: inout ReplicaOutput) {
    readsFailingSince = readsFailingSince ?? now
    if let failureReportedAt, now - failureReportedAt < Self.failureReportInterval { return }
    failureReportedAt = now
    output.facts.append(.readFailed(reason))
  }

  /// Returns the index of the file's suspect, which it creates if there is none.
  private func suspect(_ plan: ReadPlan, _ reason: String, at now: Instant) -> Int {
    if let known = suspects.firstIndex(where: { $0.plan.file == plan.file }) { return known }
    suspects.append(Suspect(plan: plan, cuts: store.log.counters.cuts, reason: reason, since: now))
    return suspects.count - 1
  }

  private func hasLasted(_ plan: ReadPlan, _ reason: String, at now: Instant) -> Bool {
    let index = suspect(plan, reason, at: now)
    suspects[index].failures += 1
    return suspects[index].failures >= Self.lastingFailures && now - suspects[index].since >= Self.lastingTime
  }

  private func noteDamage(_ reason: String, in plan: ReadPlan, at now: Instant, into output: inout ReplicaOutput) {
    if case .snapshot = plan.file {
      suspects.removeAll { $0.plan.file == plan.file }
      guard snapshotDamage == nil, store.log.lastOffset(in: plan.file) != nil else { return }
      // The state in memory is intact, so this needs no other replica.
      snapshotDamage = reason
      store.snapshots.isReplacementNeeded = true
      return output.facts.append(.snapshotDamaged(reason))
    }
    let index = suspect(plan, reason, at: now)
    guard !exchange(&suspects[index].isDamaged, with: true) else { return }
    suspects[index].plan = plan
    suspects[index].reason = reason
    output.facts.append(.damaged(reason))
  }

  /// Call this when a new snapshot is durable. If one was damaged, only the new one stays.
  func snapshotWritten(into output: inout ReplicaOutput) {
    guard snapshotDamage.take() != nil else { return }
    // The new one can have the name of the damaged one.
    snapshots = []
    store.removeFallbackSnapshot(into: &output.disk)
    output.facts.append(.snapshotReplaced)
  }
}
