internal import Core
internal import Gossip
internal import Placement
internal import ShardAPI

/// The limits of all messages between nodes. Encoders and decoders refuse larger ones.
public enum WireLimits {
  /// Pages, histories and pushes have about this size, unless they contain one larger record.
  public static let pageBytes = 8 << 20
  /// Additional space in a frame: the topic, key and properties of the largest record, and the fields of the message.
  public static let overheadBytes = 1 << 20
  /// The longest frame. It does not depend on `--max-message`, which can be lowered while larger messages are stored.
  public static let frame = RecordView.maximumLength + overheadBytes
  /// The limit of lists that only the length of their frame bounds: the results of one commit, and the filters of one
  /// read.
  public static let elements = frame

  /// Shards in a cluster.
  public static let shards = ShardMap.maximumCount
  /// Heartbeats and heartbeat replies of all shards between two nodes.
  public static let heartbeats = 2 * shards
  /// The size of one heartbeat.
  public static let heartbeatBytes = 64
  /// Heartbeats of attachments in one message.
  public static let attachmentHeartbeats = 1024
  /// Records in one batch of publishes.
  public static let publishes = PublishBatch.maximumRecords
  /// Filters that one interest change adds or removes.
  public static let filters = 1024
  /// Records in one history, and the highest N of "the last N messages".
  public static let historyRecords = 65_536
  /// Texts for people: why a shard refuses a request, or why a link ends.
  public static let reason = 1024
  /// The name of a node.
  public static let nodeName = MemberProfile.maximumName
  /// A gossip message that is too large for a datagram.
  public static let gossip = GossipLimits.state
  /// A request for the state of the cluster, or one page of the reply. A page has whole reports, and the report of one
  /// broker can have 10 KB for each of 1,024 shards, because it names topics of clients.
  public static let status = 16 << 20
  /// Nodes whose incarnations are remembered.
  public static let nodes = GossipLimits.members
  /// Permanently removed nodes that are remembered.
  public static let removed = MembershipState.maximumRemoved
}
