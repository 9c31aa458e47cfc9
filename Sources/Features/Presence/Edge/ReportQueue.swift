internal import Core

/// One event loop's rows for one shard, and the changes that the shard's leader has not confirmed yet. Only one report
/// is in flight at a time, so that a large table floods neither the link nor the leader.
struct ReportQueue {
  final class Entry {
    fileprivate(set) var holding: Holding
    /// The sequence number of the entry's last change. See `changeCount`.
    fileprivate var change = 0

    fileprivate init(_ holding: Holding) { self.holding = holding }
  }

  /// All rows. A row whose count has dropped to 0 stays until that change has been sent.
  private(set) var entries = ByteKeyTable<Entry>()
  private var changed = Queue<Entry>()
  private var pending: [Holding]?
  /// How many changes there have been, and how many of them the leader has confirmed.
  private(set) var changeCount = 0
  private(set) var confirmedCount = 0
  /// The entries below this index must be reported again. A removal moves only the last one, so none is missed.
  private var unvisited = 0
  /// Once the leader confirms this change, it has all entries that were queued to be reported again.
  private var completingChange = 0

  private var sentCount: Int { changeCount - changed.count }
  var backlog: Int { changed.count + unvisited }
  var isReportingAgain: Bool { unvisited > 0 || confirmedCount < completingChange }

  func isConfirmed(_ holding: Holding) -> Bool { entries[holding].map { $0.change <= confirmedCount } ?? false }

  mutating func set(_ holding: Holding) {
    let entry = entry(for: holding)
    entry.holding = holding
    markChanged(entry)
  }

  /// Changes the row's count. A client that joins replaces the row's value; one that leaves does not.
  mutating func change(_ holding: Holding, by difference: Int) {
    let entry = entry(for: holding.counting(0))
    let before = entry.holding
    if difference >= 0 { entry.holding = holding }
    if before.count > 0 {
      entry.holding.since = before.since
      // Otherwise anybody could join a row, fill their share, and so make the next leader reject it for all.
      entry.holding.owner = before.owner
    }
    entry.holding.count = max(0, before.count + difference)
    markChanged(entry)
  }

  /// Adds a row from before a split. The edge's report is not complete until the leader has this row too.
  mutating func inherit(_ holding: Holding) {
    set(holding)
    completingChange = changeCount
  }

  mutating func reportAgain() { unvisited = entries.count }

  mutating func nextReport() -> [Holding]? {
    guard pending == nil else { return nil }
    if unvisited > 0 {
      let end = min(unvisited, entries.count)
      unvisited = max(0, end - PresenceLimits.reportRows)
      for index in unvisited..<end { markChanged(entries[at: index]) }
      completingChange = changeCount
    }
    var report: [Holding] = []
    var bytes = 0
    while !changed.isEmpty, report.count < PresenceLimits.reportRows, bytes < PresenceLimits.messageBytes {
      let holding = changed.removeFirst().holding
      report.append(holding)
      bytes += holding.byteCount
      if holding.count == 0 { entries[holding] = nil }
    }
    pending = report.isEmpty ? nil : report
    return pending
  }

  /// Ends the report that is on its way. Returns its rows if it was accepted; otherwise they are reported again.
  mutating func finishReport(isAccepted: Bool) -> [Holding] {
    let rows = pending.take() ?? []
    if isAccepted {
      confirmedCount = sentCount
      return rows
    }
    for row in rows { markChanged(entry(for: row)) }
    if isReportingAgain { completingChange = changeCount }
    return []
  }

  private mutating func entry(for holding: Holding) -> Entry {
    let scope = UInt32(holding.kind.rawValue)
    let index = holding.name.withUnsafeBytes { entries.insert($0, scope: scope, default: Entry(holding)).index }
    return entries[at: index]
  }

  private mutating func markChanged(_ entry: Entry) {
    guard entry.change <= sentCount else { return }
    changed.append(entry)
    changeCount += 1
    entry.change = changeCount
  }
}
