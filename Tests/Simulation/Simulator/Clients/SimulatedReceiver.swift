internal import Core
internal import Node

/// The receiver of a webhook for all topics. It fails at random, is away for a while, loses responses, and refuses some
/// messages for good. A message may only arrive when each earlier one of its topic is accepted or in the topic of
/// failures, and in the end that must hold for all.
final class SimulatedReceiver {
  static let url = "http://receiver/events"
  private static let name = "the webhook's receiver"
  private static let badMessageInterval: UInt32 = 97

  /// The state that a backup saves and restores.
  struct Progress {
    var isCreated = false
    /// How far it has accepted each topic without a hole.
    var accepted: [LedgerCursor]
  }

  var progress: Progress
  var awayUntil = Instant.zero
  private let failurePercent: Int
  private var random: SeededGenerator

  init(_ plan: SimulationPlan) {
    progress = Progress(accepted: (0..<plan.topics).map { LedgerCursor(topic: $0) })
    random = SeededGenerator(seed: plan.seed ^ 0x686f_6f6b)
    failurePercent = [5, 15, 30][random.below(3)]
  }

  /// Creates the webhook, and now and then changes it in a way that must lose nothing.
  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(500 + random.below(2000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge, let id = cluster.id else { return }
    guard progress.isCreated else {
      let body =
        "{\"url\":\"\(Self.url)\",\"topics\":[\"\(cluster.plan.wildcard)\"],\"attempts\":3,\"cursor\":\"\(Cursor(cluster: id))\"}"
      return cluster.request("POST", "/v1/webhooks/all", body: body, to: node) { [self] response throws(CheckError) in
        if let response, try Self.isDone(response) { progress.isCreated = true }
      }
    }
    guard !cluster.isHealing else { return }
    switch random.below(20) {
    case 0: awayUntil = cluster.now + .milliseconds(random.below(8000))
    case 1:
      cluster.request("PUT", "/v1/webhooks/all", body: "{\"newSecret\":true}", to: node) {
        response throws(CheckError) in
        if let response { _ = try Self.isDone(response) }
      }
    default: break
    }
  }

  private static func isDone(_ response: SimulatedRequest.Response) throws(CheckError) -> Bool {
    guard [200, 201, 409, 503, 507].contains(response.status) else {
      throw CheckError("a request about the webhook received status \(response.status): \(response.body.text)")
    }
    return response.status < 500
  }

  /// Returns the status; nil if the node gets no response. `own` is what this connection was told has been accepted of
  /// each topic.
  fileprivate func receive(_ body: Bytes, id: String?, own: inout [Int: Offset], _ cluster: SimulatedCluster)
    throws(CheckError) -> Int?
  {
    let event = try ReceivedJSON.members(of: body)
    var accepted = acceptedOrGivenUp(cluster.ledger)
    let record = try event["topic"] == nil ? nil : checkMessage(event, id: id, &accepted, cluster.ledger)
    if record == nil { try checkGap(event, &accepted, cluster) }
    if let record, let earlier = own[record.topic], record.offset <= earlier {
      throw CheckError("\(Self.name) received \(record) after it had accepted offset \(earlier) of the same topic")
    }
    let isFaulty = !cluster.isHealing && random.below(100) < failurePercent
    if cluster.now < awayUntil { return nil }
    if let record, record.message % Self.badMessageInterval == 0, !cluster.isHealing { return 422 }
    if isFaulty, random.below(3) > 0 { return [500, 429, 302][random.below(3)] }
    cluster.log("\(Self.name) accepts \(id ?? "")")
    progress.accepted = accepted
    cluster.report.webhookDeliveries += 1
    let waiting = accepted.compactMap { cluster.ledger.nextMessage(after: $0)?.position }
    if let record, waiting.contains(where: { $0.shard == record.position.shard && $0.offset < record.offset }) {
      cluster.report.webhookOvertakings += 1
    }
    if isFaulty { return nil }
    if let record { own[record.topic] = record.offset }
    return 204
  }

  private func acceptedOrGivenUp(_ ledger: Ledger) -> [LedgerCursor] {
    progress.accepted.map { cursor in
      var cursor = cursor
      while let next = ledger.nextMessage(after: cursor), ledger.givenUpByWebhook.contains(next.position) {
        cursor.skip(to: next.offset)
      }
      return cursor
    }
  }

  private func checkMessage(_ event: [String: String], id: String?, _ accepted: inout [LedgerCursor], _ ledger: Ledger)
    throws(CheckError) -> LedgerRecord
  {
    let position = try ReceivedJSON.position(event["position"] ?? "")
    let record = try ledger.record(
      of: SimulatedMessage.number(in: event["data"] ?? ""), at: position, toldTo: Self.name)
    try ledger.properties.check(event: event, by: Self.name)
    guard id?.hasSuffix("_\(position.shard.value)_\(position.offset.value)") == true else {
      throw CheckError("\(Self.name) received \(record) with the identifier \(id ?? "")")
    }
    try ledger.checkProgress(
      upTo: Offset(record.offset.value - 1), seen: &accepted[record.topic], by: Self.name, because: "\(record)")
    accepted[record.topic].skip(to: record.offset)
    return record
  }

  private func checkGap(_ event: [String: String], _ accepted: inout [LedgerCursor], _ cluster: SimulatedCluster)
    throws(CheckError)
  {
    let gap = try ReceivedGap(
      ReceivedJSON.members(of: Bytes(event["data"] ?? "")), for: [cluster.plan.wildcard], cluster, by: Self.name)
    for topic in accepted.indices {
      gap.tell(&accepted[topic], cluster.ledger)
      guard let range = gap.range(ofTopic: topic, cluster.ledger) else { continue }
      try cluster.ledger.checkProgress(upTo: range.from, seen: &accepted[topic], by: Self.name, because: "a later gap")
      try cluster.ledger.checkGap(upTo: range.to, seen: &accepted[topic], by: Self.name)
    }
  }

  func recoveryProblem(_ cluster: SimulatedCluster) -> String? {
    acceptedOrGivenUp(cluster.ledger).compactMap(cluster.ledger.nextMessage).first.map {
      "\(Self.name) has not received \($0)"
    }
  }
}

/// How one process reaches the receiver.
struct SimulatedWebServer: WebServer {
  let process: SimulatedProcess

  func makeClient(timeout: TimeSpan, maximumResponse: Int) -> any WebClient { Connection(process) }

  private final class Connection: WebClient {
    private let process: SimulatedProcess
    private var accepted: [Int: Offset] = [:]

    init(_ process: SimulatedProcess) { self.process = process }

    func request(json body: Bytes?, headers: [(name: String, value: String)]) throws(WebError) -> WebResponse {
      var status: Int?
      if process.isAlive, let receiver = process.cluster.receiver {
        let id = headers.first { $0.name == "webhook-id" }?.value
        do throws(CheckError) {
          status = try receiver.receive(body ?? Bytes(), id: id, own: &accepted, process.cluster)
        } catch {
          process.cluster.fail(error.text)
        }
      }
      guard let status else { throw WebError("it closed the connection") }
      return WebResponse(status: status, body: Bytes(), maximumAge: nil, retryAfter: status == 429 ? .seconds(1) : nil)
    }
  }
}
