internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Presence
internal import Reading
internal import ShardAPI

/// Polls and long-polls: one response with the available messages. A long-poll waits for the first one.
final class Polls {
  /// A head can have the cursor twice, and nginx refuses a response whose head exceeds 4 KiB. A longer cursor is only
  /// in the body.
  private static let longestCursorInHead = 1500

  private let consumers: ConsumerService
  private let presence: PresenceService
  fileprivate let transport: Transport
  private let format: EventFormat

  init(_ registry: Registry) {
    consumers = registry.service()
    presence = registry.service()
    transport = registry.transport("longpoll")
    format = registry.addFormat(PollEventEncoder(registry.edge.renderer), of: transport)
  }

  func start(_ query: ReadQuery, _ cursor: StoredCursor?, _ parameters: ReadParameters, _ request: Request)
    throws(Problem)
  {
    let client = request.client
    let wait = TimeSpan.seconds(parameters.addedFilters == nil ? parameters.waitSeconds ?? 0 : 0)
    let poll = PendingPoll(
      request, self, advancing: cursor, waits: wait > .zero,
      sharedFilters: Self.isShareable(parameters, request) ? query.filters : nil)
    poll.seen = query.start.seen
    poll.wantsLive = parameters.notices.contains(.live)
    if !parameters.skipped.isEmpty { poll.skipped = parameters.skipped }
    var format = format
    format.followsValues = parameters.notices.contains(.stale)
    if let filters = parameters.addedFilters {
      try add(filters, as: format, limit: parameters.limit, poll)
    } else {
      var wanted = PollRequest(query, as: format.skipping(query.start.seen), limit: parameters.limit, wait: wait)
      wanted.includesAllLastMessages = parameters.wantsAllLastMessages
      try client.context.polling.start(wanted, for: client, then: { poll.finish($0) })
    }
    if poll.waits { client.speak(poll) }
    presence.apply(parameters.presence, client)
  }

  // MARK: Added filters

  /// The response has the start of the added filters as soon as the kept ones have caught up in it.
  private func add(_ filters: AddedFilters, as format: EventFormat, limit: Int, _ poll: PendingPoll) throws(Problem) {
    if let join = filters.earlierJoin { return try collectStart(of: filters, upTo: join, after: nil, format, poll) }
    func findJoin(after kept: PollResult?) {
      let found = step(of: poll) { [self] (join: Cursor) throws(Problem) in
        try collectStart(of: filters, upTo: join, after: kept, format, poll)
      }
      filters.findJoin(after: kept?.positions ?? [], for: poll.request.client, then: found)
    }
    guard let query = filters.kept else { return findJoin(after: nil) }
    let wanted = PollRequest(query, as: format.skipping(query.start.seen), limit: limit, wait: .zero)
    try poll.request.edge.polling.start(wanted, for: poll.request.client) { result in
      if case .success(let kept) = result, kept.hasCaughtUp { return findJoin(after: kept) }
      poll.isBeforeJoin = true
      poll.finish(result)
    }
  }

  private func collectStart(
    of filters: AddedFilters, upTo join: Cursor, after kept: PollResult?, _ format: EventFormat, _ poll: PendingPoll
  ) throws(Problem) {
    guard !filters.startsWithNewMessages else { return respond(with: kept, nil, of: filters, join, poll) }
    let edge = poll.request.edge
    var wanted = PollRequest(filters.start(upTo: join, edge), as: format, limit: .max, wait: .zero)
    if case .last = filters.added.start { wanted.includesAllLastMessages = true }
    let collected = step(of: poll) { [self] (start: PollResult) in respond(with: kept, start, of: filters, join, poll) }
    try edge.polling.start(wanted, for: poll.request.client) { collected($0.mapError { Problem($0) }) }
  }

  /// Like `Request.onSuccess`, but a problem also ends the poll's presence.
  private func step<Value>(of poll: PendingPoll, _ then: @escaping (Value) throws(Problem) -> Void)
    -> (Result<Value, Problem>) -> Void
  {
    { [presence] result in
      do throws(Problem) { try then(try result.get()) } catch {
        presence.clientEnded(poll.request.client)
        poll.request.respond(error)
      }
    }
  }

