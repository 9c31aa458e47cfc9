internal import Core
internal import EdgeKit
internal import Reading
internal import Security
internal import ShardAPI

/// The subscriptions of one `Subscriber`. Its commands check permissions, limits and budgets.
///
/// ```
///   subscribe, unsubscribe ─▶ stop reading ─▶ change the cursors ─▶ new Reader ─ caught up ─▶ Audience, or parked
/// ```
///
/// A client with few filters has a cursor for each subscription, and shares its audience. One with many has an audience
/// of its own, and those of its subscriptions that have caught up are in a `SubscriptionIndex`. So no command takes
/// longer because there are many. With 17 to 64 filters, a client shares only if another one has the same filters.
struct Subscriptions: SubscriptionCommands {
  typealias Cursors = [SubscriptionCursor]

  /// How often a client can subscribe to the same filter before it has caught up. Each time, the node holds current
  /// values for it.
  private static let maximumRepetitions = 32
  /// The most subscriptions with a stored cursor. They are limited, because they cannot be in the index.
  static let maximumStoredCursors = 256
  /// The most subscriptions that want only the newest messages. They cannot be in the index either.
  static let maximumNewest = 256
  /// The most subscriptions with the same filter. They are searched one by one.
  static let maximumWithSameFilter = 256

  let connection: Connection
  let subscriber: any Subscriber

  init(of subscriber: any Subscriber, _ connection: Connection) {
    self.subscriber = subscriber
    self.connection = connection
  }

  var edge: EdgeLoop { connection.edge }

  var reader: Reader? { connection.reader }

  /// The cursors while there is no reader.
  var resting: Cursors {
    get { subscriber.subscriptionMemory.all }
    nonmutating set { subscriber.subscriptionMemory.all = newValue }
  }

  var cursors: Cursors { reader?.cursors ?? resting }

  var currentCursors: Cursors {
    guard let reader else { return edge.reading.cursorsInAudience(resting, connection) }
    guard reader.isParked, let audience = reader.audience else { return reader.cursors }
    var cursors = reader.cursors
    cursors[0].advance(toAtLeast: edge.reading.parkedOffsets(of: audience), of: audience)
    return cursors
  }

  func names(startingAfter position: Position) -> [String] {
    guard let cursors = reader?.cursors, cursors.count > 1 else { return [] }
    return cursors.compactMap { cursor in
      let part = cursor.shardCursors.firstIndex { $0.shard == position.shard }
      return part.map { cursor.startOffsets[$0] >= position.offset } == true ? cursor.subscriptionID : nil
    }
  }

  // MARK: Subscribing

  func makeRequest() -> SubscriptionRequest {
    if let own = connection.ownAudience?.own { return SubscriptionRequest(load: own.load, known: []) }
    let filters = cursors.flatMap(\.filters)
    let known = subscriber.namesSubscriptions ? [] : Set(filters)
    let load = subscriber.namesSubscriptions ? FilterLoad(filters) : FilterLoad(known)
    return SubscriptionRequest(load: load, known: known)
  }

  func add(_ filter: Filter, from start: ReadQuery.Start, to request: inout SubscriptionRequest) throws(Problem) {
    try connection.requireAccess(to: [filter])
    try edge.check(start)
    if !subscriber.namesSubscriptions, request.known.contains(filter) || connection.ownAudience?.has(filter) == true {
      guard
        cursors.count < Self.maximumRepetitions
          || cursors.count(where: { $0.filters.contains(filter) }) < Self.maximumRepetitions
      else {
        throw connection.recordLimit(
          Problem(.tooManyRequests, "Wait until your earlier subscriptions to this filter have caught up."), filter)
      }
    } else {
      var load = request.after
      load.add(filter)
      try checkBudgets(for: load, insteadOf: request.before, adding: filter)
      request.after = load
      request.known.insert(filter)
    }
    if let at = request.queries.firstIndex(where: { $0.start == start }) {
      request.queries[at].filters.append(filter)
    } else {
      request.queries.append(ReadQuery(filters: [filter], start: start))
    }
  }

  func subscribe(_ request: SubscriptionRequest, as name: String) {
    add(request.queries.map { edge.makeCursor(for: $0, subscription: name) })
  }

  func check(_ filters: [Filter], as name: String, hasStoredCursor: Bool) throws(Problem) {
    try connection.requireAccess(toRequested: filters)
    if cursors.contains(subscription: name) { throw Problem(.conflict, "A subscription with this name exists.") }
    if hasStoredCursor, cursors.count(where: { $0.storedCursor != nil }) >= Self.maximumStoredCursors {
      throw connection.recordLimit(
        Problem(.badRequest, "A connection can advance at most \(Self.maximumStoredCursors) stored cursors."),
        filters.first)
    }
    if let own = connection.ownAudience?.own,
      filters.contains(where: { own.count(of: $0) >= Self.maximumWithSameFilter })
    {
      throw connection.recordLimit(
        Problem(
          .badRequest, "At most \(Self.maximumWithSameFilter) subscriptions of a connection can have the same filter."),
        filters.first)
    }
    var request = makeRequest()
    for filter in filters { request.after.add(filter) }
    try checkBudgets(for: request.after, insteadOf: request.before, adding: filters.first)
  }

  func expect(_ filters: [Filter]) { edge.reading.headStarts.expect(filters, from: connection) }

  private func checkBudgets(for wanted: FilterLoad, insteadOf current: FilterLoad, adding filter: Filter?)
    throws(Problem)
  {
    do {
      try edge.connectionBudget.requirePlace(for: connection)
      try edge.memory.check(filters: wanted, insteadOf: current, connection)
      try edge.reading.check(shapes: wanted, connection)
    } catch { throw connection.recordLimit(error, filter) }
  }

