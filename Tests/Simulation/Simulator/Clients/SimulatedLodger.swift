internal import Access
internal import Core

/// A user with grants for two rooms, whom an administrator takes out of one. It loses that room on all nodes, and
/// nothing else.
final class SimulatedLodger {
  /// The publishers write to this one.
  private static let lostRoom = "t0"

  /// A WebSocket that presents all grants, also the bad ones, and subscribes to each room.
  private final class Visit: SimulatedClient {
    let description: String
    let stalledUntil = Instant.zero
    let process: SimulatedProcess?
    var socket: SimulatedSocket?
    /// Whether the node has confirmed the subscription to `lostRoom`, and has not ended it.
    private(set) var isInRoom = false
    private var wasTold = false
    private unowned let lodger: SimulatedLodger
    /// The response to the upgrade, until it is complete.
    private var head: [UInt8]? = []
    private let input = WebSocketInput()

    init(of lodger: SimulatedLodger, at node: SimulatedMachine) {
      self.lodger = lodger
      description = "\(lodger.name) at \(node.name)"
      process = node.process
    }

    func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }

    func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
      guard socket != nil else { return }
      var frames = bytes
      if let known = head {
        let received = known + bytes.array
        head = received
        guard let end = received.indices.first(where: { received[$0...].starts(with: "\r\n\r\n".utf8) }) else { return }
        guard received.starts(with: "HTTP/1.1 101".utf8) else { return connectionEnded(cluster) }
        head = nil
        frames = Bytes(Array(received[(end + 4)...]))
      }
      for message in try input.receive(frames) { try check(try ReceivedJSON.members(of: message), cluster) }
    }

    private func check(_ message: [String: String], _ cluster: SimulatedCluster) throws(CheckError) {
      switch (message["op"], message["id"]) {
      case ("event", _) where message["topic"] == SimulatedLodger.lostRoom && wasTold:
        throw CheckError("\(description) receives a message of a room after it was told that it has lost it")
      case ("subscribed", "foreign"), ("subscribed", "expired"), ("subscribed", "other"):
        throw CheckError("\(description) has entered a room with a bad grant: \(message["id"] ?? "")")
      case ("subscribed", "lost"):
        isInRoom = !wasTold
        guard let earlier = lodger.lastEarlierProcess, let process, process.processID > earlier,
          lodger.isPredictable(cluster)
        else { return }
        throw CheckError("\(description) has entered a room from which it was removed before the node started")
      case ("revoked", _):
        isInRoom = false
        wasTold = true
        cluster.report.roomsLost += 1
        let isExpected = lodger.isBeingRemoved && message["topics"] == "[\"\(SimulatedLodger.lostRoom)\"]"
        guard !isExpected, lodger.isPredictable(cluster) else { return }
        throw CheckError("\(description) has lost \(message["topics"] ?? ""), which nobody has taken from it")
      default: break
      }
    }
  }

  let name: String
  private let issuedAt: Int64
  private let restores: Int
  private var visits: [Visit] = []
  private var isBeingRemoved = false
  /// Set when the removal is acknowledged. Processes that start later have higher numbers.
  private var lastEarlierProcess: Int?
  var isRemoved: Bool { lastEarlierProcess != nil }
  var visitCount: Int { visits.count }

  init(_ name: String, _ cluster: SimulatedCluster) {
    self.name = name
    issuedAt = SimulatedMachine.correctTime(cluster.now).milliseconds / 1000
    restores = cluster.report.restores
  }

  /// A clock that jumps by a day lets grants and removals expire, and restored directories are older than the removal.
  private func isPredictable(_ cluster: SimulatedCluster) -> Bool {
    restores == cluster.report.restores && !cluster.machines.contains(where: \.hasBeenDayAhead)
  }

  private func grant(_ topic: String, of user: String? = nil, age: Int64 = 0) -> String {
    SimulatedUsers.token(
      claims: "{\"sub\":\"\(user ?? name)\",\"iat\":\(issuedAt - age),\"tidings\":{\"topic\":\"\(topic)\"}}")
  }

  func visit(_ node: SimulatedMachine, _ cluster: SimulatedCluster) {
    let visit = Visit(of: self, at: node)
    let socket = cluster.connect(visit, to: node)
    visit.socket = socket
    visits.append(visit)
    let rooms = [
      (id: "kept", topic: "kept", grant: grant("kept")),
      (id: "lost", topic: Self.lostRoom, grant: grant(Self.lostRoom)),
      (id: "foreign", topic: "closed", grant: grant("closed", of: "somebody")),
      (id: "other", topic: "closed", grant: grant("kept")),
      (id: "expired", topic: "closed", grant: grant("closed", age: 100 * 86_400)),
    ]
    cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1", as: name), through: socket)
    for room in rooms {
      let operation =
        "{\"op\":\"subscribe\",\"id\":\"\(room.id)\",\"topic\":\"\(room.topic)\",\"grant\":\"\(room.grant)\"}"
      cluster.send(WebSocketInput.frame(operation), through: socket)
    }
  }

  func remove(at node: SimulatedMachine, _ cluster: SimulatedCluster) {
    isBeingRemoved = true
    // With "now", a node whose clock is behind would miss the grant.
    let before = WallTime(milliseconds: (issuedAt + 1) * 1000).timestamp
    let body = "{\"user\":\"\(name)\",\"topic\":\"\(Self.lostRoom)\",\"before\":\"\(before)\"}"
    cluster.request("POST", "/v1/revocations", body: body, to: node) { [self] response in
      guard response?.status == 200, lastEarlierProcess == nil else { return }
      cluster.log("\(name) is taken out of a room")
      lastEarlierProcess = Int(cluster.nextDescriptor())
    }
  }

  func leave(_ cluster: SimulatedCluster) { for visit in visits { visit.connectionEnded(cluster) } }

  /// For a cluster that has recovered. An edge may still be waiting to connect to a broker again.
  func checkIsOut(_ cluster: SimulatedCluster) throws {
    guard isRemoved, isPredictable(cluster) else { return }
    try cluster.wait(until: "\(name) has lost its room on all nodes", within: .seconds(20)) {
      !visits.contains { visit in
        visit.isInRoom && visit.socket != nil && cluster.machines.contains { $0.isUp && $0.process === visit.process }
      }
    }
  }
}

/// Lets one lodger after the other connect to some nodes, takes it out of its room, and lets it try again.
final class SimulatedLodgers {
  private static let visitsBeforeRemoval = 3
  private static let visitsInAll = 6

  private var random: SeededGenerator
  private var lodgers: [SimulatedLodger] = []

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x6c6f_6467) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    cluster.after(.milliseconds(random.below(2000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge else { return }
    guard let newest = lodgers.last, newest.visitCount < Self.visitsInAll else {
      // The connections of the previous lodger stay for the final check.
      lodgers.dropLast().last?.leave(cluster)
      return lodgers.append(SimulatedLodger("lodger-\(lodgers.count)", cluster))
    }
    if newest.visitCount < Self.visitsBeforeRemoval || newest.isRemoved {
      newest.visit(node, cluster)
    } else {
      newest.remove(at: node, cluster)
    }
  }

  func checkAllAreOut(_ cluster: SimulatedCluster) throws {
    for lodger in lodgers.suffix(2) {
      try lodger.checkIsOut(cluster)
      lodger.leave(cluster)
    }
  }
}
