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
    if !message.isCounted, access.limits.messages != nil, let problem = countPublishes(1) { return problem }
    if access.publicName != nil { message.draft.sender = access.sender(on: message.topic) }
    let ticket = if let number = message.number { edge.ticket(number, of: self) } else { Ticket.none }
    if message.draft.flags.contains(.unstored) || (edge.hasUnstoredTopics && edge.settings.isUnstored(message.topic)) {
      return publishUnstored(&message, ticket)
    }
    edge.publishing.enqueue(&message, owner: owner, ticket)
    return nil
  }

  @inline(never) private func publishUnstored(_ message: inout NewMessage, _ ticket: Ticket) -> Problem? {
    if let need = message.needOfStorage {
      edge.counters.publishErrors += 1
      return Problem(needsStorage: need)
    }
    message.draft.flags.insert(.unstored)
    edge.publishing.unstored.append(message, ticket, at: edge.wallTime)
    edge.counters.unstored += 1
    return nil
  }

  func countPublishes(_ count: Int) -> Problem? {
    guard let limit = access.limits.messages, let usage = access.usage else { return nil }
    guard !usage.update({ $0.publish(count, perSecond: limit, at: edge.now) }) else { return nil }
    edge.counters.publishErrors += 1
    return Problem(.tooManyRequests, "You may publish \(limit) messages per second. Try again in a second.")
  }

  func throttle(after count: Int) {
    guard let limit = access.limits.messages, let usage = access.usage else { return }
    guard usage.update({ $0.mustWait(after: count, perSecond: limit, at: edge.now) }), !isThrottled else { return }
    isThrottled = true
    edge.access.throttled.append(key)
  }
}
