import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// One request of a reader, and what its stream has brought so far.
final class StreamExchange {
  let plan: Plan
  var task: Task<Void, any Error>?
  /// What the node has seen of the user's credentials.
  var token: Credential?
  var grants: Set<String>
  var node: Int?
  var isAccepted = false
  var refusals: [TidingsError] = []
  /// The start of the added filters, while it arrives.
  var held: [(item: Item, size: Int)]?
  var heldBytes = 0
  var liveSince: ContinuousClock.Instant?
  /// The node has announced an end that concerns only this client.
  var endsOnPurpose = false
  /// How long the node wants this client to wait when the stream has ended.
  var retryDelay: Duration?
  var proving: Task<Void, Never>?

  init(_ plan: Plan) {
    self.plan = plan
    grants = Set(plan.rooms.compactMap(\.grant?.text))
  }

  /// Ends the request. The next one follows at once.
  func interrupt() { task?.cancel() }
}

/// What a reader remembers from one request to the next.
struct StreamRetries {
  var failures = 0
  var refusalsAtLimit = 0
  var hasRenewedToken = false
  /// The previous stream has just caught up. If the next one were compressed too, a busy topic might never become live.
  var hasCaughtUp = false
}

extension StreamReader {
  /// How long a full inbox keeps its connection, if the application takes nothing.
  private static let stallTimeout = Duration.seconds(2)
  /// A node may still count the stream that a subscription has just closed.
  private static let retriesAtLimit = 2
  private static let grantsPerAlive = 100

  /// The parameters of `/v1/events`.
  struct Query: Encodable {
    var topics, added, notify, presence, enter: [String]?
    var format, cursor, addedCursor, since, consumer, ack, member: String?
    var last, limit: Int?
    var retained, newest, skipRefused: Bool?
  }

  private struct Notice: Decodable {
    let cursor, addedCursor, stream: String?
    let topics: [String]?
    /// The messages of a gap went with their topics, and the events of those deletions follow.
    let explained: Bool?
  }

  func run() async throws {
    while true {
      try await awaitGrants(where: \.delaysReconnect)
      isStalled = inbox.isFull || (isStalled && !inbox.isEmpty)
      let plan = rooms.plan(canDeliver: !isStalled)
      inbox.advance(to: rooms.place)
      if let plan {
        try await read(plan)
      } else {
        connection.report(isStalled ? .catchingUp : rooms.all.allSatisfy(\.isBeingAdded) ? .live : .connecting)
        try await awaitChange()
      }
    }
  }

  /// Makes one request, reads its stream, and waits until the next one is due.
  private func read(_ plan: Plan) async throws {
    let exchange = StreamExchange(plan)
    let task = Task { try await relay(exchange) }
    exchange.task = task
    self.exchange = exchange
    let result = await task.result
    self.exchange = nil
    exchange.task = nil
    exchange.proving?.cancel()
    if let since = exchange.liveSince, .now - since > Transport.longestBackoff { retries.failures = 0 }
    if task.isCancelled { return }

    switch result {
    case .success where exchange.endsOnPurpose: retries.failures = 0
    case .success:
      // The node spreads the clients that it disconnects together.
      if exchange.retryDelay != nil { retries.failures = 0 }
      let failure = TidingsError(.unavailable, "The node has ended the stream.")
      try await pause(after: failure, of: exchange, advised: exchange.retryDelay)
    case .failure(is Exchange.OverflowError): break
    case .failure(is PathWatch.ChangedError):
      try transport.pathWatch.checkOpen()
      retries.failures = 0
      connection.report(.connecting)
    case .failure(let error as TidingsError): try await recover(from: error, of: exchange)
    case .failure(let error as URLError):
      try await pause(
        after: TidingsError(.unavailable, "The stream broke: \(error.localizedDescription)."), of: exchange)
    case .failure:
      let problem = "The stream has a malformed event. Check the proxies in front of the node."
      try await pause(after: TidingsError(.unavailable, problem), of: exchange)
    }
  }

