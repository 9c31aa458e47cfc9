internal import Core
internal import EdgeKit

/// The connections of one event loop that share a presence row: either they are the same member of a topic, or they
/// watch the same topic.
final class SharedRow {
  /// The row as it was last reported by `PresenceRegistry.report`.
  fileprivate(set) var holding: Holding
  /// The copy of the topic's members. Only a row of watchers has one.
  let mirror: PresenceMirror?
  /// In no particular order. `seats[seat.index] === seat` holds for each seat.
  fileprivate(set) var seats: [Seat] = []
  /// Set when the leader has rejected the row for lack of room.
  fileprivate(set) var rejection: Rejection.Reason?
  /// Until this time, one connection that has ended still counts, so that its client can reconnect unnoticed.
  fileprivate var lingersUntil: RunningInstant?
  /// Whether the row has an entry in `PresenceRegistry.deadlines`. That entry can be earlier than `lingersUntil`.
  fileprivate var hasDeadline = false
  /// How many seats the current round of visits has not reached. Non-nil exactly while the row is in
  /// `PresenceRegistry.rounds`.
  fileprivate var unvisited: Int?
  /// Whether an update arrived during the current round. The seats that were already visited then need another round.
  fileprivate var needsRound = false

  fileprivate init(_ holding: Holding) {
    self.holding = holding
    mirror = holding.kind == .watch ? PresenceMirror(holding.topic) : nil
  }
}

/// One connection in a `SharedRow`.
final class Seat {
  let row: SharedRow
  let client: SlotKey
  /// The seat's index in `row.seats`. Searching for it would take quadratic time when many clients leave.
  fileprivate var index: Int
  /// Tells the client whether the leader has accepted or rejected the row.
  var answer: PresenceService.Answer?
  /// Whether a member has been told that it has entered.
  var isConfirmed = false
  /// The version of the mirror that a watcher has been told.
  var version = 0

  fileprivate init(in row: SharedRow, _ client: SlotKey) {
    self.row = row
    self.client = client
    index = row.seats.count
  }

  var topic: Topic { row.holding.topic }
}

/// The members and watchers of one event loop. It reports them to the leaders, and visits the connections that have
/// updates to receive.
final class PresenceRegistry {
  private struct Deadline: Comparable {
    let time: RunningInstant
    let row: SharedRow

    static func == (a: Deadline, b: Deadline) -> Bool { a.time == b.time }
    static func < (a: Deadline, b: Deadline) -> Bool { a.time < b.time }
  }

  let reporter: HoldingReporter
  /// The rows that have a connection, open or lingering, and were not rejected.
  ///
  /// A removed row can still be in `deadlines` or `rounds` while a new row has its key. The old row cannot
  /// overwrite the new one, because `report` ignores a row that is rejected or unchanged.
  private(set) var rows = ByteKeyTable<SharedRow>()
  /// When lingering connections expire. Each row has at most one entry, however often its clients come and go.
  private var deadlines = PriorityQueue<Deadline>()
  /// The rows with updates. They take turns, so that a large room does not delay a small one.
  private var rounds = Queue<SharedRow>()

  init(_ reporter: HoldingReporter) { self.reporter = reporter }

  var isActive: Bool { !deadlines.isEmpty }

  // MARK: Seats

  /// Adds a connection to its row. It takes the place of a lingering connection, if there is one.
  func join(_ holding: Holding, _ client: SlotKey) -> Seat {
    let row = rows[holding] ?? SharedRow(holding)
    rows[holding] = row
    let seat = Seat(in: row, client)
    row.seats.append(seat)
    row.lingersUntil = nil
    report(row, data: holding.value)
    return seat
  }

  /// Removes a connection. With `until`, the connection still counts as present until that time.
  func leave(_ seat: Seat, until: RunningInstant?) {
    let row = seat.row
    row.seats.swapAt(seat.index, row.seats.count - 1)
    row.seats[seat.index].index = seat.index
    row.seats.removeLast()
    if let until {
      row.lingersUntil = until
      if !exchange(&row.hasDeadline, with: true) { deadlines.add(Deadline(time: until, row: row)) }
    }
    report(row)
  }

  /// Reports only what has changed, because each report of a watch makes the leader send all members.
  func report(_ row: SharedRow, data: Bytes? = nil) {
    let connections = row.seats.count + (row.lingersUntil == nil ? 0 : 1)
    var holding = row.holding.counting(row.mirror == nil ? connections : min(connections, 1))
    holding.value = data ?? holding.value
    guard row.rejection == nil, holding.count != row.holding.count || holding.value != row.holding.value else {
      return
    }
    row.holding = holding
    reporter.set(holding)
    if connections == 0 { rows[holding] = nil }
  }

  /// Changes who announces a member that is present.
  func report(_ row: SharedRow, announcedBy announcer: UInt8?) {
    guard row.holding.announcer != (announcer ?? 0) else { return }
    row.holding.announce(by: announcer)
    reporter.set(row.holding)
  }

  /// Marks the row as rejected by the leader. Its connections leave when they are next visited.
  func reject(_ row: SharedRow, for reason: Rejection.Reason) {
    row.rejection = reason
    rows[row.holding] = nil
    reporter.set(row.holding.counting(0))
  }

  /// Ends the next lingering connection that is due. Returns false if there is none.
  func endLingering(at now: RunningInstant) -> Bool {
    guard let time = deadlines.first?.time, time <= now else { return false }
    let first = deadlines.removeFirst()
    if let until = first.row.lingersUntil, until > now {
      deadlines.add(Deadline(time: until, row: first.row))
    } else {
      first.row.hasDeadline = false
      first.row.lingersUntil = nil
      report(first.row)
    }
    return true
  }

  // MARK: Visits

  func scheduleVisits(of row: SharedRow) {
    guard row.unvisited == nil else { return row.needsRound = true }
    row.unvisited = row.seats.count
    rounds.append(row)
  }

  /// Visits one seat, and returns whether more remain. Seats are visited backwards, because removing one moves the last
  /// seat into its place. A seat can thus be visited twice, but none is missed.
  func visitNext(_ visit: (Seat) -> Void) -> Bool {
    guard !rounds.isEmpty else { return false }
    let row = rounds.removeFirst()
    let remaining = min(row.unvisited ?? 0, row.seats.count)
    if remaining > 0 {
      row.unvisited = remaining - 1
      rounds.append(row)
      visit(row.seats[remaining - 1])
    } else {
      row.unvisited = nil
      if exchange(&row.needsRound, with: false) { scheduleVisits(of: row) } else { row.mirror?.forgetNotices() }
    }
    return !rounds.isEmpty
  }
}
