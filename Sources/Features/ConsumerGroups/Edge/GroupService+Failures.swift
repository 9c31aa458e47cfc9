public import Core
public import EdgeKit
internal import Failures
internal import ShardAPI

/// Moves messages that fail repeatedly to the dead-letter queue. A message that kills each worker would otherwise be
/// delivered for ever.
///
/// ```
///   lease ends ─▶ counted by the leader, assigned again ─▶ … ─▶ last lease ends ─┐
///   a worker rejects it ─────────────────────────────────────────────────────────┴─▶ copied to the failures ─▶ done
/// ```
extension GroupService {
  /// Each dead letter is in memory until it is stored, so a group copies only this many at a time.
  private static let deadLettersInFlight = 8

  /// Ends the last attempt of a job. The job stays with this edge until its copy is stored.
  func giveUp(_ position: Position, of group: SharedGroup, reason: String) {
    group.failLease(at: position, reason: reason)
    copyDeadLetters(of: group)
  }

  private func copyDeadLetters(of group: SharedGroup) {
    while group.deadLetters.inFlight < Self.deadLettersInFlight, !group.deadLetters.waiting.isEmpty {
      let position = group.deadLetters.waiting.removeFirst()
      // A late acknowledgement may have finished the job.
      guard let lease = group.leases[position], case .failed(let reason) = lease.state else { continue }
      group.deadLetters.inFlight += 1
      send(.fetch(position.offset), group, lease.shardIndex) { [self] result in
        guard case .success(let answer) = result else { return finishDeadLetter(position, of: group, .released) }
        guard !answer.record.isEmpty else { return finishDeadLetter(position, of: group, .acknowledged) }
        answer.record.withRecord { record in
          let failure = Failure(
            of: record, at: position, group.name.asReceiver, attempts: lease.attempt, reason: reason)
          failures.store(record, failure, paidBy: group.account) { [self] result in
            finishDeadLetter(position, of: group, (try? result.get()) == nil ? .released : .acknowledged)
          }
        }
      }
    }
  }

  /// A job that could not be copied gets another attempt.
  private func finishDeadLetter(_ position: Position, of group: SharedGroup, _ end: WorkerLease.End) {
    if group.leases[position]?.hasFailed == true { endLease(of: position, in: group, end) }
    group.deadLetters.inFlight -= 1
    copyDeadLetters(of: group)
  }

  /// Moves a message to the dead-letter queue at once, whichever member has it. This works only for a message that the
  /// group has delivered, or a reader could fill the queue with failures that never happened.
  public func giveUp(
    _ position: ClientPosition, of topic: Topic, in name: GroupName, attempt: Int, reason: String, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) {
    // The client may read the group's filter, and must learn nothing about other topics.
    guard topic.bytes.withUnsafeBytes(name.filter.matches) else {
      return then(.failure(Problem(.badRequest, "The filter of this group does not match the topic '\(topic)'.")))
    }
    let (key, account) = (client.key, client.account)
    // Each step needs the client, and nothing is lost if it goes in between.
    func next<Value>(_ step: @escaping (Value, Client) -> Void) -> (Result<Value, Problem>) -> Void {
      { [self] result in
        guard let client = edge.client(key) else { return }
        do throws(Problem) { step(try result.get(), client) } catch { then(.failure(error)) }
      }
    }
    let found = next { [self] (record: Bytes, _) in
      let checked = edge.shardMap.position(edge.shard(of: topic.bytes), position.offset)
      let stored = next { [self] (_: Void, client) in acknowledge([position], of: name, client, then: then) }
      record.withRecord {
        let failure = Failure(of: $0, at: checked, name.asReceiver, attempts: attempt, reason: reason)
        failures.store($0, failure, paidBy: account, then: stored)
      }
    }
    let delivered = next { [self] (_: Void, client) in failures.read(position, of: topic, for: client, then: found) }
    let exists = next { [self] (_: Void, client) in
      ask(about: name, client, then: delivered) { shard, map in
        topic.bytes.withUnsafeBytes(map.shard(of:)) == shard ? .reject(position.offset) : nil
      }
    }
    ask(about: name, client, then: exists) { _, _ in .finish([]) }
  }

  /// Delivers a message to the group again. No other subscriber of its topic notices that.
  public func reopen(
    _ position: ClientPosition, of topic: Topic, in name: GroupName, _ client: Client,
    then: @escaping (Result<Void, Problem>) -> Void
  ) {
    ask(about: name, client, then: then) { shard, map in
      topic.bytes.withUnsafeBytes(map.shard(of:)) == shard ? .reopen(position.offset) : nil
    }
  }
}

extension GroupName {
  fileprivate var asReceiver: Failure.Receiver {
    .group(name: Owner.unqualify(name).text, owner: Owner(of: name).bytes.text, filter: filter.description)
  }
}
