public import Core
internal import ShardAPI

/// Counts the messages of the rules that have no complete `Tally`, from a read of the log.
///
/// It lets them expire as it goes, so the stretches are as fine as if the rule had always been in force. The same count
/// tells an operator what a change would delete.
public struct Census: Sendable {
  struct Part {
    var rule: Int
    var range: ClosedRange<Offset>
    var tally = Tally()

    /// Where the next stretch must begin, so that no offset is left out. A read does not show records without a
    /// message, such as the creation of a stream. If one lay before the first stretch, it would count as expired.
    fileprivate var next: Offset { max(range.lowerBound, max(tally.start, tally.stretches.last?.last ?? .zero).next) }
  }

  private(set) var parts: [Part] = []
  private var rules = RetentionRules()
  private var requests = IncompleteRequests()

  private init() {}

  /// Nil if everything is counted.
  public init?(for expiry: Expiry) {
    rules = expiry.rules
    parts = expiry.accounts.enumerated().compactMap { rule, account in
      account.uncounted.map { Part(rule: rule, range: $0) }
    }
    if parts.isEmpty { return nil }
  }

  /// Pass the messages between these offsets that can be read, in order.
  public var range: ClosedRange<Offset> {
    parts.reduce(parts[0].range) { min($0.lowerBound, $1.range.lowerBound)...max($0.upperBound, $1.range.upperBound) }
  }

  public var expiredMessages: UInt64 { parts.reduce(0) { $0 &+ $1.tally.expiredMessages } }

  /// Whether the rules still wait for this count.
  public func isAwaited(by expiry: Expiry) -> Bool {
    rules == expiry.rules && parts.allSatisfy { expiry.accounts[$0.rule].uncounted == $0.range }
  }

  public mutating func add(_ record: RecordView, now: WallTime) {
    guard TopicChange(record)?.effect != .part else { return requests.add(record) }
    var stretch = Tally.Stretch(record, parts: requests.complete())
    let rule = rules.index(of: record.topic)
    guard let index = parts.firstIndex(where: { $0.rule == rule }), parts[index].range.contains(record.offset) else {
      return
    }
    stretch.first = min(stretch.first, parts[index].next)
    parts[index].tally.add(stretch)
    parts[index].tally.expire(by: rules.all[rule], at: now)
  }

  public func finished(at time: WallTime) -> Census {
    var census = self
    for (index, part) in parts.enumerated() where part.next <= part.range.upperBound {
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
    census.parts = c.list(parts, atMost: ClusterSettings.maximumFilters + 1, blank: blank) {
      Part(
        rule: c.number($0.rule, atMost: ClusterSettings.maximumFilters), range: c.range($0.range),
        tally: c.value($0.tally))
    }
    return census
  }
}
