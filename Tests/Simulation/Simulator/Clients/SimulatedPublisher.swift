internal import Core

/// Publishes one message at a time over HTTP or a WebSocket, through a random edge. With idempotency keys, it repeats
/// each message until it is acknowledged.
final class SimulatedPublisher: SimulatedClient {
  let index: Int
  /// The only topic of this publisher, if not nil. It publishes there on the condition that the newest message is still
  /// the one it knows.
  let conditionalTopic: Int?
  /// Whether it sets idempotency keys. Without them it cannot repeat a message safely, so it gives up a message that
  /// failed.
  let setsIdempotencyKeys: Bool
  var isPublishing = false
  var isWaiting = false
  var message: UInt32 = 0
  var topic = 0
  var startedAt = Instant.zero
  var head = Offset.zero
  var isStopped = false
  var socket: SimulatedSocket?
  private var call = HTTPCall()
  private var usesWebSocket = false
  private var upgrade = HTTPExchange()
  private var frames: WebSocketInput?

  init(index: Int, conditionalTopic: Int?) {
    self.index = index
    self.conditionalTopic = conditionalTopic
    setsIdempotencyKeys = conditionalTopic != nil || index % 3 != 2
  }

  var description: String { "publisher \(index)" }
  let stalledUntil = Instant.zero

  /// The message was refused, or its result is unknown.
  private func publishFailed() {
    isWaiting = false
    if !setsIdempotencyKeys { isPublishing = false }
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    call = HTTPCall()
    if isWaiting { publishFailed() }
  }

  /// Sends the message to the edge, on the existing connection or a new one.
  func sendMessage(_ cluster: SimulatedCluster) {
    guard let socket = socket ?? connect(cluster) else { return publishFailed() }
    isWaiting = true
    if usesWebSocket { return cluster.send(WebSocketInput.frame(operation(cluster)), through: socket) }
    var headers: [String] = []
    if setsIdempotencyKeys { headers.append("Idempotency-Key: \(message)") }
    if conditionalTopic != nil { headers.append("If-Match: \"\(head)\"") }
    let timeToLive = cluster.plan.timeToLive(of: message)
    if timeToLive > 0 { headers.append("Tidings-TTL: \(timeToLive)ms") }
    if let property = cluster.ledger.properties.value(for: message) {
      headers.append("Tidings-Properties: \(PropertyCheck.name)=\(property)")
    }
    let method = cluster.plan.isRetained(message) ? "PUT" : "POST"
    cluster.send(
      HTTPExchange.request(
        method, "/v1/topics/t\(topic)", headers,
        body: SimulatedMessage.payload(message, padding: cluster.plan.payloadBytes)), through: socket)
  }

