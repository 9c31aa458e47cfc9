internal import Core
internal import FeatureKit
internal import ShardAPI

/// What the edges hold now, and which rows may differ from what was announced. Only the leader has it.
struct ReportedRosters {
  private var reported = ReportedTable<RosterEntry>()
  private var rows = RosterRows()
  private var changed = Queue<RosterEntry>()
  /// They join `changed` once a second. Otherwise a crowd that subscribes would send each other one message each.
  private var changedCounts: [RosterEntry] = []
  private var changedNames: Set<Bytes> = []
  /// Until then, a row can be missing only because its edge has not reported yet.
  private var isComplete = false
  /// How many entries have left `changed`.
  private(set) var examinedCount = 0

  var changeCount: Int { examinedCount + changed.count }
  var hasChanges: Bool { !changed.isEmpty }

  mutating func apply(_ report: Report<ReportedEntry>, of edge: EdgeIdentity, announced: RosterRows) {
    for (row, count) in report.rows {
      reported.set(row.key, to: row.entry, count: count, by: edge)
      merge(row.entry, announced)
    }
  }

  mutating func handle(_ event: EdgeEvent, announced: RosterRows) {
    for entry in reported.handle(event) { merge(entry, announced) }
    guard case .settled = event else { return }
    isComplete = true
    // These have gone together with the previous leader, or while there was none.
    for row in announced.all where rows[row.entry] == nil { markChanged(row.entry) }
  }

  private mutating func merge(_ entry: RosterEntry, _ announced: RosterRows) {
    let holders = reported[entry.name]
    rows.set(RosterRow(entry: holders.last?.value ?? entry, count: holders.reduce(0) { $0 + Int($1.count) }))
    if entry.announces != .nothing || announced[entry] != nil { markChanged(entry) }
  }

  mutating func markChanged(_ entry: RosterEntry) {
    guard changedNames.insert(entry.name).inserted else { return }
    if entry.announces == .count { changedCounts.append(entry) } else { changed.append(entry) }
  }

  mutating func releaseCounts() {
    guard isComplete else { return }
    for entry in exchange(&changedCounts, with: []) { changed.append(entry) }
  }

  /// The rows for the next round.
  mutating func removeDifferences(from announced: RosterRows) -> [RosterRow] {
    var differences: [RosterRow] = []
    while hasChanges, differences.count < RosterLimits.changesPerRound {
      let entry = changed.removeFirst()
      changedNames.remove(entry.name)
      examinedCount += 1
      guard isComplete || rows[entry] != nil else { continue }
      let row = rows[entry] ?? RosterRow(entry: entry, count: 0)
      let count = row.entry.announces == .presence ? min(row.count, 1) : row.count
      if count != announced[entry]?.count ?? 0 { differences.append(RosterRow(entry: row.entry, count: count)) }
    }
    return differences
  }

  // MARK: Questions

  func contains(_ member: Bytes, in topic: Topic) -> Bool { rows[topic, member] != nil }

  /// Whether a list must wait for the rounds.
  func announcesPresence(in filter: Filter, announced: RosterRows) -> Bool {
    filter.hasWildcard
      || [rows, announced].contains { rows in
        rows.byTopic[Topic(trusting: filter.bytes)]?.values.contains { rows.all[$0].entry.announces == .presence }
          == true
      }
  }

  func list(_ filter: Filter, announced: RosterRows, at offset: Offset) -> Result<RosterAnswer, ShardError> {
    let present = announced.matching(filter).filter { $0.entry.announces == .presence }
    let counted = (isComplete ? rows : announced).matching(filter).filter { $0.entry.announces != .presence }
    let all = present + counted
    guard all.reduce(0, { $0 + $1.entry.byteCount }) <= RosterLimits.answerBytes else {
      return .failure(.rosterTooLarge)
    }
    return .success(.roster(Roster(rows: all.sorted { $0.precedes($1) }, offset: offset)))
  }

  func summary(of topic: Topic) -> RosterSummary? {
    guard let count = rows.byTopic[topic]?.count else { return nil }
    let subscribers = rows[topic, Bytes()]?.count ?? 0
    return RosterSummary(topic: topic, members: count - min(subscribers, 1), subscribers: subscribers)
  }

  /// It goes backwards, because a removal moves the last row. So it can find a row twice, but misses none that stays.
  func search(_ prefix: Bytes, from place: RosterPlace?, term: UInt64) -> RosterAnswer {
    var end = reported.count
    if let place, place.term == term { end = min(end, place.remainingRows) }
    let start = max(0, end - RosterLimits.rowsPerStep)
    let wanted = prefix.array
    let summaries = (start..<end).compactMap { index -> RosterSummary? in
      guard let entry = reported[at: index].first?.value, entry.key.isEmpty else { return nil }
      return entry.topic.bytes.withUnsafeBytes { $0.starts(with: wanted) } ? summary(of: entry.topic) : nil
    }
    return .summaries(summaries, next: start > 0 ? RosterPlace(term: term, remainingRows: start) : nil)
  }
}
