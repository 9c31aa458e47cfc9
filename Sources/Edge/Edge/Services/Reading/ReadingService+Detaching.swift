internal import Core
internal import EdgeKit

/// Gives readers to all subscribers of an audience, whose stream cannot continue.
extension ReadingService {
  /// Gives readers to the members, and to the polls that have new messages.
  func detachWithUnstored(from audience: Audience) {
    var previous: (position: UInt64, rest: SharedBody?)?
    for key in audience.members.map(\.connection) {
      guard let connection = connections[key] else { continue }
      if audience.stream.hasUnstored { takeRest(of: audience, along: connection, &previous) }
      readIndividually(connection)
      findAudienceIfWanted(of: connection)
    }
    edge.polls.readForWaiters(of: audience)
  }

  /// The first member at a position pays for a copy of the rest of the stream, and the others share a second one.
  private func takeRest(
    of audience: Audience, along connection: Connection, _ previous: inout (position: UInt64, rest: SharedBody?)?
  ) {
    let range = audience.members[connection.memberIndex].position..<audience.stream.end
    guard previous?.position == range.lowerBound else {
      // The budget cannot wait for the end of the turn, because there can be thousands of these copies.
      guard !edge.memory.isOverdrawn(connection) else {
        return connection.wantsNewest ? edge.memory.disconnect(connection) : fallBehind(connection)
      }
      keepUnstored(connection)
      if audience.members[connection.memberIndex].position == range.upperBound { previous = (range.lowerBound, nil) }
      return
    }
    let rest = previous?.rest ?? audience.stream.copy(of: range)
    previous?.rest = rest
    connection.output.append(rest)
    connection.scheduleWrite()
    audience.members[connection.memberIndex].position = range.upperBound
  }

  func detachSubscribers(of audience: Audience) {
    unpark(audience)
    for key in audience.members.map(\.connection) { if let connection = connections[key] { fallBehind(connection) } }
    for key in audience.waiters.map(\.connection) {
      if let connection = connections[key] { edge.polls.finishWaiting(connection) }
    }
  }
}
