internal import Core
internal import Glibc
internal import GroupLogs
internal import Journal

/// The work of one writer thread, in rounds.
struct JournalWriter {
  private var commits: GroupCommit<GroupLogDirectory>
  private let durability: Durability
  private let queue: WorkQueue<WriterWork>
  /// The listener of each group.
  private var listeners: [Int: JournalListener] = [:]
  /// The number of rounds since work last arrived in several parts.
  private var roundsAlone = 0
  private var lastRoundAt = Instant.zero
  /// The size of the work for which the next round waits, and until when.
  private var expected: (size: Int, until: Instant)?

  /// After this many rounds with one part each, there is only one publisher.
  static let patientRounds = 4
  /// The maximum delay before the next round.
  static let maximumPause = TimeSpan(nanoseconds: 500_000)
  /// Without syncs, no publisher waits for a round. Under load, this pause saves most changes between the threads.
  static let pauseWithoutSync = TimeSpan.milliseconds(1)
  /// Rounds that follow each other more quickly are a sign of such a load.
  static let frequentRounds = TimeSpan(nanoseconds: 500_000)

  /// Runs until the queue is closed and empty. `reportLogFailure` is called once if the group log fails.
  static func run(
    _ queue: WorkQueue<WriterWork>, _ durability: Durability, logs: GroupLogDirectory?, thread: Int,
    onLogFailure reportLogFailure: (DiskError) -> Void
  ) {
    let commits = GroupCommit(syncs: durability == .fsync, files: logs, thread: thread)
    var writer = JournalWriter(commits: commits, durability: durability, queue: queue)
    writer.run(onLogFailure: reportLogFailure)
  }

  private mutating func run(onLogFailure reportLogFailure: (DiskError) -> Void) {
    var work: [WriterWork] = []
    var hasReported = false
    while true {
      if !hasReported, let failure = commits.logFailure {
        hasReported = true
        reportLogFailure(failure)
      }
      // Releases the bytes of the last round before this thread sleeps.
      work.clear()
      switch queue.waitForWork(timeout: commits.idleAfter) {
      case .work:
        // The pause begins only now, because it often ends before any work arrives. Its timer would then wake this thread for nothing.
        if let (size, end) = expected.take(), case let rest = end - Self.now, rest > .zero { queue.wait(forSize: size, atMost: rest) }
        if queue.dequeueAll(into: &work) == .work { execute(work) }
      case .timeout: commits.handleIdle()
      case .closed: return commits.stop()
      }
    }
  }

  private mutating func execute(_ work: [WriterWork]) {
    let start = Self.now
    for part in work {
      switch part {
      case .attach(let key, let directory, let listener):
        listeners[key.group] = listener
        commits.attach(ShardWriter(disk: RealDisk(directory: directory, durability: durability), shard: directory.shard, key: key))
      case .batch(let key, let batch): commits.execute(batch, for: key)
      case .detach(let key, let after):
        commits.detach(key)
        deliverResults()
        after()
      }
    }
    commits.finishRound(at: start)
    let recent = queue.recentWork
    roundsAlone = recent.parts > 1 ? 0 : roundsAlone + 1
    deliverResults()
    if durability == .memory {
      // If the next work arrives after the pause anyway, the pause would only wake this thread once more.
      let isFrequent = start - exchange(&lastRoundAt, with: start) < Self.frequentRounds || recent.parts > 1
      if isFrequent { queue.wait(forSize: .max, atMost: Self.pauseWithoutSync) }
    } else if recent.size > 1, roundsAlone < Self.patientRounds {
      // Publishers that have just got their results usually send their next messages at once. Without waiting for them, the first one would get a sync
      // of its own, and all others would wait for that. A publisher that is alone does not wait.
      let end = Self.now
      expected = (recent.size, end + min(TimeSpan(nanoseconds: 2 * (end - start).nanoseconds), Self.maximumPause))
    }
  }

  private mutating func deliverResults() {
    commits.drainResults { group in listeners[group.group]?.onResults(group.results) }
  }

  private static var now: Instant {
    var time = timespec()
    clock_gettime(CLOCK_MONOTONIC, &time)
    return Instant(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
  }
}

enum WriterWork: Sendable {
  indirect case attach(JournalKey, DirectoryHandle, JournalListener)
  case batch(JournalKey, DiskBatch)
  indirect case detach(JournalKey, after: @Sendable () -> Void)
}
