internal import Core
internal import FeatureKit
internal import ShardAPI

/// Turns changes of presence into messages in the log, on a shard's leader.
///
/// It compares who is present (`HoldingTable`) with what was announced (`RosterTable`), and commits the differences as
/// one *round*. The edge on the leader's node publishes the round's messages, and only then does the next round begin.
/// Rosters are listed between rounds, so that a roster matches an exact offset in the log.
final class RosterRounds {
  private struct List {
    let filter: Filter
    let requester: Requester
    /// The list is not answered until `Changes.examinedCount` has reached this number.
    var changeCount = 0
    var examinedTopics = 0
    var rows: [Holding] = []
    var bytes = 0
  }

  /// The rows that may differ from what was announced.
  private struct Changes {
    var rows = Queue<Holding>()
    /// Changed subscriber counts. They are released only once a second; otherwise N new subscribers would each receive
    /// N messages.
    var counts = Queue<Holding>()
    var releasedCounts = 0
    var names = ByteKeyTable<Bool>()
    /// How many rows have been taken from `rows`.
    var examinedCount = 0
    /// The announced rows below this index have yet to be compared with the table. Their clients may have left during
    /// the change of leader.
    var uncheckedRows = 0

    var isEmpty: Bool { rows.isEmpty && releasedCounts == 0 }
  }

  private static let publishRetryDelay = TimeSpan.seconds(1)

  private var changes = Changes()
  /// Whether the leader has heard from all edges, and has queued every announced row that no edge reports any more.
  private var isComplete = false
  /// Requests for rosters that must wait until the leader has heard from more edges.
  private var early: [(operation: RosterOperation, requester: Requester)] = []
  private var lists = Queue<List>()
  private var isProposing = false
  /// The last round that was published. A round is identified by the ID of its first change.
  private var publishedRound: String?
  private var pushedRound: (id: String, at: Instant)?

  func isIdle(_ shard: PresenceContext) -> Bool { changes.isEmpty && lists.isEmpty && shard.table.lastRound.isEmpty }

  // MARK: Changes

  func noteChange(of row: Holding, _ shard: PresenceContext) {
    guard row.kind == .roster || row.kind.isMember, row.announces != .nothing || shard.table.rows.contains(row),
      changes.names[named: row.name] == nil
    else { return }
    changes.names[named: row.name] = true
    if row.announces == .count { changes.counts.append(row) } else { changes.rows.append(row) }
  }

  func releaseCounts() { if isComplete { changes.releasedCounts = changes.counts.count } }

  /// Called when the grace period of rosters has passed, and again for that of members.
  func settle(_ table: HoldingTable, _ shard: PresenceContext) {
    changes.uncheckedRows = shard.table.rows.all.count
    checkAnnounced(rows: 0, table, shard)
  }

  private func checkAnnounced(rows: Int, _ table: HoldingTable, _ shard: PresenceContext) {
    let end = min(changes.uncheckedRows, shard.table.rows.all.count)
    changes.uncheckedRows = max(0, end - rows)
    for row in shard.table.rows.all[changes.uncheckedRows..<end] where wanted(row, table).count == 0 {
      noteChange(of: row, shard)
    }
    guard changes.uncheckedRows == 0 else { return }
    isComplete = true
    retryEarlyLists(table, shard)
  }

  /// The row as it should be announced.
  private func wanted(_ changed: Holding, _ table: HoldingTable) -> Holding {
    guard let row = table[changed.kind, changed.name]?.counted else { return changed.counting(0) }
    return row.announces == .presence ? row.counting(min(row.count, 1)) : row.key.isEmpty ? row : row.counting(0)
  }

  /// The rows for the next round.
  private func removeDifferences(rows: inout Int, _ table: HoldingTable, _ shard: PresenceContext) -> [Holding] {
    var differences: [Holding] = []
    let end = rows - 4 * PresenceLimits.changesPerRound
    while rows > end, !changes.isEmpty, differences.count < PresenceLimits.changesPerRound {
      rows -= 1
      // The two queues take turns.
      let isCount = changes.rows.isEmpty || (changes.releasedCounts > 0 && rows.isMultiple(of: 2))
      if isCount { changes.releasedCounts -= 1 } else { changes.examinedCount += 1 }
      let row = wanted(isCount ? changes.counts.removeFirst() : changes.rows.removeFirst(), table)
      changes.names[named: row.name] = nil
      let announced = shard.table.rows[row]
      guard row.count != (announced?.count ?? 0), row.announces != .nothing || announced != nil else { continue }
      // A row can be missing only because its client has not reconnected yet. `settle` queues it again.
      if row.count == 0, let announced, !(isComplete && table.settled.contains(announced.kind.grace)) { continue }
      differences.append(row)
    }
    return differences
  }

  // MARK: Rounds

