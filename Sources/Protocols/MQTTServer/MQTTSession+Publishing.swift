internal import Access
internal import Core
internal import EdgeKit
internal import HTTP
internal import MQTT
internal import MQTTSessions
internal import Security
internal import ShardAPI

/// Messages that MQTT clients publish.
extension MQTTService {
  /// Returns why a will is not allowed, or nil. A will for a system topic is accepted but not published, like any
  /// message to such a topic.
  func refusal(of will: MQTTWill, _ client: Client) -> (MQTTReasonCode, String)? {
    if will.topic.withUnsafeBytes(Topic.isSystem) { return nil }
    let properties = will.properties
    return refusal(
      of: will.topic, will.payload, properties.contentType, properties.responseTopic, properties.correlationData,
      MQTTRecordFields(properties), client)
  }

  /// Counts and records the result of `refusal`.
  func countRefusedMessage(_ reason: MQTTReasonCode, _ text: String, topic: Bytes, _ client: Client) {
    edge.counters.publishErrors += 1
    switch reason {
    // `accessProblem` has already recorded this refusal.
    case .notAuthorized: break
    case .topicNameInvalid: client.recordRefusal(.forbidden, text, topic: topic)
    case .quotaExceeded: client.recordRefusal(.tooLarge, text, topic: topic)
    default: client.recordRefusal(.invalid, text, topic: topic)
    }
  }

  func setFlags(_ draft: inout RecordDraft, isRetained: Bool, _ payload: Bytes, _ contentType: Bytes?) {
    // An empty retained message clears the topic's current value ([MQTT-3.3.1-6]).
    if isRetained { draft.flags.insert(payload.isEmpty ? .clear : .retain) }
    let isJSON = contentType.map { MediaType.isJSON(0..<$0.count, in: $0.bytes) } ?? false
    draft.flags.formUnion(RecordFlags(payload: payload.bytes, isJSON: isJSON))
  }

  /// Converts an expiry interval. 0 s becomes 1 ms: the message expires immediately.
  func milliseconds(_ seconds: UInt32) -> UInt32 {
    seconds == 0 ? 1 : UInt32(clamping: min(UInt64(seconds) * 1000, UInt64(UInt32.max)))
  }

  /// The properties of the record for a message.
  func recordProperties(_ qos: MQTTQoS, _ properties: MQTTProperties) -> Bytes {
    var buffer = ByteBuffer()
    MQTTRecordProperties.begin(qos, into: &buffer)
    properties.append(into: &buffer)
    return buffer.freeze()
  }

  func refusal(of request: MQTTPublishRequest, _ facts: MQTTRecordFields, _ client: Client) -> (MQTTReasonCode, String)?
  {
    let found = refusal(
      of: request.topic, request.payload, request.contentType, request.responseTopic, request.correlationData, facts,
      client)
    guard found == nil, !facts.isStored || request.topic.withUnsafeBytes(edge.clusterSettings.isUnstored) else {
      return found
    }
    let needs = [
      (request.qos == .exactlyOnce, "QoS 2"), (request.isRetained, "A retained message"),
      (facts.closesTopic, "tidings-close"),
    ]
    return needs.first(where: \.0).map { (.implementationSpecificError, Problem(needsStorage: $0.1).detail) }
  }

  func refusal(
    of topic: Bytes, _ payload: Bytes, _ contentType: Bytes?, _ responseTopic: Bytes?, _ correlationData: Bytes?,
    _ facts: MQTTRecordFields, _ client: Client
  ) -> (MQTTReasonCode, String)? {
    if topic.withUnsafeBytes(Topic.isSystem) {
      return (.topicNameInvalid, "Topics that begin with '$' are reserved for the system. Publish to another topic.")
    }
    guard client.allows(.publish, topic) else {
      _ = client.accessProblem("You may not publish to this topic.", topic: topic)
      return (.notAuthorized, "You may not publish to this topic.")
    }
    if payload.count > edge.clusterSettings.maximumMessage {
      return (.quotaExceeded, "A message can have at most \(edge.clusterSettings.maximumMessage) bytes.")
    }
    do { try EventType.check(facts.type.bytes) } catch {
      return (.implementationSpecificError, "tidings-event: \(error.detail)")
    }
    if facts.key.count > RequestLimits.keyLength {
      return (.implementationSpecificError, "tidings-key can have at most \(RequestLimits.keyLength) bytes.")
    }
    if let contentType,
      contentType.count > RequestLimits.contentTypeLength || !EventType.isOneLine(contentType.bytes)
    {
      return (
        .implementationSpecificError,
        "A content type must be a single line of at most \(RequestLimits.contentTypeLength) bytes."
      )
    }
    let size = facts.properties.encodedSize + (responseTopic?.count ?? 0) + (correlationData?.count ?? 0)
    guard size <= MessageProperties.maximumSize else { return (.quotaExceeded, MessageProperties.tooLarge.detail) }
    return nil
  }
}

