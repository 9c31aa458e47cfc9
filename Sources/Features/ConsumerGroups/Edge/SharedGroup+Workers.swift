internal import Core
internal import EdgeKit
internal import ShardAPI

/// The leases of a group's workers at this edge, and the jobs that wait for one of these workers.
extension SharedGroup {
  /// How many more jobs the workers accept now. Nil without workers.
  var freePlaces: Int? {
    guard !workers.isEmpty else { return nil }
    return isStalled ? 0 : workers.reduce(0) { $0 + ($1 === emptiedWorker ? 0 : $1.freePlaces) }
  }

  // MARK: Leases

  /// The lease of this attempt, if the attempt is not over.
  func lease(at position: Position, attempt: Int) -> WorkerLease? {
    leases[position].flatMap { $0.attempt == attempt && !$0.hasFailed ? $0 : nil }
  }

  /// Whether an MQTT client has the message. The message returns to the queue when that client disconnects, so it must
  /// not get a lease before.
  func isHeld(_ position: Position) -> Bool {
    memberships.contains { $0.held[position.offset].map(self.position(of:)) == position }
  }

  func add(_ lease: WorkerLease, at position: Position) {
    precondition(leases[position] == nil && !lease.hasFailed, "a job has one lease, which begins with an attempt")
    leases[position] = lease
    lease.worker.positions.insert(position)
    memberships[lease.shardIndex].runningJobs += 1
    memberships[lease.shardIndex].countedBytes += lease.countedBytes
    // Small jobs are finished long before their size matters, and then cost no further request.
    if memberships[lease.shardIndex].countedBytes >= GroupLimits.creditBytes / 4 { reportDeliveries(lease.shardIndex) }
  }

  func removeLease(at position: Position) {
    guard let lease = leases.removeValue(forKey: position) else { return }
    memberships[lease.shardIndex].countedBytes -= lease.countedBytes
    if !lease.hasFailed { freePlace(of: lease, at: position) }
    // A dictionary keeps the memory of its peak, such as a flood of false claims.
    if leases.capacity > 8 * max(leases.count, GroupLimits.memberCredit) {
      leases = Dictionary(uniqueKeysWithValues: leases.map { ($0.key, $0.value) })
    }
  }

  /// The worker gets its place back at once, and the job waits for the dead-letter queue.
  func failLease(at position: Position, reason: String) {
    guard let lease = leases[position] else { preconditionFailure("the job has no lease") }
    leases[position]?.fail(reason: reason)
    freePlace(of: lease, at: position)
    deadLetters.waiting.append(position)
  }

  private func freePlace(of lease: WorkerLease, at position: Position) {
    lease.worker.positions.remove(position)
    memberships[lease.shardIndex].runningJobs -= 1
  }

  /// Tells the leader that this edge has no copies of the messages that workers have, so that it sends further ones.
  func reportDeliveries(_ shardIndex: Int) {
    for position in leases.filter({ $0.value.shardIndex == shardIndex && $0.value.countedBytes > 0 }).keys.inOrder {
      leases[position]?.countedBytes = 0
      memberships[shardIndex].outbox.delivered.append(position.offset)
    }
    memberships[shardIndex].countedBytes = 0
  }

  /// Moves the leases of the topics that a split has given to the child.
  func moveLeases(from parentIndex: Int, to childIndex: Int, in map: ShardMap) {
    reportDeliveries(parentIndex)
    memberships[childIndex].countedBytes = 0
    memberships[childIndex].runningJobs = 0
    for (position, lease) in leases
    where lease.shardIndex == parentIndex && map.shard(of: lease.topic.bytes) == memberships[childIndex].shard {
      leases[position]?.shardIndex = childIndex
      guard !lease.hasFailed else { continue }
      memberships[parentIndex].runningJobs -= 1
      memberships[childIndex].runningJobs += 1
    }
  }

  // MARK: Jobs that wait

  func queuedAttempt(at position: Position) -> Int? {
    func isWanted(_ message: Message) -> Bool {
      message.offset == position.offset && self.position(of: message) == position
    }
    return (queue.first(where: isWanted) ?? lastAttempts.first(where: isWanted))?.attempt
  }

  @discardableResult func removeQueued(at positions: Set<Position>) -> [Message] {
    func isWanted(_ message: Message) -> Bool { positions.contains(position(of: message)) }
    let removed = queue.filter(isWanted) + lastAttempts.filter(isWanted)
    if !removed.isEmpty {
      (queue, lastAttempts) = (queue.filter { !isWanted($0) }, lastAttempts.filter { !isWanted($0) })
    }
    return removed
  }

  /// Chooses the one worker that gets no new jobs, so that it becomes empty for a last attempt.
  func chooseWorkerToEmpty() {
    guard let message = lastAttempts.first else { return emptiedWorker = nil }
    // On a tie the choice stays. Otherwise, two workers could take turns and neither would become empty.
    emptiedWorker = workers.lazy.filter { $0.mustRunAlone(message) }.min { [emptiedWorker] in
      ($0.positions.count, $0 === emptiedWorker ? 0 : 1) < ($1.positions.count, $1 === emptiedWorker ? 0 : 1)
    }
    if emptiedWorker == nil { queue += exchange(&lastAttempts, with: []) }
  }

  /// Returns the queue to the shards if all members are busy workers, because a worker at another edge may be free. The
  /// shards then learn how few jobs this edge accepts.
  ///
  /// Each shard can fill all free places. So with 8 shards, 7 jobs can arrive for which there is no place. That is a
  /// useful prefetch only while jobs are short.
  func releaseQueueIfWorkersAreBusy() {
    guard workers.count == members.count, freePlaces == 0 else { return }
    for message in exchange(&queue, with: []) { release(message) }
    for index in memberships.indices { memberships[index].require(.lowerCredit) }
  }
}
