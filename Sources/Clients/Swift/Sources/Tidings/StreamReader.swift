import Foundation

/// Keeps one event stream open for a changing set of filters. Subscriptions, states and presence each use one.
///
/// Nothing is ever rolled back. Each request is made from what the ``Rooms`` are at that moment, and a room changes only
/// when a node has confirmed its start or refused it. So any request can be abandoned at any time.
///
/// This file has the calls of the owner and the grants. `StreamReader+Requests` has the streams.
actor StreamReader {
  enum Purpose: Sendable {
    case subscription(
      newest: Bool, deletions: Bool, consumer: String?, onRefused: (@Sendable (String, TidingsError) -> Void)?)
    case state(maxBytes: Int)
    /// The stream has no messages and no cursor.
    case members
  }

  /// The rooms that a stream for members enters, and as whom.
  struct Membership: Equatable, Sendable {
    var entered: Set<Topic> = []
    var identity: PresenceHub.Identity?
  }

  /// How long a reconnect waits for a grant, before it goes on without the room.
  static let maxGrantWait = Duration.seconds(1)

  let connection = ConnectionReports()
  let transport: Transport
  let purpose: Purpose
  var rooms: Rooms
  var inbox = Inbox()
  /// Where the kept rooms begin, as long as there is no cursor.
  var since: String?
  var membership = Membership()
  var exchange: StreamExchange?
  var retries = StreamRetries()
  /// The inbox was full, and has not been empty since.
  var isStalled = false
  /// The failure after which the reader pauses.
  var outage: TidingsError? { didSet { failOverdue() } }

  /// Whether the application changes the filters. Such a subscription does not end with its last room.
  private(set) var isOpenEnded = false
  private var end: Result<Void, TidingsError>?
  private var tasks: [UUID: Task<Void, any Error>] = [:]
  private var nextChange: Promise<Void>?
  private var closeWatch: PathWatch.Wait?
  private var isPausingForGrants = false
  private var isFetchScheduled = false
  private var isTaking = false
  private var membersVersion = 0

  init(_ purpose: Purpose, transport: Transport) {
    self.purpose = purpose
    self.transport = transport
    // All rooms of a stream for members share an empty cursor, so a room that was set aside can always come back.
    rooms = if case .members = purpose { Rooms(cursor: "") } else { Rooms(cursor: nil) }
  }

  var consumer: String? { if case .subscription(_, _, let consumer, _) = purpose { consumer } else { nil } }
  var filters: [String] { rooms.all.map(\.filter.text) }
  var place: Place { inbox.place }

  // MARK: The owner's calls

  /// Starts reading, and returns when each filter has started or is lost. With `givesUp`, an outage ends the wait.
  func begin(_ filters: [String], from start: Start, added: [String] = [], givesUp: Bool = false) async throws {
    if case .cursor(let cursor) = start, !cursor.isEmpty, consumer == nil { rooms = Rooms(cursor: cursor) }
    if start.ofRoom == nil, consumer == nil { since = start.since }
    let hasPlace = rooms.cursor != nil || since != nil || consumer != nil
    let added = Set(added.map(Topic.init))
    let initial = filters.map(Topic.init).map { filter in
      let isKept = hasPlace && (consumer != nil || !added.contains(filter))
      return Room(filter, isKept ? .kept : .joining(start.ofRoom ?? .latest), isInitial: true)
    }
    isOpenEnded = filters.isEmpty
    insert(initial, givesUp: givesUp)
    startReading()
    do {
      for room in rooms.all { _ = try await room.started.value }
    } catch {
      close()
      throw error
    }
  }

  private func startReading() {
    guard end == nil else { return }
    closeWatch = transport.pathWatch.add { [weak self, pathWatch = transport.pathWatch] in
      if pathWatch.isClosed, let self { Task { await self.close() } }
    }
    spawn { try await $0.run() }
  }

  /// Returns the cursor after the filter's start.
  func add(_ filter: Topic, from start: Start) async throws -> String {
    guard end == nil, consumer == nil else {
      throw TidingsError(
        .invalidRequest, "This subscription has ended, or is a consumer, whose filters are fixed. Start a new one.")
    }
    guard let start = start.ofRoom else {
      throw TidingsError(
        .invalidRequest,
        "An added filter starts at .latest, .last or .retained. For another start, use a subscription of its own.")
    }
    guard rooms[filter] != nil || rooms.all.count < Rooms.maxFilters else {
      throw TidingsError(
        .invalidRequest, "A subscription can have \(Rooms.maxFilters) filters. Remove one first, or use a wildcard.")
    }
    try Task.checkCancellation()
    isOpenEnded = true
    let room = rooms[filter] ?? Room(filter, .joining(start), isInitial: false)
    let isNew = rooms[filter] == nil
    if isNew { insert([room]) }
    do {
      return try await room.started.value ?? ""
    } catch is CancellationError {
      if isNew, rooms.contains(room) { remove(filter) }
      throw CancellationError()
    }
  }

  func remove(_ filter: Topic) {
    guard consumer == nil else { return }
    isOpenEnded = true
    guard let room = rooms[filter] else { return }
    room.started.resolve(.failure(CancellationError()))
    rooms.remove([room])
    inbox.removeItems { [rooms] item in
      switch item {
      case .message(let message): filter.matches(Topic(message.topic)) && !rooms.delivers(Topic(message.topic))
      case .gap(let gap):
        gap.topics.map(Topic.init).contains(filter) && !gap.topics.map(Topic.init).contains(where: rooms.delivers)
      }
    }
    roomsChanged()
  }

  /// Begins again with the current values.
  func reload() {
    guard end == nil else { return }
    let again = rooms.all.map { Room($0.filter, .joining(.retained), isInitial: true) }
    rooms = Rooms(cursor: nil)
    rooms.insert(again)
    inbox.removeAll()
    roomsChanged()
  }

  /// Replaces the rooms of a stream for members. Calls can overtake each other, so each has a number.
  func follow(members topics: Set<Topic>, _ wanted: Membership, version: Int) {
    guard version > membersVersion else { return }
    if membersVersion == 0 { startReading() }
    // A call that was overtaken may have removed a room that is now back, and needs its list again.
    if membership != wanted || version > membersVersion + 1 { exchange?.interrupt() }
    membersVersion = version
    membership = wanted
    rooms.remove(rooms.all.filter { !topics.contains($0.filter) })
    isOpenEnded = true
    insert(topics.filter { rooms[$0] == nil }.map { Room($0, .aside(cursor: ""), isInitial: false) })
  }

  /// Returns nil when the reader has ended without an error.
  func next() async throws -> Delivery? {
    guard !isTaking else {
      throw TidingsError(
        .invalidRequest, "Another task is reading this subscription. Create one subscription per task.")
    }
    isTaking = true
    defer { isTaking = false }
    while true {
      try Task.checkCancellation()
      if let delivery = inbox.take() {
        wake()
        return delivery
      }
      if let end {
        try end.get()
        return nil
      }
      try await awaitChange()
    }
  }

  func close() {
    inbox.removeAll()
    finish(nil)
  }

  /// Ends the reader. The owner still gets what is in the inbox.
  func finish(_ error: TidingsError?) {
    guard end == nil else { return }
    end = error.map { .failure($0) } ?? .success(())
    let reason = error ?? TidingsError(.closed, "The subscription or its client is closed.")
    for room in rooms.all { room.started.resolve(.failure(reason)) }
    exchange?.interrupt()
    for task in tasks.values { task.cancel() }
    closeWatch = nil
    connection.report(.closed)
    wake()
  }

  // MARK: Waiting

  /// Runs something that ends with the reader.
  func spawn(_ work: @escaping @Sendable (isolated StreamReader) async throws -> Void) {
    guard end == nil else { return }
    let id = UUID()
    tasks[id] = Task {
      defer { tasks[id] = nil }
      try await work(self)
    }
  }

  /// Makes everything that waits look again.
  func wake() {
    nextChange?.resolve(.success(()))
    nextChange = nil
  }

  func awaitChange(until deadline: ContinuousClock.Instant? = nil) async throws {
    let change = nextChange ?? Promise()
    nextChange = change
    let timer = deadline.map { deadline in
      Task {
        try await Task.sleep(until: deadline)
        wake()
      }
    }
    defer { timer?.cancel() }
    try await change.value
    try Task.checkCancellation()
  }

  func roomsChanged() {
    guard end == nil else { return }
    if let exchange, rooms.outdates(exchange.plan) { exchange.interrupt() }
    inbox.advance(to: rooms.place)
    wake()
    guard !isFetchScheduled, rooms.all.contains(where: { !$0.hasAnswer && $0.asking == .no }) else { return }
    // Rooms that the application adds together share a call for their grants.
    isFetchScheduled = true
    spawn {
      $0.isFetchScheduled = false
      $0.fetchGrants()
    }
  }

  private func insert(_ new: [Room], givesUp: Bool = true) {
    let deadline = ContinuousClock.now + transport.retryFor
    for room in new where givesUp { room.deadline = deadline }
    rooms.insert(new)
    roomsChanged()
    guard givesUp, !new.isEmpty else { return }
    spawn {
      try await Task.sleep(until: deadline)
      $0.failOverdue()
    }
  }

  // MARK: Grants and failures

  /// Asks for the grants that are missing or due, and waits a moment for those that matter.
  func awaitGrants(where matters: (Room) -> Bool) async throws {
    fetchGrants()
    let deadline = ContinuousClock.now + Self.maxGrantWait
    while .now < deadline, rooms.all.contains(where: { $0.asking == .fetching && matters($0) }) {
      try await awaitChange(until: deadline)
    }
    try Task.checkCancellation()
  }

  private func fetchGrants() {
    let due = rooms.all.filter(\.needsGrant)
    guard !due.isEmpty else { return }
    for room in due { room.asking = .fetching }
    Task { await fetchGrants(of: due) }
  }

  private func fetchGrants(of due: [Room]) async {
    do {
      let byFilter = Dictionary(uniqueKeysWithValues: due.map { ($0.filter, $0) })
      for group in try await transport.credentials.ask(due.map(\.filter), toPublish: false).groups {
        let own = group.topics.compactMap { byFilter[$0] }
        Task { await take(group.grants, for: own) }
      }
    } catch {
      retryOrLose(due.map { ($0, TidingsError(error)) }, token: nil)
    }
  }

  private func take(_ promise: Promise<[Topic: Credential]>, for own: [Room]) async {
    do {
      let grants = try await promise.value
      for room in own {
        room.access = grants[room.filter].map { .byGrant($0) } ?? .byToken
        room.asking = .no
      }
      roomsChanged()
    } catch {
      retryOrLose(own.map { ($0, TidingsError(error)) }, token: nil)
    }
  }

  /// Takes the rooms that a node has refused out of a request. Returns whether there were any.
  @discardableResult
  func refuse(_ refusals: [TidingsError], in exchange: StreamExchange) -> Bool {
    let byFilter = Dictionary(refusals.flatMap { error in error.topics.map { (Topic($0), error) } }) { first, _ in first
    }
    let refused = exchange.plan.rooms.compactMap { room in byFilter[room.filter].map { (room, $0) } }
    guard !refused.isEmpty else { return false }
    for (room, _) in refused { room.grant?.discard() }
    rooms.refuse(refused.map(\.0), in: exchange.plan)
    retryOrLose(refused, token: exchange.token)
    return true
  }

  private func retryOrLose(_ failures: [(Room, TidingsError)], token: Credential?) {
    var lost: [(Room, TidingsError)] = []
    for (room, error) in failures {
      room.asking = .no
      if error.kind == .unavailable {
        (room.asking, room.hasRenewed, room.failure) = (.pausing, false, error)
        room.failures += 1
      } else if error.isAboutCredentials, transport.credentials.canRenew, !room.hasRenewed {
        // A new token or grant may allow more.
        room.hasRenewed = true
        token?.discard()
      } else {
        lost.append((room, error))
      }
    }
    lose(lost)
    failOverdue()
    pauseForGrants()
  }

  /// Rooms whose grants failed share one pause, so that the application is asked for all of them together again.
  private func pauseForGrants() {
    let first = rooms.all.filter { $0.asking == .pausing }.min { $0.failures < $1.failures }
    guard !isPausingForGrants, let failures = first?.failures, let failure = first?.failure else { return }
    isPausingForGrants = true
    spawn { reader in
      try await reader.transport.backOff(after: failure, failures: failures)
      reader.isPausingForGrants = false
      for room in reader.rooms.all where room.asking == .pausing { room.asking = .no }
      reader.fetchGrants()
    }
  }

  /// A call whose time is over fails, unless its first attempt or its start is under way.
  private func failOverdue() {
    for room in rooms.all where !room.hasStarted {
      guard let deadline = room.deadline, let error = (room.isUsable ? nil : room.failure) ?? outage else { continue }
      if let wait = error.retryAfter, .now + wait > deadline {
        fail([room], error.asLimit)
      } else if deadline <= .now {
        fail([room], transport.gaveUp(after: error))
      }
    }
  }

  /// Ends rooms for a reason that is not a refusal of their filters.
  func fail(_ failed: [Room], _ error: TidingsError) {
    let isFatal = failed.contains { !$0.isBeingAdded && (!isOpenEnded || !$0.hasStarted) }
    isFatal ? finish(error) : lose(failed.map { ($0, error) })
  }

  private func lose(_ lost: [(Room, TidingsError)]) {
    for (room, error) in lost where rooms.contains(room) && end == nil {
      switch purpose {
      case .members: inbox.add(.lost(room.filter, error), place: rooms.place)
      case _ where room.isBeingAdded: room.started.resolve(.failure(error))
      case .subscription(_, _, _, let onRefused?) where isOpenEnded || rooms.all.count > 1:
        onRefused(room.filter.text, error)
      case .subscription where isOpenEnded: log("Lost the filter '\(room.filter.text)': \(error)")
      case .subscription, .state:
        var error = error
        error.topics = lost.map(\.0).filter(rooms.contains).map(\.filter.text)
        return finish(error)
      }
      room.confirm(nil)
      rooms.remove([room])
    }
    roomsChanged()
  }
}

/// Writes a warning that no function of the application takes.
func log(_ line: String) { FileHandle.standardError.write(Data("Tidings: \(line)\n".utf8)) }
