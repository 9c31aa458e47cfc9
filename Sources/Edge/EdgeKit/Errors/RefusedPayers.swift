public import Core

/// A limit on publishing, named as the operator sets it.
public enum PublishLimit: String, CaseIterable, Sendable {
  case messages, writes
  /// The size of a retention rule, which its writers share.
  case retention
  /// The size for each user in a rule.
  case user = "retention-per-user"
}

/// Whom the limits on publishing have refused lately. A device that publishes with QoS 0 is not told, so its operator
/// must be.
public struct RefusedPayers: Sendable {
  public struct Entry: Sendable {
    public let limit: PublishLimit
    /// An owner, or the address of a guest.
    public let payer: String
    public var count: Int
    fileprivate var time: Instant
  }

  /// Each becomes a series of a metric, so there are few.
  private static let capacity = 16

  private var entries: [Entry] = []

  public init() {}

  /// A newcomer replaces the entry that was refused longest ago, so a flood stays, and hides nobody else.
  public mutating func add(_ limit: PublishLimit, payer: String, count: Int = 1, at now: Instant) {
    removeOld(at: now)
    if let index = entries.firstIndex(where: { $0.limit == limit && $0.payer == payer }) {
      entries[index].count += count
      entries[index].time = max(entries[index].time, now)
      return
    }
    if entries.count == Self.capacity, let oldest = entries.indices.min(by: { entries[$0].time < entries[$1].time }) {
      entries.remove(at: oldest)
    }
    entries.append(Entry(limit: limit, payer: payer, count: count, time: now))
  }

  private mutating func removeOld(at now: Instant) { entries.removeAll { now - $0.time >= PluginReport.noticeTime } }

  /// Those of all event loops, the most refused first.
  public static func recent(in all: [RefusedPayers], at now: Instant) -> [Entry] {
    var sum = RefusedPayers()
    for entry in all.flatMap(\.entries).sorted(by: { $0.time < $1.time }) {
      sum.add(entry.limit, payer: entry.payer, count: entry.count, at: entry.time)
    }
    sum.removeOld(at: now)
    return sum.entries.sorted { $0.count > $1.count }
  }
}
