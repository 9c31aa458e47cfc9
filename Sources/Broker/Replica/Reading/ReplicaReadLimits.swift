public import Core

/// How much a replica does for one read at a time, and what it remembers between reads. No value changes which messages
/// a reader gets, so the simulator also runs with the smallest ones.
public struct ReplicaReadLimits: Sendable {
  /// A page ends after this much matching, however little it has found. Its reader then asks for the next one, and
  /// others have their turn first.
  public var stepsPerPage = 1 << 17
  /// A page ends when it has waited this long for the disk. Under load, each of its disk reads waits for those of all
  /// other readers. The page must arrive before its edge retries, or everything in it would be read twice.
  public var longestPage = TimeSpan.seconds(2)
  /// The searches through the topics that have begun and are not complete. Each holds a page. Further ones wait.
  public var searches = 16
  /// How far a search continues between two looks at the clock.
  public var searchSteps = 256
  /// The results from the disk that wait for their turn. Further ones are dropped: their clients can have gone, so
  /// nothing else would free that memory.
  public var heldReads = 128
  /// A subscriber that has not asked for the page that was read ahead within this time is too slow to profit, and
  /// another one can have its turn.
  public var readAheadLifetime = TimeSpan.milliseconds(100)
  /// See `ExpiredRuns`: how many messages make a run worth remembering, and how many runs are remembered.
  public var shortestExpiredRun = 64
  public var expiredRuns = 4096

  public init() {}
}
