public import Core
internal import EdgeKit
internal import ShardAPI

/// How a worker names one delivery of a job.
public struct JobName: Sendable, Hashable {
  public let position: ClientPosition
  public let attempt: Int

  public init(_ position: ClientPosition, attempt: Int) {
    self.position = position
    self.attempt = attempt
  }
}

/// A job that a worker at this edge has, and the time at which it is delivered again unless it is acknowledged.
///
/// A lease has no copy of the message. So large jobs use no memory while they run, and a worker that comes from another
/// edge can get its leases here just by naming its jobs.
struct WorkerLease {
  enum State: Equatable {
    /// The worker has named the job when it joined, and the leader has not confirmed that yet. Nothing but the
    /// worker's word says that the job exists, so the lease ends with the worker's connection.
    case claimed
    /// Like `claimed`, but the leader had assigned the job to this edge. The lease lasts to its end.
    case reclaimed
    /// The lease also ends with the worker's connection.
    case delivered
    /// The lease lasts to its end, and the leader knows that end.
    case extended
    /// The last attempt has failed. The job stays with this edge until its copy is in the dead-letter queue.
    case failed(reason: String)
  }

  enum End {
    case acknowledged
    case finishedElsewhere
    /// The time is over, or the connection has ended.
    case abandoned
    /// The worker has given the job back through the leader, which has counted the attempt.
    case retried(reason: String)
    case released
  }

  let worker: GroupWorker
  /// It decides which shard has the job after a split.
  let topic: Topic
  let attempt: Int
  var shardIndex: Int
  private(set) var state: State
  private(set) var end: Instant
  /// The size of the message, while the leader still counts it towards `GroupLimits.creditBytes`.
  var countedBytes = 0
  /// Charges the worker's connection for its claims, until the last of them is confirmed or has ended.
  var claimMemory: Reservation?

  var isClaim: Bool { state == .claimed || state == .reclaimed }
  var hasFailed: Bool { if case .failed = state { true } else { false } }

  mutating func confirm() { if isClaim { extend(until: end) } }

  mutating func extend(until time: Instant) {
    precondition(!hasFailed, "the attempt is over")
    state = .extended
    end = time
    claimMemory = nil
  }

  mutating func shorten(to time: Instant) {
    precondition(state == .delivered, "the leader keeps the job until the lease ends")
    end = min(end, time)
  }

  mutating func fail(reason: String) {
    precondition(!hasFailed, "the attempt is over")
    state = .failed(reason: reason)
  }

  func report(of offset: Offset, at now: Instant) -> LeaseReport {
    LeaseReport(
      JobAttempt(offset, attempt), keptFor: state == .delivered ? nil : max(.zero, end - now),
      isClaim: isClaim)
  }
}

extension GroupService {
  /// Gives a worker the leases of the jobs that it has named, and asks their leaders to confirm that. A job that is
  /// certainly not the worker's is reported at once.
  func takeOver(_ held: [GroupWorker.HeldJob], _ memory: Reservation?, for worker: GroupWorker, in group: SharedGroup) {
    for job in held {
      let shard = edge.shard(of: job.topic.bytes)
      guard let named = job.name.position.checked(in: shard, of: edge.shardMap), let index = group.shardIndex(of: shard)
      else {
        worker.lose(job.name, .notInProgress)
        continue
      }
      let position = edge.shardMap.position(shard, named.offset)
      let earlier = group.leases[position]
      guard earlier?.hasFailed != true, !group.isHeld(position),
        (earlier?.attempt ?? group.queuedAttempt(at: position) ?? job.name.attempt) == job.name.attempt
      else {
        worker.lose(job.name, .attemptOver)
        continue
      }
      let wasAssigned = !group.removeQueued(at: [position]).isEmpty || (earlier?.state ?? .claimed) != .claimed
      // The edge's own word on the topic is worth more than the worker's.
      var lease = WorkerLease(
        worker: worker, topic: earlier?.topic ?? job.topic, attempt: job.name.attempt,
        shardIndex: earlier?.shardIndex ?? index, state: wasAssigned ? .reclaimed : .claimed,
        end: edge.now + worker.options.ackWait)
      lease.claimMemory = memory
      lease.countedBytes = earlier?.countedBytes ?? 0
      group.removeLease(at: position)
      group.add(lease, at: position)
      group.memberships[lease.shardIndex].require(.jobs)
    }
  }

