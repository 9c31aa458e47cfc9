internal import Access
internal import Core
internal import EdgeKit
internal import Feeds
internal import Security

extension Connection {
  func publish(_ message: inout NewMessage) -> Problem? {
    if let grant = message.grant,
      Topic.isSystem(message.topic)
        || !(access.permissions.allows(grant, message.topic) || holdsGrant(grant, message.topic))
    {
      edge.counters.publishErrors += 1
      return refusal(ofTopic: message.topic, for: grant)
    }
    return access.limits.hasRate ? publishWithinLimits(&message) : enqueue(&message)
  }

  @inline(never) private func publishWithinLimits(_ message: inout NewMessage) -> Problem? {
    // The rest of a request is never refused, because its beginning is already in the batch.
    if !message.isAdmitted, !message.continuesRequest {
      let isStored = !message.draft.flags.contains(.unstored) && !edge.clusterSettings.isUnstored(message.topic)
      if let problem = rateProblem ?? (isStored ? writeProblem : nil) {
        edge.counters.publishErrors += 1
        return recorded(problem, topic: Bytes(copying: message.topic))
      }
    }
    let before = edge.publishing.unsentBytes
    if let problem = enqueue(&message) { return problem }
    access.charge(
      messages: message.grant == .publish ? 1 : 0, bytes: edge.publishing.unsentBytes - before, at: edge.now)
    if message.isAdmitted { throttleIfNeeded() }
    return nil
  }

  @inline(__always) private func enqueue(_ message: inout NewMessage) -> Problem? {
    if access.publicName != nil { message.draft.sender = access.sender(on: message.topic) }
    let ticket = if let number = message.number { edge.ticket(number, of: self) } else { Ticket.none }
    if (edge.examinesPublishes && examine(&message)) || message.draft.flags.contains(.unstored) {
      return publishUnstored(&message, ticket)
    }
    edge.publishing.enqueue(&message, hasOwner: edge.isAccessEnforced, owner: owner, ticket)
    return nil
  }

  /// Returns whether the rule `--unstored` applies.
  @inline(never) private func examine(_ message: inout NewMessage) -> Bool {
    edge.observer?.published(self, message)
    return edge.clusterSettings.isUnstored(message.topic)
  }

  @inline(never) private func publishUnstored(_ message: inout NewMessage, _ ticket: Ticket) -> Problem? {
    if let need = message.needOfStorage {
      edge.counters.publishErrors += 1
      return recorded(Problem(needsStorage: need), topic: Bytes(copying: message.topic))
    }
    message.draft.flags.insert(.unstored)
    edge.publishing.unstored.append(message, ticket, at: edge.wallTime)
    edge.counters.unstored += 1
    return nil
  }

  // MARK: Limits

  var rateProblem: Problem? {
    guard let rate = access.limits.messages,
      let seconds = access.meter.update({ $0.messages.wait(for: rate, at: edge.now) })
    else { return nil }
    return problem("may publish \(rate.amount) messages per second.", wait: seconds, cause: nil)
  }

  var writeProblem: Problem? {
    guard let rate = access.limits.writes,
      let seconds = access.meter.update({ $0.writes.wait(for: rate, at: edge.now) })
    else { return nil }
    return problem(
      "have used up the limit '\(UserLimit.writes(rate))'. The operator can raise it in the access rules.",
      wait: seconds, cause: .writeLimit)
  }

  private func problem(_ text: String, wait seconds: Int, cause: ShardError?) -> Problem {
    let subject = access.identity.isSignedIn ? "You" : "All clients that have not signed in together"
    var problem = Problem(
      .tooManyRequests, "\(subject) \(text) Try again in \(seconds > 1 ? "\(seconds) seconds" : "a second").",
      cause: cause)
    problem.retryAfterSeconds = seconds
    return problem
  }

  func throttleIfNeeded() {
    guard !isThrottled, let rate = access.limits.messages,
      access.meter.update({ $0.messages.wait(for: rate, at: edge.now) }) != nil
    else { return }
    isThrottled = true
    edge.access.throttled.append(key)
  }
}
