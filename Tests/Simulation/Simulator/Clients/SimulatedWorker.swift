internal import Core
internal import MQTT

/// Long-polls as a worker in the group of the MQTT workers. Each request goes to another node. It ignores,
/// extends or gives back some messages without doing them, and those must reach a member again. It acknowledges others
/// after their lease has ended. What its group gives up, it has sent again.
struct SimulatedWorker {
  static let attempts = 2

  let index: Int

  func poll(_ cluster: SimulatedCluster) {
    resendFailure(cluster)
    guard !cluster.isHealing else { return cluster.after(.milliseconds(200)) { poll(cluster) } }
    guard let node = cluster.randomEdge else { return cluster.after(.seconds(1)) { poll(cluster) } }
    let filter = "topic=\(SimulationPlan.encode(cluster.plan.wildcard))"
    let limit = 1 + cluster.clientRandom.below(8)
    let target = "/v1/events?group=workers&\(filter)&ackWait=2&attempts=\(Self.attempts)&wait=2&limit=\(limit)"
    cluster.request("GET", target, to: node) { response throws(CheckError) in
      cluster.after(.milliseconds(cluster.clientRandom.below(600))) { poll(cluster) }
      guard let response, try isSuccess(response) else {
        return cluster.ledger.attempts.recordLostPoll(at: cluster.now)
      }
      cluster.ledger.sharedSubscriptionChecker.start(cluster.ledger.topicMessages)
      guard response.status == 200 else { return }
      var positions: [String] = []
      for event in try ReceivedJSON.elements(of: ReceivedJSON.members(of: response.body)["events"] ?? "") {
        let event = try ReceivedJSON.members(of: event)
        let position = try ReceivedJSON.position(event["position"] ?? "")
        guard let attempt = event["attempt"].flatMap({ Int($0) }) else {
          throw CheckError("the HTTP worker received \(position) without the number of its attempt")
        }
        cluster.log("the HTTP worker receives attempt \(attempt) of \(position)")
        let map = cluster.ledger.map
        let isExact = try cluster.ledger.attempts.checkDelivery(
          of: position, attempt: attempt, in: map, wasRestored: cluster.report.restores > 0)
        cluster.ledger.attempts.recordFailure(of: position, nextAttempt: attempt, at: cluster.now)
        if attempt > 1 { cluster.report.laterAttempts += 1 }
        if attempt > 1, isExact { cluster.report.exactLaterAttempts += 1 }
        guard cluster.clientRandom.below(5) > 0 else {
          leaveUndone(position, attempt: attempt, releases: event["releases"] ?? "0", filter, cluster)
          continue
        }
        let number = SimulatedMessage.number(in: event["data"] ?? "")
        cluster.log("the HTTP worker receives message \(number) (\(position))")
        try cluster.ledger.checkSharedDelivery(number, .atLeastOnce, to: index)
        cluster.report.workerDeliveries += 1
        positions.append("\"\(position)\"")
      }
      guard !positions.isEmpty else { return }
      let body = "{\"positions\":[\(positions.joined(separator: ","))]}"
      cluster.after(.milliseconds(cluster.clientRandom.below(6) == 0 ? 3500 : 10)) {
        guard let node = cluster.randomEdge else { return }
        cluster.request("POST", "/v1/groups/workers/ack?\(filter)", body: body, to: node) {
          response throws(CheckError) in
          // When the clocks catch up, the group can expire.
          if let response, !cluster.ledger.haveSessionsAged { _ = try isSuccess(response) }
        }
      }
    }
  }

  private func leaveUndone(
    _ position: Position, attempt: Int, releases: String, _ filter: String, _ cluster: SimulatedCluster
  ) {
    let choices: [(String, String)?] = [
      ("extend", ",\"ackWait\":3"), ("retry", ",\"delay\":5.5"), ("retry", ""),
      ("release", ",\"releases\":\(releases)"), nil,
    ]
    guard let (action, more) = choices[cluster.clientRandom.below(choices.count)] else { return }
    // Some requests arrive as the lease ends, or after the next delivery.
    cluster.after(.milliseconds(cluster.clientRandom.below(3) == 0 ? 1500 + cluster.clientRandom.below(2000) : 10)) {
      guard let node = cluster.randomEdge else { return }
      let body = "{\"position\":\"\(position)\",\"attempt\":\(attempt)\(more)}"
      if action == "release" { cluster.ledger.attempts.recordRelease(of: position, attempt: attempt) }
      cluster.request("POST", "/v1/groups/workers/\(action)?\(filter)", body: body, to: node) {
        response throws(CheckError) in
        cluster.log(
          "the HTTP worker's \(action) of \(position) gets \(response.map { "\($0.status)" } ?? "no response")")
        if action == "release", response?.status == 204 { cluster.ledger.attempts.confirmRelease(of: position) }
        if action == "retry", response?.status == 204 {
          cluster.ledger.attempts.recordFailure(of: position, nextAttempt: attempt + 1, at: cluster.now)
        }
        if let response, response.status != 404, response.status != 409 { _ = try isSuccess(response) }
      }
    }
  }

  private func resendFailure(_ cluster: SimulatedCluster) {
    guard let node = cluster.randomEdge, let failure = cluster.ledger.givenUpByGroup.popLast() else { return }
    let position = cluster.ledger.map.position(ShardID(0), failure.copy)
    cluster.request("POST", "/v1/dead-letters/\(position)", to: node) { response throws(CheckError) in
      cluster.log("sending message \(failure.message) again gets \(response.map { "\($0.status)" } ?? "no response")")
      switch response?.status {
      case 204: cluster.report.resentFailures += 1
      // An earlier request has succeeded, or the message has expired.
      case 404, 410: break
      case nil, 503, 507: cluster.ledger.givenUpByGroup.append(failure)
      case let status?: throw CheckError("sending a failure again got status \(status): \(response?.body.text ?? "")")
      }
    }
  }

  private func isSuccess(_ response: SimulatedRequest.Response) throws(CheckError) -> Bool {
    guard [200, 204, 503, 507].contains(response.status) else {
      throw CheckError("a worker received status \(response.status): \(response.body.text)")
    }
    return response.status < 300
  }
}
