/// Limits of a cluster.
public enum PlacementLimits {
  public static let shards = 4096
  /// The number of nodes that can drain or leave at the same time.
  public static let drainingOrLeaving = 1024
  /// The number of removed brokers that are remembered. Above it, the oldest is forgotten.
  public static let removed = 1024
  /// The length of a node's name in bytes.
  public static let nodeName = 64
}