extension MQTTPublishOutcome {
  init(_ problem: Problem) {
    self = problem.cause == .writeLimit ? Self(overLimit: problem) : .refused(MQTTReasonCode(problem), problem.detail)
  }

  private init(overLimit problem: Problem) {
    self = .overLimit(problem.detail, wait: .seconds(problem.retryAfterSeconds ?? 0))
  }

  init(_ outcome: PublishResult.Outcome) {
    switch outcome {
    case .accepted, .duplicate: self = .accepted
    case .refused(let refusal):
      switch refusal {
      case .diskFull: self = .refusedTemporarily(.quotaExceeded, "The disk is full, or has no free inodes.")
      case .invalid: self = .refused(.implementationSpecificError, "The message exceeds a limit.")
      case .memoryFull, .userLimitReached: self = .refused(.quotaExceeded, Problem(refusal).detail)
      case .keysFull: self = .refusedTemporarily(.quotaExceeded, Problem(refusal).detail)
      case .topicClosed: self = .refused(.implementationSpecificError, "The topic is closed. Publish to another topic.")
      case .damaged, .headMoved, .predecessorMissing, .incomplete, .feature, .quotaExceeded:
        self = .refusedTemporarily(.unspecifiedError, "The message could not be stored.")
      case .notLeader, .electing, .noQuorum, .unknownOutcome, .retryTooLate, .journalFailed, .overloaded, .tooManyReads,
        .split, .notDelivered:
        self = .retryLater
      }
    }
  }
}

extension MQTTSession {
  func publish(_ request: MQTTPublishRequest, _ client: Client) {
    let edge = edge
    mqtt.traffic.publishesReceived += 1
    mqtt.traffic.payloadBytesReceived += request.payloadCount
    if request.isPlain, persistence?.mayHold(request.qos) != true, publishPlain(request, client, edge) { return }
    if request.topic.isEqual(to: Self.tokenTopic) { return renew(request.payload, .publish(request.ticket), client) }
    if request.topic.isEqual(to: Self.grantTopic) { return presentGrants(published: request, client) }
    // A packet can have 200,000 user properties, so they are counted before they are decoded.
    let isTooMany = request.userPropertyCount > MessageProperties.maximumCount
    let facts = MQTTRecordFields(isTooMany ? [] : request.userProperties)
    if let (reason, text) = isTooMany
      ? (.quotaExceeded, MessageProperties.tooMany.detail) : mqtt.refusal(of: request, facts, client)
    {
      mqtt.countRefusedMessage(reason, text, topic: request.topic, client)
      return completePublish(request.ticket, .refused(reason, text), client)
    }
    // Closing a topic or clearing a retained message may use the reserve of the write limit. `Client.publish` checks
    // that.
    let mayRelease = request.payload.isEmpty && (request.isRetained || facts.closesTopic)
    if client.access.hasWriteLimit, facts.isStored, !mayRelease,
      !request.topic.withUnsafeBytes(edge.clusterSettings.isUnstored)
    {
      do { try client.checkWriteLimit() } catch { return refuse(request, overLimit: error, client) }
    }
    guard let persistence = self.persistence, persistence.isDurable else {
      return send(request, facts, number: nil, client)
    }
    switch persistence.handlePublish(request) {
    case .forward(let number): send(request, facts, number: number, client)
    case .hold(let owesSave): if owesSave { mqtt.sessions.requestSave(self, client) }
    }
  }

