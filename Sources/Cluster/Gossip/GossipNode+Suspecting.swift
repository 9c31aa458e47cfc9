internal import Core

extension GossipNode {
  /// The earliest time at which a suspect is declared dead.
  var earliestSuspicionDeadline: RunningInstant {
    var earliest = RunningInstant(nanoseconds: .max)
    for entry in table.entries {
      if let suspicion = entry.suspicion { earliest = min(earliest, suspicion.deadline) }
    }
    return earliest
  }

  /// Keeps this node's suspicions in the queue while nobody has confirmed them. If its packets reach only a few members,
  /// it suspects healthy ones, and can lose every copy of that news. A suspect that hears nothing cannot refute it.
  mutating func repeatOwnSuspicions() {
    guard table.suspectCount > 0 else { return }
    for entry in table.entries where entry.suspicion?.reporters == [id] && !queue.hasUpdate(about: entry.member.id) {
      enqueue(Claim(status: .suspect, subject: entry.member.id, incarnation: entry.member.incarnation, reporter: id))
    }
  }

  mutating func declareDeadMembers(at now: RunningInstant, into output: inout GossipOutput) {
    guard table.suspectCount > 0 else { return }
    for entry in table.entries {
      guard let suspicion = entry.suspicion, now >= suspicion.deadline else { continue }
      let member = entry.member
      let claim = Claim(status: .dead, subject: member.id, incarnation: member.incarnation, reporter: id)
      apply(claim, profile: Bytes(), at: now, into: &output)
    }
  }

  /// Removes members that have been dead or gone for longer than the retention.
  mutating func removeExpiredMembers(at now: RunningInstant, into output: inout GossipOutput) {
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
