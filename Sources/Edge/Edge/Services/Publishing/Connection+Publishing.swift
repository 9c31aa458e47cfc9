internal import Access
internal import Core
internal import EdgeKit
internal import Feeds
internal import Security

extension Connection {
  func publish(_ message: inout NewMessage) -> Problem? {
    if let grant = message.grant, Topic.isSystem(message.topic) || !access.permissions.allows(grant, message.topic) {
      edge.counters.publishErrors += 1
      return refusal(ofTopic: message.topic, for: grant)
    }
    if !message.isCounted, access.limits.messages != nil, let problem = countPublishes(1, to: message.topic) { return problem }
    if access.publicName != nil { message.draft.sender = access.sender(on: message.topic) }
    let ticket = if let number = message.number { edge.ticket(number, of: self) } else { Ticket.none }
    if (edge.examinesPublishes && examine(&message)) || message.draft.flags.contains(.unstored) {
      return publishUnstored(&message, ticket)
    }
    edge.publishing.enqueue(&message, owner: owner, ticket)
    return nil
  }

  /// Returns whether the rule `--unstored` applies.
  @inline(never) private func examine(_ message: inout NewMessage) -> Bool {
    edge.observer?.published(self, message)
    return edge.settings.isUnstored(message.topic)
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

  func countPublishes(_ count: Int) -> Problem? { countPublishes(count, to: UnsafeRawBufferPointer(start: nil, count: 0)) }

  private func countPublishes(_ count: Int, to topic: UnsafeRawBufferPointer) -> Problem? {
    guard let limit = access.limits.messages, let usage = access.usage else { return nil }
    guard !usage.update({ $0.publish(count, perSecond: limit, at: edge.now) }) else { return nil }
    edge.counters.publishErrors += 1
    return recorded(Problem(.tooManyRequests, "You may publish \(limit) messages per second. Try again in a second."), topic: Bytes(copying: topic))
  }

  func throttle(after count: Int) {
    guard let limit = access.limits.messages, let usage = access.usage else { return }
    guard usage.update({ $0.mustWait(after: count, perSecond: limit, at: edge.now) }), !isThrottled else { return }
    isThrottled = true
    edge.access.throttled.append(key)
  }
}
