internal import Core
internal import Feeds
internal import Shard

/// What clients have created: listed from the state, and removed through the log.
extension ShardReplica {
  func handleOwned(_ operation: OwnedOperation, _ sender: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    let requester = CommandRequester(sender, .owned)
    // A replica that is not the leader may not have the newest change.
    guard knowsNewestOffset else { return answer(requester, .failure(consensusRefusal() ?? .electing), into: &output) }
    switch operation {
    case .list(let selection, let after, let limit):
      answer(requester, .success(.page(state.list(selection, after: after, limit: limit))), into: &output)
    case .remove(let selection): addCommand(.removeOwned(selection), requester, wall: wall, into: &output)
    }
  }

  /// Disconnects the clients of removed sessions. Edges with members of a removed group join again, which creates a new group.
  func notifyEdges(of removal: OwnedRemoval, into output: inout ReplicaOutput) {
    for session in removal.sessions { notifyTakeover(session.holder, of: session.claim, into: &output) }
    var ended: [GroupCoordinator.Entry] = []
    for name in removal.groups {
      if let index = groups.index(of: name) { ended.append(groups[index]) }
      groups.remove(name)
    }
    endMemberships(of: ended, .electing, into: &output)
  }
}
