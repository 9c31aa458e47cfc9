internal import Core

/// Uses the cluster as an application does, and requires that it works in time: publishing, reading old messages,
/// workers and leases.
final class ServiceCheck {
  private static let lease = ["Tidings-Lease: 5s"]
  private static let renewalInterval = TimeSpan.milliseconds(1250)
  private static let retryInterval = TimeSpan.milliseconds(250)
  /// operations.md promises that the status is not `ok` when a publish has waited this long.
  static let stalledAfter = TimeSpan.seconds(5)

  private let cluster: SimulatedCluster
  /// One topic in each shard that no filter has split off.
  let topics: [String]
  /// The producer of the one topic lives, and that of the other has disappeared.
  private let leased: (kept: String, abandoned: String)
  private var renewsThrough: [SimulatedMachine]

  /// Prepares a group and two leases, while the cluster is still healthy.
  init(_ cluster: SimulatedCluster) throws {
    self.cluster = cluster
    let map = cluster.ledger.map
    // The first level alone can decide the shard. The ledger ignores topics whose first level has one
    // letter.
    let candidates = (0..<20).flatMap { number in "ABCDEFGHIJKLMNOPQRSTUVWXYZ".map { "\($0)/service-\(number)" } }
    topics = (0..<map.count).compactMap { shard in candidates.first { map.shard(of: Bytes($0)).index == shard } }
    leased = ("\(topics[cluster.random.below(topics.count)])/kept", "\(topics[0])/abandoned")
    renewsThrough = cluster.machines.filter { !$0.isBroker || cluster.plan.brokersServeClients }
    try cluster.require(204, "GET", pollTarget)
    for topic in [leased.kept, leased.abandoned] {
      try cluster.require(200, "POST", "/v1/topics/\(topic)", headers: Self.lease, body: "begun")
    }
    renewLease()
  }

  private var pollTarget: String { "/v1/events?group=service&topic=\(topics[0])&limit=1000&wait=1&ackWait=1" }

  func keepLease(through nodes: [SimulatedMachine]) { renewsThrough = nodes }

  func end() { renewsThrough = [] }

  private func renewLease() {
    guard !renewsThrough.isEmpty else { return }
    for node in renewsThrough { cluster.request("POST", "/v1/topics/\(leased.kept)", headers: Self.lease, to: node) }
    cluster.after(Self.renewalInterval, renewLease)
  }

  func requirePublishing(through nodes: [SimulatedMachine], until deadline: Instant) throws {
    try require("POST", topics.map { "/v1/topics/\($0)" }, body: "served", through: nodes, until: deadline) {
      $0.status == 200
    }
  }

  func requireReadingAndWorkers(through nodes: [SimulatedMachine], until deadline: Instant) throws {
    let oldest = (0..<cluster.plan.topics).map { "/v1/events?topic=t\($0)&since=earliest&limit=1" }
    try require("GET", oldest, through: nodes, until: deadline) { $0.status == 200 || $0.status == 204 }
    // The worker acknowledges nothing, so it gets the messages again. Short retention can remove them first.
    guard !cluster.plan.hasShortRetention else { return }
    try require("GET", [pollTarget], through: Array(nodes.suffix(1)), until: deadline) { $0.status == 200 }
  }

  /// Only the topic whose producer has disappeared is closed.
  func checkLeases(through nodes: [SimulatedMachine], until deadline: Instant) throws {
    guard !nodes.isEmpty, !cluster.plan.hasShortRetention else { return }
    try require("POST", ["/v1/topics/\(leased.kept)"], body: "alive", through: [nodes[0]], until: deadline) {
      $0.status == 200
    }
    try require("GET", ["/v1/events?topic=\(leased.abandoned)&since=earliest"], through: [nodes[0]], until: deadline) {
      $0.body.text.contains("\"failed\"")
    }
  }

  /// Tries each topic once through each node. Returns how many publishes each node has acknowledged.
  func countAcknowledged(through nodes: [SimulatedMachine]) throws -> [Int] {
    var counts = nodes.map { _ in 0 }
    var waiting = nodes.count * topics.count
    let start = cluster.now
    for (index, node) in nodes.enumerated() {
      for topic in topics {
        cluster.request("POST", "/v1/topics/\(topic)", body: "tried", to: node) { [cluster] response in
          waiting -= 1
          if cluster.now - start >= Self.stalledAfter { cluster.lastUnconfirmedPublish = cluster.now }
          if response?.status == 200 { counts[index] += 1 }
        }
      }
    }
    try cluster.wait(until: "the publishes are answered") { waiting == 0 }
    return counts
  }

  /// Sends all requests to all nodes at once, and repeats each until it succeeds.
  private func require(
    _ method: String, _ targets: [String], body: String = "", through nodes: [SimulatedMachine],
    until deadline: Instant, isSuccess: @escaping (SimulatedRequest.Response) -> Bool
  ) throws {
    let requests = nodes.flatMap { node in targets.map { (node: node, target: $0) } }
    var answers: [String?] = requests.map { _ in "no answer" }
    func attempt(_ index: Int) {
      cluster.request(method, requests[index].target, body: body, to: requests[index].node) { [cluster] response in
        if let response, isSuccess(response) { return answers[index] = nil }
        answers[index] = response.map { "\($0.status) \($0.body.text.prefix(300))" } ?? "no answer"
        if cluster.now < deadline { cluster.after(Self.retryInterval) { attempt(index) } }
      }
    }
    requests.indices.forEach(attempt)
    while let index = answers.firstIndex(where: { $0 != nil }) {
      guard cluster.now < deadline else {
        let (node, target) = requests[index]
        throw CheckError(
          "a majority is fit, but \(node.name) has not served \(method) \(target) in time: \(answers[index] ?? "")")
      }
      try cluster.wait(.milliseconds(20))
    }
  }
}
