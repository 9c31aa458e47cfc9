internal import Replica
internal import Core
public import Disks
internal import WAL
package import Hosting
internal import ShardAPI
internal import Synchronization

/// The disk resources that all event loops of a node share: the locked data directory, and the threads that write and
/// read.
public final class BrokerStore: Sendable {
  public let directory: DataDirectory
  let journals: JournalThread
  let readers: ReadingThreads
  /// Creates, reopens and deletes replicas, so that no read waits for their syncs. Also runs their `BackgroundWork`.
  let folders: Worker
  /// Computes the child of a split, while `folders` computes the parent.
  let splits: Worker
  private let watch: DiskWatch
  public let probe: DiskProbe
  private let stopping = Atomic(false)
  /// The `BirthProspect` of every replica. They are shared because a child can run on a different event loop than its
  /// parent.
  let birthProspects = Mutex<[ShardID: BirthProspect]>([:])
  private let divisions = Mutex<[EdgeLoopID: Offset]>([:])
  private let lowestUndivided = Atomic(UInt64.max)

  /// Starts the threads. `onEvent` is called on the writer thread.
  package convenience init(
    _ directory: DataDirectory, on machine: any Machine, settings: BrokerSettings,
    onEvent: @escaping @Sendable (WriterEvent) -> Void
  ) throws(SystemError) {
    self.init(
      directory, try JournalThread.start(on: machine, logsIn: directory, settings.writeAheadLog, onEvent: onEvent),
      try ReadingThreads(count: settings.readingThreads, on: machine),
      try Worker(named: "journal-folders", on: machine), try Worker(named: "journal-splits", on: machine),
      try DiskWatch(directory.reserve, on: machine),
      try DiskProbe(in: directory, on: machine))
  }

  private init(
    _ directory: DataDirectory, _ journals: JournalThread, _ readers: ReadingThreads, _ folders: Worker,
    _ splits: Worker, _ watch: DiskWatch,
    _ probe: DiskProbe
  ) {
    self.directory = directory
    self.journals = journals
    self.readers = readers
    self.folders = folders
    self.splits = splits
    self.watch = watch
    self.probe = probe
  }

  /// Whether the node is stopping. Replicas that still wait to be created are then skipped.
  var isStopping: Bool { stopping.load(ordering: .relaxed) }

  /// Records the lowest `MaintenanceAllowance.firstUndivided` of one event loop.
  func setFirstUndivided(_ own: Offset?, of loop: EdgeLoopID) {
    divisions.withLock {
      $0[loop] = own
      lowestUndivided.store($0.values.min()?.value ?? .max, ordering: .relaxed)
    }
  }

  /// The lowest of all event loops. Each tick needs it, so it takes no lock.
  var firstUndivided: Offset? {
    let lowest = lowestUndivided.load(ordering: .relaxed)
    return lowest == .max ? nil : Offset(lowest)
  }

  /// Changes the node's state on another thread, and calls `done` there.
  public func change(
    _ body: @escaping @Sendable (inout NodeState) -> Void, then done: @escaping @Sendable (DataDirectoryError?) -> Void
  ) {
    folders.perform { [directory] in
      do throws(DataDirectoryError) { try directory.change(body) } catch { return done(error) }
      done(nil)
    }
  }

  /// Completes the submitted work and ends the threads. Call this when all event loops are closed, or when that takes too
  /// long.
  public func stop() {
    stopping.store(true, ordering: .relaxed)
    journals.stop()
    readers.stop()
    folders.stop()
    splits.stop()
    watch.stop()
    probe.stop()
  }
}
