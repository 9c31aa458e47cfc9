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
    let wait = TimeSpan.seconds(parameters.waitSeconds ?? 0)
    let poll = PendingPoll(
      request, self, advancing: cursor, waits: wait > .zero,
      sharedFilters: Self.isShareable(parameters, request) ? query.filters : nil)
    poll.seen = query.start.seen
    var wanted = PollRequest(query, as: format.skipping(query.start.seen), limit: parameters.limit, wait: wait)
    wanted.includesAllLastMessages = parameters.wantsAllLastMessages
    try client.context.polling.start(wanted, for: client, then: { poll.finish($0) })
    if poll.waits { client.speak(poll) }
    presence.apply(parameters.presence, client)
  }

  /// Whether a cache can answer the request in place of the node: its URL alone says where to start, and it changes
  /// nothing.
  private static func isShareable(_ parameters: ReadParameters, _ request: Request) -> Bool {
    guard request.head.method == .get || request.head.method == .head, !request.head.fields.contains(.lastEventID),
      parameters.consumer == nil, parameters.presence.isEmpty, parameters.addedFilters == nil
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
    let (cursor, body) = result.rendered ?? render(result, poll, edge.renderer)
    result.rendered = (cursor, body)
    let isInHead = cursor.count <= longestCursorInHead
    let isEmpty = isInHead && result.count == 0 && result.gap == nil && !result.hasEnded && !result.isUnfinished
    let isUnchanged = !waits && result.gap == nil && request.knows(tag: cursor.text)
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

  private static func render(_ result: PollResult, _ poll: PendingPoll, _ renderer: EventRenderer) -> (
    cursor: Bytes, body: SharedBody
  ) {
    var cursor = renderer.text(of: result.positions, namingAll: !result.isLive)
    if let position = result.valuesPosition {
      cursor = Bytes(cursor.text + ReadQuery.Start.valuesMark + position.description)
    } else {
      var notes = Cursor(cluster: .blank)
      notes.setKnown(result.known, for: poll.cursor == nil ? result.filters : nil)
      notes.seen = result.hasSelectionEnded ? nil : poll.seen
      var longer = ByteBuffer()
      longer.append(cursor)
      notes.writeNotes(into: &longer)
      cursor = longer.freeze()
    }
    var body = ByteBuffer(capacity: result.events.count + cursor.count + 256)
    body.appendObject { json in
      json.member(events: result.events.bytes)
      json.member("cursor", text: cursor)
      renderer.addOrigins(of: result.positions, to: &json)
      if let gap = result.gap { json.object("gap") { $0.members(of: gap) } }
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
  let waits: Bool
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
