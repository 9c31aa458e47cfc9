internal import Access
internal import Core
public import EdgeKit
internal import Failures
internal import HTTP
internal import HTTPServer
internal import Security
internal import ShardAPI
internal import ConsumerGroups
internal import Webhooks

/// `/v1/dead-letters/{position}`: resends or discards a message in the dead-letter topic. Both remove it from that topic.
public struct DeadLetterAPIPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let routes = DeadLetterRoutes(
      failures: registry.service(), webhooks: registry.service(), groups: registry.service())
    http.add([.post], "/v1/dead-letters/*", for: .admin, routes.sendAgain)
    http.add([.delete], "/v1/dead-letters/*", for: .admin, routes.discard)
  }
}

private struct DeadLetterRoutes {
  let failures: FailureService
  let webhooks: WebhookService
  let groups: GroupService

  func discard(_ request: Request) throws(Problem) {
    try find(request) { copy, _ in remove(copy, "discard", request) }
  }

  /// A body replaces the data of the message.
  func sendAgain(_ request: Request) throws(Problem) {
    let data = request.body.isEmpty ? nil : request.body.withUnsafeBytes { Bytes(copying: $0) }
    try find(request) { copy, failure throws(Problem) in
      let sent = request.onSuccess { (_: Void) in remove(copy, "resend", request) }
      switch failure.receiver {
      case .webhook(let name):
        let original = copy.withRecord { failure.original(from: $0, data: data) }
        request.send(.show(name: name)) { webhook throws(Problem) in
          let position = request.edge.shardMap.position(
            request.edge.shard(of: failure.topic.bytes), failure.position.offset)
          try webhooks.post(original, at: position, to: webhook) { result in
            sent(result.mapError { Problem(.conflict, "The message stays in the dead-letter queue. \($0.detail)") })
          }
        }
      case .group(let name, let owner, let filter):
        guard data == nil else {
          throw Problem(
            .conflict,
            "A message cannot be changed when it is resent to a consumer group. Publish the corrected message, and discard this dead letter."
          )
        }
        guard let filter = try? Filter(filter) else { throw Self.notFound }
        let group = try groups.name(name, filter, of: Owner(owner), request.client)
        reopen(failure, in: group, request, then: sent)
      }
    }
  }

  private func reopen(
    _ failure: Failure, in group: GroupName, _ request: Request, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    let gone = Problem(
      .gone, "The original message no longer exists. Publish its data again, and discard this dead letter.")
    failures.read(failure.position, of: failure.topic, for: request.client) { result in
      switch result {
      // After a restore, another message can have this position.
      case .success(let record) where record.withRecord({ $0.time }) == failure.time:
        groups.reopen(failure.position, of: failure.topic, in: group, request.client, then: then)
      case .failure(let problem) where problem.kind != .notFound: then(.failure(problem))
      case .success, .failure: then(.failure(gone))
      }
    }
  }

  private static var notFound: Problem {
    Problem(
      .notFound, "There is no dead letter at this position. It may have been sent again, discarded, or have expired.")
  }

  private func find(_ request: Request, then: @escaping (_ copy: Bytes, Failure) throws(Problem) -> Void)
    throws(Problem)
  {
    try request.requireNoParameters()
    guard let position = ClientPosition(try request.nameAsText()) else {
      throw Problem(.badRequest, "Name a dead letter by its position in \(Failure.topic), such as 0.17.")
    }
    let found = request.onSuccess { (copy: Bytes) throws(Problem) in
      guard let failure = copy.withRecord(Failure.init(in:)) else { throw Self.notFound }
      try then(copy, failure)
    }
    failures.read(position, of: Failure.topic, for: request.client) {
      found($0.mapError { $0.kind == .notFound ? Self.notFound : $0 })
    }
  }

  private func remove(_ copy: Bytes, _ verb: String, _ request: Request) {
    copy.withRecord { record in
      if request.isWaiting { request.client.recordCommand("\(verb) dead letter at offset \(record.offset)") }
      failures.remove(record, then: request.onSuccess { _ in request.respond(.noContent) })
    }
  }
}