  /// Does about `rows` rows of work, and returns whether more can be done now. If not, it may call `resume` later.
  func advance(rows: Int, _ table: HoldingTable, _ shard: PresenceContext, resume: @escaping () -> Void) -> Bool {
    if changes.uncheckedRows > 0 { checkAnnounced(rows: rows, table, shard) }
    guard changes.uncheckedRows == 0 else { return true }
    guard !isProposing, !isIdle(shard), shard.meets(.leading) else { return false }
    let lastRound = shard.table.lastRound
    if let id = lastRound.first?.id, id != publishedRound {
      if let pushedRound, pushedRound.id == id, shard.now - pushedRound.at < Self.publishRetryDelay { return false }
      pushedRound = (id, shard.now)
      shard.pushToOwnNode(PresencePush.round(lastRound))
      return false
    }
    var rest = rows
    while rest > 0, !isIdle(shard) {
      if isListDue {
        if continueList(&lists[0], rows: &rest, table, shard) { lists.removeFirst() }
        continue
      }
      let differences = removeDifferences(rows: &rest, table, shard)
      // An empty round clears the previous one from the table. Otherwise a new leader would publish that round again,
      // as duplicates if its idempotency keys have expired.
      guard !differences.isEmpty || (!lastRound.isEmpty && !isListDue) else { continue }
      propose(differences, shard, then: resume)
      return false
    }
    return !isIdle(shard)
  }

  private func propose(_ rows: [Holding], _ shard: PresenceContext, then resume: @escaping () -> Void) {
    isProposing = true
    shard.propose(RosterTable.Command(rows: rows)) { [self] result in
      isProposing = false
      guard case .failure(let error) = result else { return resume() }
      for row in rows { noteChange(of: row, shard) }
      refuseWaiting(error, shard)
    }
  }

  func stepDown(_ error: ShardError, _ shard: PresenceContext) {
    refuseWaiting(error, shard)
    changes = Changes()
    isComplete = false
    pushedRound = nil
  }

  // MARK: Lists

  func handle(_ operation: RosterOperation, from requester: Requester, _ table: HoldingTable, _ shard: PresenceContext)
  {
    func listBetweenRounds(_ filter: Filter) {
      lists.append(List(filter: filter, requester: requester, changeCount: changes.examinedCount + changes.rows.count))
    }
    func isAnnouncing(_ member: Bytes, _ topic: Topic) -> Bool {
      table[.member, Holding(kind: .member, topic: topic, key: member).name]?.holding.announces == .presence
    }
    switch operation {
    case .published(let id):
      if id == shard.table.lastRound.first?.id { publishedRound = id }
      shard.answer(requester, .success(.done(rejected: [])))
    case .diskFull(let id):
      // Refuse the waiting lists. They would wait for this round, which can take hours on a full disk.
      if id == shard.table.lastRound.first?.id { refuseLists(.diskFull, shard) }
      shard.answer(requester, .success(.done(rejected: [])))
    case .start(let topic, let member) where member.isEmpty:
      shard.answer(
        requester, .success(.roster(Roster(rows: counted(topic, table, shard), offset: shard.log.committed))))
    case _ where early.count + lists.count >= PresenceLimits.waitingLists:
      shard.answer(requester, .failure(.overloaded))
    case .start(let topic, let member) where isComplete || isAnnouncing(member, topic): listBetweenRounds(Filter(topic))
    case .list(let filter) where isComplete: listBetweenRounds(filter)
    case .start, .list: early.append((operation, requester))
    }
  }

  func retryEarlyLists(_ table: HoldingTable, _ shard: PresenceContext) {
    for (operation, requester) in exchange(&early, with: []) { handle(operation, from: requester, table, shard) }
  }

  /// The row that counts the subscribers of a topic, if there is one.
  private func counted(_ topic: Topic, _ table: HoldingTable, _ shard: PresenceContext) -> [Holding] {
    let row = isComplete ? table[.roster, topic.bytes]?.counted : shard.table.rows[Holding(kind: .roster, topic: topic)]
    return row.map { $0.announces == .presence ? [] : [$0] } ?? []
  }

  private var isListDue: Bool { !lists.isEmpty && lists[0].changeCount <= changes.examinedCount }

  /// Continues building a roster, and returns whether it was sent. No round begins until then, so the announced rows do
  /// not change in between.
  private func continueList(_ list: inout List, rows: inout Int, _ table: HoldingTable, _ shard: PresenceContext)
    -> Bool
  {
    let announced = shard.table.rows
    func add(_ found: [Holding]) {
      for row in found where row.announces == .presence && !row.hasPresenceEvents {
        list.rows.append(row)
        list.bytes += PresenceLimits.listedRowBytes + row.byteCount
      }
      rows -= 1 + found.count
    }
    if list.filter.hasWildcard {
      while list.examinedTopics < announced.byTopic.count, list.bytes <= PresenceLimits.rosterBytes {
        guard rows > 0 else { return false }
        add(announced.rows(ofTopicAt: list.examinedTopics, ifIn: list.filter))
        list.examinedTopics += 1
      }
    } else {
      add(announced.byTopic[named: list.filter.bytes]?.map { announced.all[$0] } ?? [])
    }
    let roster = Roster(rows: list.rows, offset: shard.log.committed)
    let isTooLarge = list.bytes > PresenceLimits.rosterBytes
    shard.answer(list.requester, isTooLarge ? .failure(.rosterTooLarge) : .success(.roster(roster)))
    rows -= 1 + list.rows.count
    return true
  }

  private func refuseWaiting(_ error: ShardError, _ shard: PresenceContext) {
    for list in exchange(&early, with: []) { shard.answer(list.requester, .failure(error)) }
    refuseLists(error, shard)
  }

  private func refuseLists(_ error: ShardError, _ shard: PresenceContext) {
    while !lists.isEmpty { shard.answer(lists.removeFirst().requester, .failure(error)) }
  }
}
