internal import Core
internal import Feeds
internal import Presence

/// Presence: only the leader knows who is present, and stores it in memory.
extension ShardReplica {
  func handlePresence(_ operation: PresenceOperation, _ requester: Requester, into output: inout ReplicaOutput) {
    let answer: Result<PresenceReply.Answer, ShardError>
    if !isServing {
      answer = .failure(consensusRefusal() ?? .electing)
    } else {
      switch operation {
      case .announce(let announcement): answer = .success(.receipt(presence.apply(announcement, from: requester.edge, at: clock)))
      case .query(let list): answer = .success(.list(presence.query(list)))
      }
    }
    output.replies.append(
      AddressedReply(edge: requester.edge, reply: .presence(PresenceReply(shard: settings.shard, ticket: requester.ticket, result: answer))))
    if presence.hasPendingStates { pushPresence(changes: false, into: &output) }
  }

  /// Removes members that are gone, and sends the pending changes to the edges that watch them.
  func tickPresence(into output: inout ReplicaOutput) {
    guard isServing else { return }
    presence.tick(at: clock)
    pushPresence(changes: true, into: &output)
  }

  private func pushPresence(changes: Bool, into output: inout ReplicaOutput) {
    for delivery in presence.drainPushes(changes: changes) {
      output.replies.append(AddressedReply(edge: delivery.edge, reply: .presencePush(delivery.push)))
    }
  }
}
