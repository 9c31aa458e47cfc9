import Core
import ShardAPI
import ConsumerGroups

extension MessageSource {
  mutating func group() -> GroupName { GroupName(name: Bytes(text()), filter: filters(atLeast: 1)[0]) }

  mutating func groupOperations() -> [GroupOperation] {
    let offsets = (0..<random.below(5)).map { _ in offset() }
    let jobs = offsets.map { JobAttempt($0, 2) }
    return [
      .join(
        GroupMembership(
          members: random.below(GroupLimits.members + 1),
          credit: random.below(GroupLimits.credit + 1), holding: offsets)),
      .join(GroupMembership(members: 1, credit: 0, leases: jobs.map { LeaseReport($0, keptFor: .seconds(3)) })),
      .leave(isPermanent: random.below(2) == 0), .acknowledge(offsets),
      .release(offsets), .claim(session: random.next(), offsets),
      .extendExpiry(seconds: UInt32(random.below(1000))),
      .countFailure(jobs), .reopen(offset()), .finish(offsets), .delete, .reset(Offset(UInt64(random.below(1000)))),
      .create(after: offset()), .dismiss(worker: "w-1"), .changeLeases(jobs, .extend(.seconds(30))),
      .changeLeases(jobs, .retry(after: .milliseconds(1500), reason: "busy")), .delivered(offsets), .fetch(offset()),
      .reject(offset()),
    ]
  }

  mutating func groupReplies() -> [ShardReply] {
    let gap = ReadGap(reason: .expired, from: Offset(2), to: offset(), skipped: random.next())
    let stamp = Attachment.Stamp(edge: owner(), generation: random.next(), number: random.next())
    let results: [Result<GroupAnswer, ShardError>] = [
      .success(.blank), .failure(.overloaded), .failure(.notLeader(node())),
    ]
    let pushes: [GroupPush] = [
      .assigned(group(), gap: gap), .finished(group(), [offset()]), .ended(group()),
      .assigned(group(), gap: nil, repeats: [RepeatedJob(JobAttempt(Offset(4), 2), isSuspect: true, releases: 1)]),
      .limitReached(group(), jobs: 256), .leasesChanged(group(), [JobAttempt(offset(), 3)], .release(earlier: 2)),
      .dismissed(group(), worker: "w-1"),
    ]
    let pieces = [records(2, from: 5), records(1, from: 12)]
    return results.map { .answer(FeatureAnswer(shard: shard(), ticket: ticket(), result: $0)) }
      + pushes.map { .push($0, from: shard(), stamp: stamp) }
      + [.push(GroupPush.assigned(group(), gap: nil), pieces: pieces, from: shard(), stamp: stamp)]
  }
}
