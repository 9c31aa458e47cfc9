internal import Core
internal import HTTP
internal import SSE
internal import WebSocket

/// Subscribes to some topics, over any transport. When it reconnects, to any edge and over another transport, it has
/// only its cursor.
final class SimulatedSubscriber: SimulatedClient {
  enum Transport: CaseIterable {
    /// Server-sent events, with the payload and with the whole event as data.
    case events, wholeEvents
    case lines, webSocket, poll, longPoll
  }

  /// Where a subscription without a cursor starts.
  enum Start { case beginning, latest, currentValues }

  let index: Int
  let topics: TopicSet
  /// The subscriptions on one connection. Only a WebSocket can have several.
  var subscriptions: [SubscriptionProgress]
  var socket: SimulatedSocket?
  private(set) var transport = Transport.events
  /// It receives nothing until this time.
  var stalledUntil = Instant.zero
  /// When a poll is sent again.
  var pollsAt: Instant?

  private var exchange = HTTPExchange()
  private var events = EventStreamInput()
  private var socketInput = WebSocketInput()
  private var body = ByteBuffer()
  private var status = 0

  init(index: Int, subscriptions topics: [TopicSet]) {
    self.index = index
    self.topics = topics.reduce(TopicSet()) { $0.union($1) }
    subscriptions = topics.map { SubscriptionProgress(topics: $0) }
  }

  var description: String { "subscriber \(index) (\(transport))" }

  // MARK: Connecting

  func connect(to edge: SimulatedMachine, _ cluster: SimulatedCluster) {
    guard let id = cluster.id else { return }
    let choices = Transport.allCases
    transport = subscriptions.count > 1 ? .webSocket : choices[cluster.clientRandom.below(choices.count)]
    // Lines have no cursor at their start, and only whole events tell current values from others.
    if subscriptions[0].start == .latest, transport == .lines { transport = .events }
    if subscriptions[0].start == .currentValues, transport != .webSocket { transport = .wholeEvents }
    exchange = HTTPExchange()
    events = EventStreamInput()
    socketInput = WebSocketInput()
    body.removeAll()
    status = 0
    pollsAt = nil
    for index in subscriptions.indices { subscriptions[index].begin(in: id) }
    let socket = cluster.connect(self, to: edge)
    self.socket = socket
    cluster.log("subscriber \(index) connects to \(edge.name) over \(transport), from \(subscriptions[0].resumeText)")
    if transport == .webSocket {
      cluster.send(WebSocketInput.upgrade(to: "/v1/ws", protocol: "tidings.v1"), through: socket)
      for (number, subscription) in subscriptions.enumerated() {
        let topics = subscription.topics.filters(in: cluster.plan).map { "\"\($0)\"" }.joined(separator: ",")
        cluster.send(
          WebSocketInput.frame(
            "{\"op\":\"subscribe\",\"id\":\(number),\"topics\":[\(topics)],\(subscription.startAsMember)}"),
          through: socket)
      }
    } else {
      sendRequest(cluster, socket)
    }
  }

  func sendRequest(_ cluster: SimulatedCluster, _ socket: SimulatedSocket) {
    pollsAt = nil
    let filters = subscriptions[0].topics.filters(in: cluster.plan).map { "topic=" + SimulationPlan.encode($0) }.joined(
      separator: "&")
    var target = "/v1/events?" + filters
    var headers: [String] = []
    switch transport {
    case .events, .wholeEvents:
      headers.append("Accept: text/event-stream")
      if transport == .wholeEvents { target += "&format=json" }
      // An `EventSource` that reconnects sends its cursor as a header, and keeps the start in the address.
      if let cursor = subscriptions[0].resume, cluster.clientRandom.below(2) == 0 {
        headers.append("Last-Event-ID: \(cursor)")
      } else {
        target += "&" + subscriptions[0].startAsParameter
      }
    case .lines:
      headers.append("Accept: application/x-ndjson")
      target += "&" + subscriptions[0].startAsParameter
    case .poll, .longPoll:
      target += "&" + subscriptions[0].startAsParameter + "&limit=\(1 + cluster.clientRandom.below(30))"
      if transport == .longPoll { target += "&wait=\(1 + cluster.clientRandom.below(20))" }
      if transport == .poll, let cursor = subscriptions[0].resume { headers.append("If-None-Match: \"\(cursor)\"") }
    case .webSocket: break
    }
    cluster.send(HTTPExchange.request("GET", target, headers), through: socket)
  }

