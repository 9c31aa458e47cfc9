internal import CLinux
package import Core
internal import Glibc
internal import Synchronization

/// A queue of work for one thread. Any thread can add work. The work is stored in an array behind a lock, which is
/// swapped out as a whole. A futex wakes the thread, and only if it sleeps.
package final class WorkQueue<Work: Sendable>: Sendable {
  private struct State {
    var waiting: [Work] = []
    /// The total size of the waiting work, and the size at which the thread wants to be woken.
    var size = 0
    var wantedSize = 0
    /// How many calls have added to `size`.
    var parts = 0
    var dequeued = (size: 0, parts: 0)
    var isAsleep = false
    var isClosed = false
  }

  private let state = Mutex(State())
  /// Only changed by atomic operations.
  private nonisolated(unsafe) let bell = UnsafeMutablePointer<UInt32>.allocate(capacity: 1)

  package init() { bell.initialize(to: 0) }

  deinit { bell.deallocate() }

  /// Adds work. Returns false if the queue is closed; the work is then dropped.
  @discardableResult
  package func add(_ work: some Sequence<Work> & Sendable, size: Int = 0) -> Bool {
    let (isAccepted, mustWake) = state.withLock { state in
      guard !state.isClosed else { return (false, false) }
      state.waiting.append(contentsOf: work)
      state.size += size
      if size > 0 { state.parts += 1 }
      guard state.size >= state.wantedSize else { return (true, false) }
      defer { state.isAsleep = false }
      return (true, state.isAsleep)
    }
    if mustWake { wake() }
    return isAccepted
  }

  /// Closes the queue. The thread completes the waiting work and ends.
  package func finish() {
    let mustWake = state.withLock { state in
      state.isClosed = true
      defer { state.isAsleep = false }
      return state.isAsleep
    }
    if mustWake { wake() }
  }

  /// The result of waiting for work.
  package enum WaitResult: Hashable {
    case work
    /// No work arrived before the timeout.
    case timeout
    /// The queue is closed and empty.
    case closed
  }

  /// Returns all waiting work in order. Sleeps while there is none, at most for `patience`; nil means no limit.
  /// `emptied` is swapped with the internal array, so that no array is allocated.
  package func dequeueAll(into emptied: inout [Work], timeout patience: TimeSpan? = nil) -> WaitResult {
    emptied.clear()
    let result = waitForWork(timeout: patience)
    guard result == .work else { return result }
    state.withLock { state in
      swap(&state.waiting, &emptied)
      (state.dequeued, state.size, state.parts) = ((state.size, state.parts), 0, 0)
    }
    return .work
  }

  /// Sleeps like `dequeueAll`, but leaves the work in the queue.
  package func waitForWork(timeout patience: TimeSpan?) -> WaitResult {
    var isLate = false
    while true {
      let result: WaitResult? = state.withLock { state in
        if !state.waiting.isEmpty { return .work }
        if state.isClosed { return .closed }
        state.isAsleep = !isLate
        return isLate ? .timeout : nil
      }
      if let result { return result }
      isLate = !sleep(atMost: patience)
    }
  }

  /// The work that waits now, together with the work that was dequeued last.
  package var recentWork: (size: Int, parts: Int) { state.withLock { ($0.size + $0.dequeued.size, $0.parts + $0.dequeued.parts) } }

  /// Sleeps until work of this size is waiting, or the queue is closed.
  package func wait(forSize size: Int, atMost patience: TimeSpan) {
    let mustSleep = state.withLock { state in
      guard state.size < size, !state.isClosed else { return false }
      (state.wantedSize, state.isAsleep) = (size, true)
      return true
    }
    guard mustSleep else { return }
    _ = sleep(atMost: patience)
    state.withLock { ($0.wantedSize, $0.isAsleep) = (0, false) }
  }

  /// Returns whether the thread was woken. A signal that arrives after the timeout stays pending and ends the next sleep early, which does no harm.
  private func sleep(atMost patience: TimeSpan?) -> Bool {
    let result = tidings_disk_bell_wait(bell, patience?.nanoseconds ?? -1)
    precondition(result == 0 || result == -ETIMEDOUT, "waiting for disk work failed (error \(-result))")
    return result == 0
  }

  private func wake() {
    let result = tidings_disk_bell_ring(bell)
    precondition(result == 0, "cannot wake a disk thread (error \(-result))")
  }
}

/// A thread that runs one function and then ends.
struct DiskThread: Sendable {
  private let thread: pthread_t

  /// Starts a thread. `name` has at most 15 bytes.
  static func start(_ name: String, _ body: @escaping @Sendable () -> Void) -> DiskThread {
    let work = Unmanaged.passRetained(
      ThreadBody {
        tidings_disk_name_thread(name)
        body()
      })
    var thread = pthread_t()
    let result = pthread_create(
      &thread, nil,
      { raw in
        if let raw { Unmanaged<ThreadBody>.fromOpaque(raw).takeRetainedValue().run() }
        return nil
      }, work.toOpaque())
    precondition(result == 0, "cannot start a disk thread (error \(result))")
    return DiskThread(thread: thread)
  }

  func join() {
    pthread_join(thread, nil)
  }
}

private final class ThreadBody {
  let run: @Sendable () -> Void
  init(_ run: @escaping @Sendable () -> Void) { self.run = run }
}
