public import Core
public import Disks
public import Journal
internal import Synchronization

/// The disk access that the reactors of one node share: the locked data directory, and the threads that write and read.
public final class BrokerStore: Sendable {
  public let directory: DataDirectory
  let journals: JournalThreads
  let readers: ReadThread
  private let watch: DiskWatch
  /// Nil on a standalone node, and before the node joins a cluster. Only in a cluster can shards be added and removed.
  private let heldShardsIfClustered = Mutex<HeldShards?>(nil)

  /// Locks the data directory, or creates it with the identity `fresh`. `holder` describes this process. `onGroupLogError` is
  /// called on any thread when journals have to continue without a group log.
  public init(
    path: String, fresh: NodeIdentity, holder: String, durability: Durability, onGroupLogError: @escaping @Sendable (DiskError) -> Void
  ) throws(DataDirectoryError) {
    directory = try DataDirectory(path: path, fresh: fresh, holder: holder)
    journals = JournalThreads(durability: durability, logsIn: directory, tell: onGroupLogError)
    readers = ReadThread()
    watch = DiskWatch(directory.reserve)
  }

  var heldShards: HeldShards? { heldShardsIfClustered.withLock { $0 } }

  /// Starts to use the list of shards in the directory. If there is none yet, it is created with `first`.
  public func openHeldShards(initial first: [ShardID]) throws(DataDirectoryError) -> HeldShards {
    if let heldShards { return heldShards }
    let made = try HeldShards(in: directory, first: first)
    heldShardsIfClustered.withLock { $0 = made }
    return made
  }

  public var durability: Durability { journals.durability }

  /// Completes the submitted work and ends the threads. Call this when all reactors are closed, or when that takes too
  /// long.
  public func stop() {
    readers.stop()
    journals.stop()
    watch.stop()
  }
}