  func connectionEnded(_ cluster: SimulatedCluster) throws(CheckError) {
    socket = nil
    if transport == .events || transport == .wholeEvents { try applyLastEventID(cluster) }
  }

  /// An ID without data also updates what the client resumes with.
  private func applyLastEventID(_ cluster: SimulatedCluster) throws(CheckError) {
    let id = events.lastEventID
    guard !id.isEmpty else { return }
    try subscriptions[0].receiveCursor(try ReceivedJSON.cursor(id), cluster, by: description)
  }

  // MARK: Receiving

  func receive(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    if status == 101, transport == .webSocket { return try receiveFrames(bytes, cluster) }
    exchange.receive(bytes)
    while socket != nil {
      switch try exchange.next() {
      case .needMore: return
      case .head(let status):
        self.status = status
        body.removeAll()
        // The frames that it has already sent are no request.
        if transport == .webSocket, status == 503 { return try cluster.disconnect(self) }
        guard status == 101 else { continue }
        var rest = ByteBuffer()
        swap(&rest, &exchange.input)
        return try receiveFrames(rest.freeze(), cluster)
      case .body(let piece):
        guard status == 200, transport != .poll, transport != .longPoll else {
          body.append(piece)
          continue
        }
        if transport == .lines {
          body.append(piece)
          try receiveLines(cluster)
        } else {
          try receiveEvents(piece, cluster)
        }
      case .end: try receiveResponse(cluster)
      }
    }
  }

  private func receiveEvents(_ piece: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    for event in events.receive(piece) {
      if event.type.text == "tidings.gap" {
        try subscriptions[0].receiveGap(try ReceivedJSON.members(of: event.data), cluster, by: description)
        continue
      }
      if transport == .wholeEvents {
        try receiveMessage(event.data, cluster)
      } else {
        let number = SimulatedMessage.number(in: event.data.text)
        // The ID of an event ends with the event itself.
        let cursor = event.lastEventID.isEmpty ? nil : try ReceivedJSON.cursor(event.lastEventID.text)
        let shard = cluster.ledger.firstRecord(of: number).map { cluster.ledger.topics[$0.topic].owner } ?? ShardID(0)
        let position = cursor.map {
          cluster.ledger.map.position(shard, cluster.ledger.offset(of: $0.positions, in: shard) ?? .zero)
        }
        try subscriptions[0].receiveMessage(number, at: position, isCurrent: false, cluster, by: description)
      }
      if !event.lastEventID.isEmpty {
        try subscriptions[0].receiveCursor(try ReceivedJSON.cursor(event.lastEventID.text), cluster, by: description)
      }
    }
  }

  private func receiveLines(_ cluster: SimulatedCluster) throws(CheckError) {
    while let end = body.withUnsafeBytes({ $0.firstIndex(of: UInt8(ascii: "\n")) }) {
      let line = body.withUnsafeBytes { Bytes(copying: UnsafeRawBufferPointer(rebasing: $0[..<end])) }
      body.removeFirst(end + 1)
      if line.isEmpty { continue }
      let members = try ReceivedJSON.members(of: line)
      if let gap = members["gap"] {
        try subscriptions[0].receiveGap(try ReceivedJSON.members(of: Bytes(gap)), cluster, by: description)
      } else {
        try receiveMessage(line, cluster)
      }
    }
  }

  /// Handles an event as JSON.
  private func receiveMessage(_ event: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    try receiveMessage(try ReceivedJSON.members(of: event), cluster)
  }

  private func receiveMessage(_ members: [String: String], _ cluster: SimulatedCluster) throws(CheckError) {
    let number = SimulatedMessage.number(in: members["data"] ?? "")
    let position = try ReceivedJSON.position(members["position"] ?? "")
    let topic = Int32(members["topic"]?.dropFirst() ?? "") ?? -1
    guard let owner = subscriptions.firstIndex(where: { $0.topics.contains(topic) }) else {
      throw CheckError(
        "subscriber \(index) received a message of topic '\(members["topic"] ?? "")', to which it has not subscribed")
    }
    try cluster.ledger.properties.check(event: members, by: description)
    try subscriptions[owner].receiveMessage(
      number, at: position, isCurrent: members["retained"] == "true", cluster, by: description)
    subscriptions[owner].resume?.advance(to: position)
  }