  func subscribe(to query: ReadQuery, as name: String, advancing stored: (cursor: StoredCursor, isNew: Bool)?)
    throws(Problem)
  {
    try check(query.filters, as: name, hasStoredCursor: stored != nil)
    try edge.check(query.start)
    if query.wantsNewest {
      guard cursors.count(where: \.wantsNewest) < Self.maximumNewest else {
        throw connection.recordLimit(
          Problem(.badRequest, "At most \(Self.maximumNewest) subscriptions of a connection can have 'newest'."),
          query.filters.first)
      }
      connection.wantsNewest = true
    }
    var cursor = edge.makeCursor(for: query, subscription: name)
    if let stored {
      cursor.storedCursor = stored.cursor
      cursor.isResumed = !stored.isNew
    }
    add([cursor])
  }

  func restore(_ cursors: Cursors) {
    var cursors = cursors
    cursors.remove(cursors.flatMap(\.filters).filter { !connection.allows(.subscribe, $0.bytes) })
    add(cursors)
  }

  private func add(_ added: Cursors) {
    edge.observer?.subscribed(connection, to: added.flatMap(\.filters))
    // These continue from a cursor or a session. The others are reported when their start is announced.
    for cursor in added where cursor.isResumed || cursor.isAnnounced {
      connection.reportStart(of: cursor, isResumed: true)
    }
    change { cursors in
      makeOwnAudience(for: cursors, ifMoreThan: edge.settings.fanout.sharedFilters)
      cursors += added
      if let audience = connection.ownAudience { for cursor in added { edge.fanout.add(cursor.filters, to: audience) } }
    }
  }

  // MARK: Unsubscribing

  func unsubscribe(_ name: String) -> Bool {
    guard cursors.contains(subscription: name) else { return false }
    edge.storedCursors.acknowledgeWritten(connection)
    remove([name])
    return true
  }

  func unsubscribe(from filters: [Filter]) {
    edge.observer?.unsubscribed(connection, from: filters)
    connection.subscriptionChanged?(connection, .ended(filters, sent: connection.sentPositions))
    change { cursors in
      cursors.remove(filters)
      if let audience = connection.ownAudience { edge.fanout.remove(filters, from: audience, everywhere: true) }
    }
  }

  func remove(_ names: [String]) {
    let sent = connection.subscriptionChanged == nil ? [] : connection.sentPositions
    change { cursors in
      for name in names {
        let filters = cursors.remove(subscription: name)
        edge.observer?.unsubscribed(connection, from: filters)
        connection.subscriptionChanged?(connection, .ended(filters, sent: sent))
        if let audience = connection.ownAudience { edge.fanout.remove(filters, from: audience, everywhere: false) }
      }
    }
  }

  // MARK: Changing

  func resume() { change { _ in } }

  private func change(_ body: (inout Cursors) -> Void) {
    let limit = edge.settings.fanout.sharedFilters
    // With more filters than the limit, it could not find a twin later. See `Fanout.shouldShare`.
    let isAlone = (connection.audience ?? reader?.audience).map { $0.clientCount == 1 && $0.filters.count <= limit }
    var cursors = stopReading()
    if isAlone == true { makeOwnAudience(for: cursors, ifMoreThan: edge.settings.fanout.cheaplySharedFilters) }
    body(&cursors)
    guard !cursors.isEmpty else {
      connection.forgetWaiting()
      return edge.reading.abandonOwnAudience(of: connection)
    }
    if let own = connection.ownAudience?.own, edge.fanout.shouldShare(own), cursors.dissolveIndex() {
      edge.reading.abandonOwnAudience(of: connection)
    }
    if connection.wantsNewest { connection.wantsNewest = cursors.contains(where: \.wantsNewest) }
    let format = subscriber.format
    // Clients that subscribe to the same filters in one step share them. Without a shared stream, each message would be
    // compared with all of them.
    makeOwnAudience(for: cursors, ifMoreThan: format == .individual ? limit : RequestLimits.filters)
    if let audience = connection.ownAudience, let own = audience.own {
      edge.fanout.finishChange(of: audience, format)
      edge.memory.charge(audience, weight: own.load.weight, to: connection)
      edge.reading.charge(shapes: own.load, of: audience, to: connection)
    }
    edge.reading.start(Reader(goal: .subscribe(format), cursors: cursors), on: connection, format: format)
  }

  private func makeOwnAudience(for cursors: Cursors, ifMoreThan limit: Int) {
    guard connection.ownAudience == nil, cursors.reduce(0, { $0 + $1.filters.count }) > limit else { return }
    let audience = edge.fanout.makeOwnAudience(countsRepetitions: subscriber.namesSubscriptions, now: edge.now)
    connection.ownAudience = audience
    for cursor in cursors { edge.fanout.add(cursor.filters, to: audience) }
  }

  /// Takes the cursors from the reader or the audience.
  private func stopReading() -> Cursors {
    let reader = reader
    if let reader, reader.wantedFormat != nil {
      // It has not begun. Many commands of one turn pass the same cursors on, without a copy.
      connection.reader = nil
      return exchange(&reader.cursors, with: [])
    }
    if let reader { connection.sendNewest(reader) } else { edge.reading.keepUnstored(connection) }
    var cursors = currentCursors
    // With another subscription, a page could contain messages that belong to both.
    for index in cursors.indices { cursors[index].dropPages() }
    resting = []
    edge.reading.leaveAudience(connection)
    if let reader {
      edge.reading.release(reader, of: connection)
      reader.retire()
      connection.reader = nil
    }
    return cursors
  }
}

extension Connection {
  /// Nil if the client's protocol has one subscription at most.
  var subscriptionSet: Subscriptions? { subscriber.map { Subscriptions(of: $0, self) } }
}
