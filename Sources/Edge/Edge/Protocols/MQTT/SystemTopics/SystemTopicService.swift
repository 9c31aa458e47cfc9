internal import Core
internal import MQTT
internal import Reading

/// Publishes `$SYS/…` topics with the state of the node and its cluster to MQTT clients. The edge creates these
/// messages itself. They are not stored in any shard and have no position.
///
/// ```
///   SUBSCRIBE ─▶ SysTopicPublisher ─ every 10 s while there are subscribers ─▶ NodeServices ─▶ all reactors
///                      ▲                                                                            │
///   PUBLISH, QoS 0 ◀───┴─── changed values ◀────── publishSysTopics(SysTopicValues) ◀───────────────┘
/// ```
final class SystemTopicService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  var publisher: SysTopicPublisher

  init(_ edge: EdgeReactor) {
    self.edge = edge
    publisher = SysTopicPublisher(at: edge.host.instant)
  }

  /// Runs once a second.
  func refresh() {
    if publisher.isLoadDue(at: now) { publisher.sampleLoad(edge.mqtt.totals, at: now) }
    if publisher.isDue(at: now) { nodeServices.sysTopicValues(for: id) }
  }

  /// Handles the values that the node has collected.
  func publish(_ facts: SysTopicValues) {
    let changes = publisher.update(facts.topics, at: now)
    var remaining: [SlotKey] = []
    var late: [SlotKey] = []
    for key in publisher.subscribers {
      guard let connection = connections[key], let session = connection.mqttSession,
        session.subscriptions.totals.sysFilters > 0
      else { continue }
      remaining.append(key)
      // A subscriber with a full queue is skipped, and receives all values later. Changes in the meantime are not
      // queued.
      guard connection.output.pendingBytes < settings.reading.window else {
        late.append(key)
        continue
      }
      let fresh = publisher.pendingFilters.filter { $0.key == key }.map(\.filter)
      session.notify(publisher.skippedSubscribers.contains(key) ? publisher.values : changes, fresh, connection)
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
    let name: StaticString = "$SYS"
    return bytes.withUnsafeBytes { bytes in
      bytes.starts(with: UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount))
        && (bytes.count == name.utf8CodeUnitCount || bytes[name.utf8CodeUnitCount] == UInt8(ascii: "/"))
    }
  }
}

extension MQTTSession {
  /// Adds a subscriber of `$SYS` topics. `filters` are those for which it wants the current values as retained
  /// messages.
  func subscribeToSysTopics(_ filters: [Filter], _ connection: Connection) {
    guard connection.isMQTT else { return }
    edge.mqtt.systemTopics.publisher.add(connection.key)
    guard !filters.isEmpty else { return }
    guard !edge.mqtt.systemTopics.publisher.values.isEmpty else {
      if edge.mqtt.systemTopics.publisher.addPending(connection.key, for: filters) { edge.nodeServices.sysTopicValues(for: edge.id) }
      return
    }
    for topic in edge.mqtt.systemTopics.publisher.values {
      if edge.mqtt.systemTopics.isWanted(topic, filters) { deliver(topic, isCurrent: true, connection) }
      guard connection.isMQTT else { return }
    }
  }

  /// Sends the changed values, and all values that match a new subscription as retained messages.
  func notify(_ changes: [SysTopic], _ fresh: [Filter], _ connection: Connection) {
    for topic in fresh.isEmpty ? changes : edge.mqtt.systemTopics.publisher.values {
      let isFresh = edge.mqtt.systemTopics.isWanted(topic, fresh)
      guard isFresh || fresh.isEmpty || changes.contains(topic) else { continue }
      deliver(topic, isCurrent: isFresh, connection)
      guard connection.isMQTT else { return }
    }
  }

  /// Uses QoS 0 even if a higher one was granted: if a value is lost, the next one replaces it.
  func deliver(_ topic: SysTopic, isCurrent: Bool, _ connection: Connection) {
    var delivery = MQTTDelivery(.atMostOnce)
    var isWanted = false
    topic.name.withUnsafeBytes { name in
      subscriptions.forEach(matching: name) { subscription in
        isWanted = true
        if subscription.retainAsPublished { delivery.isRetained = true }
        if let identifier = subscription.identifier { delivery.subscriptionIdentifiers.append(identifier) }
      }
    }
    guard isWanted, let version = self.channel.version else { return }
    if isCurrent { delivery.isRetained = true }
    var bytes = ByteBuffer()
    let properties = Bytes()
    let rendering = MQTTPublishRendering.append(
      version, topic: topic.name.bytes, properties: properties.bytes, payload: topic.value.bytes, into: &bytes)
    let outcome = withChannel(connection) { channel, output in
      bytes.withUnsafeBytes { channel.deliver(delivery, rendering, of: $0.bytes, into: &output) }
    }
    if outcome == .sent {
      edge.mqtt.traffic.publishesSent += 1
      edge.mqtt.traffic.payloadBytesSent += topic.value.count
    }
  }
}
