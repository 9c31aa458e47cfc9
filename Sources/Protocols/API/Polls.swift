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
  private let plainFormat: EventFormat

  init(_ registry: Registry) {
    consumers = registry.service()
    presence = registry.service()
    transport = registry.transport("longpoll")
    plainFormat = registry.addFormat(PollEventEncoder(registry.edge.renderer), of: transport)
  }

  func start(
    _ query: ReadQuery, _ cursor: StoredCursor?, _ parameters: ReadParameters, _ access: ReadAccess, _ request: Request
  ) throws(Problem) {
    let client = request.client
    let wait = TimeSpan.seconds(parameters.waitSeconds ?? 0)
    let poll = PendingPoll(
      request, self, advancing: cursor, waits: wait > .zero,
      sharedFilters: Self.isShareable(query, parameters, access, request) ? query.filters : nil)
    poll.seen = query.start.seen
    poll.wantsLive = parameters.notices.contains(.live)
    if !access.skipped.isEmpty { poll.skipped = access.skipped }
    var wanted = PollRequest(
      query, as: format(for: parameters).skipping(query.start.seen), limit: parameters.limit, wait: wait)
    // A poll gets all the messages of `last` in one response, unless it sets a `limit` of its own.
    if case .last = query.start { wanted.includesAllLastMessages = parameters.chosenLimit == nil }
    try client.context.polling.start(wanted, for: client, then: { poll.finish($0) })
    if poll.waits { client.speak(poll) }
    presence.apply(access.presence, client)
  }

  /// A poll that adds filters never waits for a message.
  func join(_ filters: AddedFilters, _ parameters: ReadParameters, _ access: ReadAccess, _ request: Request)
    throws(Problem)
  {
    let poll = JoiningPoll(
      request, filters, as: format(for: parameters), limit: parameters.limit, skipped: access.skipped, presence)
    let join = Join(filters, poll)
    try join.check()
    presence.apply(access.presence, request.client)
    join.begin()
  }

  private func format(for parameters: ReadParameters) -> EventFormat {
    var format = plainFormat
    format.followsValues = parameters.notices.contains(.stale)
    return format
  }

  // MARK: Responses

  /// Whether a cache can answer the request in place of the node: its URL alone says where to start, and it changes
  /// nothing.
  private static func isShareable(
    _ query: ReadQuery, _ parameters: ReadParameters, _ access: ReadAccess, _ request: Request
  ) -> Bool {
    guard request.head.method == .get || request.head.method == .head, !request.head.fields.contains(.lastEventID),
      parameters.consumer == nil, parameters.presence.isEmpty, !parameters.hasAddedFilters,
      access.skipped.isEmpty
    else { return false }
    // A long-poll can end with the cursor that it began with. If its client then repeated the URL, the cache would
    // repeat the response at once, until it expires.
    guard (parameters.waitSeconds ?? 0) == 0 || parameters.hasRound else { return false }
    return query.start == .earliest || query.start.isAfterCursor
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
    var cursor = Cursor(
      cluster: edge.settings.cluster, positions: edge.shardMap.cursorPositions(result.progress.positions))
    cursor.known = result.progress.known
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
    var text = ByteBuffer()
    text.append(renderer.text(of: result.progress.positions, namingAll: !result.isLive))
    var notes = Cursor(cluster: .blank)
    notes.setKnown(result.progress.known, for: poll.cursor == nil ? result.filters : nil)
    notes.seen = result.hasSelectionEnded ? nil : poll.seen
    ClientCursor(notes, lastValue: result.progress.lastValue).writeNotes(into: &text)
    let cursor = text.freeze()
    var body = ByteBuffer(capacity: result.events.count + cursor.count + 256)
    body.appendObject { json in
      json.member(events: result.events.bytes)
      json.member("cursor", text: cursor)
      renderer.addOrigins(of: result.progress.positions, to: &json)
      if let gap = result.gap { json.object("gap") { $0.members(of: gap) } }
      json.member(skipped: poll.skipped ?? [])
      if poll.wantsLive, result.progress.hasCaughtUp { json.member("live", true) }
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
