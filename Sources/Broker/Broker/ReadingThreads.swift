internal import Core
internal import Hosting
internal import Replica
internal import Synchronization

/// The reads of one shard that are queued for a reading thread and have not been cancelled.
final class WantedReads: Sendable {
  private let tickets = Mutex<Set<ReadTicket>>([])

  func insert(_ ticket: ReadTicket) { tickets.withLock { _ = $0.insert(ticket) } }

  /// Returns whether the read was wanted.
  @discardableResult func remove(_ ticket: ReadTicket) -> Bool { tickets.withLock { $0.remove(ticket) != nil } }
}

/// The threads that read for all shards of a broker, so that no event loop waits for the disk.
final class ReadingThreads: Sendable {
  /// A read to perform. If `isAwaited` is false, the job must skip the read and only report that it was dropped.
  typealias Job = @Sendable (_ isAwaited: Bool) -> Void

  private struct State {
    var schedule = DiskReadQueue<Job>()
    /// The workers that have found the schedule empty.
    var idle: [Int]
  }

  /// A worker ends its step after this time. A thread that never ends a step looks stuck, so the node would fail its
  /// health check when many subscribers resume at once.
  private static let longestStep = TimeSpan.milliseconds(100)

  private let machine: any Machine
  private let workers: [Worker]
  private let state: Mutex<State>

  init(count: Int, on machine: any Machine) throws(SystemError) {
    var workers: [Worker] = []
    for _ in 0..<count { workers.append(try Worker(named: "journal-read", on: machine)) }
    self.machine = machine
    self.workers = workers
    state = Mutex(State(idle: Array(workers.indices)))
  }

  func perform(for purpose: DiskReadPriority, _ job: @escaping Job) {
    let now = machine.monotonicTime()
    let idle = state.withLock { state in
      state.schedule.add(job, for: purpose, at: now)
      return state.idle.popLast()
    }
    if let idle { workers[idle].perform { self.work(as: idle) } }
  }

  private func work(as worker: Int) {
    let end = machine.monotonicTime() + Self.longestStep
    while let (job, isAwaited) = next(for: worker) {
      job(isAwaited)
      if machine.monotonicTime() >= end { return workers[worker].perform { self.work(as: worker) } }
    }
  }

  private func next(for worker: Int) -> (job: Job, isAwaited: Bool)? {
    let now = machine.monotonicTime()
    return state.withLock { state in
      if let next = state.schedule.next(at: now) { return next }
      state.idle.append(worker)
      return nil
    }
  }

  /// Waits for the reads in progress, and ends the threads.
  func stop() {
    state.withLock { $0.schedule = DiskReadQueue() }
    for worker in workers { worker.stop() }
  }
}
