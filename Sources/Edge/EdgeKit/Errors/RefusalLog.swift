public import Core

/// The recent refusals of one event loop. Equal refusals share an entry, and a flood from one network evicts only that
/// network's entries. They stay in memory, because anybody can cause refusals without signing in, and operators need
/// them while no shard has a leader.
public final class RefusalLog {
  public struct Entry: Sendable {
    /// The last one.
    public var refusal: Refusal
    public var count: Int
    public var firstTime: WallTime
    public var time: WallTime
    /// Increases with each refusal of the event loop.
    public var number: UInt64

    public init(_ refusal: Refusal, count: Int, firstTime: WallTime, time: WallTime, number: UInt64) {
      self.refusal = refusal
      self.count = count
      self.firstTime = firstTime
      self.time = time
      self.number = number
    }
  }

  /// When there are this many entries, 25 % of them are removed.
  public static let capacity = 1000
  /// One packet can contain many thousand filters. Further refusals of a client within a turn are only counted.
  static let perClientAndTurn = 100
  /// The minimum time between two lines of the node's log with the same reason.
  static let reportInterval = TimeSpan.seconds(10)

  public var accounts = RefusedAccounts()
  private var table: [Refusal: Entry] = [:]
  private var lastNumber: UInt64 = 0
  private var burst: (client: SlotKey, turn: Instant, count: Int)?
  /// For each reason.
  private var tallies = RefusalReason.allCases.map { _ in Tally() }

  private struct Tally {
    var total = 0
    var reported = 0
    var last: Refusal?
    var nextReportAt = Instant.zero
  }

  init() {}

  /// In no particular order.
  public var entries: some Collection<Entry> { table.values }

  /// Since the start, including those without an entry.
  public func total(of reason: RefusalReason) -> Int { tallies[Int(reason.rawValue)].total }

  /// Whether to `add` the refusal. If not, it has been counted.
  func admits(_ reason: RefusalReason, of client: SlotKey, at now: Instant) -> Bool {
    let count = 1 + (burst.map { $0.client == client && $0.turn == now ? $0.count : 0 } ?? 0)
    burst = (client, now, count)
    if count > Self.perClientAndTurn { tallies[Int(reason.rawValue)].total += 1 }
    return count <= Self.perClientAndTurn
  }

  func add(_ refusal: Refusal, at time: WallTime) {
    tallies[Int(refusal.reason.rawValue)].total += 1
    tallies[Int(refusal.reason.rawValue)].last = refusal
    lastNumber += 1
    let key = refusal.withoutPort
    let old = table[key]
    table[key] = Entry(
      refusal, count: (old?.count ?? 0) + 1, firstTime: old?.firstTime ?? time, time: time, number: lastNumber)
    if table.count >= Self.capacity { makeRoom() }
  }

  /// The newest 25 % stay, so that old entries cannot hide the many clients behind one address. Among the others, the
  /// networks with the most entries lose their oldest ones.
  private func makeRoom() {
    let quarter = Self.capacity / 4
    let newestFirst = table.values.sorted { $0.number > $1.number }
    var counts: [RemoteAddress: Int] = [:]
    var ranked: [(rank: Int, index: Int)] = []
    for (index, entry) in newestFirst.enumerated() {
      let network = entry.refusal.client.address.network
      counts[network, default: 0] += 1
      if index >= quarter { ranked.append((counts[network, default: 0], index)) }
    }
    for (_, index) in ranked.sorted(by: >).prefix(quarter) { table[newestFirst[index].refusal.withoutPort] = nil }
  }

  /// Passes on the last refusal of each reason, and how many there were since the last report.
  package func reportDue(at now: Instant, _ report: (Refusal, _ count: Int) -> Void) {
    for index in tallies.indices where now >= tallies[index].nextReportAt {
      guard let last = tallies[index].last.take() else { continue }
      let total = tallies[index].total
      tallies[index].nextReportAt = now + Self.reportInterval
      report(last, total - exchange(&tallies[index].reported, with: total))
    }
  }
}
