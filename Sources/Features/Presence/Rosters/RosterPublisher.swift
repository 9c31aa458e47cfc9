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
    /// The topics on which a dropped presence event has been marked as a gap.
    var gaps: Set<Filter> = []
  }

  /// What waits for the result of a ticket.
  private enum Record {
    /// `gap` is the topic whose subscribers must be told if the message is dropped.
    case announcement(gap: Filter?)
    case gapMark
  }

  private unowned let edge: EdgeContext
  private let node: any NodeAuthority
  /// Both are for lookups only.
  private var attempts: [Round: Attempt] = [:]
  /// By the number of the ticket.
  private var records: [UInt32: (round: Round, record: Record)] = [:]
  private let leftOut: LeftOutRows

  init(_ registry: Registry, _ leftOut: LeftOutRows) {
    edge = registry.edge
    node = registry.actAsNode()
    self.leftOut = leftOut
    registry.shardSplit.append { [unowned self] _, _ in forgetRoundsWithGaps() }
  }

  func publish(_ changes: [RosterChange], of shard: ShardID, with announcers: [UInt8: (Holding) -> RosterMessage?]) {
    guard let round = changes.first.map({ Round(shard: shard, id: $0.id) }), attempts[round] == nil else { return }
    var attempt = Attempt()
    for change in changes {
      guard let message = announcers[change.row.announcer]?(change.row) else { continue }
      let ticket = edge.makePresenceTicket()
      let record = message.encoded(key: Bytes(change.row.ownerOfAnnouncements.qualify(change.id)))
      let gap = change.row.hasPresenceEvents ? Filter(Topic(trusting: message.topic)) : nil
      records[ticket.number] = (round, .announcement(gap: gap))
      attempt.unanswered += 1
      node.publish(encoded: record.bytes, isFromServer: false, expectedHead: nil, ticket)
    }
    continueWith(attempt, of: round)
  }

  func receive(_ result: PublishResult) {
    guard let (round, record) = records.removeValue(forKey: result.ticket.number),
      var attempt = attempts.removeValue(forKey: round)
    else { return }
    attempt.unanswered -= 1
    if case .refused(let error) = result.outcome {
      if case .announcement(let gap) = record, error.dropsAnnouncement {
        reportDropped(error)
        if let gap, attempt.gaps.insert(gap).inserted {
          let ticket = edge.makePresenceTicket()
          records[ticket.number] = (round, .gapMark)
          attempt.unanswered += 1
          node.markGap(for: gap, in: edge.shardMap.shard(of: gap.bytes), ticket)
        }
      } else {
        attempt.failure = error
      }
    }
    continueWith(attempt, of: round)
  }

  private func reportDropped(_ error: ShardError) {
    let problem = Problem(error)
    if problem.limit == .user { leftOut.add(.sizeLimit) }
    if error == .memoryFull || problem.limit == .keys { leftOut.add(.memory) }
    let reason = problem.limit == .user ? "These events have reached their size limit." : problem.detail
    edge.node.warn(
      "announcement-refused", "Subscribers and webhooks were not told that a client joined or left. \(reason)", [:])
  }

  /// A gap mark gets no result if its shard splits first. Its round begins again when the leader repeats it.
  private func forgetRoundsWithGaps() {
    attempts = attempts.filter { $0.value.gaps.isEmpty }
    records = records.filter { attempts[$0.value.round] != nil }
  }

  private func continueWith(_ attempt: Attempt, of round: Round) {
    guard attempt.unanswered == 0 else { return attempts[round] = attempt }
    guard attempt.failure == nil || attempt.failure == .diskFull else { return }
    let outcome: RosterOperation = attempt.failure == nil ? .published(round.id) : .diskFull(round: round.id)
    edge.ask(round.shard, edge.makePresenceTicket(), .presence(.roster(outcome), .forClient), paidBy: .node)
  }
}

extension ShardError {
  /// Whether a message with this refusal is given up. One topic or limit must not stop the rosters of all others.
  fileprivate var dropsAnnouncement: Bool {
    switch self {
    case .topicClosed, .invalid, .memoryFull, .userLimitReached, .quotaExceeded, .feature: true
    default: false
    }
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
