public import Core
public import FeatureKit
internal import ShardAPI

/// Serves MQTT sessions on a shard's leader. It proposes their changes to the log, hands a session over when its client
/// reconnects, and ends the sessions that have expired or whose edge is lost.
public final class SessionFeature: ShardFeature {
  public typealias Shard = ShardContext<SessionTable>
  public typealias Answer = SessionAnswer
  public typealias Push = SessionNotice

  public static let requirement = ShardRequirement.leading
  /// After this time, the sessions of a lost edge are closed, and their wills become due. The setting
  /// `edge-timeout` extends it.
  public static let grace: TimeSpan? = ClusterSettings.edgeTimeoutRange.lowerBound
  public static let stored = FeatureGauge("tidings_mqtt_sessions", "MQTT sessions stored in the shard.")
  public static let connected = FeatureGauge(
    "tidings_mqtt_sessions_connected", "Stored MQTT sessions with a connected client.")
  public static let gauges = [stored, connected]

  private var ownership = SessionOwnership()
  private var patches = SessionPatches()
  /// The clients whose opening with a will is on its way into the log. For lookups only.
  private var openingWithWill: Set<Bytes> = []

  public init() {}

  public func handle(_ operation: SessionOperation, from requester: Requester, _ shard: Shard) {
    switch operation {
    case .change(let change):
      if case .open(let opening) = change, ownership.takeovers.count < SessionOwnership.maximumTakeovers,
        requestTakeover(for: opening, shard)
      {
        return ownership.addTakeover(opening, requester, at: shard.listeningTime)
      }
      propose(change, for: requester, shard)
    case .unused(let claim):
      if let edge = requester.identity { closeUnused(claim, of: edge, shard) }
      reply(to: requester, .success(.done), shard)
    case .claim(let claims):
      guard let owner = requester.identity else { return reply(to: requester, .failure(.notAttached), shard) }
      // The loss of this owner may be proposed and not applied yet.
      shard.afterProposals { [self] refusal in
        if let refusal { return reply(to: requester, .failure(refusal), shard) }
        let lost = claims.filter { !shard.table.holds($0, owner) }
        for claim in lost { repeatTakeover(of: claim, to: owner, shard) }
        reply(to: requester, .success(.lost(lost)), shard)
      }
    case .search(let search): reply(to: requester, .success(shard.table.run(search)), shard)
    case .find(let client):
      let session = shard.table[client]?.summary(of: client, withParts: true)
      reply(to: requester, .success(.found(session.map { [$0] } ?? [], remaining: 0)), shard)
    case .holders(let will):
      let table = shard.table
      var holders = WillHolders()
      for edge in table.owners.keys {
        let contact = shard.contact(with: edge)
        if contact == .ready || contact == .busy { holders.add(table.willIndex[will, at: edge]) }
      }
      reply(to: requester, .success(.holders(holders)), shard)
    }
  }

  public func handle(_ event: ShardEvent, _ shard: Shard) {
    switch event {
    case .leads: ownership = SessionOwnership()
    case .steppedDown(let refusal):
      for held in ownership.removeReplies() { reply(to: held.requester, .success(.opened(held.opened)), shard) }
      for waiting in ownership.removeTakeovers() { reply(to: waiting.requester, .failure(refusal), shard) }
    case .applied: continueWaiting(shard)
    case .tick:
      continueWaiting(shard)
      endDueSessions(shard)
    case .turnEnded, .maintenance: break
    }
  }

  public func handle(_ event: EdgeEvent, _ shard: Shard) {
    guard case .attached(let edge) = event else { return }
    for waiting in ownership.takeovers where shard.table[waiting.opening.client]?.owner == edge {
      _ = requestTakeover(for: waiting.opening, shard)
    }
  }

  public func isIdle(_ shard: Shard) -> Bool {
    let table = shard.table
    return table.count == 0 && table.dueWills.isEmpty && ownership.takeovers.isEmpty && ownership.delayedReplies.isEmpty
  }

  /// Disconnects the clients of removed sessions.
  public func removed(_ removal: SessionTable.Removal, _ shard: Shard) {
    for (claim, holder) in removal { notifyTakeover(holder, of: claim, shard) }
  }

  public func measure(_ shard: Shard) -> [FeatureGauge: Int] {
    [Self.stored: shard.table.count, Self.connected: shard.table.connectedCount]
  }

  private func reply(to requester: Requester, _ result: Result<SessionAnswer, ShardError>, _ shard: Shard) {
    shard.reply(to: requester, result)
  }

