public import Core

/// The settings of a journal.
public struct JournalSettings: Sendable {
  /// The maximum size of a segment. Only a single append that is larger exceeds it.
  public var segmentBytes = 64 << 20
  /// The space that is reserved when a segment starts. Each extension doubles it, so that an idle shard uses little
  /// space.
  public var firstReserveBytes = 1 << 20
  /// The maximum space that is reserved at a time.
  public var largestReserveBytes = 16 << 20
  /// The approximate number of bytes between two points of the sparse index.
  public var indexSpacingBytes = 64 << 10
  /// The number of new bytes after which the index of the active segment is saved. It limits how much an opening must
  /// read.
  public var indexSaveBytes = 8 << 20
  /// The size of a node of the index by topic.
  public var indexNodeBytes = 1 << 10
  /// The number of new bytes in the active segment that are worth a step of indexing by topic. Reads scan fewer.
  public var smallestIndexingBytes = 16 << 10
  /// The time without appends after which the durable offset is saved.
  public var idleMarkDelay = TimeSpan.milliseconds(100)
  /// The interval at which the durable offset is saved while entries are appended.
  public var busyMarkInterval = TimeSpan.seconds(5)
  /// The interval at which a full disk is tried again.
  public var spaceRetryInterval = TimeSpan.seconds(1)
  /// The number of bytes that opening and replay read at a time.
  public var scanBytes = 1 << 20
  /// Whether a directory without a log can be a new one. If not, a missing log counts as lost.
  public var allowsNewLog = true

  public init() {}
}
