internal import Core
internal import FeatureKit
internal import ShardAPI

/// The `Holding`s that all edges have reported to the leader of one shard. The table is only in the leader's memory.
///
/// An edge can hold 100,000 rows, and removing them in one turn would stall the leader long enough to cause an
/// election. When an edge is lost, its reports are therefore only marked as dead, which excludes them from all counts
/// immediately. `sweep` then removes them in steps.
final class HoldingTable {
  /// The merged reports about one `Holding`. A row exists while at least one edge reports it.
  final class Row {
    /// Merged from the reports, apart from the count.
    fileprivate(set) var holding: Holding
    /// The newest is the last.
    fileprivate var reports: [EdgeReport] = []

    fileprivate init(_ holding: Holding) { self.holding = holding }

    var count: Int { reports.reduce(0) { $0 + ($1.isDead ? 0 : Int($1.count)) } }
    var counted: Holding { holding.counting(count) }
    var edges: [EdgeIdentity] { reports.map(\.source.edge) }
  }

  /// What one edge has said about a row.
  fileprivate struct EdgeReport {
    let source: Source
    let value: Bytes
    let round: UInt32
    let count: UInt32
    let kind: Holding.Kind
    let announces: Holding.Announcement
    let announcer: UInt8

    var isDead: Bool { round < source.firstLiveRounds[kind.grace.rawValue] }
  }

  fileprivate final class Source {
    let edge: EdgeIdentity
    /// The edge's generation. It increases each time that the edge attaches or is lost.
    var round: UInt32 = 0
    /// For each `Grace`, the first round whose reports are still alive.
    var firstLiveRounds = Grace.allCases.map { _ in UInt32(0) }

    init(_ edge: EdgeIdentity) { self.edge = edge }
  }

  var quota = Quota(count: PresenceLimits.shardRows, entryBytes: PresenceLimits.rowMemory)
  /// By `Holding.Kind.section`. A removal moves the last row to its index, so loops in steps go backwards: they can meet a
  /// row twice, but miss none that stays.
  private(set) var sections = Holding.Kind.allCases.map { _ in ByteKeyTable<Row>() }
  let members = MemberLists()
  let watches = WatchPushes()
  private(set) var patterns = ByteKeyTable<(glob: Glob, row: Row)>()
  /// The grace periods that have passed since this leader took over. Until then, a row may be missing merely because
  /// its edge has not reported yet. For lookups only.
  private(set) var settled: Set<Grace> = []

  /// Its order does not matter.
  private var sources: [EdgeIdentity: Source] = [:]
  /// By section, the rows that the current sweep has yet to visit.
  private var unswept: [Int] = []
  private var needsSweep = false
  /// Set after this node has lost leadership. It pushes nothing then, so a queued change for each swept member would
  /// only pile up and be freed in one long turn.
  private var isAbandoned = false
  /// Whether the next sweep, and the current one, must send full member lists to watchers that received partial ones.
  private var owesStates = (next: false, now: false)

  subscript(kind: Holding.Kind, name: Bytes) -> Row? { sections[kind.section][named: name] }

  // MARK: Reports

  /// The quota does not apply to a row that `isOwed`.
  func apply(_ report: [Holding], of edge: EdgeIdentity, isOwed: (Holding) -> Bool = { _ in false }) -> [Rejection] {
    let source = sources[edge] ?? Source(edge)
    sources[edge] = source
    var rejections: [Rejection] = []
    for (index, holding) in report.enumerated() {
      if let row = self[holding.kind, holding.name] {
        replaceReport(of: source, in: row, by: holding)
      } else if holding.count > 0, let reason = refusal(of: holding), !isOwed(holding) {
        rejections.append(Rejection(index: index, reason: reason))
      } else if holding.count > 0 {
        replaceReport(of: source, in: add(holding), by: holding)
      }
    }
    return rejections
  }

  private func refusal(of holding: Holding) -> Rejection.Reason? {
    guard quota.allows(holding.amount, for: holding.owner) else { return .shardFull }
    return holding.kind == .member && !members.hasRoom(for: holding) ? .topicFull : nil
  }

  private func replaceReport(of source: Source, in row: Row, by holding: Holding) {
    let own = row.reports.firstIndex { $0.source.edge == source.edge && $0.kind == holding.kind }
    // A repeated report must not overwrite newer data from another edge. Nor must a client that renews its stream
    // through another edge, while its earlier report still exists.
    let earlier = own.map { [row.reports.remove(at: $0)] } ?? row.reports
    let hasNewValue = holding.count > 0 && !earlier.contains { $0.value == holding.value }
    if holding.count > 0 {
      row.holding.since = min(row.holding.since, holding.since)
      row.reports.append(
        EdgeReport(
          source: source, value: holding.value, round: source.round, count: UInt32(clamping: holding.count),
          kind: holding.kind, announces: holding.announces, announcer: holding.announcer))
    }
    if holding.kind == .watch { watches.setNeedsState(holding.count > 0, of: holding.topic, for: source.edge) }
    merge(row, hasNewValue: hasNewValue)
  }

