internal import Core
internal import EdgeKit
internal import ShardAPI

/// Publishes the rounds of the leaders on this event loop. A leader repeats its round until it is told that all is stored.
final class RosterPublisher {
  private struct Attempt {
    let shard: ShardID
    let round: String
    var unanswered: Set<UInt32> = []
    var hasFailed = false
  }

  private unowned(unsafe) let edge: EdgeContext
  private let node: any NodeAuthority
  private var attempts: [Attempt] = []

  init(_ registry: Registry) {
    edge = registry.edge
    node = registry.actAsNode()
  }

  func publish(_ changes: [RosterChange], of shard: ShardID, as announce: (RosterChange) -> RosterMessage?) {
    guard let round = changes.first?.id, !attempts.contains(where: { $0.shard == shard && $0.round == round }) else {
      return
    }
    var attempt = Attempt(shard: shard, round: round)
    for change in changes {
      guard let message = announce(change) else { continue }
      let ticket = makeTicket()
      let record = message.encoded(key: Bytes(change.row.entry.owner.qualify(change.id)))
      attempt.unanswered.insert(ticket.number)
      node.publish(encoded: record.bytes, ticket)
    }
    continueWith(attempt)
  }

  func receive(_ result: PublishResult) {
    guard let index = attempts.firstIndex(where: { $0.unanswered.contains(result.ticket.number) }) else { return }
    var attempt = attempts.remove(at: index)
    attempt.unanswered.remove(result.ticket.number)
    if case .refused(let error) = result.outcome {
      switch error {
      // One topic must not stop the rosters of all others.
      case .topicClosed, .invalid, .memoryFull, .ownerFull, .quotaExceeded, .feature:
        let reason = Problem(error).detail
        edge.node.warn(
          "announcement-refused", "Subscribers and webhooks miss that a client came or went. \(reason)", [:])
      default: attempt.hasFailed = true
      }
    }
    continueWith(attempt)
  }

  private func continueWith(_ attempt: Attempt) {
    guard attempt.unanswered.isEmpty else { return attempts.append(attempt) }
    guard !attempt.hasFailed else { return }
    edge.ask(
      attempt.shard, makeTicket(), .feature(FeatureRequest(RosterOperation.published(attempt.round), .forClient)),
      paidBy: .node)
  }

  private func makeTicket() -> Ticket { Ticket(.feature(.rosters), edge.requestNumbers.next()) }
}

extension RosterMessage {
  fileprivate func encoded(key: Bytes) -> Bytes {
    let flags = RecordFlags(payload: payload.bytes, isJSON: true)
    let contentType = Bytes(flags.contains(.json) ? "application/json" : "")
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, properties: properties.bytes,
      payload: payload.bytes)
    message.draft.flags = flags
    var record = ByteBuffer()
    message.encode(key: key.bytes, into: &record)
    return record.freeze()
  }
}