  private func recover(from failure: TidingsError, of exchange: StreamExchange) async throws {
    if refuse(failure.refusals, in: exchange) { return }
    let plan = exchange.plan
    let adding = plan.rooms.filter(\.isBeingAdded)
    if failure.status == 429, !adding.isEmpty, adding.count < plan.rooms.count {
      retries.refusalsAtLimit += 1
      if retries.refusalsAtLimit > Self.retriesAtLimit {
        retries.refusalsAtLimit = 0
        return fail(adding, failure.asLimit)
      }
    }
    if failure.isAboutCredentials, consumer != nil {
      // A consumer cannot skip filters, so the refusal concerns them all.
      var refusal = failure
      refusal.topics = filters
      refuse([refusal], in: exchange)
    } else if failure.isAboutCredentials, transport.credentials.canRenew, !retries.hasRenewedToken {
      retries.hasRenewedToken = true
      exchange.token?.discard()
    } else if failure.kind == .unavailable {
      retries.hasRenewedToken = false
      try await pause(after: failure, of: exchange)
    } else if failure.kind == .invalidRequest, !(adding + plan.added).isEmpty {
      fail(adding.isEmpty ? plan.added : adding, failure)
    } else {
      retries.hasRenewedToken = false
      fail(rooms.all, failure)
    }
  }

  private func pause(after failure: TidingsError, of exchange: StreamExchange, advised: Duration? = nil) async throws {
    connection.report(.connecting)
    if let node = exchange.node { transport.failOver(from: node) }
    if advised == nil { retries.failures += 1 }
    let delay = advised ?? transport.backoff(failures: retries.failures, retryAfter: failure.askedDelay)
    outage = failure
    defer { outage = nil }
    try Task.checkCancellation()
    transport.onRetry(failure, delay)
    if try await transport.pathWatch.pause(for: delay) { retries.failures = 0 }
  }

  private func body(for plan: Plan) throws -> Data {
    let filters = plan.rooms.map(\.filter.text)
    var query = Query(topics: filters, notify: ["live"], format: "json", skipRefused: true)
    if !plan.kept.isEmpty { (query.cursor, query.since) = (rooms.cursor, rooms.cursor == nil ? since : nil) }
    if !plan.added.isEmpty { query.added = plan.added.map(\.filter.text) }
    switch plan.start {
    case nil, .latest: break
    case .retained: query.retained = true
    case .last(let count): query.last = count
    case .after(let cursor): query.addedCursor = cursor
    }
    if case .subscription(_, true, _, _) = purpose { query.notify = ["live", "stale"] }
    switch purpose {
    // Later, the cursor replaces the consumer, whose stream would begin at the last acknowledgement again.
    case .subscription(_, _, let consumer?, _) where rooms.cursor == nil:
      (query.consumer, query.ack, query.skipRefused) = (consumer, "explicit", nil)
    case .subscription(let newest, _, _, _): query.newest = newest ? true : nil
    case .state: query.notify = ["live", "stale"]
    case .members:
      query = Query(notify: ["live", "ping"], presence: filters, format: "json", skipRefused: true)
      let entered = plan.rooms.map(\.filter).filter(membership.entered.contains).map(\.text)
      guard !entered.isEmpty else { break }
      (query.enter, query.member) = (entered, membership.identity?.name)
      if let data = membership.identity?.data {
        return try JSONEncoder().encode(query).addingField("memberData", json: data)
      }
    }
    return try JSONEncoder().encode(query)
  }

  /// Returns when the stream has ended.
  private func relay(_ exchange: StreamExchange) async throws {
    var request = Transport.Request(path: "v1/events", body: try body(for: exchange.plan), topics: [], isStream: true)
    request.hasCaughtUp = retries.hasCaughtUp
    retries.hasCaughtUp = false
    let grants = exchange.plan.rooms.compactMap(\.grant)
    let token = try await transport.credentials.token()
    exchange.token = token
    let attempt = await transport.attempt(request, Proof(token: token, grants: grants)) { reply in
      if case .response(let response, _) = reply.first, response.statusCode != 204 {
        throw TidingsError.notANode(reply.node)
      }
      return reply
    }
    try Task.checkCancellation()
    if attempt.hasNetworkChanged { throw PathWatch.ChangedError() }
    exchange.node = attempt.node
    let reply = try attempt.result.get()
    guard case .event(let first) = reply.first else { return closeKept(of: exchange) }

    retries.hasRenewedToken = false
    if connection.current != .live { connection.report(.catchingUp) }
    // A consumer's stream can stay silent.
    if consumer != nil, rooms.cursor == nil { accept(exchange) }
    try handle(first, of: exchange, from: reply.node)
    while true {
      let isStarting = exchange.held != nil || exchange.plan.isForStartOnly
      if !isStarting || exchange.plan.isReturning { try await awaitRoom(for: exchange) }
      try Task.checkCancellation()
      guard case .event(let event) = try await reply.exchange.next() else { return }
      try Task.checkCancellation()
      try handle(event, of: exchange, from: reply.node)
    }
  }

