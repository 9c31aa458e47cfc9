internal import Core

extension SimulatedCluster {
  /// Without faults: each node refuses a command of a traced client. Pages from any nodes must show each refusal once,
  /// in the list and in the trace.
  func checkRefusalsAndTrace() throws {
    let started = try ReceivedJSON.members(of: try require(201, "POST", "/v1/traces?client=probe"))
    let probes = machines.filter { !$0.isBroker || plan.brokersServeClients }.map {
      SimulatedVisitor("probe", at: $0, self)
    }
    defer { for probe in probes { probe.connectionEnded(self) } }
    try wait(until: "the probes are connected") { probes.allSatisfy(\.isConnected) }
    for case let socket? in probes.map(\.socket) { send(Bytes("NONSENSE\r\n"), through: socket) }
    try wait(until: "the probes are refused") { !probes.contains(where: \.isConnected) }
    for target in ["/v1/refusals?search=NONSENSE", "/v1/traces/\(started["id"] ?? "")?search=NONSENSE"] {
      var items = [[String: String]]()
      var after = String?.some("")
      while let cursor = after, items.count <= probes.count {
        let page = try Self.page(
          try require(200, "GET", "\(target)&limit=\(1 + clientRandom.below(2))&after=\(cursor)"))
        items += page.items
        after = page.next
      }
      let listed = items.map { "\($0["client"] ?? "") at \($0["node"] ?? "")" }.sorted()
      guard listed == probes.map(\.description).sorted() else {
        throw CheckError("\(target) shows \(listed) instead of \(probes)")
      }
    }
  }

  /// During the faults: everything is traced, which must change nothing for the clients.
  func traceEverything() {
    guard !isHealing else { return }
    after(.milliseconds(2000 + clientRandom.below(6000)), traceEverything)
    if let node = randomEdge {
      request("POST", "/v1/traces?for=2s&" + (clientRandom.below(2) == 0 ? "topic=%23" : "address=::/0"), to: node)
    }
  }
}