  private func propose(_ change: SessionChange, for requester: Requester, _ shard: Shard) {
    if case .open(let opening) = change {
      // Wait for an earlier opening with a will, and then ask its edge. That connection may never be accepted, and this
      // opening would publish its will.
      guard !openingWithWill.contains(opening.client) else {
        return shard.afterProposals { [self] refusal in
          if let refusal { return reply(to: requester, .failure(refusal), shard) }
          handle(.change(change), from: requester, shard)
        }
      }
      if opening.will != nil { openingWithWill.insert(opening.client) }
    }
    let patched = patches.patch(change, of: shard.table)
    let purpose: Proposal.Purpose =
      switch change {
      // These must succeed even on a nearly full disk. Otherwise a will would be published repeatedly, or despite a
      // clean disconnect.
      case .removeWill, .close: .removal
      default: .client
      }
    shard.propose(patched?.change ?? change, for: purpose, by: requester) { [self] result in
      if case .open(let opening) = change, opening.will != nil { openingWithWill.remove(opening.client) }
      if let patched { patches.finished(patched.client) }
      if case .save(let save) = change, result.refusal == .sessionLost, let edge = requester.identity {
        repeatTakeover(of: save.claim, to: edge, shard)
      }
      guard case .success(.opened(let opened, let client, let ended, let holder)) = result else {
        return reply(to: requester, result.map { _ in .done }, shard)
      }
      // The reply waits until the will of the client's earlier connection is published, so that "offline" comes before
      // "online". The delay is limited, because the will's shard may have no leader.
      if shard.meets(.leading), shard.table.hasPendingWill(of: client) {
        ownership.delayReply(opened, of: client, requester, at: shard.now)
      } else {
        reply(to: requester, .success(.opened(opened)), shard)
      }
      if let ended, let holder { notifyTakeover(holder, of: ended, shard) }
    }
  }

  /// Asks the current owner to return the session, so that it resumes with its latest progress. Returns false if no
  /// other connection has it.
  private func requestTakeover(for opening: SessionOpening, _ shard: Shard) -> Bool {
    guard let session = shard.table[opening.client], let owner = session.owner, session.nonce != opening.nonce
    else { return false }
    notifyTakeover(owner, of: SessionClaim(client: opening.client, epoch: session.epoch), shard)
    return true
  }

  /// The edge gave up before the opening was stored. The client was never accepted, so its will does not count.
  private func closeUnused(_ claim: SessionClaim, of edge: EdgeIdentity, _ shard: Shard) {
    guard shard.table.holds(claim, edge), let expiry = shard.table[claim.client]?.expiry else { return }
    let save = SessionSave(claim, number: 0, subscriptions: nil, progress: nil)
    shard.propose(.close(SessionClosing(save, expiry: expiry, will: .discard)), for: .removal) { [self] result in
      // The answer to a repeated opening may have reached the edge meanwhile.
      if result.refusal == nil { notifyTakeover(edge, of: claim, shard) }
    }
  }

  /// Repeats the takeover notice for an edge that was unreachable and missed it. Its client would otherwise not learn
  /// of the other connection.
  private func repeatTakeover(of lost: SessionClaim, to edge: EdgeIdentity, _ shard: Shard) {
    if let session = shard.table[lost.client], session.epoch > lost.epoch { notifyTakeover(edge, of: lost, shard) }
  }

  /// Informs the previous owner that the client has connected elsewhere.
  private func notifyTakeover(_ holder: EdgeIdentity, of lost: SessionClaim, _ shard: Shard) {
    // An edge that does not know the epoch yet would ignore the notice.
    for held in ownership.removeReplies(where: { $0.opened.epoch == lost.epoch && $0.client == lost.client }) {
      reply(to: held.requester, .success(.opened(held.opened)), shard)
    }
    shard.push(SessionNotice.takenOver(shard.id, lost), to: holder)
  }

  /// Opens the sessions that were returned, or whose owners did not answer in time, and sends the wills and replies
  /// that are due.
  private func continueWaiting(_ shard: Shard) {
    let table = shard.table
    sendDueWills(of: table, shard)
    for ready in ownership.removeReadyTakeovers(table, shard) {
      propose(.open(ready.opening), for: ready.requester, shard)
    }
    for held in ownership.removeReadyReplies(table, at: shard.now) {
      reply(to: held.requester, .success(.opened(held.opened)), shard)
    }
  }

  /// Sends due wills to the edge on the same node, and repeats this until they are known to be published.
  private func sendDueWills(of table: SessionTable, _ shard: Shard) {
    guard !table.dueWills.isEmpty else { return }
    let oldest = table.dueWills.prefix(SessionOwnership.maximumWills)
    ownership.retainWills(oldest.lazy.map(\.number))
    for will in oldest where ownership.shouldSendWill(will.number, at: shard.now) {
      if let late = will.late {
        shard.pushToOwnNode(SessionNotice.lateWillDue(shard.id, number: will.number, record: will.record, late))
      } else {
        shard.pushToOwnNode(SessionNotice.willDue(shard.id, number: will.number, record: will.record))
      }
    }
  }

  /// Handles lost owners, expired sessions and delayed wills.
  private func endDueSessions(_ shard: Shard) {
    guard !ownership.isProposing, shard.table.count > 0, shard.meets(.appending) else { return }
    let lost = shard.table.owners.keys.filter { shard.contact(with: $0) == .lost }
    var changes = lost.sorted { $0.value < $1.value }.map { SessionChange.ownerLost($0) }
    let time = shard.time
    let due = shard.search {
      $0.dueSessions(at: time, examining: SessionOwnership.sessionsPerTick, atMost: SessionOwnership.changesPerTick)
    }
    changes += due.map { .expire($0) }
    guard let last = changes.popLast() else { return }
    for change in changes { shard.propose(change, for: .upkeep) }
    ownership.isProposing = true
    shard.propose(last, for: .upkeep) { [self] _ in ownership.isProposing = false }
  }
}
