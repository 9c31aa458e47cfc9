internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Reading
internal import Security
internal import ShardAPI
internal import ConsumerGroups

/// The HTTP API of consumer groups: `/v1/events?group=NAME` joins as a worker, and `/v1/groups/{name}` has what a
/// worker does with its messages, and resets and deletes the group.
final class Workers {
  fileprivate let groups: GroupService
  fileprivate let transport: Transport
  /// A worker needs the position of each message, so it always receives whole events.
  fileprivate let poll, events, lines: any EventEncoder

  init(_ registry: Registry) {
    let renderer = registry.edge.renderer
    groups = registry.service()
    transport = registry.transport("longpoll")
    poll = PollEventEncoder(renderer)
    events = ServerSentEventEncoder(renderer, isJSON: true, isChunked: false)
    lines = JSONLineEncoder(renderer, isChunked: false)
  }

  /// Joins a group. Without a stream, the worker polls, and is a member only until its response is sent.
  func join(_ options: GroupWorker.Options, _ stream: EventStreamProtocol?, waitSeconds: Int?, _ request: Request)
    throws(Problem)
  {
    guard !request.options.isHead else {
      _ = try groups.name(options.group, options.filter, request.client)
      return stream?.begin(request) ?? request.respond(.noContent)
    }
    // Wait at least a second. Shards assign messages only after accepting the worker, so it cannot know immediately
    // that there are none.
    try WorkerRequest(self, request, stream, wait: .seconds(max(1, waitSeconds ?? 0))).join(options)
  }

  /// The body is `{"positions":["3.17",…]}`.
  func acknowledge(_ request: Request) throws(Problem) {
    let name = try group(of: request, accepting: ["topic"]).name
    let body = request.body
    if let error = JSONValidator.validate(body.bytes) {
      throw Problem(.badRequest, "The body is not JSON: \(error.description).")
    }
    var positions: [ClientPosition] = []
    do throws(JSONError) {
      var members = JSONObjectReader(body.bytes)
      while let member = try members.next() {
        guard member.kind == .array, JSONText.member(member, in: body.bytes, isNamed: "positions") else { continue }
        var elements = JSONArrayReader(body.bytes, in: member.value)
        while positions.count <= GroupLimits.offsets, let element = try elements.next() {
          guard element.kind == .string,
            let position = ClientPosition(try JSONText.string(body.bytes, element.range))
          else {
            return request.respond(
              Problem(.badRequest, "Each of 'positions' must be the 'position' of an event, such as \"3.17\"."))
          }
          positions.append(position)
        }
      }
    } catch { throw Problem(.badRequest, "The body is not a JSON object: \(error.description).") }
    groups.acknowledge(
      positions, of: name, request.client, then: request.onSuccess { _ in request.respond(.noContent) })
  }

  /// The body is a `LeaseRequest`, or for `extend` a list of `jobs`.
  func route(for action: LeaseRequest.Action) -> (Request) throws(Problem) -> Void {
    { [self] request throws(Problem) in
      let name = try group(of: request, accepting: ["topic"]).name
      let json = try json(of: request)
      if action == .extend, json["jobs"] != nil {
        let (jobs, time) = try LeaseRequest.extensions(json)
        return groups.changeLeases(
          of: jobs, .extend(time), in: name, request.client,
          then: request.onSuccess { lost in request.respond(json: { $0.array("lost", lost: lost) }) })
      }
      let lease = try LeaseRequest(action, json)
      groups.changeLease(
        of: lease.job, lease.change, in: name, request.client,
        then: request.onSuccess { _ in request.respond(.noContent) })
    }
  }

  /// The body is `{"worker":"…"}`.
  func dismiss(_ request: Request) throws(Problem) {
    let name = try group(of: request, accepting: ["topic"]).name
    let id = try Self.workerID(json(of: request)["worker"]?.string ?? "")
    groups.dismiss(
      worker: id, of: name, request.client, then: request.onSuccess { _ in request.respond(.noContent) })
  }

