internal import Core

/// The leader's replication state for all other members, during one term. It sends each member the log as fast as that
/// member can receive it.
///
/// `FollowerSet` never changes the log: `RaftGroup` decides what is committed and who leads. On a replica that is not
/// the leader, the set is empty.
struct FollowerSet: ~Copyable {
  let settings: RaftSettings
  let term: Term
  /// One entry for each other member of the current membership, in ascending order of the nodes. `quorum` relies on
  /// that, so a leader calls `update` after every change of the membership. An index is valid only until the next
  /// `update`.
  var progress: [FollowerProgress] = []
  /// The nodes that were removed from the group during this term. If such a node is added again, late replies of its
  /// deleted replica must not count; see `FollowerProgress.returnedAt`.
  var removed: Set<NodeID> = []

  var isEmpty: Bool { progress.isEmpty }

  func index(of node: NodeID) -> Int? {
    for index in progress.indices where progress[index].node == node { return index }
    return nil
  }

  /// Adds and removes followers to match the current membership. Members that stay keep their progress.
  mutating func update(from log: borrowing RaftLog, at now: Instant) {
    let membership = log.memberships.current
    let first = firstProbeOffset(in: log)
    var list: [FollowerProgress] = []
    for member in membership.members where member != settings.node {
      var follower = index(of: member).map { progress[$0] } ?? FollowerProgress(node: member, next: first, heardAt: now)
      follower.isVoter = membership.voters.contains(member)
      follower.isOutgoing = membership.outgoing.contains(member)
      if removed.remove(member) != nil { follower.returnedAt = now }
      list.append(follower)
    }
    removed.formUnion(progress.map(\.node).filter { !membership.members.contains($0) })
    progress = list
  }

  /// Forgets what `node` has acknowledged.
  mutating func reset(_ node: NodeID, in log: borrowing RaftLog) {
    guard let index = index(of: node) else { return }
    progress[index] = FollowerProgress(node: node, next: firstProbeOffset(in: log), heardAt: progress[index].heardAt)
  }

  /// The first entry to send to a new follower: the newest one, so that the follower can compare it with its own.
  private func firstProbeOffset(in log: borrowing RaftLog) -> Offset { max(log.last, log.base.offset.next) }

  /// Whether the learner `node` can become a voter. While another voter is down, every commit would wait for the new
  /// voter. A small lag in entries does not prove a short wait, so the learner must also have all committed entries, or
  /// have shown that it stores them in time (§4.2.1).
  func isCaughtUp(_ node: NodeID, with log: borrowing RaftLog) -> Bool {
    guard let index = index(of: node) else { return false }
    let match = progress[index].match
    return match.value + settings.promotionLagEntries >= log.last.value && match > log.erasedUpTo
      && match >= settings.inherited && (match >= log.committed || progress[index].keepsUp)
  }

  /// The index of the voter with the longest log. In a tie, the voter that answered last wins.
  var mostUpToDateVoter: Int? {
    progress.indices.filter { progress[$0].isVoter }
      .max { (progress[$0].match, progress[$0].heardAt) < (progress[$1].match, progress[$1].heardAt) }
  }

  mutating func sendHeartbeats(committed: Offset, at now: Instant, into output: inout RaftOutput) {
    let heartbeat = Heartbeat(term: term, committed: committed, sentAt: now)
    for index in progress.indices {
      progress[index].measureLag(committed: committed, limit: settings.minimumElectionTimeout, at: now)
      if progress[index].heartbeatMark.map({ now - $0.sentAt >= settings.minimumElectionTimeout }) ?? true {
        progress[index].heartbeatMark = (now, Offset(progress[index].next.value - 1))
      }
      output.heartbeats.append(AddressedHeartbeat(to: progress[index].node, heartbeat: heartbeat))
    }
  }

