internal import Core
internal import Synchronization

/// A queue of work for one thread. Any thread can add work. The work is stored in an array behind a lock, which is
/// swapped out as a whole. The thread is woken only if it sleeps.
public final class WorkQueue<Work: Sendable>: Sendable {
  private struct State {
    var waiting: [Work] = []
    /// The total size of the waiting work.
    var size = 0
    /// The size at which the thread wants to be woken; nil while it is awake.
    var wantedSize: Int?
    /// How many calls of `add` have contributed to `size`.
    var parts = 0
    var dequeued = (size: 0, parts: 0)
    var isClosed = false
  }

  public let thread: any MachineThread
  private let state = Mutex(State())

  public init(for thread: any MachineThread) { self.thread = thread }

  /// Adds work. Returns false if the queue is closed; the work is then dropped.
  @discardableResult
  public func add(_ work: some Sequence<Work> & Sendable, size: Int = 0) -> Bool {
    let (isAccepted, mustWake) = state.withLock { state in
      guard !state.isClosed else { return (false, false) }
      state.waiting.append(contentsOf: work)
      state.size += size
      if size > 0 { state.parts += 1 }
      guard let wanted = state.wantedSize, state.size >= wanted else { return (true, false) }
      state.wantedSize = nil
      return (true, true)
    }
    if mustWake { thread.wake() }
    return isAccepted
  }

  /// Closes the queue. The thread completes the waiting work and ends.
  public func finish() {
    state.withLock { $0.isClosed = true }
    thread.wake()
  }

  public enum DequeueResult: Hashable, Sendable {
    case work
    /// The thread may sleep. The next work wakes it.
    case empty
    /// The queue is closed and empty.
    case closed
  }

  /// Returns all waiting work in order. `emptied` is swapped with the internal array, so that no array is allocated.
  public func dequeueAll(into emptied: inout [Work]) -> DequeueResult {
    emptied.clear()
    return state.withLock { state in
      state.wantedSize = state.waiting.isEmpty ? 0 : nil
      guard !state.waiting.isEmpty else { return state.isClosed ? .closed : .empty }
      swap(&state.waiting, &emptied)
      state.dequeued = (state.size, state.parts)
      state.size = 0
      state.parts = 0
      return .work
    }
  }

  /// The work that waits now, together with the work that was dequeued last.
  public var recentWork: (size: Int, parts: Int) {
    state.withLock { ($0.size + $0.dequeued.size, $0.parts + $0.dequeued.parts) }
  }

  /// Returns whether the thread may sleep, because the waiting work is smaller than `size`. It is woken when the work
  /// has this size.
  public func wait(forSize size: Int, evenIfEmpty: Bool) -> Bool {
    state.withLock { state in
      guard state.size < size, !state.isClosed, evenIfEmpty || !state.waiting.isEmpty else { return false }
      state.wantedSize = size
      return true
    }
  }
}

/// A thread that runs jobs one at a time, for work that can block and so must not run on an event loop.
public final class Worker: Sendable {
  private let queue: WorkQueue<@Sendable () -> Void>

  public init(named name: String, on machine: any Machine) throws(SystemError) {
    let queue = WorkQueue<@Sendable () -> Void>(for: machine.makeThread(named: name))
    self.queue = queue
    try queue.thread.start {
      {
        var jobs: [@Sendable () -> Void] = []
        switch queue.dequeueAll(into: &jobs) {
        case .work: for job in jobs { job() }
        case .empty: return .untilWoken
        case .closed: return .ended
        }
        return .atMost(.zero)
      }
    }
  }

  /// After `finish` or `stop`, the job is dropped.
  public func perform(_ job: @escaping @Sendable () -> Void) { queue.add(CollectionOfOne(job)) }

  /// Lets the thread end after the jobs that it has.
  public func finish() { queue.finish() }

  /// Waits for the jobs that the thread has, and ends it.
  public func stop() {
    finish()
    queue.thread.join()
  }
}
