public import Core

/// A limit of an account, named as the operator sets it.
public enum LimitKind: String, CaseIterable, Sendable {
  case connections, messages, writes
  /// The size for each user in a retention rule.
  case user = "retention-per-user"
  case keys = "idempotency-keys"
}

/// The accounts that limits have recently refused or throttled. A device that publishes with QoS 0 gets no error, so
/// its operator needs this list.
public struct RefusedAccounts: Sendable {
  public struct Entry: Sendable {
    public let limit: LimitKind
    public let account: String
    /// The user or the client identifier of the last client, if that says more than the account.
    public var client: String?
    public var count: Int
    fileprivate var time: Instant
  }

  /// Each becomes a series of a metric, so there are few.
  private static let capacity = 16

  private var entries: [Entry] = []

  public init() {}

  /// A new entry replaces the entry that was refused longest ago. So a flooding account keeps one entry, and hides no
  /// other account.
  public mutating func add(_ limit: LimitKind, account: String, client: String? = nil, count: Int = 1, at now: Instant)
  {
    removeOld(at: now)
    if let index = entries.firstIndex(where: { $0.limit == limit && $0.account == account }) {
      entries[index].count += count
      entries[index].client = client
      entries[index].time = max(entries[index].time, now)
      return
    }
    if entries.count == Self.capacity, let oldest = entries.indices.min(by: { entries[$0].time < entries[$1].time }) {
      entries.remove(at: oldest)
    }
    entries.append(Entry(limit: limit, account: account, client: client, count: count, time: now))
  }

  private mutating func removeOld(at now: Instant) { entries.removeAll { now - $0.time >= PluginReport.noticeTime } }

  /// Those of all event loops, the most refused first.
  public static func recent(in all: [RefusedAccounts], at now: Instant) -> [Entry] {
    var sum = RefusedAccounts()
    for entry in all.flatMap(\.entries).sorted(by: { $0.time < $1.time }) {
      sum.add(entry.limit, account: entry.account, client: entry.client, count: entry.count, at: entry.time)
    }
    sum.removeOld(at: now)
    return sum.entries.sorted { $0.count > $1.count }
  }
}