  private func connect(_ cluster: SimulatedCluster) -> SimulatedSocket? {
    guard let edge = cluster.randomEdge else { return nil }
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    usesWebSocket = cluster.clientRandom.below(3) == 0
    upgrade = HTTPExchange()
    frames = nil
    if usesWebSocket { cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), through: socket) }
    return socket
  }

  /// The message as an operation of `tidings.v1`.
  private func operation(_ cluster: SimulatedCluster) -> String {
    var text = ""
    if setsIdempotencyKeys { text += ",\"key\":\"\(message)\"" }
    if conditionalTopic != nil { text += ",\"ifMatch\":\(head)" }
    return cluster.operation(publishing: message, to: topic, with: text)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    if usesWebSocket { return try receiveFrames(bytes, cluster) }
    guard let (status, body) = try call.receive(bytes) else { return }
    try receiveResult(status, body, cluster)
  }

  private func receiveFrames(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    var received = bytes
    if frames == nil {
      upgrade.receive(bytes)
      guard case .head(let status) = try upgrade.next() else { return }
      // A node that drains or has no cluster yet refuses the upgrade.
      guard status == 101 else { return cluster.disconnect(self) }
      var rest = ByteBuffer()
      swap(&rest, &upgrade.input)
      received = rest.freeze()
      frames = WebSocketInput()
    }
    for text in try frames!.receive(received) {
      let members = try ReceivedJSON.members(of: text)
      switch members["op"] {
      case "published": try receiveResult(200, text, cluster)
      case "error": try receiveResult(members["code"] == "precondition-failed" ? 412 : 503, text, cluster)
      default: break
      }
    }
  }

  private func receiveResult(_ status: Int, _ body: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard isWaiting else { throw CheckError("publisher \(index) received a response without a request") }
    isWaiting = false
    let members = try ReceivedJSON.members(of: body)
    switch status {
    case 200:
      let position = try ReceivedJSON.position(members["position"] ?? "")
      let isDuplicate = members["duplicate"] == "true"
      if isDuplicate, !setsIdempotencyKeys {
        throw CheckError("message \(message) was published only once, but shard \(position.shard) reports a duplicate")
      }
      try cluster.ledger.checkAcknowledgement(
        message, at: position, expectedHead: conditionalTopic == nil || isDuplicate ? nil : head)
      head = position.offset
      isPublishing = false
    case 412:
      // Only the HTTP response has the newest offset as a number.
      let text =
        members["head"]
        ?? members["detail"]?.split(separator: " ").compactMap { UInt64($0.prefix { $0.isNumber }) }.first.map {
          "\($0)"
        }
      head = Offset(text.flatMap { UInt64($0) } ?? 0)
      isPublishing = false
    case 503, 507:
      cluster.log("publisher \(index): message \(message) is refused: \(members["detail"] ?? "")")
      if members["outcome"] == "unknown" { cluster.lastUnconfirmedPublish = cluster.now }
      // The publisher will not send this message again, so it must never appear.
      if members["outcome"] == "refused", !setsIdempotencyKeys { cluster.ledger.forbid(message) }
      publishFailed()
    default: throw CheckError("publisher \(index) received the unexpected status \(status): \(body.text)")
    }
  }
}

extension SimulatedCluster {
  /// A message as an operation of `tidings.v1`. Each of the further `members` begins with a comma.
  func operation(publishing message: UInt32, to topic: Int, with members: String = "") -> String {
    var text = "{\"op\":\"publish\",\"ref\":\(message),\"topic\":\"t\(topic)\"" + members
    let timeToLive = plan.timeToLive(of: message)
    if timeToLive > 0 { text += ",\"ttl\":\"\(timeToLive)ms\"" }
    if plan.isRetained(message) { text += ",\"retain\":true" }
    if let property = ledger.properties.value(for: message) {
      text += ",\"properties\":{\"\(PropertyCheck.name)\":\"\(property)\"}"
    }
    return text + ",\"data\":\"\(SimulatedMessage.payload(message, padding: plan.payloadBytes))\"}"
  }

  func performNextAction(of publisher: SimulatedPublisher) {
    after(.milliseconds(1 + clientRandom.below(2 * plan.thinkMilliseconds))) { self.performNextAction(of: publisher) }
    if publisher.isWaiting {
      // Without a response, the publisher tries another edge.
      if now - publisher.startedAt > .seconds(30), clientRandom.below(100) == 0 { disconnect(publisher) }
      return
    }
    if publisher.socket != nil, clientRandom.below(100) < plan.disconnectPercent { disconnect(publisher) }
    if publisher.isPublishing {
      if now - publisher.startedAt < .seconds(plan.retrySeconds) || isHealing { publisher.sendMessage(self) }
      return
    }
    guard !publisher.isStopped else { return }
    publisher.message = nextMessage
    nextMessage += 1
    publisher.topic = publisher.conditionalTopic ?? clientRandom.below(plan.topics - 1)
    publisher.isPublishing = true
    publisher.startedAt = now
    publisher.sendMessage(self)
  }

  fileprivate func disconnect(_ publisher: SimulatedPublisher) {
    guard let socket = publisher.socket else { return }
    if clientRandom.below(2) == 0 { close(socket) } else { breakConnection(socket) }
    publisher.connectionEnded(self)
  }
}