  private func merge(_ row: Row, hasNewValue: Bool) {
    guard let newest = row.reports.last else { return remove(row) }
    let announcing = row.reports.last { $0.announces != .nothing } ?? newest
    row.holding.announces = announcing.announces
    row.holding.announcer = announcing.announcer
    // Replace the value if it is new, or if no remaining report has the old one: data must not outlive the connections
    // that set it.
    let value = row.holding.value
    guard newest.value != value, hasNewValue || !row.reports.contains(where: { $0.value == value }) else { return }
    let growth = Quota.Amount(bytes: newest.value.count - value.count)
    // The member stays present with its earlier data. A refusal would make only this edge forget it.
    guard quota.allows(growth, for: row.holding.owner) else { return }
    quota.add(growth, for: row.holding.owner)
    row.holding.value = newest.value
    tellWatchers(of: row.holding)
  }

  private func add(_ holding: Holding) -> Row {
    let row = Row(holding)
    sections[holding.kind.section][named: holding.name] = row
    quota.add(holding.amount, for: holding.owner)
    if holding.kind.isMember { members.insert(row) }
    if holding.kind == .pattern { patterns[named: holding.key] = Glob(holding.key).map { ($0, row) } }
    tellWatchers(of: holding)
    return row
  }

  private func remove(_ row: Row) {
    let holding = row.holding
    sections[holding.kind.section][named: holding.name] = nil
    quota.remove(holding.amount, for: holding.owner)
    if holding.kind.isMember { members.remove(row) }
    if holding.kind == .pattern { patterns[named: holding.key] = nil }
    tellWatchers(of: holding)
  }

  private func tellWatchers(of holding: Holding) {
    if !isAbandoned, holding.kind.isMember, self[.watch, holding.topic.bytes] != nil { watches.markChanged(holding) }
  }

  // MARK: Edges

  /// Applies an edge event. `lost` and `settled` arrive once for each grace period. Call `sweep` afterwards.
  func handle(_ event: EdgeEvent, after grace: Grace = .members) {
    switch event {
    case .attached(let edge): sources[edge]?.round += 1
    case .reported(let edge): endEarlierRounds(of: edge, upTo: .members)
    case .lost(let edge):
      sources[edge]?.round += 1
      endEarlierRounds(of: edge, upTo: grace)
      guard grace == .members else { return }
      sources[edge] = nil
      watches.forget(edge)
    case .settled:
      settled.insert(grace)
      guard grace == .members else { return }
      owesStates.next = true
      needsSweep = true
    }
  }

  private func endEarlierRounds(of edge: EdgeIdentity, upTo grace: Grace) {
    guard let source = sources[edge], source.round > 0 else { return }
    for index in 0...grace.rawValue { source.firstLiveRounds[index] = source.round }
    needsSweep = true
  }

  /// Lets `sweep` empty the table. Freeing all rows at once would take as long as removing them.
  func abandon() {
    isAbandoned = true
    for edge in sources.keys { handle(.lost(edge)) }
  }

  /// Visits up to this many rows, and removes their dead reports. Returns whether more remain.
  @discardableResult func sweep(rows: Int, changed: (Holding) -> Void = { _ in }) -> Bool {
    if unswept.allSatisfy({ $0 == 0 }), exchange(&needsSweep, with: false) {
      unswept = sections.map(\.count)
      owesStates = (next: false, now: owesStates.next)
    }
    var rest = rows
    for section in unswept.indices {
      unswept[section] = min(unswept[section], sections[section].count)
      while unswept[section] > 0, rest > 0 {
        rest -= 1
        unswept[section] -= 1
        visit(sections[section][at: unswept[section]], changed)
      }
    }
    return needsSweep || unswept.contains { $0 > 0 }
  }

  private func visit(_ row: Row, _ changed: (Holding) -> Void) {
    if row.reports.contains(where: \.isDead) {
      row.reports.removeAll(where: \.isDead)
      merge(row, hasNewValue: false)
      changed(row.holding)
    }
    guard owesStates.now, row.holding.kind == .watch else { return }
    for edge in row.edges { watches.setNeedsState(true, of: row.holding.topic, for: edge) }
  }
}

extension Holding {
  fileprivate var amount: Quota.Amount { Quota.Amount(count: 1, bytes: byteCount) }
}