  static func workerID(_ text: String) throws(Problem) -> String {
    guard ReadParameters.isConsumerName(text), text.utf8.count <= GroupLimits.workerIDBytes else {
      throw Problem(
        .badRequest,
        "'worker' must have 1 to \(GroupLimits.workerIDBytes) characters: letters, digits, '.', '_', '-' and ':'.")
    }
    return text
  }

  private func json(of request: Request) throws(Problem) -> JSONValue {
    let body = request.body
    do { return try JSONValue(parsing: body.bytes) } catch {
      throw Problem(.badRequest, "The body is not JSON: \(error.description).")
    }
  }

  /// The body is `{"topic":"…","position":"3.17","attempt":1,"reason":"…"}`.
  func giveUp(_ request: Request) throws(Problem) {
    let name = try group(of: request, accepting: ["topic", "owner"]).name
    let json = try json(of: request)
    let attempt = json["attempt"] == nil ? 1 : try LeaseRequest.attempt(json["attempt"])
    let (topic, position) = try request.message(topic: json["topic"]?.string, position: json["position"]?.string)
    groups.giveUp(
      position, of: topic, in: name, attempt: attempt, reason: json["reason"]?.string ?? "", request.client,
      then: confirm("give up message \(position) of", name, request))
  }

  func delete(_ request: Request) throws(Problem) {
    let name = try group(of: request, accepting: ["topic", "owner"]).name
    groups.delete(name, request.client, then: confirm("delete", name, request))
  }

  func reset(_ request: Request) throws(Problem) {
    let (name, parameters) = try group(of: request, accepting: ["topic", "owner", "since"])
    try parameters.start.findReset(of: [name.filter], request) { [self] in
      groups.reset(name, to: $0, request.client, then: confirm("reset", name, request))
    }
  }

  private func confirm(_ command: String, _ name: GroupName, _ request: Request) -> (Result<Void, Problem>) -> Void {
    request.onSuccess { _ in
      if request.client.isAdministrator {
        request.client.recordCommand("\(command) group \(Owner.unqualify(name.name).text) of \(Owner(of: name.name))")
      }
      request.respond(.noContent)
    }
  }

  private func group(of request: Request, accepting names: [String]) throws(Problem) -> (
    name: GroupName, parameters: ReadParameters
  ) {
    var parameters = ReadParameters()
    let owner = try parameters.parse(request, accepting: names)
    guard parameters.filters.count == 1 else {
      throw Problem(.badRequest, "Add topic=FILTER once. The same name with another filter is another group.")
    }
    return (try groups.name(request.nameAsText(), parameters.filters[0], of: owner, request.client), parameters)
  }
}

/// A worker whose response has not begun. It joins its group, and then becomes a stream or waits for messages.
private final class WorkerRequest: RequestProtocol {
  /// After this time without an answer of all shards, the request fails.
  private static let joinTimeout = TimeSpan.seconds(10)

  let request: Request
  var profile: ClientProfile { ClientProfile(workers.transport) }
  private let workers: Workers
  private let stream: EventStreamProtocol?
  private let wait: TimeSpan
  private var worker: GroupWorker!
  private var hasStarted = false
  private var events = ByteBuffer()
  private var memory: Reservation?
  private var gaps: [SubscriptionGap] = []
  private var lost: [(job: JobName, reason: LostJob.Reason)] = []

  init(_ workers: Workers, _ request: Request, _ stream: EventStreamProtocol?, wait: TimeSpan) {
    self.workers = workers
    self.request = request
    self.stream = stream
    self.wait = wait
  }

  func join(_ options: GroupWorker.Options) throws(Problem) {
    worker = try GroupWorker(options, workers.groups, request.client) { [self] in handle($0, $1) }
    request.client.speak(self)
    request.client.setTimer(after: Self.joinTimeout)
  }

