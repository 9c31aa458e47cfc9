/// How full a broker's disk is. The fuller the disk, the more kinds of writes are refused, so that there is always
/// space to record a deletion.
public enum DiskLevel: UInt8, Comparable, Sendable {
  case ample
  /// Messages are refused.
  case low
  /// Everything except deletions is refused.
  case critical
  /// The log cannot grow. Only a journal reports this level, after a request for space has failed.
  case exhausted

  public static func < (a: DiskLevel, b: DiskLevel) -> Bool { a.rawValue < b.rawValue }
}
