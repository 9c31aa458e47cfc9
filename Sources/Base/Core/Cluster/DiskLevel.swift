/// The fuller the disk, the less is written to it, so that there is always space to delete something.
public enum DiskLevel: UInt8, Comparable, Sendable {
  case ample
  /// Messages are refused.
  case low
  /// Everything except deletions is refused.
  case scarce
  /// The log cannot grow. Only a journal can have this level, when it was denied space.
  case exhausted

  public static func < (a: DiskLevel, b: DiskLevel) -> Bool { a.rawValue < b.rawValue }
}
