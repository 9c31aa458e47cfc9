public import Journal
internal import Synchronization

/// The threads that write for all shards of a node.
///
/// ```
/// reactors ── submit ──▶ WorkQueue ──▶ writer: all writes of a round, one fdatasync ──▶ completion ──▶ mailbox
/// ```
///
/// While one round is written to disk, the next one collects; this is called group commit. Each writer has a group log
/// in the given data directory. Without one, a round needs one sync per file.
public final class JournalThreads: Sendable {
  public let durability: Durability
  private let queues: [WorkQueue<WriterWork>]
  private let threads: Mutex<[DiskThread]>
  private let groups = Mutex(0)

  /// Starts the threads. `tell` is called on a writer thread, at most once for each, when it has to continue without
  /// its group log.
  public init(
    threads count: Int = 1, durability: Durability = .fsync, logsIn directory: DataDirectory? = nil,
    tell: @escaping @Sendable (DiskError) -> Void = { _ in }
  ) {
    precondition(count >= 1 && count <= Self.maximumThreads)
    self.durability = durability
    let queues = (0..<count).map { _ in WorkQueue<WriterWork>() }
    self.queues = queues
    threads = Mutex(
      queues.enumerated().map { number, queue in
        DiskThread.start("journal") {
          let logs = directory.map { GroupLogDirectory(root: $0.root) }
          JournalWriter.run(queue, durability, logs: logs, thread: number, onLogFailure: tell)
        }
      })
  }

  /// More threads would only wait for the same disk.
  public static let maximumThreads = 64

  /// Creates a group of journals for one caller. The closure is called on a writer thread once per round. It should only
  /// forward the results.
  public func group(answered onResults: @escaping @Sendable ([DiskBatchResult]) -> Void) -> JournalGroup {
    let number = groups.withLock { count in
      count += 1
      return count - 1
    }
    return JournalGroup(number: number, queue: queues[number % queues.count], listener: JournalListener(onResults))
  }

  /// Completes the submitted work and ends the threads. Later submissions are dropped.
  public func stop() {
    for queue in queues { queue.finish() }
    let ending = threads.withLock { threads in
      defer { threads = [] }
      return threads
    }
    for thread in ending { thread.join() }
  }
}
