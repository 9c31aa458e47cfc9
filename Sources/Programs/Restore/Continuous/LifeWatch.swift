public import Core

/// Finds out whether the cluster that owns a place is still running, from the place alone.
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

  private var began: Instant?
  private var known: Bytes?

  public init() {}

  public static func sign(of cluster: ClusterID, random: UInt64) -> Bytes {
    Bytes("The cluster \(cluster) has answered its backup: \(random.hexadecimal)\n")
  }

  /// Takes the content of the file, nil if it does not exist, and the time during which it was read. Returns nil while
  /// the watch must go on.
  public mutating func note(_ sign: Bytes?, readDuring read: ClosedRange<Instant>) -> Verdict? {
    guard let began, read.upperBound - began >= Self.lastWrite else {
      (began, known) = (began ?? read.upperBound, sign)
      return nil
    }
    if sign != nil, sign != known { return .alive }
    return read.lowerBound - began >= Self.duration ? .stopped : nil
  }
}
