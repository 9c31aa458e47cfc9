internal import Core

/// Compares the times of a shard's entries with the correct time. Nothing may expire too early, and the time of the
/// shard must never stand still.
struct ShardTimeChecker {
  /// How long an entry may wait until it is committed, in milliseconds.
  static let tolerance: Int64 = 120_000
  /// A smaller jump ends nothing that MQTT clients rely on. The keys of their QoS 2 messages last ten minutes.
  private static let shortestLifetime: Int64 = 500_000

  /// The lowest difference so far between the time of an entry and the correct time.
  private var lowestDifference = Int64.max
  /// The highest difference so far to a clock that runs a tenth slower than the correct time.
  private var highestProgress = Int64.min
  private var last: WallTime?
  /// How long the shard had no leader, in total. If its time is ahead, it does not advance then. Entries may also have
  /// waited that long.
  private var leaderlessTime: Int64 = 0
  /// The difference of the first entry to the correct time.
  private var firstDifference: Int64?
  /// Whether the first entry was written with a clock that was far behind, and the time has jumped ahead since.
  private(set) var hasCaughtUp = false

  /// The shard has a leader again.
  mutating func leaderElected(at right: WallTime) {
    leaderlessTime += right.milliseconds - (last ?? right).milliseconds
    last = right
  }

  /// Checks the time of an entry. Returns a description of the error, or nil. `isKnown` is whether a majority had
  /// confirmed the time of the broker. Before that, the time may be too low, but never too high.
  mutating func check(_ time: WallTime, at right: WallTime, isKnown: Bool) -> String? {
    last = right
    let slack = ShardTimeChecker.tolerance + leaderlessTime
    let error = time.milliseconds - right.milliseconds
    let progress = time.milliseconds - right.milliseconds / 10 * 9
    let first = firstDifference ?? error
    firstDifference = first
    if first < -ShardTimeChecker.shortestLifetime, error - first > ShardTimeChecker.shortestLifetime {
      hasCaughtUp = true
    }
    if isKnown { lowestDifference = min(lowestDifference, error) }
    if lowestDifference < .max, error - lowestDifference > slack {
      return "has a time that lets data expire \((error - lowestDifference) / 1000) s too early"
    }
    guard isKnown else { return nil }
    highestProgress = max(highestProgress, progress)
    if highestProgress - progress > slack {
      return "has a time that stood still for \((highestProgress - progress) / 1000) s"
    }
    return nil
  }
}

extension SimulationPlan {
  /// 8 hours. This must be longer than the run, because the ledger expects that these messages do not expire.
  private static let longTimeToLive: UInt32 = 8 * 3600 * 1000
  private static let shortTimeToLive: UInt32 = 20_000

  /// The time to live of a message in milliseconds, or 0 if it does not expire. With MQTT clients no message has a
  /// short one, because these clients must receive all messages.
  func timeToLive(of message: UInt32) -> UInt32 {
    if clients == 0, message % 17 == 5 { return SimulationPlan.shortTimeToLive }
    return message % 3 == 0 ? SimulationPlan.longTimeToLive : 0
  }

  func isRetained(_ message: UInt32) -> Bool { message % 5 == 0 }
}

extension LedgerRecord {
  /// When subscribers must not receive a message any longer, or nil if it has no short time to live. The time of a
  /// shard can be a tenth too slow.
  static func expiry(of record: RecordView, committed now: Instant) -> Instant? {
    let timeToLive = Int(record.timeToLiveMilliseconds)
    // While no majority of the clocks agrees, the earliest one counts, so a message can look hours older than it is.
    let age = SimulatedMachine.correctTime(now).milliseconds - record.time.milliseconds
    return timeToLive > 0 && Int64(timeToLive) - max(age, 0) < 60_000
      ? now + .milliseconds(timeToLive / 9 * 10 + Int(ShardTimeChecker.tolerance)) : nil
  }
}

extension SimulatedCluster {
  /// Until a majority of the clocks agrees, the earliest one counts. What is written meanwhile looks older afterwards.
  func mayHaveUsedEarlyClock(since start: Instant) -> Bool {
    let time = SimulatedMachine.correctTime(start)
    return report.faults[.clockJump] != nil
      && brokers.contains { $0.process?.checker.clockConfirmedAt.map { $0 >= time } ?? true }
  }
}
