package import WAL
package import Hosting
public import Journal
internal import Synchronization

/// The thread that writes for all shards of a node.
///
/// ```
/// event loops ── submit ──▶ WorkQueue ──▶ writer: all writes of a round, one fdatasync ──▶ completion ──▶ mailbox
/// ```
///
/// While one round is written to disk, the next one collects; this is called group commit. The writer has a write-ahead log
/// in the given data directory. Without one, a round needs one sync per file.
public final class JournalThread: Sendable {
  private let pace: WriterPace
  private let queue: WorkQueue<WriterWork>
  private let sets = Mutex(0)

  /// Starts the thread, which calls `onEvent`.
  package static func start(
    on machine: any Machine, logsIn directory: DataDirectory? = nil,
    _ settings: WALSettings = WALSettings(), onEvent: @escaping @Sendable (WriterEvent) -> Void = { _ in }
  ) throws(SystemError) -> JournalThread {
    let queue = WorkQueue<WriterWork>(for: machine.makeThread(named: "journal"))
    let pace = WriterPace()
    try queue.thread.start {
      JournalWriter(logsIn: directory, settings, pace: pace, queue: queue, machine: machine, onEvent: onEvent).step
    }
    return JournalThread(pace: pace, queue: queue)
  }

  private init(pace: WriterPace, queue: WorkQueue<WriterWork>) {
    self.pace = pace
    self.queue = queue
  }

  /// While no publisher waits for the syncs, the writer makes fewer and larger rounds.
  public func setAwaited(_ isAwaited: Bool) { pace.isAwaited.store(isAwaited, ordering: .relaxed) }

  /// Creates a set of journals for one caller. The closure is called on the writer thread once per round. It should
  /// only forward the results.
  public func makeSet(answered onResults: @escaping @Sendable ([DiskBatchResult]) -> Void) -> JournalSet {
    let number = sets.withLock { count in
      count += 1
      return count - 1
    }
    return JournalSet(number: number, queue: queue, listener: JournalListener(onResults))
  }

  /// Completes the submitted work and ends the thread. Later submissions are dropped.
  public func stop() {
    queue.finish()
    queue.thread.join()
  }
}

/// An event of the writer thread that is reported to the operator.
package enum WriterEvent: Sendable {
  /// The write-ahead log has failed. The writer continues without it, and regularly tries to create a new one.
  case logFailed(DiskError)
  case logRestarted
  /// The writes of a failed log have reached their files.
  case logReplayed(WALReplayResult)
  /// Writes wait for file descriptors. This is repeated every few seconds.
  case shortage(DiskError)
}

/// Tells the writer thread whether publishers wait for its syncs. See `JournalThread.setAwaited`.
final class WriterPace: Sendable {
  let isAwaited = Atomic(true)
}
