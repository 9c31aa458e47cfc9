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

/// How many old messages are kept.
public struct Retention: Hashable, Sendable {
  public var ageMilliseconds: Int64
  /// The size of the messages. Other entries do not count.
  public var bytes: Int
  /// The number of logs that share this size. Each can use all of it.
  public var logs = 1
  /// The messages of these logs from this time on fill the size, so older ones are deleted.
  public var displacedBefore: WallTime?
  /// Segments with these offsets do not count for the size, because they also have the messages of other shards. A rule
  /// of 1 GiB that inherits 50 GiB would otherwise lose its history.
  public var uncounted: ClosedRange<Offset>?

  public var equalShare: Int { bytes / logs }

  public init(ageMilliseconds: Int64, bytes: Int) {
    self.ageMilliseconds = ageMilliseconds
    self.bytes = bytes
  }

  public init(_ limits: ClusterSettings.Limits) {
    self.init(ageMilliseconds: limits.age.map { Int64($0.milliseconds) } ?? .max, bytes: limits.bytes ?? .max)
  }

  /// Segments are closed at this fraction of the retention time or size.
  ///
  /// This way a small log expires too, and a removal deletes little more than it should.
  static let segmentsPerLimit = 8
  /// The minimum size at which a segment is closed because of its size.
  static let smallestSegmentBytes = 1 << 20
}
