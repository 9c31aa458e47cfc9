internal import ShardAPI

/// The limits of durable streams. Edges, shards and all decoders use the same ones.
public enum StreamLimits {
  /// The messages of one request. For a fork, they include the inherited ones.
  public static let messages = TopicChange.maximumRecords
  /// The size of the records of a request with several messages. They must fit into one batch between nodes.
  public static let requestBytes = PublishBatch.maximumBytes
  /// The length of a `Producer-Id`, of a `Stream-Seq` and of an owner.
  public static let nameLength = 256
  /// The largest epoch, sequence number and cursor. JavaScript cannot represent larger numbers exactly.
  public static let largestNumber: UInt64 = 1 << 53 - 1
  /// How often a fork of a fork can be forked again.
  public static let forkDepth = Int(UInt16.max)
  /// The forks that a stream remembers. A newer one replaces the oldest.
  public static let rememberedForks = 16
  /// The streams of one shard. A `Quota` divides them.
  public static let streams = 1_000_000
  /// The producers of one stream. A `Quota` divides them.
  public static let producers = 10_000
  /// A producer is remembered for at least this many seconds after its last request.
  public static let producerSeconds: Int64 = 3600
}
