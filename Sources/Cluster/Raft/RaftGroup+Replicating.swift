public import Core

/// Sending the log to a follower as fast as it can receive it.
extension RaftGroup {
  /// Sends everything that the follower can receive now.
  mutating func replicate(to index: Int, into output: inout RaftOutput) {
    while followers[index].canSend(settings) {
      let isProbe = followers[index].mode == .probe
      let next = followers[index].next
      guard next <= log.last || isProbe else { return }
      let previous = Offset(next.value - 1)
      let needsState = previous == .zero && !followers[index].hasSnapshot && (erasedUpTo > .zero || mayHaveVoted(followers[index].node))
      guard !needsState, let previousTerm = log.term(at: previous) else { return beginSnapshot(index, into: &output) }
      var entries = Bytes()
      var last = previous
      if next <= log.last {
        guard let held = entryCache.entries(from: next, maximumBytes: settings.maximumAppendBytes) else {
          return fetch(for: index, into: &output)
        }
        (entries, last) = held
      }
      sendAppend(entries, after: LogPosition(offset: previous, term: previousTerm), last: last, to: index, into: &output)
    }
  }

  /// Whether the log may name this learner as a voter, from before it lost its data. While it copies the log, it would take such a membership for
  /// the current one, and could elect itself. So it starts with a newer snapshot, which shows it that its log is incomplete.
  private func mayHaveVoted(_ node: NodeID) -> Bool {
    // After a restart, the memberships before the snapshot are unknown.
    !membership.isVoter(node) && max(snapshot ?? .zero, memberships.endOfVote(of: node)) > .zero
  }

  private mutating func sendAppend(
    _ entries: Bytes, after previous: LogPosition, last: Offset, to index: Int, into output: inout RaftOutput
  ) {
    let isProbe = followers[index].mode == .probe
    if isProbe {
      followers[index].probedAt = clock
    } else {
      followers[index].window.append(last: last, bytes: entries.count)
      followers[index].next = last.next
    }
    let append = AppendEntries(term: term, previous: previous, entries: entries, committed: committed, isProbe: isProbe)
    send(.append(append), to: followers[index].node, into: &output)
  }

  private mutating func fetch(for index: Int, into output: inout RaftOutput) {
    counters.fetches += 1
    let follower = followers[index]
    followers[index].fetchingFrom = follower.next
    output.fetches.append(
      EntryFetch(follower: follower.node, from: follower.next, maximumBytes: settings.maximumAppendBytes, term: term))
  }

  /// Handles the result of a fetch: complete, checked entries from `fetch.from` on.
  ///
  /// `entries` is nil if they could not be read, for example because they were trimmed.
  public mutating func fetched(_ fetch: EntryFetch, _ entries: Bytes?, at now: Instant, into output: inout RaftOutput) {
    clock = now
    guard role == .leader, fetch.term == term, let index = index(of: fetch.follower),
      followers[index].fetchingFrom == fetch.from
    else { return }
    followers[index].fetchingFrom = nil
    let previous = Offset(fetch.from.value - 1)
    guard followers[index].next == fetch.from, followers[index].canSend(settings) else { return }
    guard let entries, !entries.isEmpty, let previousTerm = log.term(at: previous) else {
      // The reply to a later heartbeat triggers the next attempt, with a snapshot if the entries were removed.
      followers[index].probe(after: followers[index].match, base: log.base.offset)
      followers[index].probedAt = clock
      return
    }
    let last = entries.withUnsafeBytes { memory in
      var expected = fetch.from
      for entry in RecordSequence(trusting: memory) {
        precondition(entry.offset == expected, "these are not the requested entries")
        expected = expected.next
      }
      return Offset(expected.value - 1)
    }
    sendAppend(entries, after: LogPosition(offset: previous, term: previousTerm), last: last, to: index, into: &output)
    replicate(to: index, into: &output)
  }

  mutating func handle(_ reply: AppendReply, fromFollower index: Int, into output: inout RaftOutput) {
    guard reply.received <= log.last, reply.durable <= reply.received else {
      counters.refused += 1
      return
    }
    switch followers[index].mode {
    case .probe:
      // The reply belongs to the probe or to an earlier append. Both show where the logs agree.
      if reply.received.next >= followers[index].next { followers[index].replicate(after: reply.received) }
    case .replicate:
      followers[index].next = max(followers[index].next, reply.received.next)
    case .snapshot(let sending):
      if reply.received >= sending.mark.base.offset {
        followers[index].hasSnapshot = true
        followers[index].replicate(after: reply.received)
      }
    }
    acknowledge(reply.durable, by: index, into: &output)
  }

  /// Records that the follower's log is durable up to `offset`, and continues to send.
  private mutating func acknowledge(_ offset: Offset, by index: Int, into output: inout RaftOutput) {
    var current = index
    if offset > followers[index].match {
      followers[index].match = offset
      followers[index].window.release(upTo: offset)
      let node = followers[index].node
      commitReplicatedEntries(into: &output)
      // The commit may have changed the membership or ended this leadership.
      guard let found = self.index(of: node) else { return }
      current = found
      continueTransfer(current, into: &output)
    }
    replicate(to: current, into: &output)
  }

  mutating func handle(_ rejection: AppendRejection, fromFollower index: Int, into output: inout RaftOutput) {
    // The follower has everything that it acknowledged, so this rejection was sent before the acknowledgement.
    guard rejection.rejected > followers[index].match else {
      output.facts.append(.acknowledgementContradicted(followers[index].node, acknowledged: followers[index].match))
      counters.refused += 1
      return
    }
    switch followers[index].mode {
    case .probe: guard rejection.rejected.next == followers[index].next else { return }
    case .replicate: break
    case .snapshot: return
    }
    counters.rejections += 1
    // This takes one message for each term in which the logs differ, not one for each entry (§3.5).
    let reach = min(rejection.hint.offset, Offset(rejection.rejected.value - 1))
    let shared = log.newest(upTo: reach, termAtMost: rejection.hint.term)
    // If no shared entry is known, the probe reaches the start of the log, and a snapshot is sent.
    followers[index].probe(after: shared ?? .zero, base: log.base.offset)
    replicate(to: index, into: &output)
  }

  mutating func handle(_ reply: HeartbeatReply, fromFollower index: Int, into output: inout RaftOutput) {
    guard reply.sentAt <= clock, reply.received <= log.last, reply.durable <= reply.received else {
      counters.refused += 1
      return
    }
    followers[index].leasedAt = max(followers[index].leasedAt ?? reply.sentAt, reply.sentAt)
    if let membershipChange, reply.sentAt + settings.membersAnswerTimeout >= membershipChange.deadline { followers[index].answeredAt = reply.sentAt }
    switch followers[index].mode {
    case .probe:
      if let probedAt = followers[index].probedAt, reply.sentAt > probedAt { followers[index].probedAt = nil }
    case .replicate:
      if let mark = followers[index].heartbeatMark, reply.sentAt > mark.sentAt {
        followers[index].heartbeatMark = nil
        if reply.received < mark.upTo {
          counters.lostAppends += 1
          followers[index].probe(after: reply.received, base: log.base.offset)
        }
      }
    case .snapshot(let sending):
      // If the log starts with its first entry, this does not show whether the snapshot is installed. The reply to the last chunk does.
      if sending.mark.base.offset > .zero, reply.received >= sending.mark.base.offset { followers[index].replicate(after: reply.received) }
    }
    acknowledge(reply.durable, by: index, into: &output)
    checkMembershipChange(into: &output)
  }
}
