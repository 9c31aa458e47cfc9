internal import Core
internal import ShardAPI

/// A message that a group has begun and not finished, as the shard's leader sees it. It has no payload: the leader
/// reads the message from the log for each attempt.
///
/// ```
///                      assign               abandon, change                takeBack
///   waiting  ──────┐             ┌───────────────────────▶ returning ───────────────▶ waiting, delayed
///   delayed  ──────┼──▶ running ─┤
///   orphaned ──────┘       ▲     └───────────────────────▶ orphaned
///                          │          loseEdge, takeBack      │
///                          └──────────────────────────────────┘ move: its worker has reached another edge
/// ```
///
/// A job that a new leader finds among the `StoredRetry`s begins as `restored`, which is a kind of `delayed`. An
/// acknowledgement ends a job in any state.
struct GroupJob {
  enum State: Equatable {
    /// An edge has returned the job untried. The job goes before all others.
    case waiting
    /// An attempt has failed. With nil the delay is over, and the job takes turns with new jobs.
    case delayed(until: Instant?)
    /// Like `delayed`, but the failure happened under an earlier leader. That leader may have begun the next attempt
    /// without storing anything, so an edge or a worker that says so is believed.
    case restored(until: Instant?)
    /// A member at this edge has the job, or is about to get it. `keptUntil` is the end of the worker's latest
    /// extension, which must outlast the edge.
    case running(EdgeIdentity, keptUntil: Instant?)
    /// The attempt is over, and the edge has not returned the job yet. If that was the last attempt, the edge moves
    /// the job to the dead-letter queue instead. `retryAt` is nil if the attempt does not count.
    case returning(EdgeIdentity, retryAt: Instant?)
    /// No edge has the job, but its worker may still be running it. With nil, the job can be assigned again. Only
    /// that ends the attempt, so a worker that comes late keeps its job if nobody else has got it.
    case orphaned(until: Instant?)
  }

  /// Which list of `GroupJobs` has the job. It follows from the state.
  enum Place: Equatable {
    case edge(EdgeIdentity)
    case timer(Instant)
    case returned
    case retries
  }

  let offset: Offset
  /// If the job has overtaken others: the offset after the group's previous message. Its done range begins there, so
  /// that the ranges of neighbours merge.
  let rangeStart: Offset
  private(set) var state: State
  /// The number of the running attempt, or else of the next one. No other place counts attempts.
  private(set) var attempt: Int
  /// The size of the edge's copy of the message. It is 0 when only a worker has the message.
  private(set) var bytes = 0
  /// See `Overtaking.publisher`. Nil until this leader has read the message.
  private(set) var publisher: UInt64?
  /// How often workers have released the job in this attempt. A release keeps the attempt's number, so a worker names
  /// this count too. Otherwise, a release that arrives twice would take the job from the next worker.
  private(set) var releases: UInt16 = 0
  /// Another edge had the message before, and one of its MQTT sessions may still have it.
  private(set) var wasReassigned = false
  /// A worker has reported the last failure itself, so the job has not crashed that worker.
  private(set) var wasRetried = false
  /// False while only a worker has named the job. After a split, the message may then belong to the other half.
  private(set) var wasAtEdge = false

  /// A job that a scan has found.
  init(_ offset: Offset, rangeStart: Offset? = nil) {
    self.offset = offset
    self.rangeStart = rangeStart ?? offset
    state = .waiting
    attempt = 1
  }

  /// A job that an earlier leader has assigned, according to an edge or a worker.
  init(inherited job: JobAttempt) {
    self.init(job.offset)
    state = .orphaned(until: nil)
    attempt = job.attempt
  }

  /// A job whose retry an earlier leader has stored. `time` is the shard's clock at `now`. If that clock was set back,
  /// the job still waits no longer than a worker can ask for.
  init(restoring retry: StoredRetry, at now: Instant, time: WallTime) {
    self.init(retry.offset)
    let latest = time.milliseconds + Int64(GroupLimits.waitSeconds) * 1000
    let delay = min(max(retry.due, time).milliseconds, latest) - time.milliseconds
    state = .restored(until: delay > 0 ? now + .milliseconds(Int(delay)) : nil)
    attempt = max(1, Int(retry.attempt))
    releases = retry.releases
    wasRetried = retry.wasRetried
    wasReassigned = true
  }

  /// A job that was done, and is to be done again.
  init(reopened offset: Offset) {
    self.init(offset)
    wasReassigned = true
  }

  var place: Place {
    switch state {
    case .running(let edge, _), .returning(let edge, _): .edge(edge)
    case .delayed(let time?), .restored(let time?), .orphaned(let time?): .timer(time)
    case .waiting, .orphaned(nil): .returned
    case .delayed(nil), .restored(nil): .retries
    }
  }

  var edge: EdgeIdentity? { if case .edge(let edge) = place { edge } else { nil } }
  var isDue: Bool { place == .returned || place == .retries }
  /// Whether the last attempt ended without a word from its worker, which this job may have crashed.
  var isSuspect: Bool { attempt > 1 && !wasRetried }

  /// Whether a worker may be running the job now.
  var isInAttempt: Bool {
    switch state {
    case .running, .orphaned: true
    case .waiting, .delayed, .restored, .returning: false
    }
  }