  private func respond(
    with kept: PollResult?, _ start: PollResult?, of filters: AddedFilters, _ join: Cursor, _ poll: PendingPoll
  ) {
    let request = poll.request
    presence.clientEnded(request.client)
    var cursor = join
    cursor.seen = poll.seen
    let rest = start?.valuesPosition.map { Cursor.valuesNote + $0.description }
    let gap =
      start?.gap ?? (rest == nil ? start.flatMap { filters.gap(from: $0.positions, to: join, request.edge) } : nil)
    let none = ByteBuffer()
    let body = Bytes.object { json in
      if let kept { json.member(events: kept.events.bytes) } else { json.member(events: none.bytes) }
      json.member("cursor", cursor.description + (rest ?? ""))
      request.edge.renderer.addOrigins(of: join.positions, to: &json)
      if let gap = kept?.gap { json.object("gap") { $0.members(of: gap) } }
      json.member(skipped: poll.skipped ?? [])
      json.object("start") { json in
        json.array("topics", of: filters.added.filters.map(\.description))
        if let start { json.member(events: start.events.bytes) } else { json.member(events: none.bytes) }
        if let gap { json.object("gap") { $0.members(of: gap) } }
      }
      if rest == nil { json.member("started", true) }
    }
    let isBehind = kept?.isBehind == true || start?.isBehind == true
    let fields: (inout ByteBuffer) -> Void = { $0.appendBehindField(if: isBehind) }
    if request.wantsCompression(ofBytes: body.count) {
      request.respond(compressing: body, caching: { .never }, fields: fields)
    } else {
      request.respond(.ok, body, fields: fields)
    }
  }

  // MARK: Responses

  /// Whether a cache can answer the request in place of the node: its URL alone says where to start, and it changes
  /// nothing.
  private static func isShareable(_ parameters: ReadParameters, _ request: Request) -> Bool {
    guard request.head.method == .get || request.head.method == .head, !request.head.fields.contains(.lastEventID),
      parameters.consumer == nil, parameters.presence.isEmpty, !parameters.hasAddedFilters,
      parameters.skipped.isEmpty
    else { return false }
    // A long-poll can end with the cursor that it began with. If its client then repeated the URL, the cache would
    // repeat the response at once, until it expires.
    guard (parameters.waitSeconds ?? 0) == 0 || parameters.hasRound else { return false }
    switch parameters.start {
    case .cursor, .earliest: return true
    case .latest, .time, .last, .current, .remainingValues: return false
    }
  }

  fileprivate func finish(_ poll: PendingPoll, _ result: Result<PollResult, ShardError>) {
    let request = poll.request
    presence.clientEnded(request.client)
    switch result {
    case .failure(let error): request.respond(Problem(error))
    case .success(let result):
      acknowledge(result, poll.cursor, request) { Self.respond(with: result, to: poll) }
    }
  }

  /// A response with messages waits for the acknowledgement, which the client's next poll could otherwise overtake on
  /// another event loop or node. If it fails, it may have been stored nevertheless, so the messages are sent. Only a
  /// full disk has certainly refused it, and would make every poll repeat the same messages.
  private func acknowledge(
    _ result: PollResult, _ stored: StoredCursor?, _ request: Request, then: @escaping () -> Void
  ) {
    guard let stored, stored.acknowledgesAutomatically else { return then() }
    let edge = request.edge
    var cursor = Cursor(cluster: edge.settings.cluster, positions: edge.shardMap.cursorPositions(result.positions))
    cursor.known = result.known
    let waits = result.count > 0 || result.gap != nil
    consumers.request(.acknowledge(name: stored.name, cursor: cursor, reset: false), named: stored.name, request.client)
    { answer in
      guard waits else { return }
      guard case .failure(let problem) = answer, problem.cause == .diskFull else { return then() }
      let detail =
        "The disk has no room for the consumer's progress. Its messages are kept. Try again later, or read them with ack=explicit."
      request.respond(Problem(.insufficientStorage, detail, cause: .diskFull))
    }
    if !waits { then() }
  }