  /// All topics of the kept rooms are closed.
  private func closeKept(of exchange: StreamExchange) {
    for room in exchange.plan.rooms { room.confirm(rooms.cursor) }
    rooms.remove(exchange.plan.rooms)
    rooms.all.isEmpty && !isOpenEnded ? finish(nil) : roomsChanged()
  }

  /// Ends the stream if the inbox stays full. An `add` does not wait for the application, which may be waiting for the
  /// `add`.
  private func awaitRoom(for exchange: StreamExchange) async throws {
    guard inbox.isFull else { return }
    let deadline = ContinuousClock.now + Self.stallTimeout
    while inbox.isFull {
      guard .now < deadline, !rooms.all.contains(where: \.isBeingAdded) else { return exchange.interrupt() }
      try await awaitChange(until: deadline)
    }
  }

  /// The node has listed all rooms that it refuses.
  private func accept(_ exchange: StreamExchange) {
    exchange.isAccepted = true
    refuse(exchange.refusals, in: exchange)
    guard !Task.isCancelled else { return }
    for room in exchange.plan.rooms { (room.hasRenewed, room.failures, room.failure) = (false, 0, nil) }
    if rooms.cursor != nil || consumer != nil { for room in exchange.plan.kept { room.confirm(rooms.cursor) } }
  }

  /// A malformed event throws, so that the cursor does not pass it.
  private func handle(_ event: ServerSentEvent, of exchange: StreamExchange, from node: URL) throws {
    if let retry = event.retry { return exchange.retryDelay = retry }
    if event.type == "tidings.refused", let data = event.data {
      return exchange.refusals.append(
        TidingsError(try JSONDecoder().decode(Problem.Refused.self, from: data), node: node))
    }
    if !exchange.isAccepted { accept(exchange) }
    try Task.checkCancellation()

    var item: Item?
    if let data = event.data, !data.isEmpty {
      if event.type == "tidings.gap" {
        let isExplained = try JSONDecoder().decode(Notice.self, from: data).explained == true
        if !isExplained { item = .gap(try JSONDecoder().decode(Gap.self, from: data)) }
      } else if try event.type == "tidings.closed" || event.isNotice {
        try handle(notice: event.type, data, of: exchange)
        try Task.checkCancellation()
      } else {
        item = .message(try Message(event: data, cursor: nil))
      }
    }
    let size = event.data?.count ?? 0
    if exchange.held != nil {
      if let item { hold(item, size: size, in: exchange) }
      return
    }
    let hadCursor = rooms.cursor != nil
    // The cursor is only about the kept rooms.
    if let id = event.id, !exchange.plan.kept.isEmpty { rooms.move(to: id) }
    if let item { deliver(item, size: size) } else { inbox.advance(to: rooms.place) }
    if !hadCursor, rooms.cursor != nil { roomsChanged() }
  }

  private func deliver(_ item: Item, size: Int) {
    inbox.add(.item(item.at(cursor: rooms.place.cursor)), size: size, place: rooms.place)
    wake()
  }

  private func hold(_ item: Item, size: Int, in exchange: StreamExchange) {
    if case .message(let message) = item, exchange.plan.repeats(Topic(message.topic)) { return }
    exchange.held?.append((item, size))
    guard case .message(let message) = item else { return }
    exchange.heldBytes += message.cost
    let limit = if case .state(let maxBytes) = purpose { maxBytes } else { TidingsState.defaultMaxBytes }
    guard exchange.heldBytes > limit else { return }
    // Only the room with the largest start fails. The others ask again.
    let shares = exchange.plan.added.map { room in
      let bytes = exchange.held?.reduce(0) { sum, each in
        if case .message(let message) = each.item, room.filter.matches(Topic(message.topic)) {
          sum + each.size
        } else {
          sum
        }
      }
      return (room: room, bytes: bytes ?? 0)
    }
    if let largest = shares.max(by: { $0.bytes < $1.bytes }) { fail([largest.room], .tooLarge(limit: limit)) }
  }

