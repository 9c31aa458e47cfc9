internal import Hosting

/// Finds threads that are stuck, for `/healthz`. Each event loop has one, because any loop can get the request, and any
/// other one can be the stuck one.
///
/// It watches every thread of the process, unless its name is among the exceptions. A thread that sleeps looks like one
/// that is stuck, so it is woken, and must then complete a step.
struct ThreadWatch {
  /// These wait for other servers, or hash passwords. Clients are served meanwhile.
  private static let mayBlock = ["resolver", "post", "access-", "token-keys", "passwords"]
  /// Counted in checks, one a second. Unlike a clock, they stop while the whole process is paused.
  private static let checksUntilWaking = 3
  private static let checksUntilStuck = 10
  /// The thread that reopens replicas also encodes states of gigabytes, without a step. It can take hours for the files of
  /// a large log, but each read, write and sync counts as a step. The other one divides such states.
  private static let slowThreads = (names: ["journal-folders", "journal-splits"], checksUntilStuck: 120)

  private var progress: [ObjectIdentifier: (steps: Int, idleChecks: Int)] = [:]
  /// The names of the stuck threads.
  private(set) var stuck: [String] = []

  /// Call this once a second.
  mutating func check(_ threads: [RunningThread]) {
    let before = progress
    progress = [:]
    stuck = []
    for running in threads where !Self.mayBlock.contains(where: running.name.hasPrefix) {
      let id = ObjectIdentifier(running.thread)
      let idleChecks = before[id].map { $0.steps == running.steps ? $0.idleChecks + 1 : 0 } ?? 0
      progress[id] = (running.steps, idleChecks)
      if idleChecks == Self.checksUntilWaking { running.thread.wake() }
      let limit =
        Self.slowThreads.names.contains(running.name) ? Self.slowThreads.checksUntilStuck : Self.checksUntilStuck
      if idleChecks >= limit { stuck.append(running.name) }
    }
  }
}
