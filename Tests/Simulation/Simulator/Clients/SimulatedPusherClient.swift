internal import COpenSSL
internal import Core
internal import JSON

/// A page in a presence channel, which sends client events. Each change of the members must fit the list that it has,
/// and it must get no event twice, and none of its own.
final class SimulatedPusherClient: SimulatedClient {
  static let application = "w: {protocol: 'pusher', id: '1', key: 'key', secrets: '\(secret)', clientEvents: true}"
  /// The ledger ignores topics whose first level is one letter.
  static let topic = "w/presence/room"
  private static let secret = "the secret of the application"
  private static let channel = "presence-room"

  let index: Int
  /// Nil until the subscription is confirmed.
  private(set) var members: Set<String>?
  /// What this connection has received.
  private(set) var changes: [String] = []
  private(set) var events: Set<String> = []
  private var isRemoved = false
  private var socket: SimulatedSocket?
  private var socketID = ""
  private var exchange = HTTPExchange()
  /// Nil before the upgrade.
  private var frames: WebSocketInput?
  private var sentCount = 0

  init(index: Int) { self.index = index }

  /// The first two are the same user.
  var user: String { "u\(max(1, index))" }
  var description: String { "Pusher client \(index)" }
  let stalledUntil = Instant.zero

  func connect(to edge: SimulatedMachine, _ cluster: SimulatedCluster) {
    exchange = HTTPExchange()
    frames = nil
    changes = []
    events = []
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    cluster.log("\(description) connects to \(edge.name)")
    cluster.send(WebSocketInput.upgrade(to: "/app/key?protocol=7", protocol: "pusher"), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket.take()?.close()
    members = nil
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !isRemoved else { return }
    cluster.after(.milliseconds(200 + cluster.clientRandom.below(2000))) { self.performNextAction(cluster) }
    guard socket != nil else {
      if let edge = cluster.randomEdge { connect(to: edge, cluster) }
      return
    }
    // The last one leaves for good when the faults end. The others must notice.
    isRemoved = cluster.isHealing && self === cluster.pusherClients.last
    if isRemoved || (!cluster.isHealing && cluster.clientRandom.below(100) < cluster.plan.disconnectPercent) {
      connectionEnded(cluster)
    } else if members != nil, !cluster.isHealing {
      whisper(cluster)
    } else if frames != nil {
      send("pusher:ping", cluster) { _ in }
    }
  }

  func whisper(_ cluster: SimulatedCluster) {
    sentCount += 1
    send("client-typing", cluster) { json in
      json.member("socket", socketID)
      json.member("number", sentCount)
    }
  }

  private func send(_ event: String, _ cluster: SimulatedCluster, _ data: (inout JSONBuilder) -> Void) {
    guard let socket else { return }
    let message = Bytes.object { json in
      json.member("event", event)
      json.member("channel", Self.channel)
      json.object("data", data)
    }
    cluster.send(WebSocketInput.frame(message.text), through: socket)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard let frames else {
      exchange.receive(bytes)
      guard case .head(let status) = try exchange.next() else { return }
      guard status != 503 else { return connectionEnded(cluster) }
      guard status == 101 else { throw CheckError("\(description) received the status \(status)") }
      self.frames = WebSocketInput()
      return try receive(Bytes(copying: exchange.input.bytes), cluster)
    }
    for message in try frames.receive(bytes) where socket != nil { try handle(message, cluster) }
  }

  private func handle(_ text: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    let message = try ReceivedJSON.members(of: text)
    let data = try ReceivedJSON.members(of: Bytes(message["data"] ?? ""))
    let member = data["user_id"] ?? ""
    func require(_ condition: Bool) throws(CheckError) {
      if !condition { throw CheckError("\(description) knows \(members?.sorted() ?? []), and received \(text.text)") }
    }
    switch message["event"] {
    case "pusher:connection_established":
      socketID = data["socket_id"] ?? ""
      subscribe(cluster)
    case "pusher_internal:subscription_succeeded":
      let presence = try ReceivedJSON.members(of: Bytes(data["presence"] ?? ""))
      members = Set(try ReceivedJSON.members(of: Bytes(presence["hash"] ?? "")).keys)
      try require(members?.contains(user) == true)
    case "pusher_internal:member_added":
      changes.append("+" + member)
      try require(members?.insert(member).inserted == true)
    case "pusher_internal:member_removed":
      changes.append("-" + member)
      try require(members?.remove(member) != nil)
    case "client-typing": try require(members != nil && data["socket"] != socketID && events.insert(text.text).inserted)
    case "pusher:error":
      guard let code = Int(data["code"] ?? ""), code < 4300 else { return }
      try require(code >= 4100)
      connectionEnded(cluster)
    default: try require(message["event"] == "pusher:pong")
    }
  }

  private func subscribe(_ cluster: SimulatedCluster) {
    let member = Bytes.object { $0.member("user_id", user) }.text
    let signed = Array("\(socketID):\(Self.channel):\(member)".utf8)
    var code = [UInt8](repeating: 0, count: 32)
    HMAC(EVP_sha256(), Self.secret, Int32(Self.secret.utf8.count), signed, signed.count, &code, nil)
    send("pusher:subscribe", cluster) { json in
      json.member("channel", Self.channel)
      json.member("auth", "key:" + code.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined())
      json.member("channel_data", member)
    }
  }
}

extension SimulatedCluster {
  func pusherRecoveryProblem() -> String? {
    let shards = [ledger.map.shard(of: Bytes(SimulatedPusherClient.topic)).index, 0]
    guard !shards.contains(where: isStoppedByDamage) else { return nil }
    let staying = pusherClients.dropLast()
    let expected = Set(staying.map(\.user))
    return staying.first { $0.members != expected }.map {
      "\($0.description) knows that \($0.members?.sorted() ?? []) are members instead of \(expected.sorted())"
    }
  }
}