  /// Handles the response to a poll, and errors.
  private func receiveResponse(_ cluster: SimulatedCluster) throws(CheckError) {
    switch status {
    case 200 where transport == .poll || transport == .longPoll:
      try subscriptions[0].receiveResponse(body.withUnsafeBytes { Bytes(copying: $0) }, cluster, by: description)
    case 200, 204, 304: break
    case 503: cluster.log("subscriber \(index) is refused: \(body.withUnsafeBytes { Bytes(copying: $0) }.text)")
    default:
      throw CheckError(
        "subscriber \(index) received the unexpected status \(status): \(body.withUnsafeBytes { Bytes(copying: $0) }.text)"
      )
    }
    body.removeAll()
    if transport != .poll, transport != .longPoll, let id = cluster.id {
      // With HTTP/2, the connection outlives its stream. The next request is a new subscription, whose start can be
      // another one.
      cluster.log("the stream of subscriber \(index) ends")
      try applyLastEventID(cluster)
      events = EventStreamInput()
      subscriptions[0].begin(in: id)
    }
    pollsAt = cluster.now + .milliseconds(status == 503 ? 1000 : cluster.clientRandom.below(300))
    cluster.at(pollsAt!) { cluster.pollAgain(self) }
  }

  private func receiveFrames(_ bytes: Bytes, _ cluster: SimulatedCluster) throws(CheckError) {
    for message in try socketInput.receive(bytes) {
      let members = try ReceivedJSON.members(of: message)
      switch members["op"] {
      case "event": try receiveMessage(members, cluster)
      case "subscribed":
        let subscription = Int(members["id"] ?? "") ?? 0
        try subscriptions[subscription].receiveStart(
          try ReceivedJSON.cursor(members["cursor"] ?? ""), cluster, by: description)
      case "gap":
        let subscription = Int(members["id"] ?? "") ?? 0
        try subscriptions[subscription].receiveGap(members, cluster, by: description)
      case "cursor":
        let cursor = try ReceivedJSON.cursor(members["cursor"] ?? "")
        for index in subscriptions.indices where subscriptions[index].isConfirmed {
          try subscriptions[index].receiveCursor(cursor, cluster, by: description)
        }
      case "error" where ReceivedJSON.asksToTryAgain(members): return try cluster.disconnect(self)
      case "error": cluster.log("subscriber \(index) receives an error: \(message.text)")
      default: break
      }
    }
  }
}

extension SimulatedCluster {
  /// Connects a subscriber to an edge, disconnects it, or stalls it.
  func performNextAction(of subscriber: SimulatedSubscriber) throws(CheckError) {
    after(.milliseconds(200 + clientRandom.below(4000))) { try self.performNextAction(of: subscriber) }
    if subscriber.socket != nil, !isHealing {
      let draw = clientRandom.below(100)
      if draw < plan.disconnectPercent {
        try disconnect(subscriber)
        if clientRandom.below(3) == 0 { return }
      } else if draw < 2 * plan.disconnectPercent {
        subscriber.stalledUntil = now + .milliseconds([500, 5000, 30_000][clientRandom.below(3)])
      }
    }
    guard subscriber.socket == nil, let edge = randomEdge else { return }
    if !isHealing, clientRandom.below(20) == 0 {
      subscriber.startAnew(&clientRandom)
    } else if !isHealing, !ledger.earlierCursors.isEmpty, clientRandom.below(8) == 0 {
      subscriber.start(at: ledger.earlierCursors[clientRandom.below(ledger.earlierCursors.count)], self)
    }
    subscriber.connect(to: edge, self)
  }

  func pollAgain(_ subscriber: SimulatedSubscriber) {
    guard let socket = subscriber.socket, subscriber.pollsAt == now else { return }
    subscriber.sendRequest(self, socket)
  }

  func disconnect(_ subscriber: SimulatedSubscriber) throws(CheckError) {
    guard let socket = subscriber.socket else { return }
    if clientRandom.below(2) == 0 { close(socket) } else { breakConnection(socket) }
    try subscriber.connectionEnded(self)
  }
}

extension SimulatedSubscriber {
  /// Forgets its cursors, and starts a new subscription.
  func startAnew(_ random: inout SeededGenerator) {
    let start: Start = [.beginning, .latest, .currentValues][random.below(3)]
    for index in subscriptions.indices { subscriptions[index].reset(to: subscriptions.count > 1 ? .beginning : start) }
  }

  func start(at positions: [Position], _ cluster: SimulatedCluster) {
    guard let id = cluster.id else { return }
    let cursor = Cursor(cluster: id, positions: positions)
    subscriptions = subscriptions.map { SubscriptionProgress(topics: $0.topics, startingAt: cursor, cluster.ledger) }
  }

  func startFromBeginning() { for index in subscriptions.indices { subscriptions[index].reset(to: .beginning) } }
}
