public import Core
internal import ShardAPI

/// Something that is computed from the messages of a log, page by page.
public protocol LogCount {
  /// Only the messages that match one of these matter. Nil if all do.
  var filters: [Filter]? { get }
  /// Pass the messages between these offsets that can be read, in order.
  var range: ClosedRange<Offset> { get }
  mutating func add(_ record: RecordView, now: WallTime)
}

/// Counts the messages of the rules that have no complete `Tally`, from a read of the log.
///
/// The census expires messages as it counts, so the stretches are as fine as if the rule had always been in force. The
/// same count tells an operator what a change would delete.
///
/// A new rule takes its topics from the rules after it, and at least from the one for all other topics. These keep their
/// former tallies, less the messages that have moved. So only the topics of the new rule are read.
public struct Census: LogCount, Sendable {
  struct Part {
    var rule: Int
    var range: ClosedRange<Offset>
    var tally = Tally()
    var former: Expiry.FormerTally?

    /// Where the next stretch must begin, so that no offset is left out. A read does not show records without a
    /// message, such as the creation of a stream. If one lay before the first stretch, it would count as expired.
    fileprivate var next: Offset { max(range.lowerBound, max(tally.start, tally.stretches.last?.last ?? .zero).next) }

    fileprivate mutating func add(
      _ new: Tally.Stretch, under limits: RetentionRules.Rule, at time: WallTime, _ doubts: DoubtfulTimes
    ) {
      var stretch = new
      stretch.first = min(stretch.first, next)
      tally.add(stretch)
      tally.expire(by: limits, at: time, doubts)
    }
  }

  private(set) var parts: [Part] = []
  /// The count is valid only for these two.
  private var rules = RetentionRules()
  private var doubts = DoubtfulTimes()
  private var requests = IncompleteRequests()

  private init() {}

  /// Nil if everything is counted.
  public init?(for expiry: Expiry) {
    rules = expiry.rules
    doubts = expiry.doubts
    parts = expiry.accounts.enumerated().compactMap { rule, account in
      account.uncounted.map { Part(rule: rule, range: $0, former: expiry.formerTally(ofRule: rule)) }
    }
    if parts.isEmpty { return nil }
  }

  public var filters: [Filter]? {
    var all: [Filter] = []
    for part in parts {
      guard let needed = part.former?.moved ?? rules.all[part.rule].topics.filter.map({ [$0] }) else { return nil }
      all += needed.filter { !all.contains($0) }
    }
    return all
  }

  public var range: ClosedRange<Offset> {
    parts.reduce(parts[0].range) { min($0.lowerBound, $1.range.lowerBound)...max($0.upperBound, $1.range.upperBound) }
  }

  public var expiredMessages: UInt64 { parts.reduce(0) { $0 &+ $1.tally.expiredMessages } }

  /// Whether the rules still wait for this count.
  public func isAwaited(by expiry: Expiry) -> Bool {
    guard rules == expiry.rules, doubts == expiry.doubts else { return false }
    // A message that was deleted during the count may not have been subtracted.
    return parts.allSatisfy {
      expiry.accounts[$0.rule].uncounted == $0.range && ($0.former == nil || expiry.formerTally(ofRule: $0.rule) != nil)
    }
  }

  public mutating func add(_ record: RecordView, now: WallTime) {
    guard TopicChange(record)?.effect != .part else { return requests.add(record) }
    let stretch = Tally.Stretch(record, parts: requests.complete(), under: rules)
    let rule = rules.index(of: record.topic)
    for index in parts.indices where parts[index].range.contains(record.offset) {
      if parts[index].rule == rule {
        if parts[index].former == nil { parts[index].add(stretch, under: rules.all[rule], at: now, doubts) }
      } else if parts[index].former?.topics.contains(record.topic) == true {
        parts[index].former?.tally.subtract(stretch)
      }
    }
  }

  public func finished(at time: WallTime) -> Census {
    var census = self
    for (index, part) in parts.enumerated() {
      for stretch in part.former?.tally.stretches ?? [] {
        census.parts[index].add(stretch, under: rules.all[part.rule], at: time, doubts)
      }
    }
    for (index, part) in census.parts.enumerated() where part.next <= part.range.upperBound {
      census.parts[index].tally.cover(part.next...part.range.upperBound, at: time)
    }
    return census
  }
}

extension Census: Coded {
  public static let blanks = [Census()]

  public func coded(by c: Coder) -> Self {
    var census = Census()
    let blank = Part(rule: 0, range: Offset(1)...Offset(1))
    census.parts = c.list(parts, atMost: RetentionRules.maximumCount, blank: blank) {
      Part(
        rule: c.number($0.rule, atMost: RetentionRules.maximumCount - 1), range: c.range($0.range),
        tally: c.value($0.tally))
    }
    return census
  }
}
