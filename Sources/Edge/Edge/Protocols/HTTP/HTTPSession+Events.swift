internal import Clocks
internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import Security
internal import Reading

extension HTTPSession {
  /// `/v1/events`: the `Accept` header selects a stream, a poll or a long-poll.
  func readEvents(_ connection: Connection, _ options: ResponseOptions, body: Bytes?) {
    var parameters = ReadParameters()
    let span = headSpan
    if let problem = parameters.parseQuery(head.query, in: span) ?? body.flatMap({ parameters.parseBody($0.bytes) })
      ?? parameters.resolveStart(lastEventID: head.first(.lastEventID).map { span.text($0) }, now: edge.host.wallTime)
    {
      return respondWithProblem(connection, reserveResponse(options), problem)
    }
    if let problem = edge.reading.refusal(of: parameters.filters, connection)
      ?? edge.memory.refusal(ofFilters: FilterLoad(parameters.filters), connection)
    {
      return respondWithProblem(connection, reserveResponse(options), problem)
    }
    let fields = head.fields
    let accepted: EventFormat?
    if MediaPreference.explicitlyAccepts("text/event-stream", in: fields, span) {
      accepted = parameters.wantsWholeEvents ? .sseJSON : .sse
    } else if MediaPreference.explicitlyAccepts("application/x-ndjson", in: fields, span) {
      accepted = .ndjson
    } else if MediaPreference.best(of: ["application/json"], for: fields, in: span) != nil {
      accepted = nil
    } else {
      return respondWithProblem(
        connection, reserveResponse(options),
        Problem(.notAcceptable, "Accept must include text/event-stream, application/x-ndjson or application/json."))
    }
    let format = head.minorVersion == 0 ? accepted?.untilClose : accepted
    // Browsers send such a request for an image of another site, without an origin that could be checked.
    let isForeign = options.origin == nil && head.first(.secFetchSite).map { span.text($0) } == "cross-site"
    if isForeign, parameters.consumer != nil || !parameters.presence.topicsToEnter.isEmpty {
      let problem = Problem(.forbidden, "Pages of other sites cannot be durable consumers or enter topics.")
      return respondWithProblem(connection, reserveResponse(options), problem)
    }
    if let problem = presenceProblem(parameters, isStream: format != nil, connection) {
      return respondWithProblem(connection, reserveResponse(options), problem)
    }
    let ifNoneMatch = head.first(.ifNoneMatch).map { span.text($0) }
    if let name = parameters.consumer {
      edge.consumers.open(name, parameters, connection) { edge, connection, result in
        guard let session = connection.client as? HTTPSession else { return }
        switch result {
        case .failure(let refusal):
          session.isPaused = false
          session.respondWithProblem(connection, session.reserveResponse(options), Problem(refusal))
          if !connection.isClosed { edge.resumeReading(connection) }
        case .success(let opened):
          var parameters = parameters
          parameters.filters = opened.consumer.filters
          parameters.start = .cursor(opened.consumer.cursor)
          session.read(parameters, format, ifNoneMatch, ConsumerBinding(parameters, opened.consumer), connection, options)
        }
      }
      return
    }
    read(parameters, format, ifNoneMatch, nil, connection, options)
  }

  func read(
    _ parameters: ReadParameters, _ format: EventFormat?, _ ifNoneMatch: String?, _ consumer: ConsumerBinding?, _ connection: Connection,
    _ options: ResponseOptions
  ) {
    let query = ReadQuery(filters: parameters.filters, start: parameters.start)
    guard let format else {
      return poll(query, parameters, ifNoneMatch, consumer, connection, options)
    }
    if options.isHead {
      EventStreamProtocol.begin(format, options, connection)
      return edge.closeWhenSent(connection)
    }
    let reader = Reader(goal: .subscribe(format), cursors: [edge.reading.makeCursor(for: query)])
    // A client that resumes with a cursor already has it. It does not need it again before the first message.
    if case .cursor = query.start { reader.hasAnnouncedStart = true }
    reader.consumer = consumer
    isPaused = true
    startingStream = StartingStream(format: format, options: options, presence: parameters.presence)
    if query.filters.contains(where: \.hasWildcard) {
      _ = startStream(connection)
    } else {
      edge.setTimer(connection, after: StartingStream.longestWait)
    }
    edge.reading.start(reader, on: connection, format: format)
  }

  /// Checks the presence parameters of a read request.
  func presenceProblem(_ parameters: ReadParameters, isStream: Bool, _ connection: Connection) -> Problem? {
    if !isStream, !parameters.presence.topicsToWatch.isEmpty {
      return Problem(.badRequest, "presence=TOPIC requires a stream. Accept text/event-stream, or query GET /v1/presence.")
    }
    if !isStream, !parameters.presence.topicsToEnter.isEmpty, (parameters.waitSeconds ?? 0) == 0 {
      return Problem(.badRequest, "enter=TOPIC requires a connection that stays open. Add wait=SECONDS, or accept text/event-stream.")
    }
    return edge.presence.refusal(of: parameters.presence, connection)
  }
}
