internal import Core
internal import ShardAPI

/// Checks the `attempt` of each job that the `SimulatedWorker` receives: it is 1, plus the earlier deliveries that the
/// worker has not released. Only these events loosen that, and only for the jobs that they can affect:
///
/// | event | the attempt can |
/// | -- | -- |
/// | a poll or a release gets no response | count a delivery that the worker does not know of, or takes for released |
/// | the leader loses an edge that had the job | count a delivery that has never reached a worker |
/// | a failover or a split | lack the failures that the leader had no time to store, see `Failure` |
/// | the job becomes a dead letter, or the cluster is restored | begin at 1 again |
struct AttemptCheck {
  struct Leader: Hashable {
    let shard: ShardID
    let since: Instant
  }

  /// An edge at one leader. A generation tells its attachments apart.
  private struct Holder: Hashable {
    let leader: Leader
    let edge: EdgeIdentity
  }

  private struct Job {
    let firstAssigned: Instant
    var holders: [(holder: Holder, generation: UInt64)] = []
    /// The number of shards at the first assignment.
    let shardCount: Int
    var mayBeReset = false
    var wasDeadLetter = false
    /// The first leader has had the time to store this attempt.
    var storedAttempt = 1
    /// The assignments since the job has lost an edge or a leader. Each can have counted an attempt.
    var doubtfulAssignments = 0
    /// The worker's deliveries, except for those whose release was confirmed.
    var deliveries = 0
    var received: Set<Int> = []
    var released: Set<Int> = []
  }

  /// A failure that a leader knows of. The check does not read the stored retries, because it must also notice that
  /// they are missing. The failure counts as stored when that leader has committed an entry that it appended half a
  /// second later, and has then done so again. One such entry could come from a process that was paused, and has
  /// served a publisher before its next tick.
  private struct Failure {
    enum Step {
      case waiting(until: Instant)
      case committing(after: Offset)
    }

    static let pause = TimeSpan.milliseconds(500)

    let position: Position
    let nextAttempt: Int
    let leader: Leader
    var step: Step
    var roundsLeft = 2
  }

  /// The tag of consumer groups. Their pushes are not decoded, so those of other groups count too, which only excuses
  /// more.
  private static let feature = FeatureTag(3)
  /// An edge sends a heartbeat every second, and loses its jobs after two seconds without one.
  private static let longestSilence = TimeSpan.milliseconds(1900)
  /// An edge can give jobs to a poll until it notices that the connection has ended.
  private static let lingeringOfPoll = TimeSpan.seconds(5)

  /// Both are for lookups only.
  private var jobs: [Position: Job] = [:]
  private var heartbeats: [Holder: (generation: UInt64, time: Instant)] = [:]
  private var lostPolls: [Instant] = []
  private var failures: [Failure] = []

  func awaitsLog(of leader: Leader) -> Bool { failures.contains { $0.leader == leader } }

  /// Notes what a leader pushes to an attached edge.
  mutating func observe(_ reply: ShardReply, of leader: Leader, in map: ShardMap, at now: Instant) {
    guard case .feature(let push) = reply, let stamp = push.stamp, case .push(_, let pieces) = push.content else {
      return
    }
    let holder = Holder(leader: leader, edge: stamp.edge)
    if let signal = reply.pushed(as: Attachment.Signal.self)?.value {
      if signal == .attach || signal == .heartbeat(receivedBytes: 0) { heartbeats[holder] = (stamp.generation, now) }
    } else if push.feature == Self.feature {
      let offsets = pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) } }
      for offset in offsets {
        assign(map.position(leader.shard, offset), to: holder, stamp.generation, shardCount: map.count, at: now)
      }
    }
  }

  private mutating func assign(
    _ position: Position, to holder: Holder, _ generation: UInt64, shardCount: Int, at now: Instant
  ) {
    var job = jobs[position] ?? Job(firstAssigned: now, shardCount: shardCount)
    if job.holders.contains(where: { $0.holder.leader != holder.leader }) { job.mayBeReset = true }
    let hasLostHolder = job.holders.contains { earlier in
      guard earlier.holder.leader == holder.leader, let last = heartbeats[earlier.holder] else { return true }
      return last.generation != earlier.generation || now - last.time >= Self.longestSilence
    }
    if hasLostHolder || job.doubtfulAssignments > 0 { job.doubtfulAssignments += 1 }
    if !job.holders.contains(where: { $0 == (holder, generation) }) { job.holders.append((holder, generation)) }
    jobs[position] = job
  }

  mutating func recordLostPoll(at now: Instant) { lostPolls.append(now) }
  mutating func recordDeadLetter(of position: Position) {
    jobs[position]?.mayBeReset = true
    jobs[position]?.wasDeadLetter = true
  }

  /// A leader has said that the attempts before `nextAttempt` have failed. After a failover, the check cannot tell which
  /// leader that was.
  mutating func recordFailure(of position: Position, nextAttempt: Int, at now: Instant) {
    guard let job = jobs[position], !job.mayBeReset, nextAttempt > 1, let leader = job.holders.first?.holder.leader
    else { return }
    failures.append(
      Failure(position: position, nextAttempt: nextAttempt, leader: leader, step: .waiting(until: now + Failure.pause)))
  }

  /// Notes how far the log of a leader has come that still leads.
  mutating func observeLog(of leader: Leader, last: Offset, committed: Offset, in map: ShardMap, at now: Instant) {
    for index in failures.indices where failures[index].leader == leader {
      switch failures[index].step {
      case .waiting(let time): if now >= time { failures[index].step = .committing(after: last) }
      case .committing(let offset):
        guard committed > offset else { continue }
        failures[index].step = .waiting(until: now + Failure.pause)
        failures[index].roundsLeft -= 1
      }
    }
    for failure in failures where failure.roundsLeft == 0 {
      // A leader forgets its groups when its shard splits.
      guard let job = jobs[failure.position], job.shardCount == map.count else { continue }
      jobs[failure.position]?.storedAttempt = max(job.storedAttempt, failure.nextAttempt)
    }
    failures.removeAll { $0.roundsLeft == 0 }
  }

  mutating func recordRelease(of position: Position, attempt: Int) { jobs[position]?.released.insert(attempt) }
  mutating func confirmRelease(of position: Position) { jobs[position]?.deliveries -= 1 }

  /// Returns whether no other attempt would have passed.
  mutating func checkDelivery(of position: Position, attempt: Int, in map: ShardMap, wasRestored: Bool)
    throws(CheckError) -> Bool
  {
    guard let job = jobs[position] else { throw CheckError("no leader has assigned \(position) to an edge") }
    let unseen = lostPolls.count { job.firstAssigned - $0 < Self.lingeringOfPoll }
    let highest = 1 + job.deliveries + unseen + job.doubtfulAssignments
    var allowed = Array(1...highest)
    let wasSplit = map.splits.contains { $0.parent == position.shard && $0.offset >= position.offset }
    if !job.mayBeReset, !wasSplit {
      let failed = job.received.subtracting(job.released)
      // An edge that was lost during a job's last attempt can bring that attempt back, if it fails to store the copy.
      allowed.removeAll { failed.contains($0) && ($0 < SimulatedWorker.attempts || job.doubtfulAssignments == 0) }
    }
    if !job.wasDeadLetter, !wasRestored { allowed.removeAll { $0 < job.storedAttempt } }
    guard allowed.contains(attempt) else {
      throw CheckError("the HTTP worker received attempt \(attempt) of \(position), instead of one of \(allowed)")
    }
    jobs[position]?.deliveries += 1
    jobs[position]?.received.insert(attempt)
    return allowed.count == 1
  }
}
