internal import Core
internal import EdgeKit
internal import ShardAPI

/// Publishes the rounds of the leaders on this event loop. A leader repeats its round until it is told that all is stored.
final class RosterPublisher {
  private struct Round: Hashable {
    let shard: ShardID
    let id: String
  }

  private struct Attempt {
    var unanswered = 0
    var failure: ShardError?
  }

  private unowned let edge: EdgeContext
  private let node: any NodeAuthority
  /// Both are for lookups only.
  private var attempts: [Round: Attempt] = [:]
  /// By the number of the ticket, with the owner of the row.
  private var announcements: [UInt32: (round: Round, owner: Owner)] = [:]
  private let leftOut: LeftOutRows

  init(_ registry: Registry, _ leftOut: LeftOutRows) {
    edge = registry.edge
    node = registry.actAsNode()
    self.leftOut = leftOut
  }

  func publish(_ changes: [RosterChange], of shard: ShardID, with announcers: [UInt8: (Holding) -> RosterMessage?]) {
    guard let round = changes.first.map({ Round(shard: shard, id: $0.id) }), attempts[round] == nil else { return }
    var attempt = Attempt()
    for change in changes {
      guard let message = announcers[change.row.announcer]?(change.row) else { continue }
      let ticket = edge.makePresenceTicket()
      // It pays for the topic of the message.
      let owner = Owner(application: change.row.application, forAnonymous: change.row.owner.tier == .anonymous)
      let record = message.encoded(key: Bytes(owner.qualify(change.id)))
      announcements[ticket.number] = (round, change.row.owner)
      attempt.unanswered += 1
      node.publish(encoded: record.bytes, isFromServer: false, expectedHead: nil, ticket)
    }
    continueWith(attempt, of: round)
  }

  func receive(_ result: PublishResult) {
    guard let (round, owner) = announcements.removeValue(forKey: result.ticket.number),
      var attempt = attempts.removeValue(forKey: round)
    else { return }
    attempt.unanswered -= 1
    if case .refused(let error) = result.outcome {
      switch error {
      // One topic must not stop the rosters of all others.
      case .topicClosed, .invalid, .memoryFull, .userLimitReached, .quotaExceeded, .feature:
        if error == .memoryFull || Problem(error).limit != nil { leftOut.add() }
        edge.record(error, ofRecordOf: owner)
        let reason = Problem(error).detail
        edge.node.warn(
          "announcement-refused", "Subscribers and webhooks were not told that a client joined or left. \(reason)", [:])
      default: attempt.failure = error
      }
    }
    continueWith(attempt, of: round)
  }

  private func continueWith(_ attempt: Attempt, of round: Round) {
    guard attempt.unanswered == 0 else { return attempts[round] = attempt }
    guard attempt.failure == nil || attempt.failure == .diskFull else { return }
    let outcome: RosterOperation = attempt.failure == nil ? .published(round.id) : .diskFull(round: round.id)
    edge.ask(round.shard, edge.makePresenceTicket(), .presence(.roster(outcome), .forClient), paidBy: .node)
  }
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