  func status(of client: Client) -> ClientStatus {
    ClientStatus(needs: .subscribe(worker.options.filter.bytes))
  }

  private func handle(_ event: GroupWorker.Event, _ client: Client) {
    switch event {
    case .refused(let problem): request.respond(problem)
    case .started:
      hasStarted = true
      guard let stream else { return client.setTimer(after: client.peerHasShutDown ? .zero : wait) }
      stream.begin(request)
      WorkerStream(worker, stream, stream.isLines ? workers.lines : workers.events).begin(client)
    // The response follows in the next turn, with all that has arrived until then.
    case .message(let record, let shard, let attempt, let releases):
      if events.count == 0 { client.setTimer(after: .zero) }
      client.context.renderer.adding(attempt: attempt, releases: releases) {
        workers.poll.appendMessage(record.span, shard, at: client.context.wallTime, isCurrent: false, into: &events)
      }
      client.reserve(events.count, in: &memory)
      worker.isPaused = events.count >= RequestLimits.bytesPerResponse
    case .gap(let gap):
      gaps.append(gap)
      client.setTimer(after: .zero)
    case .lost(let job, let reason):
      lost.append((job, reason))
      client.setTimer(after: .zero)
    case .dismissed: respond()
    }
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer, .drain, .accessEnded: respond()
    case .peerShutDown: client.setTimer(after: hasStarted ? .zero : .seconds(1))
    case .ended:
      worker.leave()
      handleWhileWaiting(event, client)
    default: handleWhileWaiting(event, client)
    }
  }

  private func respond() {
    memory = nil
    worker.leave(keepingMessages: true)
    guard hasStarted else {
      return request.respond(Problem(.unavailable, "The worker could not join its group. Try again."))
    }
    guard events.count > 0 || !gaps.isEmpty || !lost.isEmpty else { return request.respond(.noContent) }
    request.respond(json: { json in
      json.member(events: events.bytes)
      if !gaps.isEmpty { json.array("gaps") { json in for gap in gaps { json.object { $0.members(of: gap) } } } }
      if !lost.isEmpty { json.array("lost", lost: lost) }
    })
  }
}

/// A worker that receives server-sent events or NDJSON.
private final class WorkerStream: ClientProtocol {
  var profile: ClientProfile { stream.profile }
  private let worker: GroupWorker
  private let stream: EventStreamProtocol
  private let encoder: any EventEncoder

  init(_ worker: GroupWorker, _ stream: EventStreamProtocol, _ encoder: any EventEncoder) {
    self.worker = worker
    self.stream = stream
    self.encoder = encoder
  }

  func begin(_ client: Client) {
    worker.handler = { [self] in handle($0, $1) }
    client.speak(self)
    client.setTimer(after: client.context.settings.heartbeat)
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { false }

  func status(of client: Client) -> ClientStatus {
    var status = ClientStatus()
    status.filter = worker.options.filter
    return status
  }

  private func handle(_ event: GroupWorker.Event, _ client: Client) {
    switch event {
    case .message(let record, let shard, let attempt, let releases):
      client.context.renderer.adding(attempt: attempt, releases: releases) {
        client.write(asChunk: stream.isChunked) {
          encoder.appendMessage(record.span, shard, at: client.context.wallTime, isCurrent: false, into: &$0)
        }
      }
    case .dismissed: client.closeWhenSent()
    case .gap(let gap): stream.handle(.notice(Notice("gap") { $0.members(of: gap) }), client)
    case .lost(let job, let reason):
      stream.handle(.notice(Notice("lost") { $0.array("jobs", lost: [(job, reason)]) }), client)
    case .started, .refused: break
    }
  }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .timer:
      if client.output.isEmpty { client.write(asChunk: stream.isChunked) { encoder.appendHeartbeat(nil, into: &$0) } }
      client.setTimer(after: client.context.settings.heartbeat)
    case .outputSent: worker.resume()
    case .ended: worker.leave()
    default: stream.handle(event, client)
    }
  }
}
