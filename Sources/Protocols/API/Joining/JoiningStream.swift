internal import Core
internal import EdgeKit
internal import JSON
internal import Reading

/// Writes a `Join` at the beginning of an event stream, and then subscribes to all filters.
struct JoiningStream: JoinResponse {
  let filters: AddedFilters
  let stream: EventStream
  let client: Client
  /// The subscription that follows, without its start.
  let query: ReadQuery

  /// A client holds the start back until it is complete. After `addedCursor`, that could be gigabytes, so it comes in
  /// parts, each of which ends with a checkpoint.
  private var hasCheckpoints: Bool { filters.added.start.clientCursor != nil }

  func sendMissed(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem) {
    guard client.connectedAt != nil else { return }
    try client.replay(query, as: stream.formats.beforeJoin.skipping(query.start.seen), maximumBytes: .max) { progress in
      stream.session.sendCursor(progress.positions, note: ClientCursor.addingNote, client)
      then(progress)
    }
  }

  func beginStart() { send(Notice("starting") { addTopics(to: &$0) }) }

  func sendStart(_ query: ReadQuery, then: @escaping (ReadProgress) -> Void) throws(Problem) {
    guard client.connectedAt != nil else { return }
    try client.replay(
      query, as: stream.formats.start.skipping(query.start.seen),
      maximumBytes: hasCheckpoints ? RequestLimits.bytesPerResponse : .max, then: then)
  }

  func pause(at cursor: Cursor, lastValue: Position?, next: ClientCursor?) -> Bool {
    guard hasCheckpoints, let next, next != filters.added.start.clientCursor else { return true }
    let notice = Notice("checkpoint") { json in
      addTopics(to: &json)
      json.member("addedCursor", next.description)
    }
    send(notice)
    return true
  }

  func finish(at join: Cursor, knownEnd: Cursor?) throws(Problem) {
    guard client.connectedAt != nil else { return }
    var all = query
    all.start = .cursor(join)
    all.knownEnd = knownEnd
    try client.subscribe(to: all, as: stream.formats.live.skipping(filters.kept?.start.seen), advancing: nil)
    let notice = Notice("started") { json in
      addTopics(to: &json)
      json.member("cursor", join.description)
    }
    stream.session.send(notice, movingTo: join, client)
  }

  /// The response has begun, so a problem can only end it. The client gets the error when it asks again.
  func fail(_ problem: Problem) { client.closeWhenSent() }

  private func send(_ notice: Notice) { if client.connectedAt != nil { stream.session.send(notice, client) } }

  private func addTopics(to json: inout JSONBuilder) {
    json.array("topics", of: filters.added.filters.map(\.description))
  }
}