  /// Sends everything that the follower can receive now.
  mutating func replicate(
    to index: Int, from log: borrowing RaftLog, at now: Instant, _ counters: inout RaftCounters,
    into output: inout RaftOutput
  ) {
    while progress[index].canSend(settings) {
      let isProbe = progress[index].mode == .probe
      let next = progress[index].next
      guard next <= log.last || isProbe else { return }
      let previous = Offset(next.value - 1)
      let needsState =
        previous == .zero && !progress[index].hasSnapshot
        && (max(log.erasedUpTo, settings.inherited) > .zero || mayHaveVoted(progress[index].node, in: log))
      guard !needsState, let previousTerm = log.term(at: previous) else {
        return beginSnapshot(index, from: log, at: now, &counters, into: &output)
      }
      var entries = Bytes()
      var last = previous
      if next <= log.last {
        guard let held = log.entryCache.entries(from: next, maximumBytes: settings.maximumAppendBytes) else {
          counters.fetches += 1
          return fetch(for: index, into: &output)
        }
        (entries, last) = held
      }
      sendAppend(
        entries, after: LogPosition(offset: previous, term: previousTerm), last: last, committed: log.committed,
        to: index, at: now, into: &output)
    }
  }

  /// Whether the log may list this learner as a voter, from before it lost its data. While copying the log, the learner
  /// would mistake that old membership for the current one, and could elect itself. So it first gets a newer snapshot,
  /// from which it can tell that its log is incomplete.
  private func mayHaveVoted(_ node: NodeID, in log: borrowing RaftLog) -> Bool {
    // A leader that has restarted does not know the memberships before its snapshot. Any of them may name the learner.
    !log.memberships.current.isVoter(node) && max(log.snapshot ?? .zero, log.memberships.endOfVote(of: node)) > .zero
  }

  private mutating func sendAppend(
    _ entries: Bytes, after previous: LogPosition, last: Offset, committed: Offset, to index: Int, at now: Instant,
    into output: inout RaftOutput
  ) {
    let isProbe = progress[index].mode == .probe
    if isProbe {
      progress[index].probedAt = now
    } else {
      progress[index].window.append(last: last, bytes: entries.count)
      progress[index].next = last.next
    }
    let append = AppendEntries(term: term, previous: previous, entries: entries, committed: committed, isProbe: isProbe)
    output.send(.append(append), to: progress[index].node)
  }

  private mutating func fetch(for index: Int, into output: inout RaftOutput) {
    let follower = progress[index]
    progress[index].fetchingFrom = follower.next
    output.fetches.append(
      EntryFetch(follower: follower.node, from: follower.next, maximumBytes: settings.maximumAppendBytes, term: term))
  }

  /// See `RaftGroup.fetched`.
  mutating func fetched(
    _ fetch: EntryFetch, _ entries: Bytes?, from log: borrowing RaftLog, at now: Instant,
    _ counters: inout RaftCounters, into output: inout RaftOutput
  ) {
    guard fetch.term == term, let index = index(of: fetch.follower),
      progress[index].fetchingFrom == fetch.from
    else { return }
    progress[index].fetchingFrom = nil
    let previous = Offset(fetch.from.value - 1)
    guard progress[index].next == fetch.from, progress[index].canSend(settings) else { return }
    guard let entries = entries?.entries(from: fetch.from), !entries.isEmpty, let previousTerm = log.term(at: previous)
    else {
      // The reply to a later heartbeat triggers the next attempt, with a snapshot if the entries were removed.
      progress[index].probe(after: progress[index].match, base: log.base.offset)
      progress[index].probedAt = now
      return
    }
    let last = entries.withUnsafeBytes { memory in
      var expected = fetch.from
      for entry in RecordSequence(trusting: memory) {
        precondition(entry.offset == expected, "these are not the requested entries")
        expected = entry.lastOffset.next
      }
      return Offset(expected.value - 1)
    }
    sendAppend(
      entries, after: LogPosition(offset: previous, term: previousTerm), last: last, committed: log.committed,
      to: index, at: now, into: &output)
    replicate(to: index, from: log, at: now, &counters, into: &output)
  }

  /// Learns from a valid reply where the follower's log ends.
  mutating func note(_ reply: AppendReply, of index: Int) {
    switch progress[index].mode {
    case .probe:
      // The reply belongs to the probe or to an earlier append. Both show where the logs agree.
      if reply.received.next >= progress[index].next { progress[index].replicate(after: reply.received) }
    case .replicate:
      progress[index].next = max(progress[index].next, reply.received.next)
    case .snapshot(let sending):
      if sending.mark.keepsLog || reply.received >= sending.mark.base.offset {
        progress[index].hasSnapshot = true
        progress[index].replicate(after: reply.received)
      }
    }
  }

