internal import Core
internal import SSE

/// Enters a topic, and watches who else is present there.
final class SimulatedMember: SimulatedClient {
  static let topic = "room"

  let index: Int
  var socket: SimulatedSocket?
  /// It never reconnects.
  var isRemoved = false
  /// The members that it knows; nil before the first list.
  private(set) var present: Set<String>?
  private var exchange = HTTPExchange()
  private var events = EventStreamInput()

  init(index: Int) { self.index = index }

  var name: String { "m\(index)" }
  var description: String { "member \(index)" }
  let stalledUntil = Instant.zero

  func connect(to edge: SimulatedMachine, _ cluster: SimulatedCluster) {
    exchange = HTTPExchange()
    events = EventStreamInput()
    present = nil
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    cluster.log("member \(index) connects to \(edge.name)")
    let target = "/v1/events?topic=quiet&enter=\(Self.topic)&member=\(name)&presence=\(Self.topic)"
    cluster.send(HTTPExchange.request("GET", target, ["Accept: text/event-stream"], as: name), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket = nil }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      // The node asks a member to connect again. With HTTP/2, the connection stays open.
      case .end: socket.take()?.close()
      case .head: continue
      case .body(let piece):
        for event in events.receive(piece) where event.type.text == "tidings.presence" {
          try update(try ReceivedJSON.members(of: event.data))
        }
      }
    }
  }

  private func update(_ members: [String: String]) throws(CheckError) {
    if let list = members["members"] {
      present = Set(try names(in: list))
    } else {
      guard present != nil else {
        throw CheckError("\(description) received a change of the members before their list")
      }
      for name in try names(in: members["left"] ?? "[]") { present?.remove(name) }
      for name in try names(in: members["joined"] ?? "[]") { present?.insert(name) }
    }
    guard let count = members["count"].flatMap({ Int($0) }), count == present?.count else {
      throw CheckError(
        "\(description) knows \(present?.sorted() ?? []), but the count of the members is \(members["count"] ?? "missing")"
      )
    }
  }

  private func names(in list: String) throws(CheckError) -> [String] {
    var names: [String] = []
    for member in try ReceivedJSON.elements(of: list) { names.append(try ReceivedJSON.members(of: member)["id"] ?? "") }
    return names
  }
}

extension SimulatedCluster {
  func performNextAction(of member: SimulatedMember) {
    guard !member.isRemoved else { return }
    after(.milliseconds(200 + clientRandom.below(4000))) { self.performNextAction(of: member) }
    if let socket = member.socket {
      guard !isHealing, clientRandom.below(100) < plan.disconnectPercent else { return }
      log("member \(member.index) disconnects")
      if clientRandom.below(2) == 0 { close(socket) } else { breakConnection(socket) }
      member.connectionEnded(self)
    } else if let edge = randomEdge {
      member.connect(to: edge, self)
    }
  }

  /// Removes one member permanently when the faults end. The others must notice.
  func removeOneMember() {
    guard members.count > 1, let member = members.last else { return }
    log("member \(member.index) leaves for good")
    member.isRemoved = true
    if let socket = member.socket { breakConnection(socket) }
    member.connectionEnded(self)
  }

  func presenceRecoveryProblem() -> String? {
    guard !isStoppedByDamage(ledger.map.shard(of: Bytes(SimulatedMember.topic)).index) else { return nil }
    let expected = Set(members.filter { !$0.isRemoved }.map(\.name))
    for member in members where !member.isRemoved && member.present != expected {
      return
        "member \(member.index) knows that \(member.present?.sorted() ?? []) are present instead of \(expected.sorted())"
    }
    return nil
  }
}
