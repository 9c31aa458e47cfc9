public import Core
public import Placement
public import Raft
public import ShardAPI

/// All messages that nodes send to each other over a link.
public enum NodeMessage: Sendable {
  /// The first message of each side.
  case hello(NodeHello)
  /// The last message.
  case disconnect(NodeDisconnect)
  /// The receiver answers with a `pong` that has the same stamp. The stamp has a meaning only for the sender.
  case ping(stamp: UInt64)
  case pong(stamp: UInt64, PeerClocks)
  /// From one replica of a shard to another.
  case replica(ShardID, ReplicaMessage)
  /// The heartbeats and heartbeat replies of all shards between two nodes.
  case heartbeats([ShardHeartbeat])
  /// For the replica of a shard. If the request contains an `EdgeLoopID`, it identifies an event loop of the sending
  /// node.
  case request(ShardID, ShardRequest)
  /// For an event loop of the node that sent the request.
  case reply(edge: EdgeLoopID, ShardReply)
  /// For several event loops of that node.
  case sharedPush(SharedPush)
  /// Stands for a `request` or a `reply` for each of its elements.
  case attachmentHeartbeats([AttachmentHeartbeat])
  /// Gossip that is sent over TCP instead of in datagrams, and the reply to it. A reply of nil is a refusal.
  case gossipRequest(ticket: UInt64, Bytes)
  case gossipReply(ticket: UInt64, Bytes?)
  case formation(ClusterFormationMessage)
  /// A request for the state of the cluster, and the reply. The content is not decoded here.
  case statusRequest(ticket: UInt64, Bytes)
  case statusReply(ticket: UInt64, Bytes)
  /// Changes a node's replica of a shard.
  case order(ShardID, PlacementOrder)
  indirect case question(QuestionMessage)
  /// The sender has learned newer settings than its hello had.
  indirect case settings(ClusterSettings)
  /// The sender has learned a newer map than its hello had.
  case shardMap(ShardMap)

  public var kind: WireKind {
    switch self {
    case .hello: .hello
    case .disconnect: .disconnect
    case .ping: .ping
    case .pong: .pong
    case .replica: .replica
    case .heartbeats: .heartbeats
    case .request: .request
    case .reply: .reply
    case .sharedPush: .sharedPush
    case .attachmentHeartbeats: .attachmentHeartbeats
    case .gossipRequest: .gossipRequest
    case .gossipReply: .gossipReply
    case .formation: .formation
    case .statusRequest: .statusRequest
    case .statusReply: .statusReply
    case .order: .order
    case .question: .question
    case .settings: .settings
    case .shardMap: .shardMap
    }
  }

  /// A link does not send the message unless both of its ends support this level.
  @inlinable public var level: FormatLevel {
    switch self {
    // Every node that can open a link knows these.
    case .hello, .disconnect, .ping, .pong, .replica, .heartbeats, .attachmentHeartbeats, .request, .reply, .sharedPush,
      .gossipRequest, .gossipReply, .formation, .statusRequest, .statusReply, .order, .question, .settings, .shardMap:
      .baseline
    }
  }

  /// The lane of this message. Order is kept only within a lane, so messages that must stay in order always have the
  /// same lane.
  public var lane: WireLane {
    switch self {
    case .hello, .disconnect, .ping, .pong, .heartbeats, .formation, .order, .gossipRequest, .gossipReply, .settings,
      .shardMap:
      .urgent
    case .replica(_, .raft(let message, _)):
      switch message {
      case .append: .live
      case .snapshotChunk: .bulk
      case .preVote, .preVoteReply, .vote, .voteReply, .appendReply, .appendRejection, .snapshotReply, .heartbeat,
        .heartbeatReply, .timeoutNow:
        .urgent
      }
    case .replica(_, .repair): .urgent
    case .request(_, let request):
      switch request.operation {
      case .publish, .unstored, .interest, .awaitsEndOfEpoch: .live
      case .feature(let request): request.isBulk ? .bulk : .live
      case .read, .history, .withdrawal, .owned: .bulk
      }
    case .reply(_, let reply):
      switch reply {
      case .published, .returned, .interest, .push, .unstored, .unstoredAnswer, .feedEnded, .newLeader, .epochEnded:
        .live
      case .feature(let reply): reply.isBulk ? .bulk : .live
      case .read, .history, .owned: .bulk
      }
    case .sharedPush, .attachmentHeartbeats: .live
    case .statusRequest, .statusReply, .question: .bulk
    }
  }

  /// Whether this is a batch of messages to store.
  public var isPublish: Bool {
    guard case .request(_, let request) = self, case .publish = request.operation else { return false }
    return true
  }

  /// A page of a log or of a history becomes the refusal `tooManyReads`. Other messages stay as they are.
  public var withoutPage: NodeMessage {
    switch self {
    case .reply(let edge, .read(let answer)):
      .reply(
        edge: edge,
        .read(
          ReadReply(
            shard: answer.shard, ticket: answer.ticket, result: answer.result.flatMap { _ in .failure(.tooManyReads) }))
      )
    case .reply(let edge, .history(let answer)):
      .reply(
        edge: edge,
        .history(
          HistoryReply(
            shard: answer.shard, ticket: answer.ticket, result: answer.result.flatMap { _ in .failure(.tooManyReads) }))
      )
    default: self
    }
  }

  /// Whether the message contains unstored messages. A busy link drops those, so that they cannot crowd out other
  /// traffic.
  public var isUnstored: Bool {
    switch self {
    case .request(_, let request):
      if case .unstored(let records) = request.operation { !records.isEmpty } else { false }
    case .reply(_, .unstored): true
    case .sharedPush(let shared): shared.isUnstored
    default: false
    }
  }

  /// The shard that the message is about, if any.
  public var shard: ShardID? {
    switch self {
    case .replica(let shard, _), .request(let shard, _), .order(let shard, _): shard
    case .sharedPush(let shared): shared.whole.shard
    case .reply(_, let reply): reply.shard
    case .hello, .disconnect, .ping, .pong, .heartbeats, .gossipRequest, .gossipReply, .formation, .statusRequest,
      .statusReply, .question, .settings, .shardMap, .attachmentHeartbeats:
      nil
    }
  }
}

/// A heartbeat of one shard, or the reply to one.
public struct ShardHeartbeat: Hashable, Sendable {
  public var shard: ShardID
  /// A Raft heartbeat or heartbeat reply. Other messages cannot be encoded.
  public var message: ReplicaMessage

  public init(shard: ShardID, message: ReplicaMessage) {
    self.shard = shard
    self.message = message
  }

  /// Whether `message` can be sent together with the heartbeats of other shards.
  public static func canCarry(_ message: ReplicaMessage) -> Bool {
    switch message {
    case .raft(.heartbeat, _), .raft(.heartbeatReply, _): true
    case .raft, .repair: false
    }
  }
}
