internal import Hosting

/// Detects stuck threads, for `/healthz`. Each event loop has its own watch, because any loop can get the request while
/// any other loop is stuck.
///
/// All threads of the process are watched, except those in `mayBlock`. A sleeping thread looks the same as a stuck one,
/// so a thread without progress is woken, and must then complete a step.
struct ThreadWatch {
  /// These threads wait for other servers or hash passwords. Clients are still served while they block.
  private static let mayBlock = ["resolver", "post", "access-", "token-keys", "passwords"]
  /// The limits are counted in checks, one per second. Unlike a clock, the count stops while the whole process is
  /// paused.
  private static let checksUntilWaking = 3
  private static let checksUntilStuck = 10
  /// These threads get 120 s. `journal-folders` encodes states of gigabytes in a single step, and `journal-splits`
  /// divides such states. Reopening a large log can take hours, but there each read, write and sync counts as a step.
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