  /// Renews the lease with a valid heartbeat reply, and detects whether messages to the follower were lost.
  mutating func note(_ reply: HeartbeatReply, of index: Int, base: Offset, _ counters: inout RaftCounters) {
    progress[index].leasedAt = max(progress[index].leasedAt ?? reply.sentAt, reply.sentAt)
    switch progress[index].mode {
    case .probe:
      if let probedAt = progress[index].probedAt, reply.sentAt > probedAt { progress[index].probedAt = nil }
    case .replicate:
      if let mark = progress[index].heartbeatMark, reply.sentAt > mark.sentAt {
        progress[index].heartbeatMark = nil
        if reply.received < mark.upTo {
          counters.lostAppends += 1
          progress[index].probe(after: reply.received, base: base)
        }
      }
    case .snapshot(let sending):
      // A follower whose log has reached the snapshot's base has installed the snapshot. This proves nothing if the
      // base is 0 or the follower keeps its log, because the log reached the base before. Then only the `AppendReply`
      // after the last chunk ends the transfer.
      if !sending.mark.keepsLog, sending.mark.base.offset > .zero, reply.received >= sending.mark.base.offset {
        progress[index].replicate(after: reply.received)
      }
    }
  }

  /// Records that the follower's log is durable up to `offset`. Returns whether that is new.
  mutating func acknowledge(_ offset: Offset, by index: Int) -> Bool {
    guard offset > progress[index].match else { return false }
    progress[index].match = offset
    progress[index].window.release(upTo: offset)
    return true
  }

  mutating func handle(
    _ rejection: AppendRejection, of index: Int, from log: borrowing RaftLog, at now: Instant,
    _ counters: inout RaftCounters, into output: inout RaftOutput
  ) {
    if rejection.needsState {
      if case .snapshot = progress[index].mode { return }
      progress[index].probe(after: min(rejection.rejected, log.last), base: log.base.offset)
      let keepsLog = rejection.rejected >= log.base.offset
      return beginSnapshot(index, keepsLog: keepsLog, from: log, at: now, &counters, into: &output)
    }
    // The follower rejects an entry that it has acknowledged. Either the rejection is older than the acknowledgement,
    // or its disk has lost the entry. Only the follower can tell, so the owner asks it. `match` stays, because commits
    // may have counted it.
    guard rejection.rejected > progress[index].match else {
      output.facts.append(.acknowledgementContradicted(progress[index].node, acknowledged: progress[index].match))
      counters.refused += 1
      return
    }
    switch progress[index].mode {
    case .probe: guard rejection.rejected.next == progress[index].next else { return }
    case .replicate: break
    case .snapshot: return
    }
    counters.rejections += 1
    // This takes one message for each term in which the logs differ, not one for each entry (§3.5).
    let reach = min(rejection.hint.offset, Offset(rejection.rejected.value - 1))
    let shared = log.terms.newest(upTo: reach, termAtMost: rejection.hint.term)
    // If no shared entry is known, the probe reaches the start of the log, and a snapshot is sent.
    progress[index].probe(after: shared ?? .zero, base: log.base.offset)
    replicate(to: index, from: log, at: now, &counters, into: &output)
  }

  /// Returns the largest value that a majority reaches. In a joint membership, both majorities must reach it.
  func quorum<Value: FixedWidthInteger & BitwiseCopyable>(
    of memberships: MembershipHistory, own: Value, _ value: (borrowing FollowerProgress) -> Value
  ) -> Value {
    if progress.isEmpty { return own }
    let membership = memberships.current
    let incoming = majority(membership.voters, own: own) { $0.isVoter ? value($0) : nil }
    guard membership.isJoint else { return incoming }
    return min(incoming, majority(membership.outgoing, own: own) { $0.isOutgoing ? value($0) : nil })
  }

  private func majority<Value: FixedWidthInteger & BitwiseCopyable>(
    _ voters: [NodeID], own: Value, _ value: (borrowing FollowerProgress) -> Value?
  ) -> Value {
    withUnsafeTemporaryAllocation(of: Value.self, capacity: voters.count) { values in
      var count = 0
      // The values are in descending order, so more than half of the nodes reach the middle one.
      func insert(_ value: Value) {
        var position = count
        while position > 0, values[position - 1] < value {
          values[position] = values[position - 1]
          position -= 1
        }
        values[position] = value
        count += 1
      }
      if voters.contains(settings.node) { insert(own) }
      for index in progress.indices {
        if let value = value(progress[index]) { insert(value) }
      }
      precondition(count == voters.count, "the followers do not match the membership")
      return values[count / 2]
    }
  }
}
