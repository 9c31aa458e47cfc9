internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Reading

/// `GET /.well-known/mercure`. The response begins when the start is known, so a subscriber that has its head misses no
/// later update.
struct Subscribing {
  private static let lastEventFields = ["last_event_id", "lastEventID", "Last-Event-ID"]

  private let request: Request
  private let caller: Caller
  private let stream: UpdateStream
  private let interest: Interest
  private let lastEventID: Bytes?

  init(_ request: Request, by caller: Caller, _ stream: UpdateStream) throws(Problem) {
    self.request = request
    self.caller = caller
    self.stream = stream
    var form = try request.requestHead.query()
    if request.head.method == .query {
      try request.requireForm()
      let body = request.body
      try form.add(body.bytes)
    }
    try caller.hub.requireOneShard(in: request.edge)
    interest = try Interest(form, granted: caller.claims.selectors, in: caller.hub.topics)
    let header = request.field(.lastEventID) ?? ""
    lastEventID = header.isEmpty ? Self.lastEventFields.compactMap { form[$0] }.first : Bytes(header)
  }

  func run(_ subscriptions: ActiveSubscriptions) {
    if request.options.isHead { return stream.begin(request) }
    let resumption = Resumption(client: request.client, topics: caller.hub.topics, interest: interest) {
      guard request.isWaiting else { return }
      switch $0 {
      case .success(let offset): enter(subscriptions, startingAfter: offset)
      case .failure(let problem): request.respond(problem)
      }
    }
    resumption.find(lastEventID)
  }

  private func enter(_ subscriptions: ActiveSubscriptions, startingAfter offset: Offset?) {
    subscriptions.add(interest.selectors, of: caller, request.client) { result in
      guard request.isWaiting else { return }
      do throws(Problem) {
        try result.get()
        try begin(after: offset)
      } catch {
        subscriptions.clientEnded(request.client)
        request.respond(error)
      }
    }
  }

  private func begin(after offset: Offset?) throws(Problem) {
    guard !request.edge.isDraining else {
      throw Problem(.unavailable, "This node is draining. Connect to another one.")
    }
    let cluster = request.edge.settings.cluster
    let position = offset.map { caller.hub.topics.position($0, in: request.edge.shardMap) }
    let start = position.map { ReadQuery.Start.cursor(Cursor(cluster: cluster, positions: [$0])) } ?? .earliest
    let format = stream.format.selecting(interest.selection)
    try request.client.subscribe(to: ReadQuery(filters: interest.filters, start: start), as: format, advancing: nil)
    stream.begin(request, lastEventID: offset == nil ? EventID.earliest : lastEventID)
    // With it, a page misses nothing if it is disconnected before its first update. Some libraries would report an
    // empty update.
    if request.isFromBrowser, lastEventID == nil, let position {
      stream.send(id: EventID.of(position, in: cluster), to: request.client)
    }
  }
}
