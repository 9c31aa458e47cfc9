import Foundation

/// A message that a consumer group has given to this worker.
public struct GroupJob: Sendable {
  /// The job's topic, payload and properties.
  public let message: Message
  /// 1 for the first delivery, 2 for the next, and so on. A failover of the brokers can reset the number.
  public let attempt: Int
}

/// Throw this from a worker's handler to send the job to the dead-letter queue, without further attempts.
public struct DeadLetter: Error {
  /// Why the job cannot succeed. The dead-letter queue shows it.
  public let reason: String

  /// Creates the error.
  public init(_ reason: String) { self.reason = reason }
}

/// How a worker runs its jobs.
public struct WorkerOptions: Sendable {
  /// How many jobs run at the same time, from 1 to 256.
  public var concurrency: Int
  /// If this worker is killed, other workers get its jobs after at most this time. A job may take longer, because the
  /// worker extends it.
  public var ackWait: Duration
  /// After this many failures, a job goes to the dead-letter queue. With 0, it is retried without a limit.
  public var attempts: Int
  /// Where a new group starts: ``Start/earliest``, ``Start/latest`` or ``Start/since(_:)``.
  public var start: Start
  /// The delay before the second attempt. It doubles with each further one, up to five minutes.
  public var retryDelay: Duration
  /// After this time, an attempt has failed, and the handler's task is cancelled. A handler that goes on uses one of the
  /// ``concurrency`` places until it returns.
  public var timeLimit: Duration?
  /// Is told about jobs that have expired before their delivery.
  public var onGap: @Sendable (Gap) -> Void
  /// Is told about each error of the handler, and about results that could not be sent.
  public var onError: @Sendable (GroupJob, any Error) -> Void

  /// Creates options. By default, errors and gaps are written to standard error.
  public init(
    concurrency: Int = 1, ackWait: Duration = .seconds(30), attempts: Int = 10, start: Start = .earliest,
    retryDelay: Duration = .seconds(1), timeLimit: Duration? = nil, onGap: (@Sendable (Gap) -> Void)? = nil,
    onError: (@Sendable (GroupJob, any Error) -> Void)? = nil
  ) {
    self.concurrency = concurrency
    self.ackWait = ackWait
    self.attempts = attempts
    self.start = start
    self.retryDelay = retryDelay
    self.timeLimit = timeLimit
    self.onGap = onGap ?? { Self.log("Jobs of \($0.topics) are missing (\($0.reason)).") }
    self.onError = onError ?? { Self.log("Job \($0.message.position) has failed in attempt \($0.attempt): \($1)") }
  }

  private static func log(_ line: String) { FileHandle.standardError.write(Data("Tidings: \(line)\n".utf8)) }
}

extension TidingsClient {
  /// Runs a worker of a consumer group until the calling task is cancelled.
  ///
  /// A job is acknowledged when the handler returns, and retried after a growing delay when the handler throws. It runs
  /// at least once, so make the handler idempotent. After a cancellation, the running jobs finish, the others are given
  /// back, and then the call returns.
  ///
  /// - Parameters:
  ///   - group: Workers with the same user, group and filter share the jobs.
  ///   - filter: The topic or filter to which the jobs are published.
  ///   - options: The concurrency, the retries, and who is told about errors.
  ///   - handler: Does one job. It can throw ``DeadLetter``.
  public func work(
    group: String, filter: String, options: WorkerOptions = WorkerOptions(),
    handler: @escaping @Sendable (GroupJob) async throws -> Void
  ) async throws {
    try await Worker(group: group, filter: filter, options, transport, handler).run()
  }
}
