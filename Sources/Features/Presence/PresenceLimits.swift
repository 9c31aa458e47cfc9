public import Core

/// The limits for presence. They are the same on all nodes.
public enum PresenceLimits {
  /// How long a member stays after its connection or its node has gone. Nobody sees a client leave that is back by
  /// then.
  public static let grace = TimeSpan.seconds(10)
  /// Bytes of a member's name.
  public static let idBytes = 128
  /// Bytes of a member's data.
  public static let dataBytes = 1024
  /// Members on one topic, and in one shard.
  public static let topicMembers = 10_000
  public static let shardMembers = 1_600_000
  /// Bytes of all names and data in one shard.
  public static let shardBytes = 512 << 20
  /// Topics that one connection can enter, and topics that it can watch.
  public static let connectionTopics = 256
  /// Topics of one shard that one edge can watch.
  public static let watchedTopics = 160_000
  /// Members in one reply, and in one state that a client receives.
  public static let listed = 1000
  /// Topics in one reply.
  public static let listedTopics = 1000
  /// Entries, members or names in one message between nodes, and their approximate size.
  public static let messageEntries = 1000
  public static let messageBytes = 256 << 10
  /// Elements of any list between nodes. The filters of a query can be a few more than the other lists.
  public static let elements = max(listed, messageEntries) + 24
}
