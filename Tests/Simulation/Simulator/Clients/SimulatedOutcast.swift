internal import Core

/// A user or a device that an administrator revokes by a request. A node that starts later never admits it, and a node
/// that refuses it ends its connections.
final class SimulatedOutcast {
  enum Way: CaseIterable {
    case user, token, deletedDevice, rotatedDevice
  }

  /// A connection that has signed in and does nothing.
  final class Visit: SimulatedClient {
    let description: String
    let stalledUntil = Instant.zero
    let process: SimulatedProcess?
    fileprivate var socket: SimulatedSocket?
    private(set) var isAdmitted = false
    private var received = ""
    var isOpen: Bool { socket != nil }

    fileprivate init(_ description: String, _ process: SimulatedProcess?) {
      self.description = description
      self.process = process
    }

    func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) {
      received += bytes.text
      isAdmitted = ["+OK", "HTTP/1.1 101"].contains { received.utf8.starts(with: $0.utf8) }
    }

    func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }
  }

  /// Only an administrator may ask this, and no shard is needed to refuse it: `403` means that the client has signed
  /// in.
  static let probe = "/v1/owned?kind=keys"
  /// Far more than the node needs, because the network can lose the end of the connection several times.
  private static let endingTime = TimeSpan.seconds(10)

  let name: String
  private let way: Way
  /// Nil until the device was created.
  private(set) var password: String?
  private(set) var visits: [Visit] = []
  /// Set when the revocation is acknowledged. Processes that start later have higher numbers.
  private(set) var lastEarlierProcess: Int?

  init(_ name: String, _ way: Way, at node: SimulatedMachine, _ cluster: SimulatedCluster) {
    self.name = name
    self.way = way
    guard way == .deletedDevice || way == .rotatedDevice else {
      password = SimulatedUsers.token(of: name)
      return
    }
    cluster.request("POST", "/v1/devices", body: "{\"names\":[\"\(name)\"]}", to: node) {
      [self] response throws(CheckError) in
      guard let response else { return }
      guard [201, 503, 507].contains(response.status) else {
        throw CheckError("creating \(name) is answered with \(response.body.text)")
      }
      guard let items = try ReceivedJSON.members(of: response.body)["items"] else { return }
      password = try ReceivedJSON.members(of: ReceivedJSON.elements(of: items)[0])["secret"]
    }
  }

  var authorization: String {
    var encoded = ByteBuffer()
    Base64.append(encoded: Bytes("\(name):\(password ?? "")").bytes, into: &encoded)
    return "Authorization: Basic " + encoded.freeze().text
  }

  func visit(_ node: SimulatedMachine, speaking port: SimulatedPort, _ cluster: SimulatedCluster) {
    let visit = Visit("\(name) at \(node.name)", node.process)
    let socket = cluster.connect(visit, to: node, speaking: port)
    visit.socket = socket
    visits.append(visit)
    let upgrade = WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1", headers: [authorization])
    cluster.send(port == .redis ? Bytes("AUTH \(name) \(password ?? "")\r\n") : upgrade, through: socket)
  }

  func revoke(at node: SimulatedMachine, _ cluster: SimulatedCluster) {
    let (method, target, body) =
      switch way {
      case .user: ("POST", "/v1/revocations", "{\"user\":\"\(name)\"}")
      case .token: ("POST", "/v1/revocations", "{\"token\":\"of-\(name)\"}")
      case .deletedDevice: ("DELETE", "/v1/devices/\(name)", "")
      case .rotatedDevice: ("POST", "/v1/devices/\(name)/secret", "")
      }
    cluster.request(method, target, body: body, to: node) { [self] response in
      guard response?.status == 200, lastEarlierProcess == nil else { return }
      cluster.log("\(name) is revoked")
      cluster.report.outcasts += 1
      lastEarlierProcess = Int(cluster.nextDescriptor())
    }
  }

  /// Tries to sign in after the revocation. `done` gets the status.
  func knock(at node: SimulatedMachine, _ cluster: SimulatedCluster, done: @escaping (Int?) -> Void = { _ in }) {
    guard let process = node.process, let lastEarlierProcess else { return done(nil) }
    let admitted = visits.filter { $0.process === process && $0.isAdmitted }
    let restores = cluster.report.restores
    cluster.request("GET", Self.probe, headers: [authorization], to: node) { [self] response throws(CheckError) in
      defer { done(response?.status) }
      guard restores == cluster.report.restores else { return }
      if response?.status == 403, process.processID > lastEarlierProcess {
        throw CheckError("\(node.name) admits \(name), which was revoked before the node started")
      }
      guard response?.status == 401 else { return }
      cluster.after(Self.endingTime) { [refusedAt = cluster.now] in
        guard node.process === process, process.pausedUntil <= refusedAt, let visit = admitted.first(where: \.isOpen)
        else { return }
        throw CheckError("the connection of \(visit.description) continues, although the node refuses its credentials")
      }
    }
  }

  func leave(_ cluster: SimulatedCluster) { for visit in visits { visit.connectionEnded(cluster) } }
}

