import Core
import MQTT
import SSE
import Testing

@testable import Simulator

/// A connection that does only what a scenario tells it. The clients of the simulator act at random instead.
class ScriptedConnection: SimulatedClient {
  let description: String
  var stalledUntil = Instant.zero
  unowned let cluster: SimulatedCluster
  private var socket: SimulatedSocket?
  /// Everything that has arrived.
  var text = ""

  init(to node: SimulatedMachine, speaking port: SimulatedPort = .http, _ cluster: SimulatedCluster) {
    description = "a client of the scenario at \(node.name)"
    self.cluster = cluster
    socket = cluster.connect(self, to: node, speaking: port)
  }

  var isOpen: Bool { socket != nil }

  func send(_ bytes: Bytes) { if let socket { cluster.send(bytes, through: socket) } }
  /// Otherwise its window can be so narrow that it receives only 80 kB a second.
  func widenWindow() { socket?.capacity = .max }
  /// Otherwise its window can be so wide that it receives 64 kB at once.
  func narrowWindow() { socket?.capacity = 4000 }
  func close() { socket.take()?.close() }
  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) { text += bytes.text }
  func connectionEnded(_ cluster: SimulatedCluster) { close() }

  /// Sends a request, and returns the reply as soon as it contains `end`.
  @discardableResult func call(_ request: Bytes, until end: String) throws -> String {
    text = ""
    send(request)
    try cluster.wait(until: "\(description) receives '\(end)'") { text.contains(end) }
    return exchange(&text, with: "")
  }
}

/// Behaves like `EventSource`: it reconnects with the last ID, each time to the next node, until the answer is 204.
final class ScriptedEventSource: SimulatedClient {
  let description: String
  let stalledUntil = Instant.zero
  private(set) var events: [(type: String, data: String)] = []
  private(set) var hasEnded = false
  private var nodes: [SimulatedMachine]
  private var socket: SimulatedSocket?
  private var exchange = HTTPExchange()
  private var input = EventStreamInput()
  private var resumeHeaders: [String] = []

  init(_ query: String, at nodes: [SimulatedMachine], _ cluster: SimulatedCluster) {
    description = "/v1/events?\(query)"
    self.nodes = nodes
    connect(cluster)
  }

  /// See `ScriptedConnection.widenWindow`.
  func widenWindow() { socket?.capacity = .max }

  private func connect(_ cluster: SimulatedCluster) {
    if !input.lastEventID.isEmpty { resumeHeaders = ["Last-Event-ID: \(input.lastEventID)"] }
    exchange = HTTPExchange()
    input = EventStreamInput()
    let socket = cluster.connect(self, to: nodes[0])
    self.socket = socket
    nodes.append(nodes.removeFirst())
    cluster.send(
      HTTPExchange.request("GET", description, ["Accept: text/event-stream"] + resumeHeaders), through: socket)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while true {
      switch try exchange.next() {
      case .needMore: return
      case .head(let status): hasEnded = status == 204
      case .body(let body): events += input.receive(body).map { ($0.type.text, $0.data.text) }
      case .end: return connectionEnded(cluster)
      }
    }
  }

  func connectionEnded(_ cluster: SimulatedCluster) {
    guard let socket = socket.take() else { return }
    socket.close()
    if !hasEnded { cluster.after(.milliseconds(200)) { self.connect(cluster) } }
  }
}

final class ScriptedMQTTClient: ScriptedConnection {
  /// How long it takes to acknowledge a delivery; nil if it leaves that to the scenario.
  var workTime = TimeSpan?.some(.zero)
  private(set) var messages: [(payload: String, identifier: UInt16)] = []
  /// All packets except messages.
  private(set) var packets: [MQTTPacket] = []
  private(set) var isSessionPresent = false
  private(set) var subscriptions = 0
  private(set) var disconnectReason: MQTTReasonCode?
  /// The packet identifiers of each step of a delivery that the node has sent with success.
  private(set) var steps: [MQTTDeliveryAck.Step: [UInt16]] = [:]
  private let version: MQTTVersion
  private var decoder: MQTTDecoder
  private var input = ByteBuffer()

