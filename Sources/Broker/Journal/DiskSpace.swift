/// How much space is left on the disk that the journals of a broker share.
public struct DiskSpace: Hashable, Sendable {
  /// The fuller the disk, the less is written to it, so that there is always space to delete something.
  public enum Level: UInt8, Comparable, Sendable {
    case ample
    /// Messages are refused.
    case low
    /// Everything except deletions is refused.
    case scarce
    /// The log cannot grow. Only a journal can have this level, when it was denied space.
    case exhausted

    public static func < (a: Level, b: Level) -> Bool { a.rawValue < b.rawValue }
  }

  public var level: Level
  /// The bytes that messages can use without the broker's reserve.
  public var freeBytes: Int

  public init(level: Level = .ample, freeBytes: Int = .max) {
    self.level = level
    self.freeBytes = freeBytes
  }

  public static let smallestGrowth = 16 << 10

  /// The most that a journal allocates in advance. Otherwise a few shards would take the last space, and the others would get none.
  public var growthBytes: Int { max(Self.smallestGrowth, freeBytes / 64) }
}
