internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Presence
internal import Reading
internal import ShardAPI

/// Collects as much of a `Join` as fits into one response. The response's cursor remembers the rest.
final class JoiningPoll: JoinResponse {
  private let request: Request
  private let filters: AddedFilters
  private let format: EventFormat
  private let limit: Int
  private let skipped: [SkippedFilter]
  private let presence: PresenceService
  private var missed, start: PollResult?

  init(
    _ request: Request, _ filters: AddedFilters, as format: EventFormat, limit: Int, skipped: [SkippedFilter],
    _ presence: PresenceService
  ) {
    self.request = request
    self.filters = filters
    self.format = format
    self.limit = limit
    self.skipped = skipped
    self.presence = presence
  }

  var client: Client { request.client }

  func sendMissed(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem) {
    try collect(query, limit: limit) { [self] result in
      missed = result
      then(result.progress)
    }
  }

  func beginStart() {}

  func sendStart(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem) {
    try collect(query, limit: .max) { [self] result in
      start = result
      then(result.progress)
    }
  }

  private func collect(_ query: ReadQuery, limit: Int, then: @escaping (PollResult) -> Void) throws(Problem) {
    var wanted = PollRequest(query, as: format.skipping(query.start.seen), limit: limit, wait: .zero)
    if case .last = query.start { wanted.includesAllLastMessages = true }
    try request.edge.polling.start(wanted, for: client) { [self] result in
      switch result {
      case .success(let collected): then(collected)
      case .failure(let error): fail(Problem(error))
      }
    }
  }

  func pause(at cursor: Cursor, lastValue: Position?, next: ClientCursor?) -> Bool {
    var resumed = ClientCursor(cursor, lastValue: lastValue)
    resumed.markAdding(filters.added.filters, continuingAt: next)
    respond(with: resumed, at: cursor.positions)
    return false
  }

  func finish(at join: Cursor, knownEnd: Cursor?) { respond(with: ClientCursor(join), at: join.positions) }

  func fail(_ problem: Problem) {
    presence.clientEnded(client)
    request.respond(problem)
  }

  private func respond(with reached: ClientCursor, at positions: [Position]) {
    presence.clientEnded(client)
    var cursor = reached
    cursor.seen = filters.kept?.start.seen
    let body = Bytes.object { json in
      json.members(of: missed)
      json.member("cursor", cursor.description)
      request.edge.renderer.addOrigins(of: positions, to: &json)
      json.member(skipped: skipped)
      json.object("start") { json in
        json.array("topics", of: filters.added.filters.map(\.description))
        json.members(of: start)
      }
      if !cursor.isAdding { json.member("started", true) }
    }
    let isBehind = missed?.isBehind == true || start?.isBehind == true
    let fields: (inout ByteBuffer) -> Void = { $0.appendBehindField(if: isBehind) }
    if request.wantsCompression(ofBytes: body.count) {
      request.respond(compressing: body, caching: { .never }, fields: fields)
    } else {
      request.respond(.ok, body, fields: fields)
    }
  }
}

extension JSONBuilder {
  /// The members `events` and `gap`.
  fileprivate mutating func members(of result: PollResult?) {
    guard let result else { return array("events") { _ in } }
    member(events: result.events.bytes)
    if let gap = result.gap { object("gap") { $0.members(of: gap) } }
  }
}