/// Lets one outcast after the other connect, revokes it, and keeps trying its credentials.
final class SimulatedOutcasts {
  private static let remembered = 4

  private var random: SeededGenerator
  private var outcasts: [SimulatedOutcast] = []
  private var count = 0
  private var restores = 0

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x6f75_7463) }

  func performNextAction(_ cluster: SimulatedCluster) {
    // The restored directories are older than the revocations.
    if exchange(&restores, with: cluster.report.restores) != restores {
      for outcast in exchange(&outcasts, with: []) { outcast.leave(cluster) }
    }
    guard !cluster.isHealing else { return }
    cluster.after(.milliseconds(random.below(1000))) { self.performNextAction(cluster) }
    guard let node = cluster.randomEdge else { return }
    if let outcast = outcasts.isEmpty ? nil : outcasts[random.below(outcasts.count)] {
      outcast.knock(at: node, cluster)
    }
    guard let newest = outcasts.last, newest.password != nil, newest.lastEarlierProcess == nil else {
      return addOutcast(at: node, cluster)
    }
    if newest.visits.count < 3 {
      newest.visit(node, speaking: random.below(2) == 0 ? .http : .redis, cluster)
    } else {
      newest.revoke(at: node, cluster)
    }
  }

  private func addOutcast(at node: SimulatedMachine, _ cluster: SimulatedCluster) {
    guard outcasts.isEmpty || random.below(4) == 0 else { return }
    if outcasts.count == Self.remembered { outcasts.removeFirst().leave(cluster) }
    count += 1
    outcasts.append(
      SimulatedOutcast("outcast-\(count)", SimulatedOutcast.Way.allCases[random.below(4)], at: node, cluster))
  }

  /// Checks that all nodes of a cluster that has recovered refuse the outcasts, and have ended their connections.
  func checkAllAreOut(_ cluster: SimulatedCluster) throws {
    guard restores == cluster.report.restores else { return }
    // An edge may still be waiting to connect to a broker again.
    let deadline = cluster.now + .seconds(20)
    for outcast in outcasts where outcast.lastEarlierProcess != nil {
      for node in cluster.machines where node.isUp && (!node.isBroker || cluster.plan.brokersServeClients) {
        while true {
          var status: Int??
          outcast.knock(at: node, cluster) { status = $0 }
          try cluster.wait(until: "a request ends") { status != nil }
          let isConnected = outcast.visits.contains { $0.process === node.process && $0.isAdmitted && $0.isOpen }
          if status == 401, !isConnected { break }
          guard cluster.now < deadline else {
            throw CheckError("\(node.name) does not keep out \(outcast.name), which was revoked")
          }
          try cluster.wait(.milliseconds(500))
        }
      }
    }
  }
}
