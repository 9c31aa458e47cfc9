internal import Core
internal import Feeds
internal import Journal
internal import Shard

/// Groups: their progress is stored in the log, and the leader remembers which edge has which message.
extension ShardReplica {
  func handleGroup(
    _ name: GroupName, _ operation: GroupOperation, _ sender: Requester, wall: WallTime, into output: inout ReplicaOutput
  ) {
    var requester = CommandRequester(sender, .group)
    guard isServing else { return answer(requester, consensusRefusal() ?? .electing, into: &output) }
    switch operation {
    case .join(let membership):
      let index = groups.entry(name)
      let isKnown = groups[index].isStarted && groups[index].assignments.opening(of: sender.edge) == membership.opening
      groups[index].assignments.join(sender.edge, membership)
      answerLeaving(index, into: &output)
      if isKnown { return answer(requester, nil, into: &output) }
      requester.kind = .join(name)
      addCommand(.openGroup(name), requester, wall: wall, into: &output)
    case .leave(let opening, let isPermanent):
      if let index = groups.index(of: name) {
        _ = groups[index].assignments.leave(sender.edge, opening: opening)
        if isPermanent || state.groups[name]?.expiry == 0 {
          groups[index].leaving.append(requester)
          return finishLeaving(index, into: &output)
        }
      } else if isPermanent, state.groups[name] != nil {
        // If this leader is new, it will soon learn which other edges have members.
        return groups[groups.entry(name)].leaving.append(requester)
      }
      answer(requester, nil, into: &output)
    case .acknowledge(let offsets):
      guard let index = groups.index(of: name) ?? (state.groups[name] == nil ? nil : groups.entry(name)) else {
        return answer(requester, nil, into: &output)
      }
      groups[index].assignments.acknowledge(offsets)
      groups[index].acknowledging.append(requester)
    case .release(let opening, let offsets):
      if let index = groups.index(of: name) { groups[index].assignments.release(sender.edge, opening: opening, offsets) }
      answer(requester, nil, into: &output)
    case .claim(let session, let offsets):
      // A group that does not exist has no other members.
      guard let progress = state.groups[name] else { return answer(requester, nil, into: &output) }
      let index = groups.entry(name)
      let claims = offsets.map { groups[index].assignments.claim($0, by: session, at: sender.edge, owner: progress.owner(of: $0)) }
      if claims.contains(.refused) { return answer(requester, .sessionLost, into: &output) }
      if claims.contains(.undecided) { return answer(requester, .unknownOutcome, into: &output) }
      // The client receives the messages after this reply. The next leader must know this, however late it hears from this edge.
      addCommand(.claimGroup(name, session: session, offsets), requester, wall: wall, into: &output)
      appendAcknowledgements(index, into: &output)
    case .extendExpiry(let seconds): addCommand(.extendGroupExpiry(name, seconds: seconds), requester, wall: wall, into: &output)
    }
  }

  private func answer(_ requester: CommandRequester, _ refusal: ShardError?, into output: inout ReplicaOutput) {
    output.replies.append(AddressedReply(edge: requester.edge, reply: .group(GroupReply(shard: settings.shard, .answer(requester.ticket, refusal)))))
  }

  /// Answers a group request with the result of its command. Returns false if the command did not come from a group request.
  func answerGroup(_ requester: CommandRequester, _ outcome: CommandOutcome, into output: inout ReplicaOutput) -> Bool {
    let joined: GroupName?
    switch requester.kind {
    case .consumer, .owned, .session: return false
    case .group: joined = nil
    case .join(let name): joined = name
    }
    let refusal: ShardError? = if case .refused(let error) = outcome { error } else { nil }
    if let name = joined, let index = groups.index(of: name) {
      if let progress = state.groups[name], refusal == nil {
        if !groups[index].isStarted { groups[index].begin(after: progress.cursor) }
      } else {
        groups[index].assignments.remove(requester.edge)
        // The group was refused, so nothing is stored about it.
        if groups[index].isEmpty { groups.remove(name) }
      }
    }
    answer(requester, refusal, into: &output)
    return true
  }

  // MARK: Assignment

  private var hasSettled: Bool { clock - groups.leadingSince >= min(settings.groupSettling, settings.presenceSettling) }

  /// Assigns committed messages to the edges, as far as they accept them.
  func distributeToGroups(wall: WallTime, into output: inout ReplicaOutput) {
    guard isServing, !groups.entries.isEmpty, hasSettled else { return }
    for index in groups.entries.indices {
      sendAssigned(index, into: &output)
      while pendingReads.waitingCount < settings.maximumWaitingReads, let scan = groups.nextPage(index, committed: committed) {
        continueRead(.scan(scan), wall: wall, into: &output)
        guard groups[index].reading == nil else { break }
        sendAssigned(index, into: &output)
        // A page that could not be read is read again in the next turn.
        if groups[index].assignments.position == scan.position, groups[index].readAhead.isEmpty { break }
      }
    }
  }

  private func sendAssigned(_ index: Int, into output: inout ReplicaOutput) {
    guard groups[index].isStarted, let progress = state.groups[groups[index].group] else { return }
    var given = groups[index].assignMessages { progress.isDone($0) }
    var gap = groups[index].gap
    if gap != nil, given.isEmpty, let holder = groups[index].assignments.edges.first(where: { $0.members > 0 }) { given.append((holder.edge, [])) }
    if !given.isEmpty { groups[index].gap = nil }
    for (edge, pieces) in given {
      guard let opening = groups[index].assignments.opening(of: edge) else { preconditionFailure("a message was assigned to an unknown edge") }
      let push = GroupPush(group: progress.group, opening: opening, pieces: pieces, gap: gap)
      gap = nil
      output.replies.append(AddressedReply(edge: edge, reply: .group(GroupReply(shard: settings.shard, .push(push)))))
    }
  }