  /// Returns when the client is connected. Its will has its name as the payload.
  init(
    _ name: String, _ version: MQTTVersion = .v5, at node: SimulatedMachine, isPersistent: Bool = false,
    window: UInt16? = nil, willDelay: UInt32? = nil, _ cluster: SimulatedCluster,
    with change: (inout MQTTConnect) -> Void = { _ in }
  ) throws {
    self.version = version
    decoder = MQTTDecoder(client: version)
    super.init(to: node, speaking: .mqtt, cluster)
    var connect = MQTTConnect(version, clientIdentifier: Bytes(name + SessionChecker.scriptedMark))
    connect.isCleanStart = !isPersistent
    if isPersistent { connect.properties.sessionExpiry = 1800 }
    if let window { connect.properties.receiveMaximum = window }
    if let willDelay {
      connect.will = MQTTWill(topic: Bytes("w/\(name)"), payload: Bytes(name))
      connect.will?.qos = .atLeastOnce
      connect.will?.properties.willDelay = willDelay
    }
    change(&connect)
    send(connect)
    try cluster.wait(until: "\(name) is connected") { !packets.isEmpty }
    guard case .connectAck(let ack) = packets[0], ack.reasonCode == .success else {
      throw CheckError("\(name) receives \(packets[0])")
    }
    isSessionPresent = ack.isSessionPresent
  }

  var payloads: [String] { messages.map(\.payload) }

  func send(_ packet: some MQTTOwnedPacket) {
    var bytes = ByteBuffer()
    packet.append(version, into: &bytes)
    send(bytes.freeze())
  }

  /// Returns when the subscription is confirmed.
  @discardableResult func subscribe(_ filter: String, _ qos: MQTTQoS = .atLeastOnce) throws -> Self {
    let before = subscriptions
    send(MQTTSubscribe(.max, [MQTTSubscription(Bytes(filter), qos)]))
    try cluster.wait(until: "\(filter) is confirmed") { subscriptions > before }
    return self
  }

  func publish(_ payload: String, to topic: String, _ head: MQTTPublishHead) {
    let topic = Bytes(topic)
    let payload = Bytes(payload)
    let nothing = Bytes()
    var bytes = ByteBuffer()
    head.append(version, topic: topic.bytes, properties: nothing.bytes, payload: payload.bytes, into: &bytes)
    send(bytes.freeze())
  }

  override func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    input.append(bytes)
    let all = Bytes(copying: input.bytes)
    var offset = 0
    while true {
      switch decoder.next(all.bytes, &offset) {
      case .needMore, .finished: return input.removeFirst(offset)
      case .tooLarge, .failed: throw CheckError("\(description) receives an invalid packet")
      case .packet(.publish(let message)):
        messages.append((all.slice(message.payload).text, message.packetIdentifier))
        if message.qos != .atMostOnce {
          answer(message.qos == .exactlyOnce ? .received : .acknowledged, message.packetIdentifier)
        }
      case .packet(let packet): handle(packet)
      }
    }
  }

  private func handle(_ packet: MQTTPacket) {
    packets.append(packet)
    switch packet {
    case .subscribeAck(let ack): subscriptions += ack.reasonCodes.count { !$0.isFailure }
    case .disconnect(let disconnect): disconnectReason = disconnect.reasonCode
    case .deliveryAck(let ack) where !ack.reasonCode.isFailure:
      steps[ack.step, default: []].append(ack.packetIdentifier)
      if ack.step == .received { answer(.release, ack.packetIdentifier) }
      if ack.step == .release { answer(.complete, ack.packetIdentifier) }
    default: break
    }
  }

  private func answer(_ step: MQTTDeliveryAck.Step, _ identifier: UInt16) {
    if let workTime { cluster.after(workTime) { self.send(MQTTDeliveryAck(step, identifier)) } }
  }
}

extension SimulatedCluster {
  /// The elements of a list in a JSON object.
  static func list(_ name: String, in object: String) throws -> [[String: String]] {
    try ReceivedJSON.elements(of: #require(ReceivedJSON.members(of: Bytes(object))[name], "\(object)")).map(
      ReceivedJSON.members)
  }

  /// The data of the stored messages.
  func stored(_ filter: String) throws -> [String] {
    var found = [String]()
    var start = "since=earliest"
    while true {
      let body = try require(
        200, "GET", "/v1/events?topic=\(SimulationPlan.encode(filter))&limit=\(plan.eventsPerPoll)&\(start)")
      let events = try Self.list("events", in: body.text)
      guard !events.isEmpty, let cursor = try ReceivedJSON.members(of: body)["cursor"] else { return found }
      found += events.compactMap { $0["data"] }
      start = "cursor=\(cursor)"
    }
  }

  /// Spreads the messages over 16 topics below `h/`, and repeats the request until each is stored once.
  func publish(_ payloads: [String]) throws {
    let events = payloads.enumerated().map { #"{"topic":"h/\#($0 % 16)","data":"\#($1)","key":"\#($1)"}"# }
    try retry(until: "the messages are stored") {
      try !require(200, "POST", "/v1/publish", body: "[\(events.joined(separator: ","))]").text.contains("\"error\"")
    }
  }
}
