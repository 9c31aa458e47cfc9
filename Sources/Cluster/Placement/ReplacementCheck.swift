public import Core

/// Decides whether a broker with an empty data directory may replace a broker that had data at the same address or
/// under the same name.
///
/// Once it has joined, the cluster gives up the old replicas. If other replicas are missing too, a shard could
/// permanently lose its majority, although the old data directory may still exist.
public struct ReplacementCheck: Sendable {
  /// How long every shard must have a leader, because the reports of other nodes are a few seconds old.
  public static let confirmationTime = TimeSpan.seconds(4)

  public enum Verdict: Sendable, Equatable {
    case join
    /// Not decided yet.
    case wait
    /// This number of shards has no majority without the old broker's data.
    case needsOldData(shards: Int)
  }

  private var safeSince: Instant?
  private var endangeredSince: Instant?

  public init() {}

  /// How late the last report of a broker can arrive.
  static let reportDelay = TimeSpan.seconds(2)

  /// Whether a running broker is the successor of a stopped one that has the same name.
  ///
  /// The name alone does not decide: brokers on one machine have the same name by default. Such neighbours have run at
  /// the same time, while a successor starts after its predecessor has stopped.
  public static func isSuccessor(runningSince: Instant, ofBrokerLastHeardAt lastHeard: Instant?) -> Bool {
    lastHeard.map { $0 - runningSince < reportDelay } ?? true
  }

  public mutating func evaluate(_ health: ClusterHealth, at now: Instant) -> Verdict {
    let endangered = health.leaderless.count + health.unreported
    guard endangered == 0 else {
      safeSince = nil
      let since = endangeredSince ?? now
      endangeredSince = since
      // Wait first: an election ends soon, and the first reports take a moment.
      return now - since >= Self.confirmationTime ? .needsOldData(shards: endangered) : .wait
    }
    endangeredSince = nil
    let since = safeSince ?? now
    safeSince = since
    return now - since >= Self.confirmationTime ? .join : .wait
  }
}
