internal import Core
internal import Node

/// The receiver of a webhook for all topics. It fails at random, is away for a while, and loses responses. A message may only arrive when it has
/// accepted all earlier ones of the shard, and in the end it must have them all.
final class SimulatedReceiver {
  static let url = "http://receiver/events"
  private static let name = "the webhook's receiver"

  /// The state that a backup saves and restores.
  struct Progress {
    var isCreated = false
    /// How far it has accepted each shard without a hole.
    var accepted: [LedgerCursor]
  }

  var progress: Progress
  var awayUntil = Instant.zero
  private let topics: TopicSet
  private let failurePercent: Int
  private var random: SeededGenerator

  init(_ plan: SimulationPlan) {
    progress = Progress(accepted: Array(repeating: LedgerCursor(), count: plan.shards))
    topics = TopicSet.all(of: plan)
    random = SeededGenerator(seed: plan.seed ^ 0x686f_6f6b)
    failurePercent = [5, 15, 30][random.below(3)]
  }

  /// Creates the webhook, and now and then changes it in a way that must lose nothing.
  func performNextAction(_ cluster: SimulatedCluster) {
    cluster.after(.milliseconds(500 + random.below(2000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge, let id = cluster.id else { return }
    guard progress.isCreated else {
      let body = "{\"url\":\"\(Self.url)\",\"topics\":[\"\(cluster.plan.wildcard)\"],\"cursor\":\"\(Cursor(cluster: id))\"}"
      return cluster.request("POST", "/v1/webhooks/all", body: body, to: node) { [self] response throws(CheckError) in
        if let response, try Self.isDone(response) { progress.isCreated = true }
      }
    }
    guard !cluster.isHealing else { return }
    switch random.below(20) {
    case 0: awayUntil = cluster.now + .milliseconds(random.below(8000))
    case 1:
      cluster.request("PUT", "/v1/webhooks/all", body: "{\"newSecret\":true}", to: node) { response throws(CheckError) in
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

  /// Returns the status; nil if the node gets no response. `own` is what this connection was told has been accepted.
  fileprivate func receive(_ body: Bytes, id: String?, own: inout Cursor, _ cluster: SimulatedCluster) throws(CheckError) -> Int? {
    let event = try ReceivedJSON.members(of: body)
    let (shard, follows, offset) = try event["topic"] == nil ? checkGap(event, cluster) : checkMessage(event, id: id, cluster)
    guard offset > own[shard] else {
      throw CheckError("\(Self.name) received offset \(offset) of shard \(shard) after it had accepted \(own[shard])")
    }
    var accepted = progress.accepted[shard.index]
    try cluster.ledger.checkProgress(upTo: follows, shard: shard.index, topics, seen: &accepted, by: Self.name)
    let isFaulty = !cluster.isHealing && random.below(100) < failurePercent
    if cluster.now < awayUntil { return nil }
    if isFaulty, random.below(3) > 0 { return [500, 429, 302][random.below(3)] }
    cluster.log("\(Self.name) accepts \(id ?? "")")
    cluster.ledger.skip(to: offset, shard: shard.index, seen: &accepted)
    progress.accepted[shard.index] = accepted
    cluster.report.webhookDeliveries += 1
    if isFaulty { return nil }
    own[shard] = offset
    return 204
  }

  /// The post covers the offsets after `follows`, up to `offset`.
  private typealias Range = (shard: ShardID, follows: Offset, offset: Offset)

  private func checkMessage(_ event: [String: String], id: String?, _ cluster: SimulatedCluster) throws(CheckError) -> Range {
    let (position, number) = (try ReceivedJSON.position(event["position"] ?? ""), SimulatedMessage.number(in: event["data"] ?? ""))
    guard cluster.ledger.record(at: position.offset, position.shard.index)?.message == number else {
      throw CheckError("\(Self.name) received message \(number), which is not committed at \(position)")
    }
    guard id?.hasSuffix("_\(position.shard.value)_\(position.offset.value)") == true else {
      throw CheckError("\(Self.name) received the message at \(position) with the identifier \(id ?? "")")
    }
    return (position.shard, Offset(position.offset.value - 1), position.offset)
  }

  private func checkGap(_ event: [String: String], _ cluster: SimulatedCluster) throws(CheckError) -> Range {
    let gap = try ReceivedJSON.members(of: Bytes(event["data"] ?? ""))
    let (from, to) = (try ReceivedJSON.cursor(gap["from"] ?? ""), try ReceivedJSON.cursor(gap["to"] ?? ""))
    guard gap["reason"] == "expired", cluster.plan.hasShortRetention, let end = to.positions.first(where: { $0.offset > from[$0.shard] }) else {
      throw CheckError("\(Self.name) received an unexpected gap notice: \(event["data"] ?? "")")
    }
    try cluster.ledger.checkExists(end, for: Self.name)
    cluster.report.gaps += 1
    return (end.shard, from[end.shard], end.offset)
  }

  func recoveryProblem(_ cluster: SimulatedCluster) -> String? {
    for (shard, accepted) in progress.accepted.enumerated() {
      guard let missing = cluster.ledger.nextMessage(in: shard, topics, after: accepted) else { continue }
      return "\(Self.name) has not received message \(missing.message) at offset \(missing.offset) of shard \(shard)"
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
    private var accepted = Cursor(cluster: ClusterID(0))

    init(_ process: SimulatedProcess) { self.process = process }

    func request(json body: Bytes?, headers: [(name: String, value: String)]) throws(WebError) -> WebResponse {
      var status: Int?
      if process.isAlive, let receiver = process.cluster.receiver {
        let id = headers.first { $0.name == "webhook-id" }?.value
        do throws(CheckError) { status = try receiver.receive(body ?? Bytes(), id: id, own: &accepted, process.cluster) } catch {
          process.cluster.fail(error.text)
        }
      }
      guard let status else { throw WebError("it closed the connection") }
      return WebResponse(status: status, body: Bytes(), maximumAge: nil, retryAfter: status == 429 ? .seconds(1) : nil)
    }
  }
}
