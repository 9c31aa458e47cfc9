internal import Core
internal import Feeds
internal import Raft
internal import Shard

/// MQTT sessions: changed through the log. The leader monitors their owners.
extension ShardReplica {
  func handleSession(_ operation: SessionOperation, _ sender: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    let requester = CommandRequester(sender, .session)
    guard isServing else { return answer(requester, .failure(consensusRefusal() ?? .electing), into: &output) }
    switch operation {
    case .change(let change):
      if case .open(let opening) = change {
        sessionOwnership.recordContact(opening.owner, from: sender.edge, at: clock)
        if requestTakeover(for: opening, into: &output) { return sessionOwnership.addTakeover(opening, requester, wall: wall, at: clock) }
      }
      addCommand(.session(change), requester, wall: wall, into: &output)
    case .heartbeat(let owner):
      sessionOwnership.recordContact(owner, from: sender.edge, at: clock)
      reply(sender, .heartbeat(term: group.term), into: &output)
    case .claim(let owner, let claims):
      sessionOwnership.recordContact(owner, from: sender.edge, at: clock)
      // The owner learned of these from entries that this leader has applied.
      reply(sender, .lost(claims.filter { !state.sessions.holds($0, owner) }), into: &output)
    }
  }

  private func reply(_ requester: Requester, _ answer: SessionReply.Answer, into output: inout ReplicaOutput) {
    let reply = SessionReply(shard: settings.shard, ticket: requester.ticket, result: .success(answer))
    output.replies.append(AddressedReply(edge: requester.edge, reply: .session(reply)))
  }

  /// Asks the current owner to return the session, so that it resumes with its latest progress. Returns false if the owner cannot be reached.
  private func requestTakeover(for opening: SessionOpening, into output: inout ReplicaOutput) -> Bool {
    guard let session = state.sessions[opening.client], let owner = session.owner, owner != opening.owner,
      sessionOwnership.edge(of: owner) != nil, sessionOwnership.takeovers.count < SessionOwnership.maximumTakeovers
    else { return false }
    notifyTakeover(owner, of: SessionClaim(client: opening.client, epoch: session.epoch), into: &output)
    return true
  }

  /// Opens the sessions that were returned, and those whose owners did not answer in time.
  func openTakeovers(into output: inout ReplicaOutput) {
    guard !sessionOwnership.takeovers.isEmpty else { return }
    for ready in sessionOwnership.removeReadyTakeovers(state.sessions, at: clock) {
      addCommand(.session(.open(ready.opening)), ready.requester, wall: ready.wall, into: &output)
    }
  }

  /// Delays the reply to a client until the will of its earlier connection is published, so that "offline" comes before "online". The delay is
  /// limited, because the will's shard may have no leader.
  func delayReplyIfNeeded(_ requester: CommandRequester, _ outcome: CommandOutcome) -> Bool {
    guard case .session(let opened, of: let client, ended: _, heldBy: _) = outcome, state.sessions.hasPendingWill(of: client) else { return false }
    sessionOwnership.delayReply(opened, of: client, requester, at: clock)
    return true
  }

  func sendDelayedReplies(into output: inout ReplicaOutput) {
    guard !sessionOwnership.delayedReplies.isEmpty else { return }
    for held in sessionOwnership.removeReadyReplies(state.sessions, at: clock) {
      answer(held.requester, .success(.opened(held.opened)), into: &output)
    }
  }

  /// Informs the previous owner that the client has connected elsewhere.
  func notifyTakeover(_ holder: SessionOwner, of lost: SessionClaim, into output: inout ReplicaOutput) {
    guard let edge = sessionOwnership.edge(of: holder) else { return }
    output.replies.append(AddressedReply(edge: edge, reply: .sessionNotice(.takenOver(settings.shard, lost))))
  }

  /// Handles lost owners, expired sessions and unpublished wills.
  func tickSessions(wall: WallTime, into output: inout ReplicaOutput) {
    guard isServing, failure == nil, repair == nil else { return }
    sendDueWills(into: &output)
    openTakeovers(into: &output)
    sendDelayedReplies(into: &output)
    guard committed >= sessionOwnership.proposedUpTo, state.sessions.count > 0, appendRefusal == nil else { return }
    var changes = sessionOwnership.timedOut(of: state.sessions.owners.keys, at: clock).map { SessionChange.ownerLost($0) }
    changes += state.dueSessions(at: wall, examining: SessionOwnership.sessionsPerTick, atMost: SessionOwnership.changesPerTick).map {
      SessionChange.expire($0)
    }
    guard !changes.isEmpty else { return }
    for change in changes {
      if commandBatch.isFull { appendCommands(wall: wall, into: &output) }
      commandBatch.add(.session(change), nil)
    }
    appendCommands(wall: wall, into: &output)
    sessionOwnership.proposedUpTo = lastAppended
  }

  /// Sends due wills to the edge on the same node, and repeats this until they are known to be published.
  func sendDueWills(into output: inout ReplicaOutput) {
    guard isServing, !state.sessions.dueWills.isEmpty else { return }
    sessionOwnership.retainWills(state.sessions.dueWills.lazy.map(\.number))
    for will in state.sessions.dueWills.prefix(SessionOwnership.maximumWills) where sessionOwnership.shouldSendWill(will.number, at: clock) {
      output.notices.append(.willDue(settings.shard, number: will.number, record: will.record))
    }
  }
}
