internal import Core
internal import EdgeKit

/// The connections of one event loop that share a presence row: either they are the same member of a topic, or they
/// watch the same topic.
final class PresenceGroup {
  /// The row as it was last reported by `PresenceRegistry.report`.
  fileprivate(set) var holding: Holding
  /// The copy of the topic's members. Only a group of watchers has one.
  let mirror: PresenceMirror?
  /// In no particular order. `seats[seat.index] === seat` holds for each seat.
  fileprivate(set) var seats: [Seat] = []
  /// Set when the leader has rejected the row for lack of room.
  fileprivate(set) var rejection: Rejection.Reason?
  /// Until this time, one connection that has ended still counts, so that its client can reconnect unnoticed.
  fileprivate var lingersUntil: RunningInstant?
  /// Whether the group has an entry in `PresenceRegistry.deadlines`. That entry can be earlier than `lingersUntil`.
  fileprivate var hasDeadline = false
  /// How many seats the current round of visits has not reached. Non-nil exactly while the group is in
  /// `PresenceRegistry.rounds`.
  fileprivate var unvisited: Int?
  /// Whether an update arrived during the current round. The seats that were already visited then need another round.
  fileprivate var needsRound = false

  fileprivate init(_ holding: Holding) {
    self.holding = holding
    mirror = holding.kind == .watch ? PresenceMirror(holding.topic) : nil
  }
}

/// One connection in a `PresenceGroup`.
final class Seat {
  let group: PresenceGroup
  let client: SlotKey
  /// The seat's index in `group.seats`. Searching for it would take quadratic time when many clients leave.
  fileprivate var index: Int
  /// Tells the client whether the leader has accepted or rejected the row.
  var answer: PresenceService.Answer?
  /// Whether a member has been told that it has entered.
  var isConfirmed = false
  /// The version of the mirror that a watcher has been told.
  var version = 0

  fileprivate init(in group: PresenceGroup, _ client: SlotKey) {
    self.group = group
    self.client = client
    index = group.seats.count
  }

  var topic: Topic { group.holding.topic }
}

/// The members and watchers of one event loop. It reports them to the leaders, and visits the connections that have
/// updates to receive.
final class PresenceRegistry {
  private struct Deadline: Comparable {
    let time: RunningInstant
    let group: PresenceGroup

    static func == (a: Deadline, b: Deadline) -> Bool { a.time == b.time }
    static func < (a: Deadline, b: Deadline) -> Bool { a.time < b.time }
  }

  let reporter: HoldingReporter
  /// The groups that have a connection, open or lingering, and were not rejected.
  ///
  /// A removed group can still be in `deadlines` or `rounds` while a new group has its key. The old group cannot
  /// overwrite the new row, because `report` ignores a group that is rejected or unchanged.
  private(set) var groups = ByteKeyTable<PresenceGroup>()
  /// When lingering connections expire. Each group has at most one entry, however often its clients come and go.
  private var deadlines = PriorityQueue<Deadline>()
  /// The groups with updates. They take turns, so that a large room does not delay a small one.
  private var rounds = Queue<PresenceGroup>()

  init(_ reporter: HoldingReporter) { self.reporter = reporter }

  var isActive: Bool { !deadlines.isEmpty }

  // MARK: Seats

  /// Adds a connection to its group. It takes the place of a lingering connection, if there is one.
  func join(_ holding: Holding, _ client: SlotKey) -> Seat {
    let group = groups[holding] ?? PresenceGroup(holding)
    groups[holding] = group
    let seat = Seat(in: group, client)
    group.seats.append(seat)
    group.lingersUntil = nil
    report(group, data: holding.value)
    return seat
  }

  /// Removes a connection. With `until`, the connection still counts as present until that time.
  func leave(_ seat: Seat, until: RunningInstant?) {
    let group = seat.group
    group.seats.swapAt(seat.index, group.seats.count - 1)
    group.seats[seat.index].index = seat.index
    group.seats.removeLast()
    if let until {
      group.lingersUntil = until
      if !exchange(&group.hasDeadline, with: true) { deadlines.add(Deadline(time: until, group: group)) }
    }
    report(group)
  }

  /// Reports only what has changed, because each report of a watch makes the leader send all members.
  func report(_ group: PresenceGroup, data: Bytes? = nil) {
    let connections = group.seats.count + (group.lingersUntil == nil ? 0 : 1)
    var holding = group.holding.counting(group.mirror == nil ? connections : min(connections, 1))
    holding.value = data ?? holding.value
    guard group.rejection == nil, holding.count != group.holding.count || holding.value != group.holding.value else {
      return
    }
    group.holding = holding
    reporter.set(holding)
    if connections == 0 { groups[holding] = nil }
  }

  /// Marks the group as rejected by the leader. Its connections leave when they are next visited.
  func reject(_ group: PresenceGroup, for reason: Rejection.Reason) {
    group.rejection = reason
    groups[group.holding] = nil
    reporter.set(group.holding.counting(0))
  }

  /// Ends the next lingering connection that is due. Returns false if there is none.
  func endLingering(at now: RunningInstant) -> Bool {
    guard let time = deadlines.first?.time, time <= now else { return false }
    let first = deadlines.removeFirst()
    if let until = first.group.lingersUntil, until > now {
      deadlines.add(Deadline(time: until, group: first.group))
    } else {
      first.group.hasDeadline = false
      first.group.lingersUntil = nil
      report(first.group)
    }
    return true
  }

  // MARK: Visits

  func scheduleVisits(of group: PresenceGroup) {
    guard group.unvisited == nil else { return group.needsRound = true }
    group.unvisited = group.seats.count
    rounds.append(group)
  }

  /// Visits one seat, and returns whether more remain. Seats are visited backwards, because removing one moves the last
  /// seat into its place. A seat can thus be visited twice, but none is missed.
  func visitNext(_ visit: (Seat) -> Void) -> Bool {
    guard !rounds.isEmpty else { return false }
    let group = rounds.removeFirst()
    let remaining = min(group.unvisited ?? 0, group.seats.count)
    if remaining > 0 {
      group.unvisited = remaining - 1
      rounds.append(group)
      visit(group.seats[remaining - 1])
    } else {
      group.unvisited = nil
      if exchange(&group.needsRound, with: false) { scheduleVisits(of: group) } else { group.mirror?.forgetNotices() }
    }
    return !rounds.isEmpty
  }
}
