public import ConsumerGroups
public import Core
public import EdgeKit
internal import Presence
internal import Reading

/// The parameters that only a worker of a consumer group can send.
struct WorkerParameters {
  var group: String?
  var id: String?
  var ackWait: TimeSpan?
  var attempts: Int?
  var holding: [GroupWorker.HeldJob] = []
}

extension ReadParameters {
  /// Nil unless the client wants to be a worker of a group.
  public func workerOptions(at now: WallTime) throws(Problem) -> GroupWorker.Options? {
    guard let group = worker.group else {
      if worker.ackWait != nil { throw Problem(.badRequest, "ackWait requires group=NAME.") }
      if worker.attempts != nil { throw Problem(.badRequest, "attempts requires group=NAME.") }
      if worker.id != nil { throw Problem(.badRequest, "worker requires group=NAME.") }
      if !worker.holding.isEmpty { throw Problem(.badRequest, "holding requires group=NAME.") }
      return nil
    }
    guard filters.count == 1 else { throw Problem(.badRequest, "A group has exactly one topic=FILTER.") }
    if let other = worker.holding.first(where: { !$0.topic.bytes.withUnsafeBytes(filters[0].matches) }) {
      throw Problem(.badRequest, "holding names the topic '\(other.topic)', which the group's filter does not match.")
    }
    guard consumer == nil, start.cursor == nil, start.lastEventID == nil, start.last == nil, !start.retained,
      !wantsNewest, presence.isEmpty, start.added.isEmpty, notices.isEmpty, chosenAutomaticAck != true
    else {
      throw Problem(
        .badRequest,
        "group cannot be combined with consumer, cursor, last, retained, added, newest, notify, presence or ack=auto.")
    }
    return GroupWorker.Options(
      group: group, filter: filters[0], limit: chosenLimit ?? 1,
      ackWait: worker.ackWait ?? RequestLimits.defaultAckWait,
      attempts: worker.attempts ?? RequestLimits.defaultAttempts,
      start: start.since == .start(.latest) ? nil : start.since?.start(at: now), id: worker.id, holding: worker.holding)
  }
}
