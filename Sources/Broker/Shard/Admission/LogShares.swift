public import Core
public import ShardAPI

/// Divides the size of each retention rule among its writers, so that no flood displaces the history of others.
///
/// As in a `Quota`, nothing binds before three quarters are in use, and the last sixteenth is kept back. But a log
/// cannot remove the messages of one writer, and its honest writers differ by a factor of a million. So the share is not
/// a fixed part: a writer can have four times what is still free. The largest writer stops first, and always leaves
/// room for smaller ones.
///
/// A few accounts can take all shares, and a log without an age, or one that a server keeps full, never has free space
/// again. So beyond its share, a writer is only slowed: it gets an allowance for each day. Allowances are what can
/// displace history. Until the log is full, they are so small that the last sixteenth has room for 200 of them.
///
/// Only the leader decides. The shares follow from the state, and a new leader begins with new allowances.
public struct LogShares {
  public enum Verdict: Equatable, Sendable {
    case withinShare, withinAllowance
    case refused(LogRefusal)
  }

  /// A rule that will outgrow its size before its age ends the history.
  public struct Shortage: Equatable, Sendable {
    /// Nil for the topics without a rule of their own.
    public let filter: Filter?
    public let bytes: Int
    public let size: Int
    public let writer: LargestWriter?
  }

  /// What has been written under one rule beyond the shares.
  private struct Period {
    let first: Offset
    let end: WallTime
    var byWriter = WriterCounts()
    var byPayer = WriterCounts()
  }

  private static let sharePerFreeByte = 4
  static let periodMilliseconds: Int64 = 86_400_000
  /// The allowances, as parts of the size. A crowd is one writer with many payers: the guests, or the clients of an
  /// application. Each of these has little, so that one of them cannot use up what the others need.
  private static let parts = (user: 160, crowd: 16, memberOfCrowd: 1000)
  /// One message can be this large by default.
  private static let smallestAllowance = 1 << 20
  /// By how much the allowances are smaller while the size has not displaced anything that the shares protect.
  private static let divisorUntilFull = 20

  /// For lookups only.
  private var periods: [RetentionRules.Topics: Period] = [:]

  public init() {}

  /// `pending` is the size of the entries that are not in the state yet. They all count as this writer's.
  public mutating func judge(
    _ record: RecordView, of payer: Payer, pending: Int, under rules: RetentionRules, at time: WallTime,
    in expiry: Expiry
  ) -> Verdict {
    let index = expiry.rule(of: record.topic)
    let rule = expiry.rule(index, under: rules)
    let largestShare = Self.largestShare(of: rule.bytes)
    // Until a census has ended, only the slices know how much there is.
    let stored = expiry.accounts[index].uncounted == nil ? expiry.accounts[index].tally.bytes : .max
    guard stored > largestShare - pending else { return .withinShare }
    let writer = LogWriters.writer(of: record.owner)
    let protected = expiry.writers[index].protectedBytes(from: writer, largestShare: largestShare)
    let room = rule.bytes - min(protected.all, stored)
    let free = room - Quota.reserve(of: rule.bytes, against: .user) - pending
    let own = min(protected.own, stored)
    guard (own + pending) / Self.sharePerFreeByte > free else { return .withinShare }
    guard let period = periods[rule.topics], time < period.end, expiry.accounts[index].tally.start < period.first else {
      periods[rule.topics] = nil
      return .withinAllowance
    }
    func isUsedUp(_ bytes: Int, part: Int) -> Bool {
      bytes >= max(Self.smallestAllowance, rule.bytes / part) / (room > 0 ? Self.divisorUntilFull : 1)
    }
    let isCrowd = Owner.isGuest(record.owner) || Owner.isOfApplication(record.owner)
    guard
      isUsedUp(period.byWriter.bytes(of: writer), part: isCrowd ? Self.parts.crowd : Self.parts.user)
        || isCrowd && isUsedUp(period.byPayer.bytes(of: UInt64(payer.value)), part: Self.parts.memberOfCrowd)
    else { return .withinAllowance }
    let end = min(period.end, expiry.accounts[index].tally.end(at: rule.ageMilliseconds, expiry.doubts) ?? period.end)
    let seconds = UInt32(clamping: (end.milliseconds - time.milliseconds) / 1000 + 1)
    return .refused(LogRefusal(ownBytes: UInt64(own), size: UInt64(rule.bytes), waitSeconds: max(1, seconds)))
  }

  /// Charges an accepted record that was not within its writer's share.
  public mutating func charge(
    _ record: RecordView, bytes: Int, to payer: Payer, at offset: Offset, _ time: WallTime, in expiry: Expiry
  ) {
    let topics = expiry.rules.all[expiry.rule(of: record.topic)].topics
    if periods[topics] == nil {
      periods = periods.filter { time < $0.value.end }
      periods[topics] = Period(first: offset, end: WallTime(milliseconds: time.milliseconds + Self.periodMilliseconds))
    }
    periods[topics]?.byWriter.add(bytes, by: LogWriters.writer(of: record.owner))
    periods[topics]?.byPayer.add(bytes, by: UInt64(payer.value))
  }

  /// What a writer can take beside others who have next to nothing.
  private static func largestShare(of size: Int) -> Int { size - size / 4 }

  /// The first rule that is half full, and at its rate reaches the point where shares bind.
  public static func shortage(in expiry: Expiry, under rules: RetentionRules, at time: WallTime) -> Shortage? {
    for (index, account) in expiry.accounts.enumerated() {
      let (rule, bytes) = (expiry.rule(index, under: rules), account.tally.bytes)
      guard bytes >= rule.bytes / 2, let oldest = account.tally.stretches.first else { continue }
      let span = max(1, time.milliseconds &- oldest.firstTime.milliseconds)
      if Double(bytes) * max(1, Double(rule.ageMilliseconds) / Double(span)) > Double(largestShare(of: rule.bytes)) {
        return Shortage(
          filter: rule.topics.filter, bytes: bytes, size: rule.bytes, writer: expiry.writers[index].largest)
      }
    }
    return nil
  }
}

extension Expiry {
  /// The state gets new limits late, and the default ones only when the first message must expire.
  fileprivate func rule(_ index: Int, under wanted: RetentionRules) -> RetentionRules.Rule {
    let rule = rules.all[index]
    return index < wanted.all.count && wanted.all[index].topics == rule.topics ? wanted.all[index] : rule
  }
}
