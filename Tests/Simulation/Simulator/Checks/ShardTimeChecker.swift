internal import Core

/// Compares the times of a shard's entries with the correct time. Nothing may expire too early, and the time of the
/// shard must never stand still.
///
/// An entry can wait for minutes until it is committed. So the checker also notes how far the leader's log went at which
/// time, which tells the earliest moment at which an entry can have got its time.
struct ShardTimeChecker {
  /// The guarantee: nothing expires more than this many milliseconds early, if most brokers have correct clocks.
  private static let tolerance: Int64 = 10_000
  /// Without such a majority nothing is guaranteed, but the time must still not run wild.
  private static let toleranceWithoutMajority: Int64 = 120_000
  /// A smaller jump ends nothing that MQTT clients rely on. The keys of their QoS 2 messages last ten minutes.
  private static let shortestLifetime: Int64 = 500_000

  /// Where the log of a leader ended, at a correct time.
  private struct LogEnd {
    let term: UInt64
    let last: Offset
    let at: WallTime
  }

  /// The oldest comes first.
  private var logEnds: [LogEnd] = []
  /// The shard's time was at most this far ahead of the correct time, when it was least ahead.
  private var lowestDifference = Int64.max
  /// It was at least this far ahead of a clock that runs a tenth slower than the correct time, when it was most ahead.
  private var highestProgress = Int64.min
  private var last: WallTime?
  /// How long the shard had no leader, in total. If its time is ahead, it does not advance then.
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

  /// Notes the end of the log of a leader whose time a majority has confirmed. Before that, its time may be too low,
  /// but never too high.
  mutating func recordLogEnd(_ last: Offset, inTerm term: UInt64, at right: WallTime) {
    logEnds.removeAll { $0.term == term && $0.last == last }
    logEnds.append(LogEnd(term: term, last: last, at: right))
  }

  /// Checks the time of an entry that is committed now. Returns a description of the error, or nil.
  mutating func check(_ entry: RecordView, at right: WallTime, isGuaranteed: Bool) -> String? {
    last = right
    let time = entry.time.milliseconds
    let leastAhead = time - right.milliseconds
    let first = firstDifference ?? leastAhead
    firstDifference = first
    if first < -Self.shortestLifetime, leastAhead - first > Self.shortestLifetime { hasCaughtUp = true }

    let tolerance = isGuaranteed ? Self.tolerance : Self.toleranceWithoutMajority
    if lowestDifference < .max, leastAhead - lowestDifference > tolerance + (isGuaranteed ? 0 : leaderlessTime) {
      return "has a time that lets data expire \((leastAhead - lowestDifference) / 1000) s too early"
    }
    let (term, offset) = (entry.term, entry.offset)
    guard let index = logEnds.lastIndex(where: { $0.term == term && $0.last < offset }) else { return nil }
    let earliest = logEnds[index].at.milliseconds
    logEnds.removeFirst(index)
    // If most clocks were behind, the time has to jump ahead when they are corrected.
    guard isGuaranteed || time - earliest > -Self.tolerance else { return nil }
    lowestDifference = min(lowestDifference, time - earliest)
    highestProgress = max(highestProgress, time - right.milliseconds / 10 * 9)
    let standstill = highestProgress - (time - earliest / 10 * 9)
    return standstill > tolerance + leaderlessTime ? "has a time that stood still for \(standstill / 1000) s" : nil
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
  /// How long a message can be on its way to a client, in the buffers of paused nodes and cut connections.
  static let longestDelivery = TimeSpan.seconds(120)

  /// When subscribers must not receive a message any longer, or nil if it has no short time to live. The time of a
  /// shard can be a tenth too slow.
  static func expiry(of record: RecordView, committed now: Instant) -> Instant? {
    let timeToLive = Int(record.timeToLiveMilliseconds)
    // While no majority of the clocks agrees, the earliest one counts, so a message can look hours older than it is.
    let age = SimulatedMachine.correctTime(now).milliseconds - record.time.milliseconds
    return timeToLive > 0 && Int64(timeToLive) - max(age, 0) < 60_000
      ? now + .milliseconds(timeToLive / 9 * 10) + longestDelivery : nil
  }
}

extension SimulatedCluster {
  /// Whether a broker has a wrong clock, and no majority of running brokers can outvote it.
  var lacksCorrectMajority: Bool {
    brokers.contains { $0.clockError != 0 }
      && brokers.count { $0.clockError == 0 && $0.process?.isAlive == true } * 2 <= brokers.count
  }

  /// Until a majority of the clocks agrees, the earliest one counts. What is written meanwhile looks older afterwards.
  func mayHaveUsedEarlyClock(since start: Instant) -> Bool {
    let time = SimulatedMachine.correctTime(start)
    return report.faults[.clockJump] != nil
      && brokers.contains { $0.process?.checker.clockConfirmedAt.map { $0 >= time } ?? true }
  }
}
