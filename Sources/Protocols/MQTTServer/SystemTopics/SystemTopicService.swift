internal import Core
internal import EdgeKit
internal import MQTT
internal import Reading

/// Publishes `$SYS/…` topics with the state of the node and its cluster to MQTT clients. The edge creates these
/// messages itself. They are not stored in any shard and have no position.
///
/// ```
///   SUBSCRIBE ─▶ SysTopicPublisher ─ every 10 s while there are subscribers ─▶ NodeControl ──▶ all event loops
///                      ▲                                                                            │
///   PUBLISH, QoS 0 ◀───┴─── changed values ◀────── publish(SysTopicValues) ◀────────────────────────┘
/// ```
final class SystemTopicService {
  unowned var mqtt: MQTTService!
  var edge: EdgeContext { mqtt.edge }
  var publisher: SysTopicPublisher

  init(at now: Instant) { publisher = SysTopicPublisher(at: now) }

  /// Runs once a second.
  func refresh() {
    if publisher.isLoadDue(at: edge.now) { publisher.sampleLoad(mqtt.totals, at: edge.now) }
    if publisher.isDue(at: edge.now) { requestValues() }
  }

  func requestValues() {
    edge.node.summary { [self] summary in
      let settings = edge.settings
      let clients = mqtt.clients
      publish(
        SysTopicValues(
          version: settings.version, node: settings.nodeName, clients: clients.current, maximumClients: clients.highest,
          summary: summary))
    }
  }

  /// Handles the values that the node has collected.
  func publish(_ facts: SysTopicValues) {
    let changes = publisher.update(facts.topics, at: edge.now)
    var remaining: [SlotKey] = []
    var late: [SlotKey] = []
    for key in publisher.subscribers {
      guard let client = edge.client(key), let session = client.mqttSession,
        session.subscriptions.totals.sysFilters > 0
      else { continue }
      remaining.append(key)
      // A subscriber with a full queue is skipped, and receives all values later. Changes in the meantime are not
      // queued.
      guard client.output.pendingBytes < edge.settings.reading.window else {
        late.append(key)
        continue
      }
      let fresh = publisher.pendingFilters.filter { $0.key == key }.map(\.filter)
      sendSysTopics(session, publisher.skippedSubscribers.contains(key) ? publisher.values : changes, fresh, client)
    }
    publisher.finishRound(remaining, skipped: late)
  }

  func isWanted(_ topic: SysTopic, _ filters: [Filter]) -> Bool {
    topic.name.withUnsafeBytes { name in filters.contains { $0.matches(name) } }
  }
}

extension Filter {
  /// Whether the filter can match `$SYS` topics.
  var isSysFilter: Bool {
    bytes.bytes.isEqual(to: "$SYS") || bytes.bytes.starts(with: "$SYS/")
  }
}

extension SystemTopicService {
  /// Adds a subscriber of `$SYS` topics. `filters` are those for which it wants the current values as retained
  /// messages.
  func subscribeToSysTopics(_ session: MQTTSession, _ filters: [Filter], _ client: Client) {
    guard client.isMQTT else { return }
    publisher.add(client.key)
    guard !filters.isEmpty else { return }
    guard !publisher.values.isEmpty else {
      if publisher.addPending(client.key, for: filters) { requestValues() }
      return
    }
    for topic in publisher.values {
      if isWanted(topic, filters) { sendSysTopic(session, topic, isCurrent: true, client) }
      guard client.isMQTT else { return }
    }
  }

  /// Sends the changed values, and all values that match a new subscription as retained messages.
  func sendSysTopics(_ session: MQTTSession, _ changes: [SysTopic], _ fresh: [Filter], _ client: Client) {
    for topic in fresh.isEmpty ? changes : publisher.values {
      let isFresh = isWanted(topic, fresh)
      guard isFresh || fresh.isEmpty || changes.contains(topic) else { continue }
      sendSysTopic(session, topic, isCurrent: isFresh, client)
      guard client.isMQTT else { return }
    }
  }

  /// Uses QoS 0 even if a higher one was granted: if a value is lost, the next one replaces it.
  func sendSysTopic(_ session: MQTTSession, _ topic: SysTopic, isCurrent: Bool, _ client: Client) {
    var delivery = MQTTDelivery(.atMostOnce)
    var isWanted = false
    topic.name.withUnsafeBytes { name in
      session.subscriptions.forEach(matching: name) { subscription in
        isWanted = true
        if subscription.retainAsPublished { delivery.isRetained = true }
        if let identifier = subscription.identifier { delivery.subscriptionIdentifiers.append(identifier) }
      }
    }
    guard isWanted, let version = session.channel.version else { return }
    if isCurrent { delivery.isRetained = true }
    var bytes = ByteBuffer()
    let properties = Bytes()
    let rendering = MQTTPublishRendering.append(
      version, topic: topic.name.bytes, properties: properties.bytes, payload: topic.value.bytes, into: &bytes)
    let outcome = session.withChannel(client) { channel, output in
      bytes.withUnsafeBytes { channel.deliver(delivery, rendering, of: $0.bytes, into: &output) }
    }
    if outcome == .sent {
      mqtt.traffic.publishesSent += 1
      mqtt.traffic.payloadBytesSent += topic.value.count
    }
  }
}