  /// Follows the leader's answer to the leases that a request to join has listed.
  func settle(_ reported: [LeaseReport], lost: [LostJob], at shard: ShardID, in group: SharedGroup) {
    for loss in lost {
      let position = edge.shardMap.position(shard, loss.job.offset)
      guard let lease = group.lease(at: position, attempt: loss.job.attempt) else { continue }
      endLease(of: position, in: group, .released)
      lease.worker.lose(JobName(ClientPosition(position), attempt: loss.job.attempt), loss.reason)
    }
    for report in reported where report.isClaim {
      let position = edge.shardMap.position(shard, report.job.offset)
      if group.lease(at: position, attempt: report.job.attempt) != nil { group.leases[position]?.confirm() }
    }
    // The request had no room for all claims.
    if reported.count(where: \.isClaim) == GroupLimits.credit, let index = group.shardIndex(of: shard) {
      group.memberships[index].require(.jobs)
    }
  }

  /// Follows a change that the leader has accepted.
  func apply(_ change: LeaseChange, at position: Position, attempt: Int, in group: SharedGroup) {
    guard group.lease(at: position, attempt: attempt) != nil else {
      // The leader has assigned the job again before it heard of the worker that still had it.
      if case .extend = change { return }
      guard group.queuedAttempt(at: position) == attempt else { return }
      group.removeQueued(at: [position]).forEach(group.release)
      return schedule(group)
    }
    switch change {
    case .extend(let time): group.leases[position]?.extend(until: edge.now + time)
    case .retry(_, let reason): endLease(of: position, in: group, .retried(reason: reason))
    case .release: endLease(of: position, in: group, .released)
    }
  }

  /// Ends a lease. A released job goes back to its shard instead of to another local member, because only the shard
  /// knows all acknowledgements.
  func endLease(of position: Position, in group: SharedGroup, _ end: WorkerLease.End) {
    guard let lease = group.leases[position] else { return }
    if !lease.worker.hasLeft { group.isStalled = false }
    schedule(group)
    let allowed = lease.worker.options.attempts
    let wasLastAttempt = allowed > 0 && lease.attempt >= allowed
    switch end {
    case .acknowledged: group.memberships[lease.shardIndex].outbox.acknowledged.append(position.offset)
    case .finishedElsewhere: break
    // A client must not be able to fill the dead-letter queue with jobs that it has only named.
    case .abandoned where !lease.isClaim:
      // The last attempt counts too, because it tells the leader whose messages fail.
      group.memberships[lease.shardIndex].outbox.failed.append(JobAttempt(position.offset, lease.attempt))
      if wasLastAttempt { return giveUp(position, of: group, reason: "No worker has acknowledged it in time.") }
      group.memberships[lease.shardIndex].outbox.released.append(position.offset)
    case .retried(let reason) where wasLastAttempt: return giveUp(position, of: group, reason: reason)
    case .abandoned, .retried, .released: group.memberships[lease.shardIndex].outbox.released.append(position.offset)
    }
    group.removeLease(at: position)
  }

  /// Asks the leader to keep a job for its worker, because this edge stops. The edge keeps the lease too, and reports it
  /// to each new leader until the worker has named the job elsewhere.
  func handOver(_ position: Position, in group: SharedGroup) {
    guard let lease = group.leases[position], lease.state == .delivered else { return }
    group.leases[position]?.extend(until: lease.end)
    group.memberships[lease.shardIndex].outbox.handedOver.append(
      .changeLeases([JobAttempt(position.offset, lease.attempt)], .extend(max(.zero, lease.end - edge.now))))
    schedule(group)
  }

  /// Ends the leases that are due, and serves workers whose connections were full.
  func maintainWorkers(of group: SharedGroup) {
    guard !group.leases.isEmpty || group.isStalled || !group.queue.isEmpty || !group.lastAttempts.isEmpty else {
      return
    }
    let now = edge.now
    for position in group.leases.filter({ !$0.value.hasFailed && $0.value.end <= now }).keys.inOrder {
      endLease(of: position, in: group, .abandoned)
    }
    if edge.isDraining {
      for position in group.leases.filter(\.value.worker.hasLeft).keys.inOrder { handOver(position, in: group) }
    }
    for index in group.memberships.indices where group.memberships[index].countedBytes > 0 {
      group.reportDeliveries(index)
      schedule(group)
    }
    guard group.isStalled || !group.queue.isEmpty || !group.lastAttempts.isEmpty else { return }
    if group.workers.contains(where: { $0.hasRoom && edge.client($0.key)?.hasRoomForGroupMessage == true }) {
      resume(group)
    }
  }
}

extension Sequence<Position> {
  var inOrder: [Position] { sorted { ($0.shard.value, $0.offset) < ($1.shard.value, $1.offset) } }
}
