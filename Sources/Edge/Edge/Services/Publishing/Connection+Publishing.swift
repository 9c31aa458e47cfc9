internal import Access
internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

extension Connection {
  func publish(_ message: inout NewMessage) throws(Problem) {
    try check(&message, requiring: message.onlyAdds ? .publish : .manage)
    if access.lacksWritesRule { edge.access.noteUnlimitedPublish(to: message.topic, by: self) }
    if access.isNamelessServer, !message.key.isEmpty { noteOwnership(of: "an idempotency key") }
    if access.hasRateLimit || access.hasWriteLimit { try publishWithinLimits(&message) } else { try enqueue(&message) }
  }

  /// The meter of the widest account, which numbers the admitted requests.
  private var admissionMeter: UserMeter { access.accounts.last?.meter ?? access.meter }

  func admitRequest(topic: Bytes, reserve: Int?, _ body: () throws(Problem) -> Void) throws(Problem) {
    try checkLimits(topic: topic, reserve: reserve)
    let number = admissionMeter.update { $0.admit() }
    edge.publishing.admitted = (key, number, RequestLimits.admittedMessages)
    defer { edge.publishing.admitted = nil }
    try body()
  }

  /// Whether a request that was admitted in an earlier turn may continue. Once the limit `writes` is used up, only the
  /// account's newest request may. Otherwise each connection of the account could overdraw the limit by a whole
  /// request.
  func keepsAdmission(_ number: Int) -> Bool {
    (try? checkWriteLimit()) != nil || admissionMeter.update { $0.admissions == number }
  }

  /// Checks everything but the user's limits, and sets the sender.
  @inline(__always) func check(_ message: inout NewMessage, requiring permission: Permissions.Action) throws(Problem) {
    let topic = message.topic
    if let error = Topic.validationError(topic) {
      throw refused(message, Problem(.badRequest, "Invalid topic: \(error.description)."))
    }
    // The fast path checks only the rules. Grants and system topics need `requireAccess`.
    if topic.withUnsafeBytes({ Topic.isSystem($0) || !access.permissions.allows(permission, $0) }) {
      do { try requireAccess(toTopic: topic, for: permission) } catch { throw refused(message, error) }
    }
    message.draft.flags.remove(.sender)
    if access.publicName != nil || !message.draft.sender.isEmpty { message.draft.sender = access.sender(on: topic) }
    if message.payload.byteCount > edge.clusterSettings.maximumMessage { try checkLargePayload(of: message) }
    do { try message.checkFields() } catch { throw refused(message, error) }
  }

  @inline(never) private func checkLargePayload(of message: borrowing NewMessage) throws(Problem) {
    let limit = max(edge.clusterSettings.maximumMessage, transport.messageLimit?(self) ?? 0)
    guard message.payload.byteCount > limit else { return }
    throw refused(message, Problem(.contentTooLarge, "A message can have at most \(limit) bytes."))
  }

  /// Counts and records the problem.
  @inline(never) private func refused(_ message: borrowing NewMessage, _ problem: Problem) -> Problem {
    edge.counters.publishErrors += 1
    return recorded(problem, topic: Bytes(copying: message.topic))
  }

  @inline(never) private func publishWithinLimits(_ message: inout NewMessage) throws(Problem) {
    let waits = traits.contains(.waitsForRate)
    if let admitted = edge.publishing.admitted, admitted.connection == key, admitted.messages > 0 {
      edge.publishing.admitted?.messages -= 1
    } else {
      let isStored =
        !message.draft.flags.contains(.unstored)
        && !message.topic.withUnsafeBytes { edge.clusterSettings.isUnstored($0) }
      do {
        if !waits { try checkRateLimit() }
        let reserve = message.isSmallRelease ? message.lengthWithoutKey : nil
        if isStored { try account.checkWriteLimit(reserve: reserve, at: edge.now) }
      } catch { throw refused(message, error) }
    }
    try enqueueAndCharge(&message, messages: 1)
    if waits { throttleIfNeeded() }
  }

  func enqueueAndCharge(_ message: inout NewMessage, messages: Int) throws(Problem) {
    let before = edge.publishing.unsentBytes
    try enqueue(&message)
    account.charge(messages: messages, bytes: edge.publishing.unsentBytes - before, at: edge.now)
  }

  @inline(__always) private func enqueue(_ message: inout NewMessage) throws(Problem) {
    let ticket = if let number = message.number { edge.ticket(number, of: self) } else { Ticket.none }
    if (edge.examinesPublishes && examine(&message)) || message.draft.flags.contains(.unstored) {
      return try publishUnstored(&message, ticket)
    }
    let charged = edge.isAccessEnforced ? account.messageOwner : .implicit
    edge.publishing.enqueue(&message, owner: owner, chargedTo: charged, isServer: isServer, ticket)
  }

  /// Shows the message to the observer, and returns whether `--unstored` covers its topic.
  @inline(never) private func examine(_ message: inout NewMessage) -> Bool {
    edge.observer?.published(self, message)
    return message.topic.withUnsafeBytes { edge.clusterSettings.isUnstored($0) }
  }

  @inline(never) private func publishUnstored(_ message: inout NewMessage, _ ticket: Ticket) throws(Problem) {
    if let need = message.needOfStorage { throw refused(message, Problem(needsStorage: need)) }
    message.draft.flags.insert(.unstored)
    edge.sendUnstored(message, ticket, paidBy: self)
    edge.counters.unstored += 1
  }

  func throttleIfNeeded() {
    guard !isThrottled else { return }
    do { try checkRateLimit() } catch {
      isThrottled = true
      edge.access.throttled.append(key)
      recorded(error)
    }
  }
}

extension NewMessage {
  /// Checks the parts besides topic and payload.
  @inline(__always) fileprivate func checkFields() throws(Problem) {
    if contentType.byteCount > RequestLimits.contentTypeLength {
      throw Problem(.badRequest, "A content type can have at most \(RequestLimits.contentTypeLength) bytes.")
    }
    if key.byteCount > RequestLimits.keyLength {
      throw Problem(.badRequest, "A key can have at most \(RequestLimits.keyLength) bytes.")
    }
    if let predecessorKey, !(1...RequestLimits.keyLength).contains(predecessorKey.count) {
      throw Problem(.badRequest, "'ifStored' must be an idempotency key, of 1 to \(RequestLimits.keyLength) bytes.")
    }
    if properties.byteCount + draft.addedLength > Int(UInt16.max) {
      throw Problem(.badRequest, MessageProperties.tooLarge.detail)
    }
    guard !type.isEmpty else { return }
    do { try EventType.check(type) } catch {
      guard payload.isEmpty, EventType.isAnnouncement(type) else { throw error }
    }
  }
}
