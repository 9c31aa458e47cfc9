public import Core
public import Raft

/// A message for another replica of the shard, and the node that must receive it.
public struct AddressedReplicaMessage: Hashable, Sendable {
  public var to: NodeID
  public var message: ReplicaMessage
}

extension RaftMessage {
  /// Whether a follower reports its progress to the leader with this message.
  var isAcknowledgement: Bool {
    switch self {
    case .appendReply, .appendRejection, .heartbeatReply, .snapshotReply: true
    case .preVote, .preVoteReply, .vote, .voteReply, .append, .snapshotChunk, .heartbeat, .timeoutNow: false
    }
  }

  /// Whether only leaders send this message.
  public var isFromLeader: Bool {
    switch self {
    case .append, .snapshotChunk, .heartbeat: true
    case .preVote, .preVoteReply, .vote, .voteReply, .appendReply, .appendRejection, .heartbeatReply, .snapshotReply,
      .timeoutNow:
      false
    }
  }
}
