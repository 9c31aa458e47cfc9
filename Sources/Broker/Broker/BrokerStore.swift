internal import Replica
public import Core
public import Disks
internal import GroupLogs
public import Hosting
public import Journal
internal import Synchronization

/// The disk access that the reactors of one node share: the locked data directory, and the threads that write and read.
public final class BrokerStore: Sendable {
  public let directory: DataDirectory
  let journals: JournalThread
  /// Reads, so that no event loop waits for the disk.
  let reader: Worker
  /// Creates and deletes replicas, so that no read waits for their syncs.
  let folders: Worker
  private let watch: DiskWatch
  public let probe: DiskProbe
  /// Nil before the node joins a cluster, and on a standalone node until a shard splits.
  private let openedHeldShards = Mutex<HeldShards?>(nil)
  private let stopping = Atomic(false)
  /// Those of all replicas, because a child can belong to another event loop than its parent.
  let birthProspects = Mutex<[ShardID: BirthProspect]>([:])

  /// Starts the threads. `onGroupLogError` is called on any thread when journals have to continue without a group log,
  /// and `onShortage` while writes wait for file descriptors.
  public convenience init(
    _ directory: DataDirectory, on machine: any Machine, settings: BrokerSettings,
    onGroupLogError: @escaping @Sendable (DiskError) -> Void, onShortage: @escaping @Sendable (DiskError) -> Void
  ) throws(SystemError) {
    self.init(
      directory,
      try JournalThread.start(
        on: machine, logsIn: directory, settings.groupLog, onLogFailure: onGroupLogError, onShortage: onShortage),
      try Worker(named: "journal-read", on: machine), try Worker(named: "journal-folders", on: machine),
      try DiskWatch(directory.reserve, on: machine),
      try DiskProbe(in: directory, on: machine))
  }

  private init(
    _ directory: DataDirectory, _ journals: JournalThread, _ reader: Worker, _ folders: Worker, _ watch: DiskWatch,
    _ probe: DiskProbe
  ) {
    self.directory = directory
    self.journals = journals
    self.reader = reader
    self.folders = folders
    self.watch = watch
    self.probe = probe
  }

  var heldShards: HeldShards? { openedHeldShards.withLock { $0 } }

  /// Starts to use the list of shards in the directory. If there is none yet, it is created with `first`.
  public func openHeldShards(initial first: [ShardID]) throws(DataDirectoryError) -> HeldShards {
    if let heldShards { return heldShards }
    let made = try HeldShards(in: directory, first: first)
    openedHeldShards.withLock { $0 = made }
    return made
  }

  /// From now on, replicas that wait to be created are not needed.
  var isStopping: Bool { stopping.load(ordering: .relaxed) }

  /// Replaces a state file on another thread, and calls `done` there.
  public func write(
    _ file: DataDirectory.StateFile, _ text: String, then done: @escaping @Sendable (DataDirectoryError?) -> Void
  ) {
    folders.perform { [directory] in
      do throws(DataDirectoryError) { try directory.write(file, text) } catch { return done(error) }
      done(nil)
    }
  }

  /// The same for the map, unless a newer one is stored.
  public func save(_ map: ShardMap, then done: @escaping @Sendable (DataDirectoryError?) -> Void) {
    folders.perform { [directory] in
      do throws(DataDirectoryError) { try directory.save(map) } catch { return done(error) }
      done(nil)
    }
  }

  /// Completes the submitted work and ends the threads. Call this when all reactors are closed, or when that takes too
  /// long.
  public func stop() {
    stopping.store(true, ordering: .relaxed)
    journals.stop()
    reader.stop()
    folders.stop()
    watch.stop()
    probe.stop()
  }
}
