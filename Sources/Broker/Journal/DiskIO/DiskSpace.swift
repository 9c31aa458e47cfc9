public import Core

/// How much space is left on the disk that the journals of a broker share.
public struct DiskSpace: Hashable, Sendable {
  public var level: DiskLevel
  /// The bytes that messages can use without the broker's reserve.
  public var freeBytes: Int

  public init(level: DiskLevel = .ample, freeBytes: Int = .max) {
    self.level = level
    self.freeBytes = freeBytes
  }

  public static let smallestGrowth = 16 << 10

  /// The most that a journal allocates in advance. Otherwise a few shards would take the last space, and the others
  /// would get none.
  public var growthBytes: Int { max(Self.smallestGrowth, freeBytes / 64) }
}
