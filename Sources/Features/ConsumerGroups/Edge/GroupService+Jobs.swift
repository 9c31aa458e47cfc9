public import Core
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
  /// Extends the lease on a message, or gives the message back, whichever edge has it.
  public func changeLease(
    of position: Position, attempt: Int, _ change: LeaseChange, in name: GroupName, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) throws(Problem) {
    let operation = ShardRequest.Operation.group(
      name, .changeLease(position.offset, attempt: attempt, change.withStorableReason), routing: .forClient)
    awaitShards(of: [position], in: name, client, orFail: then) { [self] in
      // A position from before a split does not say which half has its topic, so both are asked.
      edge.gather { map in
        map.shards(of: name.filter).filter {
          map.ancestry(of: $0).contains(position.shard) && map.holds(position, in: $0)
        }
      } asking: { (shard, reply: @escaping (Result<Problem?, ShardError>) -> Void) in
        client.ask(shard, operation, explaining: Problem.init(ofGroup:)) { (result: Result<GroupAnswer, Problem>) in
          guard case .failure(let problem) = result else { return reply(.success(nil)) }
          guard let cause = problem.cause, cause == .split || cause == .notInProgress else {
            return reply(.success(problem))
          }
          reply(.failure(cause))
        }
      } then: { results in
        let answers = results.flatMap { if case .success(let problem) = $0.result { [problem] } else { [Problem?]() } }
        let problem = answers.isEmpty ? Problem(ofGroup: .notInProgress) : answers.compactMap(\.self).first
        then(problem.map { .failure($0) } ?? .success(()))
      }
    }
  }

  /// Ends the stream of the worker with this ID, at whichever edge it is. The worker keeps its messages.
  ///
  /// A worker that closed its connection instead could not know which messages were on their way, and each of them would
  /// lose an attempt.
  public func dismiss(
    worker id: String, of name: GroupName, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) throws(Problem) {
    ask(about: name, client, then: then) { _, _ in .dismiss(worker: id) }
  }

  /// Creates the group in each shard that does not have it yet.
  func create(
    _ name: GroupName, at start: ReadQuery.Start, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) throws(Problem) {
    client.findStart(of: ReadQuery(filters: [name.filter], start: start)) { [self] result in
      switch result {
      case .failure(let problem): then(.failure(problem))
      case .success(let found):
        ask(about: name, client, then: then) { shard, map in .create(after: map.offset(of: shard, in: found.cursor)) }
      }
    }
  }

  /// Follows a change that the leader has accepted.
  func apply(_ change: LeaseChange, toLeaseOf position: Position, attempt: Int, in group: SharedGroup) {
    guard group.leases[position]?.message.attempt == attempt else { return }
    switch change {
    case .extend(let time):
      group.leases[position]?.end = edge.now + time
      group.leases[position]?.isExtended = true
    case .retry(_, let reason): endLease(of: position, in: group, .retried(reason: reason))
    case .release: endLease(of: position, in: group, .released)
    }
  }

  /// Whether this edge is stopping, and the leaders can keep the messages of its workers.
  var handsOverLeases: Bool { edge.isDraining }
}

extension LeaseChange {
  fileprivate var withStorableReason: LeaseChange {
    guard case .retry(let delay, let reason) = self else { return self }
    return .retry(after: delay, reason: Failure.shortened(reason))
  }
}
