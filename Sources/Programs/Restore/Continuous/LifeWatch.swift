public import Core

/// Finds out from the place alone whether a cluster and its backup command are still running.
///
/// While its cluster answers, the backup command keeps writing a new random number to the file `alive`. A watcher only
/// looks for a change, so the clocks of the two machines and of the store play no part.
public struct LifeWatch {
  public enum Verdict {
    case alive, stopped
  }

  public static let fileName = "alive"
  /// How often the file is written.
  public static let interval = TimeSpan.seconds(3)
  /// How long the file must stay the same. Two writes may fail in this time.
  public static let duration = TimeSpan.seconds(10)
  /// A write that was on its way when the cluster died is no sign of life.
  private static let lastWrite = TimeSpan.milliseconds(500)

  /// Only the signs of this cluster count. Nil stands for any cluster.
  let cluster: ClusterID?
  private var began: Instant?
  private var known: Bytes?

  public init(of cluster: ClusterID? = nil) { self.cluster = cluster }

  public static func sign(of cluster: ClusterID, random: UInt64) -> Bytes {
    Bytes("\(prefix(of: cluster))\(random.hexadecimal)\n")
  }

  private static func prefix(of cluster: ClusterID) -> String { "The cluster \(cluster) has answered its backup: " }

  func counts(_ sign: Bytes?) -> Bool {
    guard let sign else { return false }
    return cluster.map { sign.text.hasPrefix(Self.prefix(of: $0)) } ?? true
  }

  /// Forgets what was seen so far.
  mutating func restart() { (began, known) = (nil, nil) }

  /// Takes the content of the file, nil if it does not exist, and the time during which it was read. Returns nil while
  /// the watch must go on.
  public mutating func note(_ sign: Bytes?, readDuring read: ClosedRange<Instant>) -> Verdict? {
    guard let began, read.upperBound - began >= Self.lastWrite else {
      (began, known) = (began ?? read.upperBound, sign)
      return nil
    }
    if counts(sign), sign != known { return .alive }
    return read.lowerBound - began >= Self.duration ? .stopped : nil
  }
}
