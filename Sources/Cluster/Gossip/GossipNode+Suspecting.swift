internal import Core

extension GossipNode {
  /// The earliest time at which a suspect is declared dead.
  var earliestSuspicionDeadline: Instant {
    var earliest = Instant(nanoseconds: .max)
    for entry in table.entries {
      if let suspicion = entry.suspicion { earliest = min(earliest, suspicion.deadline) }
    }
    return earliest
  }

  mutating func declareDeadMembers(at now: Instant, into output: inout GossipOutput) {
    guard table.suspectCount > 0 else { return }
    for entry in table.entries {
      guard let suspicion = entry.suspicion, now >= suspicion.deadline else { continue }
      let member = entry.member
      let claim = Claim(status: .dead, subject: member.id, incarnation: member.incarnation, reporter: id)
      apply(claim, profile: Bytes(), at: now, into: &output)
    }
  }

  /// Detects that this process was paused, and moves all deadlines by the length of the pause. The answers of other
  /// members may still be unread in its own sockets, so none of them is suspected for that time. Its health score gets
  /// worse.
  mutating func compensateForPause(at now: Instant) {
    guard settings.compensatesForPauses, leaveAnnouncement == nil else { return }
    let slept = now - nextTick
    guard slept > TimeSpan(nanoseconds: settings.period.nanoseconds / 2) else { return }
    counters.pausesDetected += 1
    health.pauseDetected()
    // No deadline may stay in the past, or the same pause would be detected twice.
    if var current = probe {
      current.indirectProbesAt = current.indirectProbesAt + slept
      current.endsAt = current.endsAt + slept
      probe = current
    }
    nextProbeAt = max(nextProbeAt, now)
    nextExchangeAt = max(nextExchangeAt, now)
    nextSeedsAt = max(nextSeedsAt, now)
    nextCleanupAt = max(nextCleanupAt, now)
    relays.removeAll(keepingCapacity: true)
    for index in streams.indices { streams[index].deadline = streams[index].deadline + slept }
    guard table.suspectCount > 0 else { return }
    for index in table.entries.indices where table[index].suspicion != nil {
      table.change(index) { $0.suspicion?.extend(by: slept) }
    }
  }

  /// Removes members that have been dead or gone for longer than the retention.
  mutating func removeExpiredMembers(at now: Instant, into output: inout GossipOutput) {
    guard now >= nextCleanupAt else { return }
    nextCleanupAt = now + settings.exchangePeriod
    for index in table.entries.indices.reversed() {
      let member = table[index].member
      guard !member.status.isLive, now - member.statusChangedAt >= settings.deadMemberRetention else { continue }
      table.remove(at: index)
      output.events.append(.removed(member.id))
    }
  }

  /// Removes the member that has been dead or gone for the longest time. Returns false if there is none.
  mutating func evictOldestMember(into output: inout GossipOutput) -> Bool {
    var oldest: Int?
    for index in table.entries.indices where !table[index].member.status.isLive {
      if let best = oldest, table[best].member.statusChangedAt <= table[index].member.statusChangedAt { continue }
      oldest = index
    }
    guard let oldest else { return false }
    let id = table[oldest].member.id
    table.remove(at: oldest)
    output.events.append(.removed(id))
    return true
  }
}
