internal import Core
internal import WAL
internal import Hosting
internal import Journal
internal import Synchronization

/// The main loop of the writer thread. It collects submitted batches into rounds, and decides when each round starts.
final class JournalWriter {
  private var commits: RoundCommitter<WALDirectory>
  private let pace: WriterPace
  private let queue: WorkQueue<WriterWork>
  private let machine: any Machine
  private let onEvent: (WriterEvent) -> Void
  /// Whether the disk has room for a write-ahead log, beside what the shards need.
  private let hasRoomForLog: () -> Bool
  /// Schedules the attempts to create a new write-ahead log. It applies only while there is none.
  private var logRestart = RetrySchedule(first: .seconds(2), longest: .seconds(60))
  private var work: [WriterWork] = []
  /// The work that waits for the end of a shortage, in order, and its journals.
  private var postponed: [WriterWork] = []
  private var postponedJournals: Set<JournalKey> = []
  private var retry = RetrySchedule(first: .milliseconds(10), longest: .milliseconds(500))
  private var shortageReportedAt: Instant?
  /// When the write-ahead log is tidied, unless work arrives before.
  private var idleAt: Instant?
  /// The listener of each set of journals.
  private var listeners: [Int: JournalListener] = [:]
  /// The number of rounds since work last arrived in several parts.
  private var roundsAlone = 0
  /// When the round began whose results the next step delivers. A simulated disk takes its time between the two steps.
  private var undeliveredRound: Instant?
  /// The size of the work for which the next round waits, and until when.
  private var expected: (size: Int, until: Instant)?

  static let shortageReportInterval = TimeSpan.seconds(10)
  /// After this many consecutive rounds with a single submission each, the writer assumes that there is only one
  /// publisher.
  static let maximumRoundsAlone = 4
  /// The maximum delay before the next round.
  static let maximumPause = TimeSpan(nanoseconds: 500_000)
  /// If no publisher waits for a round, this pause saves most syncs.
  static let pauseUnlessAwaited = TimeSpan.milliseconds(2)

  init(
    logsIn directory: DataDirectory?, _ settings: WALSettings, pace: WriterPace, queue: WorkQueue<WriterWork>,
    machine: any Machine, onEvent: @escaping (WriterEvent) -> Void
  ) {
    commits = RoundCommitter(
      files: directory.map { WALDirectory(root: $0.root) }, settings: settings,
      epoch: WALSettings.firstEpoch(at: machine.systemTime()))
    hasRoomForLog = { (directory?.reserve.space.freeBytes ?? 0) > 4 * settings.length }
    self.pace = pace
    self.queue = queue
    self.machine = machine
    self.onEvent = onEvent
  }

  private var isAwaited: Bool { pace.isAwaited.load(ordering: .relaxed) }

  func step() -> Sleep {
    if let start = undeliveredRound.take() { deliverRound(from: start) }
    let now = machine.monotonicTime()
    if let failure = commits.logFailure { restartLogIfDue(after: failure, at: now) }
    if !postponed.isEmpty, retry.isDue(at: now) {
      repeatPostponed(at: now)
      return .atMost(.zero)
    }
    // A pause for publishers begins only with the first work, because it often ends before any arrives. Its timer would
    // wake this thread for nothing.
    if let (size, end) = expected, now < end, queue.wait(forSize: size, evenIfEmpty: !isAwaited) {
      return .atMost(end - now)
    }
    switch queue.dequeueAll(into: &work) {
    case .work:
      expected = nil
      idleAt = nil
      execute(at: now)
      // Releases the bytes before this thread sleeps.
      work.clear()
    case .empty:
      idleAt = idleAt ?? commits.idleAfter.map { now + $0 }
      guard let due = idleAt, now >= due else {
        guard let next = idleAt.map({ min($0, retry.dueAt ?? $0) }) ?? retry.dueAt else { return .untilWoken }
        return .atMost(max(.zero, next - now))
      }
      idleAt = nil
      commits.handleIdle()
    case .closed:
      // Postponed batches were never confirmed. They are lost as in a crash.
      commits.stop()
      return .ended
    }
    return .atMost(.zero)
  }

  private func restartLogIfDue(after failure: DiskError, at now: Instant) {
    if logRestart.dueAt == nil {
      onEvent(.logFailed(failure))
    } else if !logRestart.isDue(at: now) {
      return
    } else if hasRoomForLog(), replayFailedLog() == nil {
      commits.restartLog(epoch: WALSettings.firstEpoch(at: machine.systemTime()))
    }
    guard commits.logFailure == nil else { return logRestart.failed(at: now) }
    logRestart.succeeded()
    onEvent(.logRestarted)
  }

  private func replayFailedLog() -> DiskError? {
    do throws(DiskError) {
      if let result = try commits.replayFailedLog() { onEvent(.logReplayed(result)) }
      return nil
    } catch { return error }
  }

  private func repeatPostponed(at now: Instant) {
    swap(&work, &postponed)
    postponedJournals.removeAll()
    idleAt = nil
    execute(at: now)
    work.clear()
    if postponed.isEmpty { retry.succeeded() } else { retry.failed(at: now) }
  }

  private func postpone(_ batch: DiskBatch, of key: JournalKey, because shortage: DiskError, at now: Instant) {
    postponed.append(.batch(key, batch))
    postponedJournals.insert(key)
    if retry.dueAt == nil { retry.failed(at: now) }
    if let shortageReportedAt, now - shortageReportedAt < Self.shortageReportInterval { return }
    shortageReportedAt = now
    onEvent(.shortage(shortage))
  }

  private func execute(at start: Instant) {
    for part in work {
      if !postponed.isEmpty, postponedJournals.contains(part.journal) {
        postponed.append(part)
        continue
      }
      switch part {
      case .attach(let key, let directory, let listener):
        listeners[key.set] = listener
        commits.attach(ShardWriter(disk: JournalDisk(directory: directory), shard: directory.shard, key: key))
      case .batch(let key, let batch):
        if let (rest, shortage) = commits.execute(batch, for: key) {
          postpone(rest, of: key, because: shortage, at: start)
        }
      case .detach(let key, let after):
        commits.detach(key)
        deliverResults()
        after(replayFailedLog())
      }
    }
    commits.finishRound(at: start)
    undeliveredRound = start
  }

  private func deliverRound(from start: Instant) {
    let recent = queue.recentWork
    roundsAlone = recent.parts > 1 ? 0 : roundsAlone + 1
    deliverResults()
    if !isAwaited {
      expected = (.max, machine.monotonicTime() + Self.pauseUnlessAwaited)
    } else if recent.size > 1, roundsAlone < Self.maximumRoundsAlone {
      // Publishers that have just received their results usually send again at once, so wait briefly for them.
      // Otherwise the first publisher would get a sync of its own, and all others would wait behind it. A single
      // publisher is not delayed.
      let end = machine.monotonicTime()
      expected = (recent.size, end + min(TimeSpan(nanoseconds: 2 * (end - start).nanoseconds), Self.maximumPause))
    }
  }

  private func deliverResults() {
    commits.drainResults { listeners[$0.set]?.onResults($0.results) }
  }
}

/// An item in the queue of the writer thread.
enum WriterWork: Sendable {
  indirect case attach(JournalKey, DirectoryHandle, JournalListener)
  case batch(JournalKey, DiskBatch)
  indirect case detach(JournalKey, after: @Sendable (DiskError?) -> Void)

  var journal: JournalKey {
    switch self {
    case .attach(let key, _, _), .batch(let key, _), .detach(let key, _): key
    }
  }
}