  func handleGroupPage(_ scan: LogScan) { groups.handlePage(scan, gap: gap(of: scan)) }

  // MARK: Log entries

  /// Writes the acknowledgements since the last tick to the log, with one command for each group.
  func tickGroups(into output: inout ReplicaOutput) {
    guard isServing, !groups.entries.isEmpty, appendRefusal == nil else { return }
    var rangeCount = 0
    for index in groups.entries.indices.reversed() {
      if rangeCount > GroupCoordinator.rangesPerEntry { return }
      rangeCount += appendAcknowledgements(index, into: &output)
      if !groups[index].leaving.isEmpty { finishLeaving(index, into: &output) }
    }
  }

  /// Writes the acknowledgements of one group to the log. Without space, they wait for the next tick. Returns the number of ranges.
  @discardableResult private func appendAcknowledgements(_ index: Int, into output: inout ReplicaOutput) -> Int {
    guard !groups[index].acknowledging.isEmpty || !groups[index].assignments.acknowledged.isEmpty, let progress = state.groups[groups[index].group],
      appendRefusal == nil, !commandBatch.isFull
    else { return 0 }
    let ranges = groups[index].assignments.removeDone(cursor: progress.cursor)
    // If some acknowledgements did not fit into the command, all requests wait for the next one.
    let requesters = groups[index].assignments.acknowledged.isEmpty ? groups[index].removeAcknowledging() : []
    if ranges.isEmpty {
      for requester in requesters { answer(requester, nil, into: &output) }
    } else {
      commandBatch.add(.acknowledgeGroup(progress.group, ranges), requestedBy: requesters)
    }
    return ranges.count
  }

  /// Ends a group that its last member has left permanently, as soon as it is known that there are no other members.
  private func finishLeaving(_ index: Int, into output: inout ReplicaOutput) {
    if groups[index].assignments.members > 0 { return answerLeaving(index, into: &output) }
    guard hasSettled, appendRefusal == nil, !commandBatch.isFull else { return }
    // Later acknowledgements belong to a group that no longer exists.
    commandBatch.add(.closeGroup(groups[index].group), requestedBy: groups[index].leaving + groups[index].acknowledging)
    groups.remove(groups[index].group)
  }

  /// Answers the edges that have left permanently, because the group has members again.
  private func answerLeaving(_ index: Int, into output: inout ReplicaOutput) {
    for requester in groups[index].leaving { answer(requester, nil, into: &output) }
    groups[index].leaving.removeAll()
  }

  /// Writes the progress of quiet groups, so that it stays within the retention, and removes groups without sessions.
  func maintainGroups(wall: WallTime) {
    guard hasSettled, appendRefusal == nil else { return }
    for entry in groups.entries where entry.isStarted && !commandBatch.isFull {
      guard let progress = state.groups[entry.group] else { continue }
      if let range = entry.assignments.idleRange(cursor: progress.cursor),
        progress.cursor < beforeFirst || range.last.value - progress.cursor.value >= GroupCoordinator.idleEntries
      {
        commandBatch.add(.acknowledgeGroup(entry.group, [range]), requestedBy: [])
      } else if entry.assignments.members > 0, wall.milliseconds - progress.updated.milliseconds >= GroupLimits.idleMilliseconds / 7 {
        commandBatch.add(.openGroup(entry.group), requestedBy: [])
      }
    }
    for progress in state.groups.all where !commandBatch.isFull {
      let members = groups.index(of: progress.group).map { groups[$0].assignments.members } ?? 0
      guard groups.hasEnded(progress, members: members, at: clock) else { continue }
      groups.remove(progress.group)
      commandBatch.add(.closeGroup(progress.group), requestedBy: [])
    }
    for progress in state.groups.idle(since: WallTime(milliseconds: wall.milliseconds - GroupLimits.idleMilliseconds)) where !commandBatch.isFull {
      if let index = groups.index(of: progress.group) {
        guard groups[index].assignments.edges.isEmpty, groups[index].acknowledging.isEmpty, groups[index].leaving.isEmpty else { continue }
        groups.remove(progress.group)
      }
      commandBatch.add(.closeGroup(progress.group), requestedBy: [])
    }
  }

  /// Ends all memberships, because another replica leads. The edges join there.
  func endGroups(into output: inout ReplicaOutput) {
    let entries = groups.end()
    endMemberships(of: entries, readRefusal, into: &output)
  }

  func endMemberships(of entries: [GroupCoordinator.Entry], _ reason: ShardError, into output: inout ReplicaOutput) {
    var notifiedEdges: [EdgeReactorID] = []
    for entry in entries {
      for requester in entry.acknowledging + entry.leaving { answer(requester, reason, into: &output) }
      for holder in entry.assignments.edges where !notifiedEdges.contains(holder.edge) {
        notifiedEdges.append(holder.edge)
        output.replies.append(AddressedReply(edge: holder.edge, reply: .group(GroupReply(shard: settings.shard, .ended(reason)))))
      }
    }
  }
}

extension GroupCoordinator.Entry {
  fileprivate mutating func begin(after cursor: Offset) {
    assignments.begin(after: cursor)
    isStarted = true
  }

  fileprivate mutating func removeAcknowledging() -> [CommandRequester] {
    defer { acknowledging.removeAll() }
    return acknowledging
  }
}
