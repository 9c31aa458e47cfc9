internal import Access
internal import Core

/// The users of a simulated cluster. All clients send a token, which a node without access rules ignores.
enum SimulatedUsers {
  static let secret = "the secret that signs the tokens of the simulation"
  static let application = "application"
  static let applicationToken = token(of: application)

  static func token(of user: String) -> String {
    token(claims: "{\"sub\":\"\(user)\",\"jti\":\"of-\(user)\",\"exp\":4000000000}")
  }

  static func token(claims: String) -> String {
    do throws(TokenError) {
      return try TokenSigner(secret: Bytes(secret)).sign(claims: Bytes(claims))!
    } catch { preconditionFailure("\(error)") }
  }

  static func rules(admittingGuest: Bool) -> String {
    "user \(application) subscribe #, publish #, admin\nusers subscribe room, subscribe quiet, publish u/#\n"
      + (admittingGuest ? "user guest subscribe t0\n" : "")
  }
}

/// A user whose permission comes and goes. It reads one topic in every way there is, often slowly, and must receive nothing
/// that was published after its node had time to load the rules without it.
final class SimulatedGuest {
  /// A node looks at its files once a second.
  private static let revocationTime = TimeSpan.milliseconds(2500)

  private var stalledUntil = Instant.zero
  private var sockets: [SimulatedSocket] = []
  private var isAdmitted = true
  private var idleUntil = Instant.zero
  private var changeCount = 0
  /// The first message that each machine must not deliver. Only used for lookup.
  private var firstForbidden: [Int: UInt32] = [:]

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return disconnect() }
    cluster.after(.milliseconds(cluster.clientRandom.below(3000))) { self.performNextAction(cluster) }
    guard cluster.now >= idleUntil else { return }
    switch cluster.clientRandom.below(8) {
    case 0, 1: changeRules(cluster)
    case 2: disconnect()
    case 3, 4: stalledUntil = cluster.now + .milliseconds(cluster.clientRandom.below(8000))
    default: break
    }
    if !sockets.contains(where: \.isOpen) { connect(cluster) }
  }

  private func changeRules(_ cluster: SimulatedCluster) {
    isAdmitted.toggle()
    cluster.log("the guest \(isAdmitted ? "is admitted again" : "loses its permission")")
    cluster.operatorFiles.write(SimulatedUsers.rules(admittingGuest: isAdmitted), to: SimulationPlan.rulesPath)
    changeCount += 1
    firstForbidden = [:]
    guard !isAdmitted else { return }
    cluster.report.revocations += 1
    for machine in cluster.machines { forbidLaterMessages(on: machine, change: changeCount, cluster) }
  }

  private func forbidLaterMessages(on machine: SimulatedMachine, change: Int, _ cluster: SimulatedCluster) {
    cluster.after(Self.revocationTime) { [self, began = cluster.now] in
      guard change == changeCount else { return }
      if let process = machine.process, process.pausedUntil > began {
        return forbidLaterMessages(on: machine, change: change, cluster)
      }
      firstForbidden[machine.index] = cluster.nextMessage
    }
  }

  private func connect(_ cluster: SimulatedCluster) {
    guard let machine = cluster.randomEdge else { return }
    let isAmbush = isAdmitted && cluster.clientRandom.below(3) == 0
    let since = isAmbush || cluster.clientRandom.below(2) == 0 ? "earliest" : "latest"
    let ways = [
      ("/v1/events?topic=t0&since=\(since)", "text/event-stream"),
      ("/v1/events?topic=t0&since=\(since)", "application/x-ndjson"),
      ("/v1/events?topic=t0&since=latest&wait=20", "application/json"), ("/v1/streams/t0?live=stream", "*/*"),
      ("/v1/streams/t0?live=sse&offset=\(since == "latest" ? "now" : "-1")", "*/*"),
    ]
    if isAmbush {
      // The worst moment for a revocation: the node is still sending old messages.
      stalledUntil = cluster.now + .seconds(6)
      idleUntil = cluster.now + .seconds(7)
      cluster.after(.milliseconds(300)) { if self.isAdmitted, !cluster.isHealing { self.changeRules(cluster) } }
    }
    let choices = isAmbush ? Array(0...ways.count) : [cluster.clientRandom.below(ways.count + 1)]
    sockets = choices.map { choice in
      let reader = Reader(of: self, at: machine, way: choice < ways.count ? ways[choice].0 : "WebSocket")
      cluster.log("\(reader.description) connects to \(machine.name)")
      let socket = cluster.connect(reader, to: machine)
      reader.socket = socket
      if isAmbush { socket.capacity = 100 }
      if choice < ways.count {
        cluster.send(
          HTTPExchange.request("GET", ways[choice].0, ["Accept: \(ways[choice].1)", "Connection: close"], as: "guest"),
          through: socket)
      } else {
        cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1", as: "guest"), through: socket)
        cluster.send(
          WebSocketInput.frame("{\"op\":\"subscribe\",\"id\":1,\"topics\":[\"t0\"],\"since\":\"\(since)\"}"),
          through: socket)
      }
      return socket
    }
  }

  private func disconnect() { for socket in exchange(&sockets, with: []) { socket.close() } }

  /// One connection of the guest.
  private final class Reader: SimulatedClient {
    let description: String
    weak var socket: SimulatedSocket?
    private let guest: SimulatedGuest
    private let machine: SimulatedMachine
    /// The last digits that have arrived. In every format, a message is eight digits and a letter.
    private var digits: [UInt8] = []

    init(of guest: SimulatedGuest, at machine: SimulatedMachine, way: String) {
      self.guest = guest
      self.machine = machine
      description = "the guest (\(way))"
    }

    var stalledUntil: Instant { guest.stalledUntil }

    func connectionEnded(_ cluster: SimulatedCluster) {}

    func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
      // With HTTP/2, the connection would stay open after a refusal, and the guest would wait there for nothing.
      if ["HTTP/1.1 4", "HTTP/1.1 5"].contains(where: bytes.text.hasPrefix) { socket?.close() }
      for byte in bytes.array {
        let before = digits
        digits = (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) ? before.suffix(7) + [byte] : []
        guard byte == UInt8(ascii: "Z"), before.count == 8 else { continue }
        cluster.report.guestDeliveries += 1
        let message = SimulatedMessage.number(in: String(decoding: before, as: UTF8.self))
        if let first = guest.firstForbidden[machine.index], message >= first, cluster.ledger.isCommitted(message) {
          throw CheckError(
            "\(description) received message \(message) from \(machine.name), although it had lost its permission before message \(first)"
          )
        }
      }
    }
  }
}