  /// Whether the change is the release of an earlier delivery of this attempt. A worker's count is higher than this
  /// one if an earlier leader has not stored the last release.
  func isRepeatedRelease(_ change: LeaseChange, of attempt: Int) -> Bool {
    guard case .release(let earlier) = change else { return false }
    return attempt == self.attempt && earlier < releases
  }

  /// `time` is the shard's clock at `now`.
  func stored(at now: Instant, time: WallTime) -> StoredRetry {
    let due: Instant? =
      switch state {
      case .delayed(let end), .restored(let end), .returning(_, let end): end
      case .waiting, .running, .orphaned: nil
      }
    // Both clocks are cut to milliseconds, which must not make the retry early.
    let delay = due.map { $0 > now ? ($0 - now).milliseconds + 2 : 0 } ?? 0
    return StoredRetry(
      offset: offset, due: WallTime(milliseconds: time.milliseconds + Int64(delay)), attempt: UInt16(clamping: attempt),
      releases: releases, wasRetried: wasRetried)
  }

  // MARK: The leader's steps

  /// Begins the next attempt.
  mutating func assign(to edge: EdgeIdentity, bytes: Int, publisher: UInt64?) {
    precondition(isDue, "the job is assigned, or its time has not come")
    if isInAttempt { countFailure(isReported: false) }
    state = .running(edge, keptUntil: nil)
    wasAtEdge = true
    self.bytes = bytes
    self.publisher = publisher
  }

  mutating func endTimer() {
    switch state {
    case .delayed(.some): state = .delayed(until: nil)
    case .restored(.some): state = .restored(until: nil)
    case .orphaned(.some): state = .orphaned(until: nil)
    default: preconditionFailure("the job has no timer")
    }
  }

  // MARK: What an edge says

  /// An edge or a worker says that an earlier leader has begun this attempt.
  mutating func inherit(attempt: Int) {
    guard case .restored = state, attempt >= self.attempt else { return }
    state = .orphaned(until: nil)
    begin(attempt: attempt)
  }

  /// The edge has returned the job, or has not listed it in a new attachment.
  mutating func takeBack(at now: Instant) {
    switch state {
    case .running(_, let keptUntil?) where keptUntil > now: state = .orphaned(until: keptUntil)
    case .running, .returning(_, nil): state = .waiting
    case .returning(_, let retryAt?): state = .delayed(until: retryAt)
    case .waiting, .delayed, .restored, .orphaned: preconditionFailure("no edge has the job")
    }
    bytes = 0
    wasReassigned = true
  }

  /// The job's edge is gone, and nobody knows whether a worker has the job.
  mutating func loseEdge(at now: Instant) {
    guard case .running(_, let keptUntil) = state else { return takeBack(at: now) }
    state = .orphaned(until: keptUntil)
    bytes = 0
    wasReassigned = true
  }

  /// A client of this edge has the job, which no edge had.
  mutating func adopt(by edge: EdgeIdentity) {
    switch state {
    case .waiting: state = .running(edge, keptUntil: nil)
    case .orphaned(let keptUntil): state = .running(edge, keptUntil: keptUntil)
    case .delayed(let retryAt), .restored(let retryAt): state = .returning(edge, retryAt: retryAt)
    case .running, .returning: preconditionFailure("an edge has the job")
    }
    wasAtEdge = true
  }

  /// A worker at this edge is running this attempt, whichever edge had the job.
  mutating func move(to edge: EdgeIdentity, attempt: Int, keptUntil: Instant?) {
    precondition(attempt > self.attempt || (attempt == self.attempt && isInAttempt), "the attempt is over")
    if self.edge != edge {
      wasReassigned = wasReassigned || self.edge != nil
      bytes = 0
    }
    let earlier: Instant? =
      switch state {
      case .running(_, let time), .orphaned(let time): attempt == self.attempt ? time : nil
      case .waiting, .delayed, .restored, .returning: nil
      }
    state = .running(edge, keptUntil: keptUntil ?? earlier)
    begin(attempt: attempt)
    wasAtEdge = true
  }

  mutating func forgetCopy() { bytes = 0 }

  /// The lease has ended at the edge. Returns false if the worker has changed the lease at the same moment.
  mutating func abandon(at now: Instant) -> Bool {
    guard case .running(let edge, let keptUntil) = state, (keptUntil ?? now) <= now else { return false }
    countFailure(isReported: false)
    state = .returning(edge, retryAt: now)
    return true
  }

  // MARK: What a worker says

  mutating func change(_ change: LeaseChange, at now: Instant) {
    precondition(isInAttempt, "the attempt is over")
    switch change {
    case .extend(let time): state = edge.map { .running($0, keptUntil: now + time) } ?? .orphaned(until: now + time)
    case .retry(let delay, _):
      countFailure(isReported: true)
      state = edge.map { .returning($0, retryAt: now + delay) } ?? .delayed(until: now + delay)
    case .release(let earlier):
      releases = UInt16(clamping: earlier + 1)
      state = edge.map { .returning($0, retryAt: nil) } ?? .waiting
    }
  }

  private mutating func countFailure(isReported: Bool) {
    begin(attempt: min(attempt, GroupLimits.attempts) + 1)
    wasRetried = isReported
  }

  private mutating func begin(attempt: Int) {
    if attempt != self.attempt { releases = 0 }
    self.attempt = attempt
  }
}
