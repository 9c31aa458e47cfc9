import Foundation

/// One stay of a filter in a subscription.
final class Room {
  /// Where a room begins or continues, if not at the subscription's cursor.
  enum Start: Equatable {
    case latest, retained
    case last(Int)
    case after(cursor: String)
  }

  enum Phase: Equatable {
    /// The room waits for its start.
    case joining(Start)
    /// The subscription's cursor covers the room.
    case kept
    /// The stream goes on without the room.
    case aside(cursor: String)
  }

  enum Access {
    /// The application has not been asked yet, or a node has refused its answer.
    case unknown
    case byToken
    case byGrant(Credential)
  }

  enum Asking { case no, fetching, pausing }

  let filter: Topic
  /// Whether the subscription began with the room.
  let isInitial: Bool
  /// The cursor after the room's start.
  let started = Promise<String?>()
  fileprivate(set) var phase: Phase
  /// The number of the room's own start, and that of the last start before the cursor at which the room was set aside.
  fileprivate var joinedAt = 0
  fileprivate var asideAt = 0
  var access = Access.unknown
  var asking = Asking.no
  var hasRenewed = false
  var failures = 0
  var failure: TidingsError?
  /// After this time, the next failure ends the call that waits for the room.
  var deadline: ContinuousClock.Instant?

  init(_ filter: Topic, _ phase: Phase, isInitial: Bool) {
    self.filter = filter
    self.phase = phase
    self.isInitial = isInitial
  }

  var hasStarted: Bool { started.result != nil }
  var isBeingAdded: Bool { !isInitial && !hasStarted }
  var grant: Credential? { if case .byGrant(let grant) = access { grant } else { nil } }
  var hasAnswer: Bool { if case .unknown = access { false } else { true } }
  var isUsable: Bool { hasAnswer && grant?.isExpired != true }
  var needsGrant: Bool { asking == .no && (!hasAnswer || grant?.isFresh == false) }
  /// Whether a reconnect should wait a moment for the room's grant.
  var delaysReconnect: Bool { !isUsable && !isBeingAdded && failures == 0 }

  fileprivate var start: Start? {
    switch phase {
    case .joining(let start): start
    case .kept: nil
    case .aside(let cursor): .after(cursor: cursor)
    }
  }

  fileprivate var isAside: Bool { if case .aside = phase { true } else { false } }

  fileprivate func setAside(at cursor: String, afterStart number: Int) {
    phase = .aside(cursor: cursor)
    asideAt = number
  }

  func confirm(_ cursor: String?) { started.resolve(.success(cursor)) }
}

/// The rooms of one request. A room that the node refuses leaves the plan.
final class Plan {
  /// The rooms that continue at the cursor.
  fileprivate(set) var kept: [Room]
  /// The rooms that share `start`. They become `kept` when it is complete.
  fileprivate(set) var added: [Room]
  let start: Room.Start?
  /// The kept rooms cannot be read now, so the request only fetches a start.
  let isForStartOnly: Bool

  fileprivate init(kept: [Room], added: [Room], isForStartOnly: Bool) {
    self.kept = kept
    self.added = added
    self.isForStartOnly = isForStartOnly
    start = added.first?.start
  }

  var rooms: [Room] { kept + added }

  /// Whether the added rooms were set aside, so that no call waits for them.
  var isReturning: Bool { added.first?.isAside == true }

  /// The returning rooms have got everything up to this cursor.
  func passCheckpoint(at cursor: String) {
    for room in added { room.setAside(at: cursor, afterStart: room.asideAt) }
  }

  /// Whether a kept room has delivered this topic for all the time for which the added rooms were set aside. Their start
  /// would then repeat its messages.
  func repeats(_ topic: Topic) -> Bool {
    isReturning && kept.contains { $0.joinedAt <= added[0].asideAt && $0.filter.matches(topic) }
  }
}

/// A cursor, and the filters that it was made for.
struct Place: Sendable {
  var cursor: String?
  var filters: [String] = []
}

/// The filters of a subscription, and where each one is in the log. A room without a grant is set aside, so that the
/// others go on.
struct Rooms {
  static let maxFilters = 1_024

  /// In the order in which they came.
  private(set) var all: [Room] = []
  /// The place of the kept rooms in the log.
  private(set) var cursor: String?
  /// What the application may store. It stands still while a room is set aside, because a later cursor would skip that
  /// room's messages.
  private(set) var place = Place()
  private var byFilter: [Topic: Room] = [:]
  private var isSettingAside = false
  /// Starts are numbered. These are the newest, and the last before `cursor`.
  private var starts = 0
  private var cursorAt = 0

