internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Presence
internal import Reading
internal import ShardAPI
internal import ConsumerGroups

/// `/v1/events`: the header `Accept` selects a stream, a poll or a long-poll.
final class Events {
  /// The two variants of a streaming response: unframed for HTTP/1.0, and chunked.
  private typealias Streams = (untilClose: EventStream, chunked: EventStream)

  private let consumers: ConsumerService
  private let presence: PresenceService
  private let payloads, wholeEvents, lines: Streams
  private let polls: Polls
  private let workers: Workers

  init(_ registry: Registry, _ workers: Workers) {
    self.workers = workers
    consumers = registry.service()
    presence = registry.service()
    let renderer = registry.edge.renderer
    func streams(isLines: Bool, _ makeEncoder: (_ isChunked: Bool) -> any EventEncoder) -> Streams {
      let both = [false, true].map { isChunked in
        let session = EventStreamProtocol(registry, isLines: isLines, isChunked: isChunked)
        return EventStream(
          session: session, format: registry.addFormat(makeEncoder(isChunked), of: session.profile.transport))
      }
      return (both[0], both[1])
    }
    payloads = streams(isLines: false) { ServerSentEventEncoder(renderer, isJSON: false, isChunked: $0) }
    wholeEvents = streams(isLines: false) { ServerSentEventEncoder(renderer, isJSON: true, isChunked: $0) }
    lines = streams(isLines: true) { JSONLineEncoder(renderer, isChunked: $0) }
    polls = Polls(registry)
  }

  func read(_ request: Request) throws(Problem) {
    let client = request.client
    let method = request.head.method
    var parameters = ReadParameters()
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    let body = request.body
    if method == .post || method == .query { try parameters.parseBody(body.bytes) }
    try client.context.grants.present(parameters.grants, for: client, requesting: parameters.filters)
    let worker = try parameters.workerOptions(at: request.edge.wallTime)
    try parameters.resolveStart(lastEventID: request.field(.lastEventID), now: request.edge.wallTime)
    // No consumer is created for a request that is refused.
    try client.requireAccess(toRequested: parameters.filters)
    try client.checkBudget(for: parameters.filters)
    let stream = try stream(for: request, parameters)
    if parameters.consumer != nil || worker != nil || !parameters.presence.topicsToEnter.isEmpty,
      request.mayBeFromOtherSite
    {
      throw Problem(
        .forbidden, "Pages of other sites cannot use durable consumers or consumer groups, or enter topics.")
    }
    if let worker { return try workers.join(worker, stream?.session, waitSeconds: parameters.waitSeconds, request) }
    if stream == nil, !parameters.presence.topicsToWatch.isEmpty {
      throw Problem(
        .badRequest, "presence=TOPIC requires a stream. Accept text/event-stream, or query GET /v1/presence.")
    }
    if stream == nil, !parameters.presence.topicsToEnter.isEmpty, (parameters.waitSeconds ?? 0) == 0 {
      throw Problem(
        .badRequest, "enter=TOPIC requires a connection that stays open. Add wait=SECONDS, or accept text/event-stream."
      )
    }
    try presence.check(parameters.presence, client)
    guard let name = parameters.consumer else {
      guard let added = parameters.addedFilters else {
        return try start(parameters.query, nil, parameters, stream, request)
      }
      let placed = request.onSuccess { [self, parameters] (query: ReadQuery) throws(Problem) in
        try start(query, nil, parameters, stream, request)
      }
      return added.place(for: client, then: placed)
    }
    let opened = request.onSuccess { [self, parameters] (opened: (consumer: Consumer, isNew: Bool)) throws(Problem) in
      let cursor = opened.consumer.storedCursor(acknowledgingAutomatically: parameters.acknowledgesAutomatically)
      try start(opened.consumer.query, cursor, parameters, stream, request)
    }
    consumers.open(name, parameters.query, client, then: opened)
  }

  /// Nil for a poll.
  private func stream(for request: Request, _ parameters: ReadParameters) throws(Problem) -> EventStream? {
    let fields = request.head.fields
    let span = request.headSpan
    let streams: Streams
    if MediaPreference.explicitlyAccepts("text/event-stream", in: fields, span) {
      streams = parameters.wantsWholeEvents ? wholeEvents : payloads
    } else if MediaPreference.explicitlyAccepts("application/x-ndjson", in: fields, span) {
      streams = lines
    } else if MediaPreference.best(of: ["application/json"], for: fields, in: span) != nil {
      return nil
    } else {
      throw Problem(.notAcceptable, "Accept must include text/event-stream, application/x-ndjson or application/json.")
    }
    return request.isChunked ? streams.chunked : streams.untilClose
  }

  private func start(
    _ query: ReadQuery, _ cursor: StoredCursor?, _ parameters: ReadParameters, _ stream: EventStream?,
    _ request: Request
  )
    throws(Problem)
  {
    guard let stream else { return try polls.start(query, cursor, parameters, request) }
    if request.options.isHead { return stream.session.begin(request) }
    try request.client.subscribe(to: query, as: stream.format.skipping(query.start.seen), advancing: cursor)
    let applyPresence = { [presence] in presence.apply(parameters.presence, request.client) }
    // A consumer would get its unacknowledged messages again when it reconnects.
    let mayCompress = cursor == nil && CatchUpStream.isWanted(by: request, of: stream.session, from: query.start)
    let starting = StartingStream(request) {
      if mayCompress { return CatchUpStream(request, stream.session, becameLive: applyPresence).begin() }
      stream.session.begin(request)
      applyPresence()
    }
    if parameters.addedFilters != nil, case .cursor(let extended) = query.start {
      // The client needs this cursor for the history of its new topics, also if they are closed.
      starting.begin()
      return stream.session.announce(extended, to: request.client)
    }
    if query.filters.contains(where: \.hasWildcard) { starting.begin() } else { starting.wait() }
  }
}

private struct EventStream {
  let session: EventStreamProtocol
  let format: EventFormat
}
