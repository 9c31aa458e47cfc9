import Foundation

/// Runs the jobs of a consumer group. A job belongs to the worker for as long as the worker extends it, so the stream
/// that has brought the job can break without any effect on it.
actor Worker {
  private static let longestDelay = Duration.seconds(43_200)
  private static let longestBackoff = Duration.seconds(300)
  /// A worker that stops waits this long for the end of its stream.
  private static let leavingTime = Duration.seconds(5)
  private static let longestReason = 1_000

  /// The parameters of `/v1/events`.
  private struct Join: Encodable {
    let group, topic, since, worker: String
    let limit, ackWait, attempts: Int
  }

  /// The body of a request to `/v1/groups`. Each request uses some of these fields.
  private struct Fields: Encodable {
    var positions: [String]?
    var position, topic, reason, worker: String?
    var attempt, ackWait: Int?
    var delay: Double?
  }

  private struct HeldJob {
    var job: GroupJob
    /// False after the group has said that this attempt is over.
    var isOwned = true
    let extender: Task<Void, any Error>
  }

  private enum Membership {
    case outside, joining
    case member(id: String)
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
      let since = options.start.since
    else {
      throw TidingsError(
        .invalidRequest,
        "A worker needs a concurrency from 1 to 256, an ackWait from 1 s to 12 hours, 0 to 1,000 attempts, a retryDelay of up to 12 hours, and .earliest, .latest or .since as its start."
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
    let reading = Task { try await readStreams() }
    let result = await withTaskCancellationHandler {
      await reading.result
    } onCancel: {
      Task { await self.stop(reading) }
    }
    isStopping = true
    leaving?.cancel()
    // Only now can the jobs not come back to this worker.
    for job in waiting.compactMap(forget) { track { await self.report("release", of: job) } }
    while let task = tasks.values.first { await task.value }
    if !reading.isCancelled { try result.get() }
  }

  // MARK: The stream

  private func readStreams() async throws {
    var hasJoined = false
    while !isStopping {
      let delay = try await readStream(retriesForever: hasJoined)
      hasJoined = true
      membership = .outside
      await extendAll()
      if !isStopping { try await transport.pathWatch.pause(for: delay) }
    }
  }

  private func readStream(retriesForever: Bool) async throws -> Duration {
    let join = Join(
      group: group, topic: filter, since: since, worker: UUID().uuidString, limit: options.concurrency,
      ackWait: ackWait, attempts: options.attempts)
    membership = .joining
    let request = Transport.Request(
      path: "v1/events", body: try JSONEncoder().encode(join), topics: [], isStream: true,
      retriesForever: retriesForever)
    guard let stream = try await transport.openStream(request) else { return Transport.delayAfterBreak }
    membership = .member(id: join.worker)
    if isStopping { leave(join.worker) }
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
    case .member(let id): leave(id)
    }
    let deadline = Task {
      try await Task.sleep(for: Self.leavingTime)
      reading.cancel()
    }
    _ = await reading.result
    deadline.cancel()
  }

  /// The node then ends the stream. If this request fails, `stop` ends the stream instead.
  private func leave(_ id: String) { leaving = Task { _ = try await send("leave", Fields(worker: id)) } }

  private func receive(_ event: ServerSentEvent) throws {
    guard let data = event.data else { return }
    if event.type == "tidings.gap" { return options.onGap(try JSONDecoder().decode(Gap.self, from: data)) }
    guard try !event.isNotice, case let message = try Message(event: data, cursor: nil), let attempt = message.attempt
    else { return }
    let job = GroupJob(message: message, attempt: attempt)
    let position = message.position
    if let extender = held[position]?.extender { return held[position] = HeldJob(job: job, extender: extender) }
    let extender = Task {
      while true {
        try await Task.sleep(for: options.ackWait / 3)
        await extend(position)
      }
    }
    held[position] = HeldJob(job: job, extender: extender)
    waiting.append(position)
    startJobs()
  }

  // MARK: Jobs

  private func startJobs() {
    while !isStopping, runningCount < options.concurrency, !waiting.isEmpty {
      guard let job = held[waiting.removeFirst()]?.job else { continue }
      runningCount += 1
      track { await self.perform(job) }
    }
  }

  /// Runs work that `run` waits for, and that its cancellation does not reach.
  private func track(_ work: @escaping @Sendable () async -> Void) {
    let id = UUID()
    tasks[id] = Task {
      await work()
      tasks[id] = nil
    }
  }

  private func perform(_ started: GroupJob) async {
    var failure: (any Error)?
    do {
      if !["tidings.closed", "tidings.cleared"].contains(started.message.type) { try await handler(started) }
    } catch {
      failure = error
    }
    // The job can have been delivered again meanwhile, with another number.
    let job = forget(started.message.position) ?? started
    runningCount -= 1
    startJobs()
    switch failure {
    case nil: await report("ack", of: job)
    case let letter as DeadLetter:
      await report("fail", of: job, Fields(topic: job.message.topic, reason: Self.reason(letter.reason)))
    case let error?:
      options.onError(job, error)
      await report("retry", of: job, Fields(reason: Self.reason("\(error)"), delay: delay(after: job.attempt)))
    }
  }

  private static func reason(_ text: String) -> String { String(text.unicodeScalars.prefix(longestReason)) }

  private func delay(after attempt: Int) -> Double {
    let doubled = options.retryDelay / .seconds(1) * pow(2, Double(min(attempt - 1, 64)))
    let limit = max(options.retryDelay, Self.longestBackoff) / .seconds(1)
    return min(min(doubled, limit) * .random(in: 1...1.25), Self.longestDelay / .seconds(1))
  }

  private func forget(_ position: String) -> GroupJob? {
    let entry = held.removeValue(forKey: position)
    entry?.extender.cancel()
    return entry?.job
  }

  private func extend(_ position: String) async {
    guard let entry = held[position], entry.isOwned else { return }
    let isOwned = await report("extend", of: entry.job, Fields(ackWait: ackWait))
    guard !isOwned, held[position]?.job.attempt == entry.job.attempt else { return }
    held[position]?.isOwned = false
    if let index = waiting.firstIndex(of: position) { _ = forget(waiting.remove(at: index)) }
  }

  /// The group keeps the jobs of a stream that has ended for only two seconds.
  private func extendAll() async {
    let extending = Task {
      await withTaskGroup(of: Void.self) { requests in
        for position in held.keys { requests.addTask { await self.extend(position) } }
      }
    }
    let deadline = Task {
      try await Task.sleep(for: options.ackWait / 3)
      extending.cancel()
    }
    await extending.value
    deadline.cancel()
  }

  // MARK: Requests

  /// Returns false if the group says that the job is finished, or in another attempt. After any other failure, the job
  /// comes back by itself.
  @discardableResult
  private func report(_ action: String, of job: GroupJob, _ fields: Fields = Fields()) async -> Bool {
    var fields = fields
    if action == "ack" {
      fields.positions = [job.message.position]
    } else {
      fields.position = job.message.position
      fields.attempt = job.attempt
    }
    do {
      return try await send(action, fields)
    } catch {
      if !Task.isCancelled { options.onError(job, error) }
      return true
    }
  }

  private func send(_ action: String, _ fields: Fields) async throws -> Bool {
    let request = Transport.Request(
      path: "v1/groups/\(group)/\(action)", body: try JSONEncoder().encode(fields), topics: [],
      query: "topic=\(Transport.percentEncoded(filter))")
    do {
      try await transport.send(request) { try $0.requireNoContent() }
      return true
    } catch let error as TidingsError where error.kind != .address && (error.status == 404 || error.status == 409) {
      return false
    }
  }
}