  private func handle(notice type: String?, _ data: Data, of exchange: StreamExchange) throws {
    func pass(_ delivery: Delivery) {
      inbox.add(delivery, size: data.count, place: rooms.place)
      wake()
    }

    switch type {
    // A stream that breaks during a start sends all of the start again.
    case "tidings.starting": exchange.held = []
    case "tidings.checkpoint":
      guard let cursor = try JSONDecoder().decode(Notice.self, from: data).addedCursor else {
        throw URLError(.cannotParseResponse)
      }
      passCheckpoint(of: exchange, at: cursor)
    case "tidings.started":
      guard let cursor = try JSONDecoder().decode(Notice.self, from: data).cursor else {
        throw URLError(.cannotParseResponse)
      }
      finishStart(of: exchange, at: cursor)
    case "tidings.live":
      exchange.liveSince = .now
      connection.report(.live)
      if case .state = purpose { pass(.live) }
    case "tidings.stale":
      let topics = try JSONDecoder().decode(Notice.self, from: data).topics ?? []
      // The deletion of a filter without wildcards always comes as an event.
      if case .subscription = purpose, !topics.map(Topic.init).contains(where: \.hasWildcard) { return }
      deliver(.gap(Gap(stale: topics)), size: data.count)
    case "tidings.presence": pass(.presence(data))
    // The stream would continue without some filters, and its cursor would pass their messages.
    case "tidings.revoked": exchange.interrupt()
    case "tidings.reconnect":
      (retries.hasCaughtUp, retries.failures) = (true, 0)
      exchange.interrupt()
    // The node ends the stream after its last topic, and the next request says so.
    case "tidings.closed" where !exchange.plan.rooms.contains(where: \.filter.hasWildcard):
      exchange.endsOnPurpose = true
    case "tidings.ping", "tidings.auth-expires":
      let isPing = type == "tidings.ping"
      if !isPing { exchange.endsOnPurpose = true }
      guard let stream = try JSONDecoder().decode(Notice.self, from: data).stream else { return }
      exchange.proving?.cancel()
      exchange.proving = Task { await proveAlive(exchange, stream: stream, isPing: isPing) }
    default: break
    }
  }

  /// Delivers a part of what returning rooms have missed. A later request continues after that part.
  private func passCheckpoint(of exchange: StreamExchange, at cursor: String) {
    for (item, size) in exchange.held ?? [] { deliver(item, size: size) }
    exchange.held = []
    exchange.heldBytes = 0
    exchange.plan.passCheckpoint(at: cursor)
  }

  /// No cursor leads into a start. So only its last item gets the new cursor.
  private func finishStart(of exchange: StreamExchange, at cursor: String) {
    let held = exchange.held ?? []
    exchange.held = nil
    retries.refusalsAtLimit = 0
    for (item, size) in held.dropLast() { deliver(item, size: size) }
    rooms.finishStart(of: exchange.plan, at: cursor)
    if let (item, size) = held.last { deliver(item, size: size) }
    roomsChanged()
    if exchange.plan.isForStartOnly { exchange.interrupt() }
  }

  /// Keeps the member present, and gives the stream a new token and new grants without a reconnect.
  private func proveAlive(_ exchange: StreamExchange, stream: String, isPing: Bool) async {
    struct Alive: Encodable {
      let stream: String
      let grants: [String]?
    }

    do {
      try await awaitGrants { _ in true }
      let token = try await transport.credentials.token()
      var unseen = exchange.plan.rooms.compactMap(\.grant?.text).filter {
        !$0.isEmpty && !exchange.grants.contains($0)
      }[...]
      guard isPing || !unseen.isEmpty || token !== exchange.token else { return }
      repeat {
        let some = Array(unseen.prefix(Self.grantsPerAlive))
        let body = try JSONEncoder().encode(Alive(stream: stream, grants: some.isEmpty ? nil : some))
        try await transport.send(Transport.Request(path: "v1/alive", body: body, topics: [])) {
          try $0.requireNoContent()
        }
        exchange.grants.formUnion(some)
        unseen = unseen.dropFirst(some.count)
      } while !unseen.isEmpty
      exchange.grants.formIntersection(exchange.plan.rooms.compactMap(\.grant?.text))
      if token !== exchange.token { exchange.endsOnPurpose = false }
      exchange.token = token
    } catch {
      // After any other failure, the node ends the stream or revokes a room, and the next request reports the cause.
      if (error as? TidingsError)?.status == 404 { exchange.interrupt() }
    }
  }
}
