internal import Core
internal import Node

/// The receiver of a webhook for all topics. It fails at random, is away for a while, and loses responses. A message
/// may only arrive when it has accepted all earlier ones of the topic, and in the end it must have them all.
final class SimulatedReceiver {
  static let url = "http://receiver/events"
  private static let name = "the webhook's receiver"

  /// The state that a backup saves and restores.
  struct Progress {
    var isCreated = false
    /// How far it has accepted each topic in each shard without a hole. The first index is the shard.
    var accepted: [[LedgerCursor]]
  }

  var progress: Progress
  var awayUntil = Instant.zero
  private let failurePercent: Int
  private var random: SeededGenerator

  init(_ plan: SimulationPlan) {
    progress = Progress(
      accepted: Array(repeating: Array(repeating: LedgerCursor(), count: plan.topics), count: plan.shards))
    random = SeededGenerator(seed: plan.seed ^ 0x686f_6f6b)
    failurePercent = [5, 15, 30][random.below(3)]
  }

  /// Creates the webhook, and now and then changes it in a way that must lose nothing.
  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(500 + random.below(2000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge, let id = cluster.id else { return }
    guard progress.isCreated else {
      let body =
        "{\"url\":\"\(Self.url)\",\"topics\":[\"\(cluster.plan.wildcard)\"],\"cursor\":\"\(Cursor(cluster: id))\"}"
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
    let (shard, topic, follows, offset) =
      try event["topic"] == nil ? checkGap(event, cluster) : checkMessage(event, id: id, cluster)
    if let topic, let earlier = own[topic], offset <= earlier {
      throw CheckError(
        "\(Self.name) received offset \(offset) of shard \(shard) after it had accepted \(earlier) of the same topic")
    }
    var accepted = progress.accepted[shard.index]
    let isOvertaking = accepted.indices.contains { other in
      other != topic
        && cluster.ledger.nextMessage(in: shard.index, TopicSet(other), after: accepted[other]).map {
          $0.offset < offset
        } == true
    }
    for concerned in topic.map({ [$0] }) ?? Array(accepted.indices) {
      try cluster.ledger.checkProgress(
        upTo: follows, shard: shard.index, TopicSet(concerned), seen: &accepted[concerned], by: Self.name)
      cluster.ledger.skip(to: offset, shard: shard.index, seen: &accepted[concerned])
    }
    let isFaulty = !cluster.isHealing && random.below(100) < failurePercent
    if cluster.now < awayUntil { return nil }
    if isFaulty, random.below(3) > 0 { return [500, 429, 302][random.below(3)] }
    cluster.log("\(Self.name) accepts \(id ?? "")")
    progress.accepted[shard.index] = accepted
    cluster.report.webhookDeliveries += 1
    if topic != nil, isOvertaking { cluster.report.webhookOvertakings += 1 }
    if isFaulty { return nil }
    if let topic { own[topic] = offset }
    return 204
  }

  /// The post covers the offsets after `follows`, up to `offset`. A gap has no topic, and covers them for all.
  private typealias Range = (shard: ShardID, topic: Int?, follows: Offset, offset: Offset)

  private func checkMessage(_ event: [String: String], id: String?, _ cluster: SimulatedCluster) throws(CheckError)
    -> Range
  {
    let position = try ReceivedJSON.position(event["position"] ?? "")
    let number = SimulatedMessage.number(in: event["data"] ?? "")
    guard let record = cluster.ledger.record(at: position.offset, position.shard.index), record.message == number else {
      throw CheckError("\(Self.name) received message \(number), which is not committed at \(position)")
    }
    guard (0..<cluster.plan.topics).contains(Int(record.topic)) else {
      throw CheckError("\(Self.name) received the message at \(position), which belongs to another topic")
    }
    try cluster.ledger.properties.check(event: event, by: Self.name)
    guard id?.hasSuffix("_\(position.shard.value)_\(position.offset.value)") == true else {
      throw CheckError("\(Self.name) received the message at \(position) with the identifier \(id ?? "")")
    }
    return (position.shard, Int(record.topic), Offset(position.offset.value - 1), position.offset)
  }

  private func checkGap(_ event: [String: String], _ cluster: SimulatedCluster) throws(CheckError) -> Range {
    let gap = try ReceivedJSON.members(of: Bytes(event["data"] ?? ""))
    let from = try ReceivedJSON.cursor(gap["from"] ?? "")
    let to = try ReceivedJSON.cursor(gap["to"] ?? "")
    guard gap["reason"] == "expired", cluster.plan.hasShortRetention,
      let end = to.positions.first(where: { $0.offset > from[$0.shard] })
    else {
      throw CheckError("\(Self.name) received an unexpected gap notice: \(event["data"] ?? "")")
    }
    try cluster.ledger.checkExists(end, for: Self.name)
    cluster.report.gaps += 1
    return (end.shard, nil, from[end.shard], end.offset)
  }

  func recoveryProblem(_ cluster: SimulatedCluster) -> String? {
    for (shard, topics) in progress.accepted.enumerated() {
      for (topic, accepted) in topics.enumerated() {
        guard let missing = cluster.ledger.nextMessage(in: shard, TopicSet(topic), after: accepted) else { continue }
        return "\(Self.name) has not received message \(missing.message) at offset \(missing.offset) of shard \(shard)"
      }
    }
    return nil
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
