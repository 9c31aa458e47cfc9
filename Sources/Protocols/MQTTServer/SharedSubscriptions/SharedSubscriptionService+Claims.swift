internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import ShardAPI
internal import ConsumerGroups

/// QoS 2 delivery through a shared subscription, for sessions that are stored. A message is sent to a client only after
/// its session has been saved with it, and after the group has confirmed that no other member has received it.
///
/// ```
///   push ─▶ session saved ─▶ claim ─▶ granted ─▶ PUBLISH
///                              └─ rejected: another member has received it, because the shard had lost this edge
/// ```
///
/// If a node fails in between, either this session or another member has the message. The claim of the other one is
/// rejected.
extension SharedSubscriptionService {
  struct Claim {
    let group: SharedGroup
    let messages: [SharedGroup.Message]
    /// The identity of the session, and its client unless the session has been closed.
    let session: UInt64
    let claimant: SlotKey?
    /// The session was resumed, and had the messages before.
    var isRedelivery = false
  }

  func send(_ claim: Claim) {
    service.claim(claim.messages, of: claim.group.name, for: claim.session) { [unowned self] in
      handleResult(of: claim, $0)
    }
  }

  /// Returns the number of claims. A session that has been closed has no claimant: its client may already be connected
  /// to another edge.
  @discardableResult func claim(
    _ deliveries: [MQTTSharedSubscriptions.Delivery], for session: UInt64, at claimant: SlotKey?
  ) -> Int {
    let claims = MQTTSharedSubscriptions.claims(of: deliveries)
    for (group, messages) in claims {
      send(Claim(group: group, messages: messages, session: session, claimant: claimant))
    }
    return claims.count
  }

  /// Claims messages that the session has just been saved with. All output that waited for the save also waits for the
  /// claims.
  func claimSaved(
    _ session: MQTTSession, _ deliveries: [MQTTSharedSubscriptions.Delivery], _ client: Client,
    _ persistence: MQTTSessionPersistence
  ) {
    session.sharedSubscriptions.pendingClaims = claim(deliveries, for: persistence.identity, at: client.key)
  }

  func retryPostponedClaims() {
    for claim in exchange(&postponedClaims, with: []) { handleResult(of: claim, .electing) }
  }

  private func handleResult(of claim: Claim, _ refusal: ShardError?) {
    let claimant = claim.claimant.flatMap { edge.client($0) }
    guard let client = claimant, client.isMQTT, let session = client.mqttSession, let persistence = session.persistence,
      !persistence.isLost
    else {
      // The session has the messages. It claims them again when it is resumed.
      return applyResult(of: claim, refusal)
    }
    switch refusal {
    case nil, .claimedByOther: applyResult(of: claim, refusal)
    case .claimUndecided where claim.isRedelivery: return postponedClaims.append(claim)
    // The shard had lost this edge in the meantime and has given the messages to another member.
    case .claimUndecided: applyResult(of: claim, .claimedByOther)
    case .electing: return send(claim)
    // The shard had no leader, or no room. The claim is repeated until it is decided.
    case .some: return postponedClaims.append(claim)
    }
    if claim.isRedelivery {
      return mqtt.redelivery.finishRedeliveryClaim(session, isGranted: refusal == nil, client, persistence)
    }
    guard refusal == nil else {
      // The client has not seen these messages, but later output depends on them. The session corrects this over the
      // next connection.
      return session.withChannel(client) {
        $0.end(.serverBusy, "Another client received a shared message. Reconnect.", at: edge.runningTime, into: &$1)
      }
    }
    session.sharedSubscriptions.pendingClaims -= 1
    if session.sharedSubscriptions.pendingClaims == 0 { mqtt.sessions.releaseHeldOutput(session, client, persistence) }
  }

  private func applyResult(of claim: Claim, _ refusal: ShardError?) {
    claim.group.handleClaimReply(claim.messages, refusal)
    service.schedule(claim.group)
  }
}
