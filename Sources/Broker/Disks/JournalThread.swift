package import GroupLogs
package import Hosting
public import Journal
internal import Synchronization

/// The thread that writes for all shards of a node.
///
/// ```
/// event loops ── submit ──▶ WorkQueue ──▶ writer: all writes of a round, one fdatasync ──▶ completion ──▶ mailbox
/// ```
///
/// While one round is written to disk, the next one collects; this is called group commit. The writer has a group log
/// in the given data directory. Without one, a round needs one sync per file.
public final class JournalThread: Sendable {
  private let pace: WriterPace
  private let queue: WorkQueue<WriterWork>
  private let groups = Mutex(0)

  /// Starts the thread. `onLogFailure` is called there, at most once, when it has to continue without its group log.
  /// `onShortage` is called there every few seconds while writes wait for file descriptors.
  package static func start(
    on machine: any Machine, logsIn directory: DataDirectory? = nil,
    _ settings: GroupLogSettings = GroupLogSettings(),
    onLogFailure: @escaping @Sendable (DiskError) -> Void = { _ in },
    onShortage: @escaping @Sendable (DiskError) -> Void = { _ in }
  ) throws(SystemError) -> JournalThread {
    let queue = WorkQueue<WriterWork>(for: machine.makeThread(named: "journal"))
    let pace = WriterPace()
    try queue.thread.start {
      let commits = GroupCommit(files: directory.map { GroupLogDirectory(root: $0.root) }, settings: settings)
      let writer = JournalWriter(
        commits: commits, pace: pace, queue: queue, machine: machine, onLogFailure: onLogFailure, onShortage: onShortage
      )
      return writer.step
    }
    return JournalThread(pace: pace, queue: queue)
  }

  private init(pace: WriterPace, queue: WorkQueue<WriterWork>) {
    self.pace = pace
    self.queue = queue
  }

  /// While no publisher waits for the syncs, the writer makes fewer and larger rounds.
  public func setAwaited(_ isAwaited: Bool) { pace.isAwaited.store(isAwaited, ordering: .relaxed) }

  /// Creates a group of journals for one caller. The closure is called on the writer thread once per round. It should
  /// only forward the results.
  public func group(answered onResults: @escaping @Sendable ([DiskBatchResult]) -> Void) -> JournalGroup {
    let number = groups.withLock { count in
      count += 1
      return count - 1
    }
    return JournalGroup(number: number, queue: queue, listener: JournalListener(onResults))
  }

  /// Completes the submitted work and ends the thread. Later submissions are dropped.
  public func stop() {
    queue.finish()
    queue.thread.join()
  }
}

final class WriterPace: Sendable {
  let isAwaited = Atomic(true)
}