  init(cursor: String?) {
    self.cursor = cursor
    place.cursor = cursor
  }

  subscript(filter: Topic) -> Room? { byFilter[filter] }

  func contains(_ room: Room) -> Bool { byFilter[room.filter] === room }

  /// Whether messages of this topic belong to a room that has started.
  func delivers(_ topic: Topic) -> Bool {
    all.contains { ($0.phase == .kept || $0.isAside) && ($0.filter == topic || $0.filter.matches(topic)) }
  }

  mutating func insert(_ rooms: [Room]) {
    for room in rooms where byFilter[room.filter] == nil {
      byFilter[room.filter] = room
      all.append(room)
    }
    updatePlace()
  }

  mutating func remove(_ rooms: [Room]) {
    for room in rooms where contains(room) { byFilter[room.filter] = nil }
    all = all.filter(contains)
    updatePlace()
  }

  /// Returns what the next request should ask for, or nil if it must wait.
  mutating func plan(canDeliver: Bool) -> Plan? {
    if canDeliver { regroup() }
    let readsKept = canDeliver && kept.allSatisfy(\.isUsable)
    let kept = readsKept ? kept : []
    // The first request of kept rooms without a cursor is only for the cursor.
    let needsCursor = !kept.isEmpty && cursor == nil
    let waiting = needsCursor ? [] : all.filter { $0.isUsable && $0.phase != .kept && (readsKept || !$0.isAside) }
    let added = waiting.filter { $0.start == waiting[0].start }
    if kept.isEmpty, added.isEmpty { return nil }
    return Plan(kept: kept, added: added, isForStartOnly: !readsKept)
  }

  /// Whether a request should be replaced. One that fetches a start is not, only because further rooms are waiting.
  func outdates(_ plan: Plan) -> Bool {
    guard plan.rooms.allSatisfy({ contains($0) && $0.hasAnswer }) else { return true }
    return plan.added.isEmpty && cursor != nil && all.contains { $0.phase != .kept && $0.isUsable }
  }

  /// Takes rooms that the node has refused out of a request.
  mutating func refuse(_ rooms: [Room], in plan: Plan) {
    let refused = Set(rooms.map(\.filter))
    plan.added.removeAll { refused.contains($0.filter) }
    for room in rooms { room.access = .unknown }
    // Without a cursor, a room cannot be set aside. It stays in the plan, which is then outdated.
    guard let cursor else { return }
    plan.kept.removeAll { refused.contains($0.filter) }
    for room in rooms where room.phase == .kept { room.setAside(at: cursor, afterStart: cursorAt) }
    updatePlace()
  }

  /// The kept rooms have got everything up to this cursor.
  mutating func move(to next: String) {
    if cursor == nil { for room in kept { room.confirm(next) } }
    cursor = next
    if !isSettingAside { place.cursor = next }
  }

  /// The start of the added rooms is complete.
  mutating func finishStart(of plan: Plan, at next: String) {
    starts += 1
    for room in plan.added {
      if !room.isAside { room.joinedAt = starts }
      if plan.isForStartOnly { room.setAside(at: next, afterStart: starts) } else { room.phase = .kept }
      room.confirm(next)
    }
    if !plan.isForStartOnly { (cursor, cursorAt) = (next, starts) }
    plan.kept += plan.added
    plan.added = []
    updatePlace()
  }

  private var kept: [Room] { all.filter { $0.phase == .kept } }

  /// Sets the rooms without a grant aside, if that lets another room go on. A room that can simply share the cursor again
  /// comes back.
  private mutating func regroup() {
    guard all.contains(where: \.isUsable) else { return }
    if let cursor {
      for room in kept where !room.isUsable {
        room.setAside(at: cursor, afterStart: cursorAt)
        room.confirm(cursor)
      }
    }
    let returning = all.filter { $0.isAside && $0.isUsable }
    if kept.isEmpty, let first = returning.first, case .aside(let own) = first.phase {
      (cursor, cursorAt) = (own, first.asideAt)
    }
    for room in returning where room.phase == cursor.map(Room.Phase.aside) { room.phase = .kept }
    updatePlace()
  }

  private mutating func updatePlace() {
    isSettingAside = all.contains(where: \.isAside)
    if !isSettingAside { place = Place(cursor: cursor, filters: kept.map(\.filter.text)) }
  }
}