  /// Refuses a message that exceeds the limit `writes`, as if the disk were full. Delaying the message, as the rate
  /// limit `messages` does, could take hours.
  private func refuse(_ request: MQTTPublishRequest, overLimit problem: Problem, _ client: Client) {
    edge.counters.publishErrors += 1
    client.recorded(problem, topic: request.topic)
    // After a refusal, the client would use the packet identifier for another message, which would count as a
    // duplicate.
    if channel.version == .v5, persistence?.isRepeated(request) == true {
      return withChannel(client) { $0.end(.quotaExceeded, problem.detail, at: edge.runningTime, into: &$1) }
    }
    completePublish(request.ticket, MQTTPublishOutcome(problem), client)
  }

  /// The fast path for a message that has no properties and is not retained. Returns false, and does nothing, for a
  /// system topic or for QoS 2 on an unstored topic.
  @inline(__always) private func publishPlain(_ request: MQTTPublishRequest, _ client: Client, _ edge: EdgeContext)
    -> Bool
  {
    request.withTopicAndPayload { topic, payload in
      if Topic.isSystem(topic) { return false }
      if request.qos == .exactlyOnce, topic.withUnsafeBytes(edge.clusterSettings.isUnstored) { return false }
      withUnsafeBytes(of: (MessageProperties.layout, request.qos.rawValue)) { properties in
        var message = NewMessage(topic: topic, properties: properties.bytes, payload: payload)
        message.draft.publisher = publisher
        message.draft.flags = RecordFlags(payload: payload, isJSON: false)
        do throws(Problem) { try publish(&message, request.ticket, packetIdentifier: 0, client, edge) } catch {
          completePublish(request.ticket, MQTTPublishOutcome(error), client)
        }
      }
      return true
    }
  }

  @inline(__always) private func publish(
    _ message: inout NewMessage, _ ticket: MQTTTicket, packetIdentifier: UInt16, _ client: Client, _ edge: EdgeContext
  ) throws(Problem) {
    let sequence = edge.requestNumbers.next()
    message.number = sequence
    try client.publish(&message)
    if client.isThrottled { mqtt.throttledMessages += 1 }
    if publishes == nil { publishes = Publishes() }
    publishes?.pending.append(PendingPublish(sequence: sequence, ticket: ticket, packetIdentifier: packetIdentifier))
  }

  /// Sends a publish that was held until its QoS 2 number had been saved. The limit `writes` can still refuse the
  /// publish: held messages are not charged yet, so any number of them can pass the check on arrival.
  func send(_ held: MQTTSessionPersistence.HeldPublish, _ client: Client) {
    send(held.request, MQTTRecordFields(held.request.userProperties), number: held.number, client)
  }

