internal import Core
public import EdgeKit
internal import Failures
internal import Reading
internal import ShardAPI

/// What a worker can do besides acknowledging. Each request goes through the shard's leader, so any node can take it.
///
/// ```
///   worker ── extend, retry, release ─▶ any edge ─▶ leader ── push ─▶ the edge with the lease
///                                                   checks the attempt, and reserves the message
/// ```
extension GroupService {
  /// Extends the leases of up to `GroupLimits.offsets` jobs, or gives the jobs back, whichever edges have them. `then`
  /// gets the jobs that are no longer the worker's, in the order of `jobs`.
  public func changeLeases(
    of jobs: [JobName], _ change: LeaseChange, in name: GroupName, _ client: Client,
    then: @escaping (Result<[(job: JobName, reason: LostJob.Reason)], Problem>) -> Void
  ) {
    // A position from before a split does not say which half has its topic, so both are asked.
    func part(of shard: ShardID, in map: ShardMap) -> [JobName] {
      jobs.filter { $0.position.checked(in: shard, of: map) != nil }
    }
    awaitShards(of: jobs.map(\.position), in: name, client) { [self] result in
      if case .failure(let problem) = result { return then(.failure(problem)) }
      var failure: Problem?
      var accepted: Set<JobName> = []
      var over: Set<JobName> = []
      edge.gather { map in
        map.shards(of: name.filter).filter { !part(of: $0, in: map).isEmpty }
      } asking: { [self] (shard, reply: @escaping (Result<Void, ShardError>) -> Void) in
        let asked = part(of: shard, in: edge.shardMap).map { ($0, JobAttempt($0.position.offset, $0.attempt)) }
        let operation = ShardRequest.Operation.group(
          name, .changeLeases(asked.map(\.1), change.withStorableReason), routing: .forClient)
        client.ask(shard, operation, explaining: Problem.init(ofGroup:)) { (result: Result<GroupAnswer, Problem>) in
          switch result {
          case .failure(let problem) where problem.cause == .split: return reply(.failure(.split))
          case .failure(let problem): failure = failure ?? problem
          case .success(let answer):
            let lost = Dictionary(answer.lost.map { ($0.job, $0.reason) }) { first, _ in first }
            accepted.formUnion(asked.filter { lost[$0.1] == nil }.map(\.0))
            over.formUnion(asked.filter { lost[$0.1] == .attemptOver }.map(\.0))
          }
          reply(.success(()))
        }
      } then: { _ in
        if let failure { return then(.failure(failure)) }
        let lost = jobs.filter { over.contains($0) || !accepted.contains($0) }
        then(.success(lost.map { ($0, over.contains($0) ? .attemptOver : .notInProgress) }))
      }
    }
  }

  /// Like `changeLeases`, but fails if the job is no longer the worker's.
  public func changeLease(
    of job: JobName, _ change: LeaseChange, in name: GroupName, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) {
    changeLeases(of: [job], change, in: name, client) { result in
      then(
        result.flatMap { lost in
          guard let reason = lost.first?.reason else { return .success(()) }
          return .failure(Problem(ofGroup: reason == .attemptOver ? .attemptIsOver : .notInProgress))
        })
    }
  }

  /// Ends the stream of the worker with this ID, at whichever edge it is. The worker keeps its messages.
  ///
  /// A worker that closed its connection instead could not know which messages were on their way, and each of them would
  /// lose an attempt.
  public func dismiss(
    worker id: String, of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    ask(about: name, client, then: then) { _, _ in .dismiss(worker: id) }
  }

  /// Creates the group in each shard that does not have it yet.
  func create(
    _ name: GroupName, at start: ReadQuery.Start, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    client.findStart(of: ReadQuery(filters: [name.filter], start: start)) { [self] result in
      switch result {
      case .failure(let problem): then(.failure(problem))
      case .success(let found):
        ask(about: name, client, then: then) { shard, map in .create(after: map.offset(of: shard, in: found.cursor)) }
      }
    }
  }
}

extension LeaseChange {
  fileprivate var withStorableReason: LeaseChange {
    guard case .retry(let delay, let reason) = self else { return self }
    return .retry(after: delay, reason: Failure.shortened(reason))
  }
}
