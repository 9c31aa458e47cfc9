internal import Core

/// Reads as a durable consumer: it receives messages, acknowledges them, and continues after the stored cursor, on any
/// edge. It stores nothing itself.
final class SimulatedConsumer: SimulatedClient {
  private enum Request { case create, show, poll, acknowledge }

  /// The state that a backup saves and restores.
  struct Progress {
    var isOpen = false
    /// How far each topic had expired when the consumer was created at `earliest`, or at its last gap.
    var told: [Offset] = []
    /// The stored cursor is at or after `low`, and at or before `high`.
    var low = Cursor(cluster: ClusterID(0))
    var high = Cursor(cluster: ClusterID(0))
    /// The stored cursor, if it is known, and how far the messages after it have been read.
    var stored: Cursor?
    var received: Cursor?
    /// Acknowledgements that are ahead of the stored cursor. Even after an error they can still take effect, for
    /// example when a broker restarts.
    var unconfirmed: [Cursor] = []
  }

  let index: Int
  var progress = Progress()
  var socket: SimulatedSocket?
  var isStopped = false
  private let topics: TopicSet
  private var call = HTTPCall()
  private var request: Request?
  private var requestedAt = Instant.zero

  init(index: Int, topics: TopicSet) {
    self.index = index
    self.topics = topics
  }

  var description: String { "consumer \(index)" }
  let stalledUntil = Instant.zero

  func connectionEnded(_ cluster: SimulatedCluster) {
    socket = nil
    call = HTTPCall()
    abandonRequest()
  }

  /// The result of the request is unknown. An acknowledgement may have been stored.
  private func abandonRequest() {
    if request == .acknowledge { progress.stored = nil }
    request = nil
  }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard request == nil else {
      if cluster.now - requestedAt > .seconds(30), let socket {
        cluster.close(socket)
        connectionEnded(cluster)
      }
      return
    }
    guard !isStopped, let socket = socket ?? cluster.randomEdge.map({ cluster.connect(self, to: $0) }) else { return }
    self.socket = socket
    requestedAt = cluster.now
    let name = "consumer-\(index)"
    guard progress.isOpen else {
      request = .create
      return cluster.send(
        HTTPExchange.request(
          "GET",
          "/v1/events?consumer=\(name)&topic=\(SimulationPlan.encode(cluster.plan.wildcard))&since=earliest&ack=explicit&limit=1"
        ), through: socket)
    }
    guard progress.stored != nil, cluster.clientRandom.below(10) > 0 else {
      request = .show
      return cluster.send(HTTPExchange.request("GET", "/v1/consumers/\(name)"), through: socket)
    }
    guard let received = progress.received else {
      request = .poll
      return cluster.send(
        HTTPExchange.request(
          "GET",
          "/v1/events?consumer=\(name)&ack=explicit&limit=\(1 + cluster.clientRandom.below(cluster.plan.eventsPerPoll))"
        ), through: socket)
    }
    request = .acknowledge
    // Some acknowledgements have a lower cursor than earlier ones, as if they were late. The highest must count.
    let isLate = cluster.clientRandom.below(4) == 0
    let cursor = isLate ? Cursor(cluster: received.cluster) : received
    for position in cursor.positions { progress.high.advance(to: position) }
    progress.unconfirmed.append(cursor)
    cluster.send(
      HTTPExchange.request("POST", "/v1/consumers/\(name)/ack", body: "{\"cursor\":\"\(cursor)\"}"), through: socket)
  }

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    guard let (status, body) = try call.receive(bytes) else { return }
    guard let request = self.request else { throw CheckError("\(description) received a response without a request") }
    guard status == 200 else {
      if status == 404, progress.isOpen { throw CheckError("\(description) no longer exists") }
      guard status == 503 || status == 507 else {
        throw CheckError("\(description) received the unexpected status \(status): \(body.text)")
      }
      return abandonRequest()
    }
    self.request = nil
    let members = try ReceivedJSON.members(of: body)
    let cursor = try ReceivedJSON.cursor(members["cursor"] ?? "")
    switch request {
    case .create:
      progress.isOpen = true
      progress.told = cluster.ledger.topics.map(\.deleted)
    case .show, .acknowledge: try checkStored(cursor, cluster.ledger)
    case .poll:
      guard let stored = progress.stored else { return }
      try checkMessages(body, after: stored, orAfter: progress.unconfirmed[...], cluster)
      progress.received = cursor
    }
  }

  private func checkMessages(
    _ body: Bytes, after start: Cursor, orAfter others: ArraySlice<Cursor>, _ cluster: SimulatedCluster
  ) throws(CheckError) {
    do {
      var subscription = SubscriptionProgress(
        topics: topics, startingAt: start, cluster.ledger)
      subscription.needsNoGap(upTo: progress.told)
      try subscription.receiveResponse(body, cluster, by: description)
      progress.told = progress.told.indices.map(subscription.told)
    } catch {
      guard var next = others.first else { throw error }
      for position in progress.low.positions { next.advance(to: position) }
      cluster.log(
        "\(description) does not continue after \(start), so its acknowledgement of \(next) may have been stored")
      try checkMessages(body, after: next, orAfter: others.dropFirst(), cluster)
    }
  }

  /// Checks the cursor that the shard has stored.
  private func checkStored(_ cursor: Cursor, _ ledger: Ledger) throws(CheckError) {
    func covers(_ cursor: Cursor, _ other: Cursor) -> Bool {
      ledger.map.all.allSatisfy {
        ledger.offset(of: cursor.positions, in: $0) ?? .zero >= ledger.offset(of: other.positions, in: $0) ?? .zero
      }
    }
    if progress.low.positions.isEmpty, progress.high.positions.isEmpty { progress.high = cursor }
    guard covers(cursor, progress.low) else {
      throw CheckError("the cursor of \(description) moved back from \(progress.low.positions) to \(cursor.positions)")
    }
    guard covers(progress.high, cursor) else {
      throw CheckError("\(description) is at \(cursor.positions), but it acknowledged only \(progress.high.positions)")
    }
    if progress.stored != cursor || progress.received?.positions == cursor.positions { progress.received = nil }
    progress.unconfirmed.removeAll { covers(cursor, $0) }
    progress.low = cursor
    progress.stored = cursor
  }
}

extension SimulatedCluster {
  func performNextAction(of consumer: SimulatedConsumer) {
    after(.milliseconds(100 + clientRandom.below(2000))) { self.performNextAction(of: consumer) }
    consumer.performNextAction(self)
  }
}
