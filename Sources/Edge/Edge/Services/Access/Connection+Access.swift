internal import Access
internal import Core
internal import EdgeKit
internal import Reading
internal import Security
internal import ShardAPI

extension Connection {
  /// Records a missing permission. The problem is `unauthorized` if signing in could help, and otherwise `forbidden`.
  func accessProblem(_ detail: String, topic: Bytes) -> Problem {
    edge.access.requestRefused(detail, topic: topic, self)
    guard edge.isAccessEnforced, !access.identity.isSignedIn, access.identity.application == nil else {
      return Problem(.forbidden, detail).asRecorded
    }
    return Problem(.unauthorized, "\(detail) Sign in first, with a token or with a name and a password.").asRecorded
  }

  /// Replaces the client's identity and permissions, and stops counting the connection for its old user.
  /// `AccessService.apply` counts it for the new user.
  func setAccess(_ new: ClientAccess) {
    let old = exchange(&access, with: new)
    if grants != nil, !new.identity.isSameUser(as: old.identity) { edge.access.grants.dropAll(of: self) }
    if old.digest != nil {
      old.meter.update { $0.disconnect() }
      for account in old.sharedAccounts { account.meter.update { $0.disconnect() } }
      old.connections.remove(key)
    }
    if new.digest != nil { new.connections.insert(key) }
    if new.identity.expiresAt != old.identity.expiresAt { watchExpiry() }
    if !isClosed { updatePlace() }
    watchSignIn()
  }

  /// Whether the client still has the permissions that its protocol needs besides subscriptions, for example for a
  /// will.
  var hasNeededAccess: Bool {
    let status = status
    if let filter = status.filter, !allows(.subscribe, filter.bytes) { return false }
    return switch status.needs {
    case .subscribe(let filter): allows(.subscribe, filter)
    case .publishLater(let topic): topic.withUnsafeBytes { access.permissions.allows(.publish, $0) }
    case .privilege(let privilege): access.permissions.allows(privilege)
    case nil: true
    }
  }

  /// Whether the client may still receive everything that it has subscribed to.
  var usesOnlyAllowedTopics: Bool {
    let filters = subscriptionSet?.filters ?? audience?.filters ?? (reader ?? waitingPoll)?.filters ?? []
    return filters.allSatisfy { allows(.subscribe, $0.bytes) }
      && edge.registry.topicHolders.allSatisfy { $0.forbiddenTopics(of: self).isEmpty }
  }

  /// Tells the client that it has lost these filters, and ends what features may no longer keep for it.
  func reportRevoked(_ filters: [Filter]) {
    var lost = filters
    for attachment in edge.registry.topicHolders {
      let topics = attachment.forbiddenTopics(of: self)
      attachment.remove(topics, of: self)
      lost += topics.map { Filter($0) }
    }
    report(.revoked(lost))
  }

  /// `Subscriptions.continueWithAllowedTopics` for the only subscription of a client.
  func continueWithAllowedTopics() -> Bool {
    // A stream that is only for presence has no subscription.
    if readingState == .nothing, waitingPoll == nil, connectedAt != nil {
      reportRevoked([])
      return true
    }
    edge.reading.readIndividually(self)
    guard let old = reader, case .subscribe(let format) = old.goal else { return false }
    let lost = old.filters.filter { !allows(.subscribe, $0.bytes) }
    guard old.storedCursor == nil || lost.isEmpty, old.cursors.canContinue(without: lost) else { return false }
    sendNewest(old)
    let reader = Reader(goal: old.goal, cursors: old.cursors)
    reader.dropPages()
    reader.cursors.remove(lost)
    guard !reader.cursors.isEmpty else { return false }
    reader.hasAnnouncedStart = old.hasAnnouncedStart
    reader.hasOutput = old.hasOutput
    reader.storedCursor = old.storedCursor
    edge.reading.release(old, of: self)
    edge.reading.start(reader, on: self, format: format)
    reportRevoked(lost)
    return true
  }
}
