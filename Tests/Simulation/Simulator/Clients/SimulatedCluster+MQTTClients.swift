internal import Core
internal import MQTT

/// Creates the MQTT clients, and does their random actions.
extension SimulatedCluster {
  static func makeClients(_ plan: SimulationPlan) -> [SimulatedMQTTClient] {
    let workers = (plan.clients..<plan.clients + plan.workers).map { index in
      SimulatedMQTTClient(
        index: index, version: index % 2 == 0 ? .v5 : .v311, isDurable: true, subscribesToAll: false,
        granted: index % 4 == 3 ? .atLeastOnce : .exactlyOnce, isWorker: true)
    }
    return (0..<plan.clients).map { index in
      let isDurable = index != 3
      let subscribesToAll = index == 1
      let granted: MQTTQoS = index == 2 ? .atLeastOnce : .exactlyOnce
      let client = SimulatedMQTTClient(
        index: index, version: index % 2 == 0 ? .v5 : .v311, isDurable: isDurable, subscribesToAll: subscribesToAll,
        granted: granted)
      let topics = subscribesToAll ? Array(0..<plan.topics) : [index % plan.topics, (index + 2) % plan.topics]
      client.topicCheckers = topics.map { TopicDeliveryChecker(topic: $0, granted: granted) }
      return client
    } + workers
  }

  func performNextAction(of client: SimulatedMQTTClient) {
    guard !client.isRemoved, !ledger.haveSessionsAged else { return breakConnection(of: client) }
    after(.milliseconds(1 + clientRandom.below(2 * plan.clientMilliseconds))) { self.performNextAction(of: client) }
    switch client.phase {
    case .disconnected: if now >= client.connectsAt { connect(client) }
    case .connecting:
      // Without a reply, the client tries another edge.
      if now - client.phaseStartedAt > .seconds(15) { breakConnection(of: client) }
    case .connected:
      client.acknowledge(self)
      if !isHealing, clientRandom.below(100) == 0 {
        client.stalledUntil = now + .milliseconds([500, 5000, 30_000][clientRandom.below(3)])
      }
      if !isHealing, clientRandom.below(1000) < plan.clientDisconnectsPerThousand { return disconnect(client) }
      if client.isWorker { return joinGroup(client) }
      subscribe(client)
      if !client.isStopped, client.outgoing.count < SimulatedMQTTClient.maximumOutgoing, clientRandom.below(3) > 0 {
        let message = nextMessage
        nextMessage += 1
        let qos: MQTTQoS = clientRandom.below(3) == 0 ? .atLeastOnce : .exactlyOnce
        client.add(message, topic: clientRandom.below(plan.topics - 1), qos, self)
      }
    }
  }

  private func connect(_ client: SimulatedMQTTClient) {
    guard let edge = randomEdge else { return }
    let isClean =
      !client.isDurable || client.needsCleanStart
      || (client.version == .v5 && !client.isWorker && clientRandom.below(20) == 0 && !isHealing)
    log("MQTT client \(client.index) connects to \(edge.name)\(isClean ? " with a clean start" : "")")
    client.connect(
      through: self.connect(client, to: edge, speaking: client.usesWebSocket ? .http : .mqtt), clean: isClean, self)
    var connect = MQTTConnect(client.version, clientIdentifier: client.name)
    connect.isCleanStart = isClean
    connect.userName = Bytes(SimulatedUsers.application)
    connect.password = Bytes(SimulatedUsers.applicationToken)
    if client.version == .v5 {
      connect.properties.receiveMaximum = client.index == 0 ? 3 : 9
      if client.isDurable { connect.properties.sessionExpiry = 3600 }
    }
    if clientRandom.below(4) > 0 {
      let message = nextMessage
      nextMessage += 1
      var will = MQTTWill(
        topic: Bytes("t\(clientRandom.below(plan.topics - 1))"),
        payload: Bytes(SimulatedMessage.payload(message, padding: plan.payloadBytes)))
      will.qos = clientRandom.below(2) == 0 ? .atLeastOnce : .exactlyOnce
      if client.version == .v5 { will.properties.willDelay = [0, 2, SessionChecker.longDelay][clientRandom.below(3)] }
      connect.will = will
    }
    client.send(connect, self)
  }

  private func disconnect(_ client: SimulatedMQTTClient) {
    if clientRandom.below(3) == 0 {
      log("MQTT client \(client.index) disconnects normally")
      client.send(MQTTDisconnect(), self)
      if let socket = client.socket { close(socket) }
      client.connectionEnded(self)
    } else {
      breakConnection(of: client)
    }
  }

  func breakConnection(of client: SimulatedMQTTClient) {
    guard let socket = client.socket else { return }
    log("MQTT client \(client.index) loses its connection")
    breakConnection(socket)
    client.connectionEnded(self)
  }

  private func joinGroup(_ client: SimulatedMQTTClient) {
    guard client.pendingRequest == nil, !client.hasJoinedGroup else { return }
    let identifier = UInt16(100 + clientRandom.below(50))
    client.pendingRequest = (identifier, [], true)
    client.send(
      MQTTSubscribe(identifier, [MQTTSubscription(Bytes("$share/workers/\(plan.wildcard)"), client.granted)]), self)
  }

  private func subscribe(_ client: SimulatedMQTTClient) {
    guard client.pendingRequest == nil else { return }
    let missing = client.topicCheckers.filter { !$0.isActive }.map(\.topic)
    let identifier = UInt16(100 + clientRandom.below(50))
    if !missing.isEmpty {
      let topics = client.subscribesToAll ? client.topicCheckers.map(\.topic) : missing
      let filters = client.subscribesToAll ? [plan.wildcard] : topics.map { "t\($0)" }
      client.pendingRequest = (identifier, topics, true)
      let subscriptions = filters.map { filter in
        var subscription = MQTTSubscription(Bytes(filter), client.granted)
        subscription.retainHandling = .never
        return subscription
      }
      client.send(MQTTSubscribe(identifier, subscriptions), self)
    } else if !isHealing, !client.subscribesToAll, clientRandom.below(60) == 0 {
      let topic = client.topicCheckers[clientRandom.below(client.topicCheckers.count)].topic
      client.stopChecking(topic)
      client.pendingRequest = (identifier, [topic], false)
      client.send(MQTTUnsubscribe(identifier, [Bytes("t\(topic)")]), self)
    }
  }

  // MARK: Recovery

  /// Removes one client permanently when the faults end. The others stay connected.
  func removeOneClient() {
    if plan.clients > 1, let client = clients.last(where: { !$0.isWorker }) {
      client.isRemoved = true
      breakConnection(of: client)
    }
  }

  func clientRecoveryProblem() -> String? {
    guard !ledger.haveSessionsAged else { return nil }
    for client in clients where !client.isRemoved {
      guard client.phase == .connected else { return "MQTT client \(client.index) is not connected" }
      if let message = client.outgoing.first {
        return
          "message \(message.message) of MQTT client \(client.index) is not acknowledged completely; its state is '\(message.stage)'"
      }
      for watch in client.topicCheckers {
        guard watch.isActive else { return "MQTT client \(client.index) has no subscription to topic \(watch.topic)" }
        if let message = watch.missing(ledger.topicMessages) {
          return "MQTT client \(client.index) has not received message \(message) of topic \(watch.topic)"
        }
      }
    }
    if let message = ledger.sharedSubscriptionChecker.missing(ledger.topicMessages) {
      return
        "no member of the shared subscription has received message \(message) (\(ledger.positionText(of: message)))"
    }
    return ledger.sessionChecker.missingWill.map { "will message \($0) was not published" }
  }
}
