internal import Core
internal import EdgeKit
internal import Feeds
internal import MQTT
internal import Sessions
internal import SharedSubscriptions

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
  func claim(
    _ offsets: [Offset], _ group: SharedGroup, _ shardIndex: Int, _ client: Client, _ persistence: MQTTSessionPersistence,
    isRecall: Bool = false
  ) {
    let request = SharedGroups.PendingRequest(
      group, shardIndex, .claim(session: persistence.identity, offsets), claimant: client.key, isRedelivery: isRecall)
    edge.ask(group.memberships[shardIndex].shard, registry.makeRequest(request, from: edge.id))
  }

  /// Claims messages for a session that has been closed with them. Its client may already be connected to another edge,
  /// so they must be claimed for this session in particular.
  func claim(_ deliveries: [MQTTSharedSubscriptions.Delivery], for session: UInt64) {
    for (group, shardIndex, offsets) in MQTTSharedSubscriptions.claims(of: deliveries) {
      edge.ask(
        group.memberships[shardIndex].shard,
        registry.makeRequest(SharedGroups.PendingRequest(group, shardIndex, .claim(session: session, offsets)), from: edge.id))
    }
  }

  func retryPostponedClaims() {
    for request in registry.removePostponed() {
      guard case .claim(_, let offsets) = request.operation else { continue }
      handleClaimResult(offsets, request, .electing)
    }
  }

  /// Handles the group's reply to a claim.
  func handleClaimResult(_ offsets: [Offset], _ request: SharedGroups.PendingRequest, _ refusal: ShardError?) {
    let (group, shardIndex) = (request.group, request.shardIndex)
    let claimant = request.claimant.flatMap { edge.client($0) }
    guard let client = claimant, client.isMQTT, let session = client.mqttSession, let persistence = session.persistence,
      !persistence.isLost
    else {
      // The session has the messages. It claims them again when it is resumed.
      return applyClaimResult(offsets, group, shardIndex, refusal)
    }
    switch refusal {
    case nil, .claimedByOther: applyClaimResult(offsets, group, shardIndex, refusal)
    case .unknownOutcome where request.isRedelivery: return registry.postpone(request)
    // The shard had lost this edge in the meantime and has given the messages to another member.
    case .unknownOutcome: applyClaimResult(offsets, group, shardIndex, .claimedByOther)
    // The shard had no leader. The claim is repeated until one replies.
    case .some: return claim(offsets, group, shardIndex, client, persistence, isRecall: request.isRedelivery)
    }
    if request.isRedelivery { return mqtt.redelivery.finishRedeliveryClaim(session, isGranted: refusal == nil, client, persistence) }
    guard refusal == nil else {
      // The client has not seen these messages, but later output depends on them. The session corrects this over the
      // next connection.
      return session.withChannel(client) { $0.end(.serverBusy, "Another client received a shared message. Reconnect.", at: edge.now, into: &$1) }
    }
    session.sharedSubscriptions.pendingClaims -= 1
    if session.sharedSubscriptions.pendingClaims == 0 { mqtt.sessions.releaseHeldOutput(session, client, persistence) }
  }

  func applyClaimResult(_ offsets: [Offset], _ group: SharedGroup, _ shardIndex: Int, _ refusal: ShardError?) {
    group.handleClaimReply(offsets, shardIndex, refusal)
    registry.schedule(group)
  }
}

extension SharedSubscriptionService {
  /// Claims messages that the session has just been saved with. All output that waited for the save also waits for the
  /// claims.
  func claimSaved(
    _ session: MQTTSession, _ deliveries: [MQTTSharedSubscriptions.Delivery], _ client: Client, _ persistence: MQTTSessionPersistence
  ) {
    let claims = MQTTSharedSubscriptions.claims(of: deliveries)
    session.sharedSubscriptions.pendingClaims = claims.count
    for (group, shardIndex, offsets) in claims { claim(offsets, group, shardIndex, client, persistence) }
  }
}
