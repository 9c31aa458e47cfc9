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
    func streams(isLines: Bool, _ makeEncoder: (_ isChunked: Bool, ServerSentEventEncoder.IDs) -> any EventEncoder)
      -> Streams
    {
      let both = [false, true].map { isChunked in
        let session = EventStreamProtocol(registry, isLines: isLines, isChunked: isChunked)
        func format(_ ids: ServerSentEventEncoder.IDs) -> EventFormat {
          registry.addFormat(makeEncoder(isChunked, ids), of: session.profile.transport)
        }
        let live = format(.cursors)
        let formats = isLines ? (live, live, live) : (live, format(.cursorsBeforeJoin), format(.none))
        return EventStream(session: session, formats: formats)
      }
      return (both[0], both[1])
    }
    payloads = streams(isLines: false) { ServerSentEventEncoder(renderer, isJSON: false, isChunked: $0, ids: $1) }
    wholeEvents = streams(isLines: false) { ServerSentEventEncoder(renderer, isJSON: true, isChunked: $0, ids: $1) }
    lines = streams(isLines: true) { isChunked, _ in JSONLineEncoder(renderer, isChunked: isChunked) }
    polls = Polls(registry)
  }

  func read(_ request: Request) throws(Problem) {
    let method = request.head.method
    var parameters = ReadParameters(forSubscription: true)
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    let body = request.body
    if method == .post || method == .query { try parameters.parseBody(body.bytes) }
    for grant in request.grantsInHeader { try parameters.apply("grant", grant) }
    try parameters.validate()
    let grants = ReadAccess.presentGrants(of: parameters, for: request.client) { [self, parameters] grants in
      do throws(Problem) { try read(parameters, grants, request) } catch { request.respond(error) }
    }
    if let grants { try read(parameters, grants, request) }
  }

  private func read(_ parameters: ReadParameters, _ grants: GrantCheck, _ request: Request) throws(Problem) {
    let client = request.client
    let access = try ReadAccess(parameters, grants, client)
    let worker = try parameters.workerOptions(at: request.edge.wallTime)
    let plan = try StartPlan(
      parameters, filters: access.filters, lastEventID: request.field(.lastEventID), now: request.edge.wallTime)
    // No consumer is created for a request that is refused.
    try client.requireAccess(toRequested: access.filters)
    try client.checkBudget(for: access.filters)
    let stream = try stream(for: request, parameters)
    if parameters.consumer != nil || worker != nil || !access.presence.topicsToEnter.isEmpty,
      request.mayBeFromOtherSite
    {
      throw Problem(
        .forbidden, "Pages of other sites cannot use durable consumers or consumer groups, or enter topics.")
    }
    if let worker { return try workers.join(worker, stream?.session, waitSeconds: parameters.waitSeconds, request) }
    if stream == nil, !access.presence.topicsToWatch.isEmpty {
      throw Problem(
        .badRequest, "presence=TOPIC requires a stream. Accept text/event-stream, or query GET /v1/presence.")
    }
    if stream == nil, !access.presence.topicsToEnter.isEmpty, (parameters.waitSeconds ?? 0) == 0 {
      throw Problem(
        .badRequest, "enter=TOPIC requires a connection that stays open. Add wait=SECONDS, or accept text/event-stream."
      )
    }
    if stream == nil, access.filters.isEmpty, parameters.consumer == nil {
      throw Problem(.badRequest, "A poll needs topic=FILTER. Only a stream can have presence alone.")
    }
    try presence.check(access.presence, client)
    func start(_ query: ReadQuery, _ cursor: StoredCursor?) throws(Problem) {
      if let stream {
        try self.start(stream, query, plan.addedFilters, cursor, access, request)
      } else if let filters = plan.addedFilters {
        try polls.join(filters, parameters, access, request)
      } else {
        try polls.start(query, cursor, parameters, access, request)
      }
    }
    guard let name = parameters.consumer else { return try start(plan.query, nil) }
    let opened = request.onSuccess { (opened: (consumer: Consumer, isNew: Bool)) throws(Problem) in
      let cursor = opened.consumer.storedCursor(acknowledgingAutomatically: parameters.acknowledgesAutomatically)
      try start(opened.consumer.query, cursor)
    }
    consumers.open(name, plan.query, client, then: opened)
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
    return (request.isChunked ? streams.chunked : streams.untilClose).sending(parameters.notices)
  }

  private func start(
    _ stream: EventStream, _ query: ReadQuery, _ addedFilters: AddedFilters?, _ cursor: StoredCursor?,
    _ access: ReadAccess, _ request: Request
  ) throws(Problem) {
    if request.options.isHead { return stream.session.begin(request) }
    let client = request.client
    let applyPresence = { [presence] in presence.apply(access.presence, client) }
    func begin(mayCompress: Bool) {
      if mayCompress {
        CatchUpStream(request, stream.session, becameLive: applyPresence).begin()
      } else {
        stream.session.begin(request)
      }
      for filter in access.skipped { stream.session.send(.refused(filter), client) }
      if !mayCompress { applyPresence() }
    }
    func wantsCompression(from start: ReadQuery.Start) -> Bool {
      CatchUpStream.isWanted(by: request, of: stream.session, from: start)
    }

    if query.filters.isEmpty {
      // Presence alone. No shared stream brings heartbeats.
      begin(mayCompress: false)
      client.setTimer(after: client.context.settings.heartbeat)
      return stream.session.handle(.caughtUp, client)
    }
    if let filters = addedFilters {
      let join = Join(filters, JoiningStream(filters: filters, stream: stream, client: client, query: query))
      try client.checkShapes(of: query.filters)
      try join.check()
      let keptStart = filters.kept?.start ?? .latest
      begin(mayCompress: wantsCompression(from: keptStart == .latest ? filters.added.start : keptStart))
      return join.begin()
    }
    try client.subscribe(to: query, as: stream.formats.live.skipping(query.start.seen), advancing: cursor)
    // A consumer would get its unacknowledged messages again when it reconnects.
    let mayCompress = cursor == nil && wantsCompression(from: query.start)
    let starting = StartingStream(request) { begin(mayCompress: mayCompress) }
    let mayBeClosed = !query.filters.contains(where: \.hasWildcard)
    // A response without a body could not name the refused filters.
    if mayBeClosed, access.skipped.isEmpty { starting.wait() } else { starting.begin() }
  }
}

/// One kind of streaming response.
struct EventStream {
  private(set) var session: EventStreamProtocol
  /// The last two are for `JoiningStream`. They differ from the first only in the IDs of server-sent events.
  private(set) var formats: (live: EventFormat, beforeJoin: EventFormat, start: EventFormat)

  fileprivate func sending(_ notices: OptionalNotices) -> EventStream {
    var stream = self
    stream.session = session.sending(notices)
    if notices.contains(.stale) {
      stream.formats.live.followsValues = true
      stream.formats.beforeJoin.followsValues = true
      stream.formats.start.followsValues = true
    }
    return stream
  }
}
