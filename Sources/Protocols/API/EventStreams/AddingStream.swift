internal import Core
internal import EdgeKit
internal import JSON
internal import Reading

/// Writes the beginning of an event stream with `AddedFilters`, and then subscribes to all filters.
struct AddingStream {
  let filters: AddedFilters
  let stream: EventStream
  let client: Client
  /// The subscription that follows, without its start.
  let query: ReadQuery

  /// Throws what the later steps would refuse, while the response can still be an error.
  func check() throws(Problem) {
    try client.checkShapes(of: query.filters)
    try client.context.check(filters.added.start)
    if let kept = filters.kept { try client.context.check(kept.start) }
  }

  /// Call this when the head of the response has been written.
  func begin() {
    if let join = filters.earlierJoin { return sendStart(upTo: join) }
    guard let kept = filters.kept else { return findJoin(after: []) }
    attempt { () throws(Problem) in
      try client.replay(kept, as: stream.formats.beforeJoin.skipping(kept.start.seen), maximumBytes: .max) { end in
        stream.session.sendCursor(end, note: AddedFilters.cursorNote, client)
        findJoin(after: end)
      }
    }
  }

  private func findJoin(after keptEnd: [Position]) {
    filters.findJoin(after: keptEnd, for: client) { result in
      attempt { () throws(Problem) in sendStart(upTo: try result.get()) }
    }
  }

  private func sendStart(upTo join: Cursor) {
    let edge = client.context
    stream.session.send(Notice("starting") { addTopics(to: &$0) }, client)
    guard !filters.startsWithNewMessages else { return subscribe(from: join, knownEnd: nil) }
    attempt { () throws(Problem) in
      try client.replay(filters.start(upTo: join, edge), as: stream.formats.start, maximumBytes: filters.maximumBytes) {
        end in
        if let gap = filters.gap(from: end, to: join, edge) {
          stream.session.send(Notice("gap") { $0.members(of: gap) }, client)
        }
        subscribe(from: join, knownEnd: Cursor(cluster: join.cluster, positions: end))
      }
    }
  }

  private func subscribe(from join: Cursor, knownEnd: Cursor?) {
    var all = query
    all.start = .cursor(join)
    all.knownEnd = knownEnd
    attempt { () throws(Problem) in
      try client.subscribe(to: all, as: stream.formats.live.skipping(filters.kept?.start.seen), advancing: nil)
      let notice = Notice("started") { json in
        addTopics(to: &json)
        json.member("cursor", join.description)
      }
      stream.session.send(notice, movingTo: join, client)
    }
  }

  private func addTopics(to json: inout JSONBuilder) {
    json.array("topics", of: filters.added.filters.map(\.description))
  }

  /// The response has begun, so a problem can only end it. The client gets the error when it asks again.
  private func attempt(_ step: () throws(Problem) -> Void) {
    guard client.connectedAt != nil else { return }
    do { try step() } catch { client.closeWhenSent() }
  }
}
