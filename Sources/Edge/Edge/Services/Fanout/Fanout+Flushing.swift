internal import Core
internal import EdgeKit

/// Sends the streams of audiences to their members.
extension Fanout {
  /// Writes to members until all are up to date, or until `budget` writes were made. Returns true if nothing is left.
  func flush(budget: inout Int, wallTime: WallTime, _ outcome: (MemberEvent) -> Void) -> Bool {
    var looked = 0
    while looked < dirty.count, budget > 0 {
      guard let audience = audiences[dirty[looked]] else {
        looked += 1
        continue
      }
      flush(audience, budget: &budget, outcome)
      if audience.passRemaining > 0 {
        // The other audiences go first.
        dirty.append(audience.index)
      } else {
        finishPass(audience, wallTime)
      }
      looked += 1
    }
    dirty.removeFirst(looked)
    return dirty.isEmpty
  }

  private func flush(_ audience: Audience, budget: inout Int, _ outcome: (MemberEvent) -> Void) {
    let end = audience.stream.end
    let bytesBefore = counters.bytes
    defer { self[audience.format].transport.sharedBytes += counters.bytes - bytesBefore }
    var gatheredAt = UInt64.max
    var gathered = (count: 0, bytes: 0)
    while audience.passRemaining > 0, budget > 0 {
      if audience.flushIndex >= audience.members.count { endRound(audience) }
      let index = Int(audience.flushIndex)
      audience.flushIndex += 1
      audience.passRemaining -= 1
      let member = audience.members[index]
      if member.position == end {
        audience.roundMinimum = min(audience.roundMinimum, end)
        continue
      }
      if member.isStalled {
        let lag = end - member.position
        if lag > UInt64(limits.readerBuffer) {
          // The caller turns the member into a reader. Another member moves to its index and may not have been visited.
          outcome(.fellBehind(member.connection))
        } else {
          audience.roundMinimum = min(audience.roundMinimum, member.position)
        }
        continue
      }
      if gatheredAt != member.position {
        gathered = audience.stream.gather(from: member.position, into: vectors)
        gatheredAt = member.position
      }
      budget -= 1
      send(audience, index, gathered, outcome)
      // One write accepts a limited number of parts. The rest must follow immediately, because no member may be left in
      // the middle of a message.
      while audience.hasUnsentBytes(index, member.connection, to: end) {
        let rest = audience.stream.gather(from: audience.members[index].position, into: vectors)
        gatheredAt = UInt64.max
        budget -= 1
        send(audience, index, rest, outcome)
      }
      if index < audience.members.count, audience.members[index].connection == member.connection {
        audience.roundMinimum = min(audience.roundMinimum, audience.members[index].position)
      }
    }
  }

  @inline(__always)
  private func send(
    _ audience: Audience, _ index: Int, _ gathered: (count: Int, bytes: Int), _ outcome: (MemberEvent) -> Void
  ) {
    let socket = audience.members[index].socket
    let result =
      gathered.count == 1
      ? sockets.send(vectors[0].start, count: vectors[0].count, to: socket)
      : sockets.send(parts: UnsafePointer(vectors.baseAddress.unsafelyUnwrapped), count: gathered.count, to: socket)
    switch result {
    case .bytes(let sent):
      counters.writes += 1
      counters.bytes += sent
      sockets.countSent(sent, to: audience.members[index].connection)
      audience.members[index].position += UInt64(sent)
      if sent < gathered.bytes { outcome(.stalled(audience, index)) }
    case .wouldBlock:
      outcome(.stalled(audience, index))
    case .closed, .failed:
      outcome(.failed(audience.members[index].connection))
    }
  }

  private func finishPass(_ audience: Audience, _ wallTime: WallTime) {
    audience.isDirty = false
    if let oldest = audience.stream.oldestUnsent {
      audience.stream.oldestUnsent = nil
      self[audience.format].transport.latency.record(from: oldest, to: wallTime, times: audience.members.count)
    }
    // All members have been visited since the last bytes were appended, so every member that is not stalled has
    // everything.
    var least = audience.stream.end
    for member in audience.members where member.isStalled { least = min(least, member.position) }
    audience.stream.trim(to: least, arena: &self[audience.format].arena)
    audience.flushIndex = 0
    audience.roundMinimum = .max
  }

  /// All members have been visited once: everything before the lowest position is freed.
  private func endRound(_ audience: Audience) {
    audience.flushIndex = 0
    audience.stream.trim(to: min(audience.roundMinimum, audience.stream.end), arena: &self[audience.format].arena)
    audience.roundMinimum = .max
  }

  /// What a flush found out about a member.
  enum MemberEvent {
    /// The socket accepted only part of the bytes.
    case stalled(Audience, Int)
    /// The member is stalled and has more unread output than allowed.
    case fellBehind(SlotKey)
    case failed(SlotKey)
  }
}