  func send(
    _ request: MQTTPublishRequest, _ facts: MQTTRecordFields, number: UInt64?, _ client: Client
  ) {
    var draft = RecordDraft()
    draft.publisher = publisher
    if let seconds = request.messageExpiry { draft.timeToLiveMilliseconds = mqtt.milliseconds(seconds) }
    mqtt.setFlags(&draft, isRetained: request.isRetained, request.payload, request.contentType)
    if !facts.isStored { draft.flags.insert(.unstored) }
    if facts.closesTopic { draft.close(hasMessage: request.payload.count > 0 || request.isRetained) }
    var properties = facts.properties
    if request.isPayloadText { properties.isPayloadText = true }
    properties.responseTopic = request.responseTopic
    properties.correlationData = request.correlationData
    var key = facts.key
    if key.isEmpty, let number, let persistence = self.persistence { key = persistence.idempotencyKey(number) }
    let topic = request.topic
    let type = facts.type
    let contentType = request.contentType ?? Bytes()
    let encoded = mqtt.recordProperties(request.qos, properties)
    let payload = request.payload
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, key: key.bytes, properties: encoded.bytes,
      payload: payload.bytes)
    message.draft = draft
    if !key.isEmpty || request.isRetained { mqtt.authority.attribute(&message, to: owner) }
    let identifier = number == nil ? 0 : request.packetIdentifier
    do { try publish(&message, request.ticket, packetIdentifier: identifier, client, edge) } catch {
      refuse(held: request.ticket, packetIdentifier: identifier, error, client)
    }
  }

  /// A grant has ended, or a limit was reached, while the message was held.
  private func refuse(held ticket: MQTTTicket, packetIdentifier: UInt16, _ problem: Problem, _ client: Client) {
    guard client.isMQTT, !channel.isClosed else { return }
    if problem.cause == .writeLimit, releaseNumber(packetIdentifier, refused: .writeLimit, client) {
      return completePublish(ticket, MQTTPublishOutcome(problem), client)
    }
    // The message is not acknowledged, so the client sends it again over its next connection.
    withChannel(client) { $0.end(MQTTReasonCode(problem), problem.detail, at: edge.runningTime, into: &$1) }
  }

  /// Forgets the number of a refused QoS 2 message, if that is safe. Returns whether the client may be told of the
  /// refusal, after which the client reuses the packet identifier for another message.
  private func releaseNumber(_ packetIdentifier: UInt16, refused refusal: ShardError, _ client: Client) -> Bool {
    guard packetIdentifier != 0, let persistence = self.persistence else { return true }
    // Before MQTT 5, the client is not told of a limit, and keeps its message. So the number stays too.
    if channel.version != .v5, refusal == .writeLimit { return true }
    guard persistence.forgetNumber(packetIdentifier, refused: refusal, in: channel.version) else { return false }
    mqtt.sessions.requestSave(self, client)
    return true
  }

  /// Encodes a will as the record that will be published. The sender follows the record if the client has signed in.
  /// Returns nil for a system topic.
  func encodeWill(_ will: MQTTWill, of client: Client) -> SessionWill? {
    if will.topic.withUnsafeBytes(Topic.isSystem) {
      edge.counters.publishErrors += 1
      return nil
    }
    var facts = MQTTRecordFields(will.properties)
    var draft = RecordDraft()
    draft.publisher = publisher
    draft.sender = client.access.sender(on: will.topic)
    if let seconds = will.properties.messageExpiry { draft.timeToLiveMilliseconds = mqtt.milliseconds(seconds) }
    mqtt.setFlags(&draft, isRetained: will.isRetained, will.payload, will.properties.contentType)
    facts.properties.isPayloadText = will.properties.isPayloadText
    facts.properties.responseTopic = will.properties.responseTopic
    facts.properties.correlationData = will.properties.correlationData
    // The key ensures that the will is published only once, even if the shard sends it to an edge several times.
    let key = client.account.storedKey(
      facts.key.isEmpty ? Bytes("\(edge.randomNumber().hexadecimal)\(edge.randomNumber().hexadecimal)") : facts.key)
    var record = ByteBuffer(capacity: 256 + will.payload.count)
    let topic = will.topic
    let type = facts.type
    let contentType = will.properties.contentType ?? Bytes()
    let properties = mqtt.recordProperties(will.qos, facts.properties)
    let payload = will.payload
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, properties: properties.bytes,
      payload: payload.bytes)
    message.draft = draft
    message.encode(key: key.bytes, into: &record)
    if client.access.identity.isSignedIn {
      let sender = AbsentSender(client.access.identity, password: client.access.password, topic: will.topic.text)
      record.append(sender.encodedWithinLimits())
    }
    return SessionWill(record: record.freeze(), delay: will.properties.willDelay ?? 0)
  }

  /// Handles the result of one of the client's publishes.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    guard let publishes, let index = publishes.pending.index(ofRequest: number, { $0.sequence }) else { return }
    let pending = publishes.pending.remove(at: index)
    if case .refused(let refusal) = outcome, !releaseNumber(pending.packetIdentifier, refused: refusal, client) {
      return withChannel(client) {
        $0.end(
          .serverBusy, "It is unknown whether a message was stored. Send it again.", at: edge.runningTime, into: &$1)
      }
    }
    completePublish(pending.ticket, MQTTPublishOutcome(outcome), client)
  }

  func completePublish(_ ticket: MQTTTicket, _ outcome: MQTTPublishOutcome, _ client: Client) {
    let wasPaused = channel.isPaused
    withChannel(client) { $0.published(ticket, outcome, at: edge.runningTime, into: &$1) }
    if client.isMQTT, channel.waitsForLimit { scheduleMQTTTimer(client) }
    guard wasPaused, client.isMQTT, !channel.isPaused else { return }
    // While the channel was paused it had no deadline.
    scheduleMQTTTimer(client)
    resumeChannel(client)
  }
}