  private static func respond(with result: PollResult, to poll: PendingPoll) {
    let (request, waits) = (poll.request, poll.waits)
    let edge = request.edge
    let (cursor, body) = rendering(of: result, for: poll)
    let isInHead = cursor.count <= longestCursorInHead
    let hasNotice = result.gap != nil || poll.skipped != nil || (result.count == 0 && !result.events.isEmpty)
    let isEmpty = isInHead && result.count == 0 && !hasNotice && !result.hasEnded && !result.isUnfinished
    let isUnchanged = !waits && !hasNotice && request.knows(tag: cursor.text)
    let status: HTTPStatus = isUnchanged ? .notModified : waits && isEmpty ? .noContent : .ok
    let hasTag = !waits && isInHead
    // Many clients share the body of a live result, so it stays as it is.
    let usesGzip = !result.isLive && request.wantsCompression(ofBytes: body.bytes.count)
    let (isBehind, sharedFilters) = (result.isBehind, poll.sharedFilters)
    func caching() -> Caching {
      // Another node may have the messages that this one lacks.
      if let sharedFilters, !isBehind { return request.caching(of: sharedFilters) }
      return hasTag ? .validated : .never
    }
    func fields(_ buffer: inout ByteBuffer) {
      if isInHead { HTTPFieldEncoder.field("Tidings-Cursor", bytes: cursor.bytes, into: &buffer) }
      buffer.appendBehindField(if: isBehind)
      // A strong tag would promise the same bytes as those of the uncompressed response. A 304 has the tag that a 200
      // would have, or a cache could not tell which of its copies is still valid.
      if hasTag { HTTPFieldEncoder.field("ETag", text: "\(usesGzip ? "W/" : "")\"\(cursor.text)\"", into: &buffer) }
      if !waits || edge.isDraining { HTTPFieldEncoder.field("Retry-After", decimal: 1, into: &buffer) }
    }
    if usesGzip, status == .ok { return request.respond(compressing: body.bytes, caching: caching, fields: fields) }
    // What only one client gets must be in its own output, which counts for its budget.
    if result.isLive {
      request.respond(status, sharing: body, caching: caching(), fields: fields)
    } else {
      request.respond(status, body.bytes, caching: caching(), fields: fields)
    }
  }

  /// Polls that have waited for the same messages share one body.
  private static func rendering(of result: PollResult, for poll: PendingPoll) -> (cursor: Bytes, body: SharedBody) {
    let renderer = poll.request.edge.renderer
    guard poll.skipped == nil else { return render(result, poll, renderer) }
    let rendered = (poll.wantsLive ? result.renderedAsCaughtUp : result.rendered) ?? render(result, poll, renderer)
    if poll.wantsLive { result.renderedAsCaughtUp = rendered } else { result.rendered = rendered }
    return rendered
  }

  private static func render(_ result: PollResult, _ poll: PendingPoll, _ renderer: EventRenderer) -> (
    cursor: Bytes, body: SharedBody
  ) {
    var cursor = renderer.text(of: result.positions, namingAll: !result.isLive)
    if let position = result.valuesPosition {
      cursor = Bytes(cursor.text + Cursor.valuesNote + position.description)
    } else {
      var notes = Cursor(cluster: .blank)
      notes.setKnown(result.known, for: poll.cursor == nil ? result.filters : nil)
      notes.seen = result.hasSelectionEnded ? nil : poll.seen
      var longer = ByteBuffer()
      longer.append(cursor)
      notes.writeNotes(into: &longer)
      if poll.isBeforeJoin { longer.append(AddedFilters.cursorNote) }
      cursor = longer.freeze()
    }
    var body = ByteBuffer(capacity: result.events.count + cursor.count + 256)
    body.appendObject { json in
      json.member(events: result.events.bytes)
      json.member("cursor", text: cursor)
      renderer.addOrigins(of: result.positions, to: &json)
      if let gap = result.gap { json.object("gap") { $0.members(of: gap) } }
      json.member(skipped: poll.skipped ?? [])
      if poll.wantsLive, result.hasCaughtUp { json.member("live", true) }
      if result.hasEnded { json.member("closed", true) }
    }
    return (cursor, SharedBody(body.freeze()))
  }
}

/// All that a poll needs for its response, in one small object. If the poll may wait, this is the protocol of its
/// client meanwhile.
private final class PendingPoll: RequestProtocol {
  let request: Request
  private let polls: Polls
  @OnDemand private(set) var cursor: StoredCursor?
  /// Nil if the response is only for this request.
  let sharedFilters: [Filter]?
  /// Nil if no filter was refused.
  var skipped: [SkippedFilter]?
  let waits: Bool
  var wantsLive = false
  /// Whether the client adds filters, and its kept ones are still behind.
  var isBeforeJoin = false
  var seen: DatabaseSnapshot?

  init(_ request: Request, _ polls: Polls, advancing cursor: StoredCursor?, waits: Bool, sharedFilters: [Filter]?) {
    self.request = request
    self.polls = polls
    self.waits = waits
    self.sharedFilters = sharedFilters
    self.cursor = cursor
  }

  var profile: ClientProfile { ClientProfile(polls.transport) }

  func finish(_ result: Result<PollResult, ShardError>) { polls.finish(self, result) }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .drain, .accessEnded, .silent, .peerShutDown: client.context.polling.finishWaiting(client)
    default: handleWhileWaiting(event, client)
    }
  }
}
