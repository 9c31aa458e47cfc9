public import Core
internal import Security
public import ShardAPI

extension Problem {
  /// Nil if the edge has refused the request itself. Its problem already names the limit and the time to wait.
  fileprivate var shardError: ShardError? { cause == ShardError.writeLimit ? nil : cause }
}

/// Requests of a client to features.
extension ClientCommands {
  /// Throws unless the client has the required access. `ask` checks this too, so call it only to refuse a request
  /// before doing other work for it.
  public func require(_ required: RequiredAccess) throws(Problem) {
    switch required {
    case .node:
      throw Problem(.internalError, "No client may send this request. Its feature must declare 'requiredAccess'.")
    case .admin:
      guard isAdministrator else { throw accessProblem("This requires the permission 'admin'.") }
    case .backup:
      guard access.permissions.allows(.backup) else { throw accessProblem("This requires the permission 'backup'.") }
    case .subscribe(let filters): try requireAccess(to: filters)
    case .manage(let topics): try requireAccess(toTopic: topics.bytes, for: .manage)
    case .server(let topic):
      guard isServer, allows(.manage, topic) else {
        throw accessProblem("This requires the permissions 'server' and 'manage'.", topic: topic)
      }
    case .owner(let name, let filters, let wording):
      if isAdministrator { return }
      try requireUser(wording.notUser)
      guard Owner(of: name) == owner else { throw accessProblem(wording.notOwner) }
      try requireAccess(to: filters)
    }
  }

  /// Sends a request to a feature. `explain` puts an error of the shard into the words of the feature.
  public func ask<Answer: FeatureValue>(
    _ shard: ShardID, _ operation: ShardRequest.Operation,
    explaining explain: @escaping (ShardError) -> Problem = { Problem($0) },
    then: @escaping (Result<Answer, Problem>) -> Void
  ) {
    ask(shard, operation) { (result: Result<ShardReply, Problem>) in
      switch result {
      case .success(let reply):
        then((FeatureAnswer<Answer>(reply)?.result ?? .failure(.unknownOutcome)).mapError(explain))
      case .failure(let problem): then(.failure(problem.shardError.map(explain) ?? problem))
      }
    }
  }

  /// Asks each selected shard for which there is an operation, see `EdgeCommands.gather`. It fails if one of them fails.
  public func gather<Answer: FeatureValue>(
    from select: @escaping (ShardMap) -> [ShardID], asking operation: @escaping (ShardID) -> ShardRequest.Operation?,
    explaining explain: @escaping (ShardError) -> Problem = { Problem($0) },
    then: @escaping (Result<[Answer], Problem>) -> Void
  ) {
    // Stop asking after the first refusal, so that the operator sees one refusal instead of one per shard.
    var refusal: Problem?
    context.gather(from: select) { [self] (shard, reply: @escaping (Result<Answer?, ShardError>) -> Void) in
      guard refusal == nil, let operation = operation(shard) else { return reply(.success(nil)) }
      ask(shard, operation) { (result: Result<Answer, Problem>) in
        if case .failure(let problem) = result, problem.shardError == nil { refusal = problem }
        reply(result.map(Optional.some).mapError { $0.cause ?? .unknownOutcome })
      }
    } then: { results in
      if let error = results.compactMap(\.result.refusal).first { return then(.failure(refusal ?? explain(error))) }
      then(.success(results.compactMap { try? $0.result.get() }))
    }
  }
}
