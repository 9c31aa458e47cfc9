internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Security

/// `/v1/traces`: administrators record for some minutes what a client does, or what happens on a topic.
enum TraceRoutes {
  static func install(in registry: Registry, _ http: HTTPService) {
    registry.add(TraceService(registry))
    http.add([.post], "/v1/traces", for: .admin, start)
    http.add([.get, .head], "/v1/traces", for: .admin, list)
    http.add([.get, .head], "/v1/traces/*", for: .admin, read)
    http.add([.delete], "/v1/traces/*", for: .admin, remove)
  }

  private static func start(_ request: Request) throws(Problem) {
    var wanted = TraceRequest(id: request.edge.randomNumber(), started: request.edge.wallTime)
    try request.parameters { name, value throws(Problem) in try wanted.apply(name, value) }
    guard wanted.namesClients || wanted.topic != nil else {
      throw Problem(.badRequest, "Say what to trace: a client, user, address or topic.")
    }
    let trace = wanted
    request.client.recordCommand("trace \(Bytes.object(trace.write).text)")
    ask(.start(trace), request) { answers throws(Problem) in
      guard answers.all.allSatisfy({ !$0.value.traces.isEmpty }) else {
        // Some event loops may have had room. If they miss this, the trace ends by itself.
        request.askNodes(TraceQuestion.remove(id: trace.id)) { _ in }
        throw Problem(
          .tooManyRequests, "At most \(TraceLimits.traces) traces can run at a time. Delete one, or wait until it ends."
        )
      }
      let body = Bytes.object { json in
        trace.write(into: &json)
        json.endList(next: nil, missing: answers.missing)
      }
      request.respond(.created, body)
    }
  }

  private static func list(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
    ask(.list, request) { answers in
      request.respond(json: { json in
        json.array("items") { json in
          for trace in answers.traces {
            json.object { json in
              trace.request.write(into: &json)
              json.member("running", trace.isRunning)
              json.member("events", trace.events)
            }
          }
        }
        json.endList(next: nil, missing: answers.missing)
      })
    }
  }

  private static func read(_ request: Request) throws(Problem) {
    let query = try ListQuery(request)
    guard let after = query.after.isEmpty ? TraceCursor() : try? TraceCursor(decoding: query.after) else {
      throw .invalidPage
    }
    ask(.read(id: try id(in: request), search: query.search, after: after, limit: query.limit), request) {
      answers throws(Problem) in
      let trace = try onlyTrace(in: answers)
      let all = answers.all.flatMap { node, answer in answer.events.map { (node: node, event: $0) } }.sorted {
        $0.event.key < $1.event.key
      }
      var cursor = after
      for (_, event) in all.prefix(query.limit) { cursor.numbers[event.key.loop] = event.key.number }
      guard let position = try? cursor.encoded() else { throw .invalidPage }
      request.respond(json: { json in
        json.array("items") { json in
          for (node, event) in all.prefix(query.limit) { json.object { event.write(node: node, into: &$0) } }
        }
        json.member("running", trace.isRunning)
        json.member("dropped", trace.dropped)
        json.member("cursor", pageKey: position)
        json.endList(next: all.count > query.limit ? position : nil, missing: answers.missing)
      })
    }
  }

  private static func remove(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
    ask(.remove(id: try id(in: request)), request) { answers throws(Problem) in
      try onlyTrace(in: answers)
      request.respond(json: { $0.endList(next: nil, missing: answers.missing) })
    }
  }

  private static func ask(
    _ question: TraceQuestion, _ request: Request, then: @escaping (ClusterAnswers<TraceAnswer>) throws(Problem) -> Void
  ) {
    request.askNodes(question, then: request.onSuccess(then))
  }

  private static var unknownTrace: Problem {
    Problem(.notFound, "There is no such trace. A node forgets a trace an hour after its end.")
  }

  private static func id(in request: Request) throws(Problem) -> UInt64 {
    guard let id = UInt64(try request.nameAsText(), radix: 16) else { throw unknownTrace }
    return id
  }

  @discardableResult private static func onlyTrace(in answers: ClusterAnswers<TraceAnswer>) throws(Problem)
    -> TraceSummary
  {
    if let trace = answers.traces.first { return trace }
    throw answers.missing.isEmpty
      ? unknownTrace : Problem(.unavailable, "No node that has answered knows this trace. Try again.")
  }
}

extension TraceRequest {
  fileprivate mutating func apply(_ parameter: String, _ value: String) throws(Problem) {
    switch parameter {
    case "client": client = Bytes(value)
    case "user": user = value
    case "address":
      guard AddressRange(value) != nil else {
        throw Problem(.badRequest, "'address' must be an IP address, or a network such as 10.0.0.0/8.")
      }
      address = value
    case "topic":
      do throws(TopicError) { topic = try Filter(value) } catch {
        throw Problem(.badRequest, "Invalid filter: \(error.description).")
      }
    case "for":
      guard let span = try? TimeSpan(reading: value), (.seconds(1)...TraceLimits.duration).contains(span) else {
        throw Problem(.badRequest, "'for' must be a duration from 1s to \(TraceLimits.duration.text).")
      }
      milliseconds = span.milliseconds
    default: throw Problem(unknownParameter: parameter)
    }
    guard (1...TraceLimits.nameBytes).contains(value.utf8.count) else {
      throw Problem(.badRequest, "'\(parameter)' must have 1 to \(TraceLimits.nameBytes) bytes.")
    }
  }

  fileprivate func write(into json: inout JSONBuilder) {
    json.member("id", id.hexadecimal)
    json.member("client", unlessEmpty: client.text)
    json.member("user", unlessEmpty: user)
    json.member("address", unlessEmpty: address)
    json.member("topic", unlessEmpty: topic?.description ?? "")
    json.member("started", started)
    json.member("until", WallTime(milliseconds: started.milliseconds &+ Int64(milliseconds)))
  }
}

extension TraceEvent {
  fileprivate func write(node: String, into json: inout JSONBuilder) {
    json.member("time", key.time)
    json.member("event", "\(kind)")
    json.members(of: client, topic: topic, node: node)
    if let bytes { json.member("bytes", bytes) }
    json.member("payload", unlessEmpty: payload)
    json.member("reason", unlessEmpty: reason)
    json.member("detail", unlessEmpty: detail)
  }
}
