internal import Core
internal import SSE

/// A publisher of a Mercure hub, and pages that move from node to node with their last event ID.
///
/// The data of an update is its index in `updates`.
final class SimulatedMercureClients {
  fileprivate struct Update {
    let topics: [String]
    let isPrivate: Bool
    /// Set when the update is acknowledged. Otherwise it may be stored late, or not at all.
    var id: String?
  }

  static let prefix = "@hub/"
  /// Its entry in the file of `--applications`.
  static let application = """
    hub: {protocol: "mercure", publisherKeys: "\(SimulatedUsers.secret)", subscriberKeys: "\(SimulatedUsers.secret)",
      subscriptions: true}
    """
  static let path = "/.well-known/mercure"
  private static let topics = ["/books/1", "/books/2", "/users/ann", "/users/bob"]

  private var updates: [Update] = []
  private var random: SeededGenerator
  private var isPublishing = false
  private let pages = [
    Page("topic=/books/%7Bid%7D", selecting: ["/books/1", "/books/2"], granted: "/users/ann"),
    Page("match=/books/2&match_urlpattern=/users/:name", selecting: Array(topics[1...]), granted: "/books/2"),
  ]

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  var deliveries: Int { pages.reduce(0) { $0 + $1.received.count } }

  static func authorization(_ action: String, _ selector: String) -> String {
    "Authorization: Bearer " + SimulatedUsers.token(claims: #"{"mercure":{"\#(action)":["\#(selector)"]}}"#)
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard !cluster.isHealing else { return }
    cluster.after(.milliseconds(random.below(1000))) { self.performNextAction(cluster) }
    for page in pages {
      if random.below(8) == 0 { page.connectionEnded(cluster) } else { page.connect(cluster) }
    }
    if !isPublishing, let node = cluster.randomEdge { publish(at: node, cluster) }
  }

  private func publish(at node: SimulatedMachine, _ cluster: SimulatedCluster) {
    let number = updates.count
    let topics = (0...random.below(3)).map { _ in Self.topics[random.below(Self.topics.count)] }
    let update = Update(topics: topics, isPrivate: random.below(2) == 0)
    updates.append(update)
    var fields = topics.map { "topic=\($0)" } + ["data=\(number)"]
    if update.isPrivate { fields.append("private=on") }
    if random.below(2) == 0 { fields.append("id=update-\(number)") }
    isPublishing = true
    let headers = [Self.authorization("publish", "*")]
    cluster.request("POST", Self.path, headers: headers, body: fields.joined(separator: "&"), to: node) { [self] in
      isPublishing = false
      if let response = $0, response.status == 200 { updates[number].id = response.body.text }
    }
  }

  /// Checks that each page has received what it should: once, in order, and with the ID that the publisher was told.
  func finish(_ cluster: SimulatedCluster) throws {
    try cluster.wait(until: "the last update has its response", within: .seconds(40)) { !isPublishing }
    for page in pages {
      let expected = updates.indices.filter { updates[$0].id != nil && page.wants(updates[$0]) }
      let deadline = cluster.now + .seconds(90)
      while let last = expected.last, !page.received.contains(where: { $0.number == last }), cluster.now < deadline {
        page.connect(cluster)
        try cluster.wait(.milliseconds(500))
      }
      page.connectionEnded(cluster)
      for (number, id) in page.received where !page.wants(updates[number]) || id != updates[number].id ?? id {
        throw CheckError("\(page.description) received \(updates[number]) with the ID \(id)")
      }
      let acknowledged = page.received.map(\.number).filter { updates[$0].id != nil }
      guard acknowledged == expected else {
        throw CheckError("\(page.description) received \(acknowledged) instead of \(expected)")
      }
    }
  }
}

private final class Page: SimulatedClient {
  let stalledUntil = Instant.zero
  private(set) var received: [(number: Int, id: String)] = []
  private let query: String
  private let selected: [String]
  private let granted: String
  private var socket: SimulatedSocket?
  private var exchange = HTTPExchange()
  private var input = EventStreamInput()

  init(_ query: String, selecting selected: [String], granted: String) {
    self.query = query
    self.selected = selected
    self.granted = granted
  }

  var description: String { "the Mercure page with \(query)" }

  func wants(_ update: SimulatedMercureClients.Update) -> Bool {
    update.topics.contains(where: selected.contains) && (!update.isPrivate || update.topics.contains(granted))
  }

  func connect(_ cluster: SimulatedCluster) {
    guard socket == nil, let node = cluster.randomEdge else { return }
    let socket = cluster.connect(self, to: node)
    self.socket = socket
    exchange = HTTPExchange()
    input = EventStreamInput()
    let headers = [
      SimulatedMercureClients.authorization("subscribe", granted), "Last-Event-ID: \(received.last?.id ?? "earliest")",
    ]
    cluster.send(HTTPExchange.request("GET", "\(SimulatedMercureClients.path)?\(query)", headers), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) { socket.take()?.close() }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      case .head(status: 200): break
      case .head, .end: connectionEnded(cluster)
      case .body(let body): for event in input.receive(body) { try add(event) }
      }
    }
  }

  private func add(_ event: SSEEvent) throws(CheckError) {
    guard let number = Int(event.data.text), !received.contains(where: { $0.number == number }) else {
      throw CheckError("\(description) received '\(event.data.text)', which is no new update")
    }
    received.append((number, event.lastEventID.text))
  }
}
