internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Reading

/// Handles `GET /.well-known/mercure`. The response begins only once the starting position is fixed, so a subscriber
/// that has received the headers misses no later update.
struct Subscribing {
  private static let lastEventFields = ["last_event_id", "lastEventID", "Last-Event-ID"]

  private let request: Request
  private let caller: Caller
  private let stream: UpdateStream
  private let interest: UpdateFilter
  private let lastEventID: Bytes?

  init(_ request: Request, by caller: Caller, _ stream: UpdateStream) throws(Problem) {
    self.request = request
    self.caller = caller
    self.stream = stream
    guard MediaPreference.best(of: ["text/event-stream"], for: request.head.fields, in: request.headSpan) != nil else {
      throw Problem(.notAcceptable, "A Mercure hub sends only event streams. Send 'Accept: text/event-stream'.")
    }
    var form = try request.requestHead.query()
    if request.head.method == .query {
      guard request.body.isEmpty || request.field(.contentType) != nil else {
        throw Problem(.badRequest, "Send 'Content-Type: application/x-www-form-urlencoded' with the body.")
      }
      try request.requireForm()
      let body = request.body
      try form.add(body.bytes)
    }
    try caller.hub.requireOneShard(in: request.edge)
    interest = try UpdateFilter(form, granted: caller.claims.selectors, in: caller.hub.topics)
    let header = request.field(.lastEventID) ?? ""
    lastEventID = header.isEmpty ? Self.lastEventFields.compactMap { form[$0] }.first : Bytes(header)
  }

  func run(_ subscriptions: ActiveSubscriptions) {
    if request.options.isHead { return stream.begin(request) }
    guard let lastEventID else { return findStart(after: nil, subscriptions) }
    let resumption = Resumption(client: request.client, topics: caller.hub.topics, interest: interest) {
      guard request.isWaiting else { return }
      switch $0 {
      case .success(let offset?): findStart(after: offset, subscriptions)
      case .success(nil): enter(subscriptions, at: .earliest, isComplete: false)
      case .failure(let problem): request.respond(problem)
      }
    }
    resumption.find(lastEventID)
  }

  /// Fixes the starting position. Without an offset, the subscriber starts with the next update.
  ///
  /// Mercure has no event for a gap, and only the response's headers can say that updates are missing, so any gap must
  /// be found first. The subscription then starts after the gap. If the reader reported that gap again, the stream
  /// would end, and the page would reconnect forever.
  private func findStart(after offset: Offset?, _ subscriptions: ActiveSubscriptions) {
    let (edge, topics) = (request.edge, caller.hub.topics)
    let cursor = offset.map {
      Cursor(cluster: edge.settings.cluster, positions: [topics.position($0, in: edge.shardMap)])
    }
    let query = ReadQuery(filters: interest.filters, start: cursor.map(ReadQuery.Start.cursor) ?? .latest)
    request.client.findStart(of: query) {
      guard request.isWaiting else { return }
      switch $0 {
      case .success(let start) where self.offset(in: start.cursor) < (offset ?? .zero):
        // The ID is beyond the end of the log, so every update in the log may be new to the subscriber.
        enter(subscriptions, at: .earliest, isComplete: false)
      case .success(let start):
        enter(subscriptions, at: .cursor(start.afterGap ?? start.cursor), isComplete: start.afterGap == nil)
      case .failure(let problem): request.respond(problem)
      }
    }
  }

  private func offset(in cursor: Cursor) -> Offset {
    let map = request.edge.shardMap
    return map.offset(of: caller.hub.topics.shard(in: map), in: cursor)
  }

  /// `isComplete` is false if updates after the subscriber's last one may be missing.
  private func enter(_ subscriptions: ActiveSubscriptions, at start: ReadQuery.Start, isComplete: Bool) {
    subscriptions.add(interest.selectors, of: caller, request.client) { result in
      guard request.isWaiting else { return }
      do throws(Problem) {
        try result.get()
        try begin(at: start, isComplete: isComplete)
      } catch {
        subscriptions.clientEnded(request.client)
        request.respond(error)
      }
    }
  }

  private func begin(at start: ReadQuery.Start, isComplete: Bool) throws(Problem) {
    guard !request.edge.isDraining else {
      throw Problem(.unavailable, "This node is draining. Connect to another one.")
    }
    let format = stream.format.selecting(interest.selection)
    try request.client.subscribe(to: ReadQuery(filters: interest.filters, start: start), as: format, advancing: nil)
    stream.begin(request, lastEventID: isComplete ? lastEventID : EventID.earliest)
    // Send an initial ID, so that a page misses nothing if it is disconnected before its first update. Only browsers
    // get it, because some libraries would report it as an empty update.
    if request.isFromBrowser, lastEventID == nil,
      let cursor = start.clientCursor?.checked(against: request.edge.shardMap)
    {
      let position = caller.hub.topics.position(offset(in: cursor), in: request.edge.shardMap)
      stream.send(id: EventID.of(position, in: cursor.cluster), to: request.client)
    }
  }
}
