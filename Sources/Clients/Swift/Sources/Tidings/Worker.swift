import Foundation

/// Runs the jobs of a consumer group. A job belongs to the worker for as long as the worker extends it, so the stream
/// that has brought the job can break without any effect on it.
actor Worker {
  private static let longestDelay = Duration.seconds(43_200)
  private static let longestBackoff = Duration.seconds(300)
  /// A worker that stops waits this long for the end of its stream.
  private static let leavingTime = Duration.seconds(5)
  private static let longestReason = 1_000
  /// The most jobs that a node gives to one worker, and the most positions in one acknowledgement.
  private static let mostJobs = 256
  private static let mostPositions = 1_024
  /// How long acknowledgements wait for the answer to earlier ones, whose node may hang.
  private static let ackPatience = Duration.milliseconds(250)
  /// After this time, a handler that was cancelled counts as stuck.
  private static let cancelTime = Duration.seconds(1)

  private struct TimeLimitExceeded: Error, CustomStringConvertible {
    let limit: Duration
    var description: String { "The job has exceeded its time limit of \(limit)." }
  }

  /// Names one attempt in a request, or in a node's list of the jobs that the worker has lost.
  private struct JobName: Codable {
    let position: String
    let attempt: Int
  }

  private struct LostNotice: Decodable { let jobs: [JobName] }
  private struct Extension: Decodable { let lost: [JobName] }

  /// The parameters of `/v1/events`.
  private struct Join: Encodable {
    let group, topic, since, worker: String
    let limit, ackWait, attempts: Int
    let holding: [String]
  }

  /// The body of a request to `/v1/groups`. Each request uses some of these fields.
  private struct Fields: Encodable {
    var positions: [String]?
    var jobs: [JobName]?
    var position, topic, reason, worker: String?
    var attempt, releases, ackWait: Int?
    var delay: Double?
  }

  private struct HeldJob {
    var job: GroupJob
    /// False after the group has said that this attempt is over.
    var isOwned = true
  }

  private enum Membership {
    case outside, joining
    case member(id: String, limit: Int)
  }

  private let group, filter, since: String
  private let options: WorkerOptions
  private let ackWait: Int
  private let transport: Transport
  private let handler: @Sendable (GroupJob) async throws -> Void
  /// The jobs that wait or run, by position.
  private var held: [String: HeldJob] = [:]
  private var waiting: [String] = []
  private var runningCount = 0
  /// The handlers that still run after their time limit.
  private var stuckCount = 0
  private let placeChanges = AsyncStream<Void>.makeStream(bufferingPolicy: .bufferingNewest(1))
  /// The jobs that wait to be acknowledged.
  private var finished: [GroupJob] = []
  private var isAcknowledging = false
  /// Each runs a handler and sends its result, or gives a job back.
  private var tasks: [UUID: Task<Void, Never>] = [:]
  private var membership = Membership.outside
  private var leaving: Task<Void, any Error>?
  private var isStopping = false

  init(
    group: String, filter: String, _ options: WorkerOptions, _ transport: Transport,
    _ handler: @escaping @Sendable (GroupJob) async throws -> Void
  ) throws {
    guard (1...256).contains(options.concurrency), (.seconds(1)...Self.longestDelay).contains(options.ackWait),
      (0...1_000).contains(options.attempts), (.zero...Self.longestDelay).contains(options.retryDelay),
      options.timeLimit.map({ $0 > .zero }) ?? true, let since = options.start.since
    else {
      throw TidingsError(
        .invalidRequest,
        "A worker needs a concurrency from 1 to 256, an ackWait from 1 s to 12 hours, 0 to 1,000 attempts, a retryDelay of up to 12 hours, a timeLimit above 0 if it has one, and .earliest, .latest or .since as its start."
      )
    }
    self.group = group
    self.filter = filter
    self.since = since
    self.options = options
    self.transport = transport
    self.handler = handler
    ackWait = Int(options.ackWait.components.seconds)
  }

  /// The work happens in tasks of its own, because a cancellation must not reach the running jobs.
  func run() async throws {
    let keeping = Task {
      while true {
        try await Task.sleep(for: options.ackWait / 3)
        extendAll()
      }
    }
    defer { keeping.cancel() }
    let reading = Task { try await readStreams() }
    let result = await withTaskCancellationHandler {
      await reading.result
    } onCancel: {
      Task { await self.stop(reading) }
    }
    isStopping = true
    leaving?.cancel()
    releaseWaiting()
    while let task = tasks.values.first { await task.value }
    if !reading.isCancelled { try result.get() }
  }

  // MARK: The stream

  private var places: Int { options.concurrency - stuckCount }

  private func readStreams() async throws {
    var hasJoined = false
    var failures = 0
    while !isStopping {
      let limit = places
      guard limit > 0 else {
        for await _ in placeChanges.stream { break }
        continue
      }
      let began = ContinuousClock.now
      let delay = try await readStream(limit: limit, retriesForever: hasJoined)
      hasJoined = true
      membership = .outside
      releaseWaiting()
      // This keeps the jobs if joining takes long. Without it, the group may keep them for only two seconds.
      extendAll()
      guard !isStopping, limit == places else { continue }
      failures = .now - began > Transport.longestBackoff ? 1 : failures + 1
      if held.isEmpty, failures > 1 {
        try await transport.backOff(
          after: TidingsError(.unavailable, "The worker's stream has ended."), failures: failures)
      } else {
        try await transport.pathWatch.pause(for: held.isEmpty ? delay : min(delay, Transport.delayAfterBreak))
      }
    }
  }

  private func readStream(limit: Int, retriesForever: Bool) async throws -> Duration {
    let join = Join(
      group: group, topic: filter, since: since, worker: UUID().uuidString, limit: limit, ackWait: ackWait,
      attempts: options.attempts, holding: ownJobs.map { "\($0.message.position):\($0.attempt):\($0.message.topic)" })
    membership = .joining
    let request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(join), topics: [], isStream: true,
      retriesForever: retriesForever)
    guard let stream = try await transport.openStream(request) else { return Transport.delayAfterBreak }
    membership = .member(id: join.worker, limit: limit)
    if isStopping || limit != places { leave(join.worker) }
    do {
      return try await stream.read(receive)
    } catch is DecodingError {
      // The group delivers the job again, because this worker does not extend it.
      let problem = "The stream has a malformed job. Check the proxies in front of the node."
      try await transport.backOff(after: TidingsError(.unavailable, problem), failures: 1)
      return .zero
    }
  }

  private func stop(_ reading: Task<Void, any Error>) async {
    isStopping = true
    switch membership {
    case .outside: return reading.cancel()
    case .joining: break
    case .member(let id, _): leave(id)
    }
    let deadline = Task {
      try await Task.sleep(for: Self.leavingTime)
      reading.cancel()
    }
    _ = await reading.result
    deadline.cancel()
  }

  /// The node then ends the stream. If this request fails, `stop` ends the stream instead.
  private func leave(_ id: String) { leaving = Task { try await send("leave", Fields(worker: id)) } }

  private func receive(_ event: ServerSentEvent) throws {
    guard let data = event.data else { return }
    if event.type == "tidings.gap" { return options.onGap(try JSONDecoder().decode(Gap.self, from: data)) }
    if event.type == "tidings.lost" { return lose(try JSONDecoder().decode(LostNotice.self, from: data).jobs) }
    guard try !event.isNotice, case let message = try Message(event: data, cursor: nil), let attempt = message.attempt
    else { return }
    let job = GroupJob(message: message, attempt: attempt)
    let position = message.position
    // A job that is here already only takes over the number of the new attempt.
    guard held.updateValue(HeldJob(job: job), forKey: position) == nil else { return }
    waiting.append(position)
    startJobs()
  }

  // MARK: Jobs

  private func startJobs() {
    while !isStopping, runningCount < places, !waiting.isEmpty {
      guard let job = held[waiting.removeFirst()]?.job else { continue }
      runningCount += 1
      track { await self.perform(job) }
    }
  }

  /// Runs work that `run` waits for, and that its cancellation does not reach.
  @discardableResult
  private func track(_ work: @escaping @Sendable () async -> Void) -> Task<Void, Never> {
    let id = UUID()
    let task = Task {
      await work()
      tasks[id] = nil
    }
    tasks[id] = task
    return task
  }

  private func perform(_ started: GroupJob) async {
    var failure: (any Error)?
    do {
      if !["tidings.closed", "tidings.cleared"].contains(started.message.type) { try await handleInTime(started) }
    } catch {
      failure = error
    }
    // The job can have been delivered again meanwhile, with another number.
    let job = forget(started.message.position) ?? started
    runningCount -= 1
    startJobs()
    switch failure {
    case nil: acknowledge(job)
    case let letter as DeadLetter:
      await report("fail", of: job, Fields(topic: job.message.topic, reason: Self.reason(letter.reason)))
    case let error?:
      options.onError(job, error)
      await report("retry", of: job, Fields(reason: Self.reason("\(error)"), delay: delay(after: job.attempt)))
    }
  }

  /// Returns after the time limit at the latest. A handler that is still running then keeps its place.
  private func handleInTime(_ job: GroupJob) async throws {
    guard let limit = options.timeLimit else { return try await handler(job) }
    let call = Task { [handler] in try await handler(job) }
    if await Self.ends(call, within: limit) { return try await call.value }
    call.cancel()
    if await !Self.ends(call, within: Self.cancelTime) {
      // The group must know that the place is gone before it hears that the job has failed.
      await countStuck(1)
      Task {
        _ = await call.result
        await countStuck(-1)
      }
    }
    throw TimeLimitExceeded(limit: limit)
  }

  /// A task group would not do, because it waits for a child that ignores its cancellation.
  private static func ends<Failure>(_ task: Task<Void, Failure>, within time: Duration) async -> Bool {
    let (outcomes, first) = AsyncStream<Bool>.makeStream()
    let timer = Task {
      try await Task.sleep(for: time)
      first.yield(false)
    }
    defer { timer.cancel() }
    Task {
      _ = await task.result
      first.yield(true)
    }
    return await outcomes.first { _ in true } ?? false
  }

  /// Ends the stream, whose limit is no longer the number of places. The next stream takes over the jobs.
  private func countStuck(_ change: Int) async {
    stuckCount += change
    placeChanges.continuation.yield()
    startJobs()
    guard case .member(let id, let limit) = membership, limit != places else { return }
    leave(id)
    _ = await leaving?.result
  }

  private static func reason(_ text: String) -> String { String(text.unicodeScalars.prefix(longestReason)) }

  private func delay(after attempt: Int) -> Double {
    let doubled = options.retryDelay / .seconds(1) * pow(2, Double(min(attempt - 1, 64)))
    let limit = max(options.retryDelay, Self.longestBackoff) / .seconds(1)
    return min(min(doubled, limit) * .random(in: 1...1.25), Self.longestDelay / .seconds(1))
  }

  private func forget(_ position: String) -> GroupJob? { held.removeValue(forKey: position)?.job }

  /// Call this when the stream has ended. Before that, the jobs would come back on it.
  private func releaseWaiting() {
    for job in waiting.compactMap(forget) {
      track { await self.report("release", of: job, Fields(releases: job.message.releases)) }
    }
    waiting = []
  }

  private var ownJobs: [GroupJob] { held.values.filter(\.isOwned).prefix(Self.mostJobs).map(\.job) }

  private func lose(_ jobs: [JobName]) {
    for job in jobs where held[job.position]?.job.attempt == job.attempt {
      held[job.position]?.isOwned = false
      if let index = waiting.firstIndex(of: job.position) { _ = forget(waiting.remove(at: index)) }
    }
  }

  // MARK: Requests

  /// No extension waits for an earlier one, whose node may hang.
  private func extendAll() {
    let jobs = ownJobs
    guard !jobs.isEmpty else { return }
    let fields = Fields(
      jobs: jobs.map { JobName(position: $0.message.position, attempt: $0.attempt) }, ackWait: ackWait)
    let request = Task {
      await reporting(to: jobs) {
        lose(try await transport.send(self.request("extend", fields)) { try $0.decode(Extension.self) }.lost)
      }
    }
    // By then, newer extensions have replaced it.
    Task { [time = options.ackWait] in if await !Self.ends(request, within: time) { request.cancel() } }
  }

  /// Sends a request at once, unless one is on its way. Jobs that finish before its answer share the next one.
  private func acknowledge(_ job: GroupJob) {
    finished.append(job)
    guard !isAcknowledging else { return }
    isAcknowledging = true
    track { await self.sendAcknowledgements() }
  }

  private func sendAcknowledgements() async {
    while !finished.isEmpty {
      let jobs = Array(finished.prefix(Self.mostPositions))
      finished.removeFirst(jobs.count)
      _ = await Self.ends(track { await self.sendAcknowledgement(of: jobs) }, within: Self.ackPatience)
    }
    isAcknowledging = false
  }

  private func sendAcknowledgement(of jobs: [GroupJob]) async {
    await reporting(to: jobs) { try await send("ack", Fields(positions: jobs.map(\.message.position))) }
  }

  private func report(_ action: String, of job: GroupJob, _ fields: Fields = Fields()) async {
    var fields = fields
    fields.position = job.message.position
    fields.attempt = job.attempt
    await reporting(to: [job]) { try await send(action, fields) }
  }

  /// Tells the application if a request about jobs fails. The jobs then come back by themselves.
  private func reporting(to jobs: [GroupJob], _ request: () async throws -> Void) async {
    do {
      try await request()
    } catch let error as TidingsError where error.kind != .address && (error.status == 404 || error.status == 409) {
      // The job is finished, or in another attempt.
    } catch {
      for job in jobs where !Task.isCancelled { options.onError(job, error) }
    }
  }

  private func send(_ action: String, _ fields: Fields) async throws {
    try await transport.send(request(action, fields)) { try $0.requireNoContent() }
  }

  private func request(_ action: String, _ fields: Fields) throws -> Transport.Request {
    Transport.Request(
      path: "v1/groups/\(group)/\(action)", body: try JSONEncoder().encode(fields), topics: [],
      query: "topic=\(Transport.percentEncoded(filter))")
  }
}
