public import Core
public import ShardAPI

/// Asks the leader of a shard to confirm that it accepts publishes and has committed recently, see `CommitProof`. The
/// answer is the same value, or the refusal that a publish would get.
public struct ProofRequest: FeatureValue {
  public static let feature = FeatureTag(251)
  public static let blanks = [ProofRequest()]

  public init() {}

  public func coded(by c: Coder) -> Self { self }

  /// How long a commit counts as recent. An idle shard runs a test round this often, which costs a sync on each of its
  /// brokers, so the time grows with the number of shards.
  public static func validity(shards: Int) -> TimeSpan { max(.seconds(2), .milliseconds(250 * shards)) }
}
