internal import Synchronization
public import Core
package import WAL
public import Journal

/// The data directory of a node, checked and locked.
///
/// ```
/// state.a     all that the node remembers apart from its logs, twice: see `NodeState` and `StateCopies`
/// state.b
/// init        allows the node to create a cluster: see `InitRequest`
/// lock        the process that uses the directory
/// probe       see `DiskProbe`
/// reserve     disk space for the time when the disk is full: see `DiskReserve`
/// shards/0/…  one journal per shard; `shards` exists from the moment when the node belongs to a cluster
/// group-0.log the newest writes of the journal threads, while a node runs or after a crash; group-0.mark records its state
/// ```
public final class DataDirectory: Sendable {
  public let path: String
  /// Describes damage to a copy of the state that this start has repaired.
  public let repairedProblem: String?
  /// The result of replaying the write-ahead logs after a crash. Their writes are in the journals now.
  package let replayResult: WALReplayResult
  public let reserve: DiskReserve
  let root: DirectoryHandle
  private let lock: DirectoryLock
  private let newestLevel: FormatLevel
  /// Event loops read the state, so it is not locked while the disk works.
  private let current: Mutex<NodeState>
  /// Locked during a write. After a failed write, the files can contain the old or the new state.
  private let stored: Mutex<(number: UInt64, isCurrent: Bool)>

  static let shardsName = "shards"
  /// The folder in which `tidings restore` builds the new files.
  public static let unfinishedName = "restoring"
  /// A directory is a data directory if it has one of these files.
  public static let stateNames = StateCopies.names
  public static let lockName = DirectoryLock.name
  /// The folder that keeps the files from before a restore. A node ignores it.
  public static let keptName = "before-restore"

  /// Opens the directory at `path`, or creates it with the state `fresh`. `holder` describes this process for the
  /// error message of a second one: node name, process number and start time.
  public init(
    path: String, in files: any FileSystem, fresh: NodeState, holder: String, upTo level: FormatLevel = .newest
  ) throws(DataDirectoryError) {
    newestLevel = level
    self.path = path
    let reserve = try Self.mappingDiskErrors(path) { () throws(DiskError) -> DiskReserve in
      try DirectoryHandle.create(path, in: files)
      let directory = try DirectoryHandle(path: path, in: files)
      try directory.entries.checkAccess()
      return DiskReserve(in: directory)
    }
    self.reserve = reserve
    root = try Self.mappingDiskErrors(path) { () throws(DiskError) in
      try DirectoryHandle(path: path, in: files, reserve: reserve)
    }
    // Read before creating the lock file too, so that a directory with other data stays unchanged.
    _ = try Self.readState(in: root, upTo: level)
    lock = try DirectoryLock(in: root, holder: holder)
    let copies = try Self.readState(in: root, upTo: level)
    repairedProblem = copies.newest == nil ? nil : copies.problem
    var version = copies.newest ?? StateCopies.Version(number: 0, state: fresh)
    if copies.problem != nil || copies.isBelowBaseline {
      version.number += 1
      try Self.mappingDiskErrors(path) { [root] () throws(DiskError) in
        // An earlier start may have been killed right after it had created the directory.
        if copies.newest == nil { try root.syncParents() }
        try StateCopies.write(version, in: root)
      }
    }
    current = Mutex(version.state)
    stored = Mutex((version.number, true))
    try Self.syncDirectories(root)
    replayResult = try Self.replayWriteAheadLogs(root)
    if version.state.cluster != nil { try settleShards() }
  }

  /// The state as it is stored on disk.
  public var state: NodeState { current.withLock { $0 } }

  /// The only way to store anything outside the logs. The change is durable on return, so this waits for the disk.
  public func change(_ body: (inout NodeState) -> Void) throws(DataDirectoryError) {
    try stored.withLock { stored throws(DataDirectoryError) in
      let old = state
      var new = old
      body(&new)
      guard new != old || !stored.isCurrent else { return }
      stored = (stored.number + 1, false)
      let version = StateCopies.Version(number: stored.number, state: new)
      try Self.mappingDiskErrors(path) { () throws(DiskError) in try StateCopies.write(version, in: root) }
      stored.isCurrent = true
      current.withLock { $0 = version.state }
    }
  }

  /// Reads both copies of the state, and writes them again unless they are intact. Otherwise the damage of years would
  /// add up. Returns what was wrong.
  func checkState() throws(DataDirectoryError) -> String? {
    let problem: String? = try stored.withLock { stored throws(DataDirectoryError) in
      guard stored.isCurrent else { return nil }
      var problem: String?
      do throws(DataDirectoryError) {
        let copies = try StateCopies(in: root, upTo: newestLevel)
        problem = copies.problem ?? (copies.newest?.number == stored.number ? nil : "both copies are out of date")
      } catch {
        if case .unusable = error { throw error }
        problem = "both copies are damaged"
      }
      stored.isCurrent = problem == nil
      return problem
    }
    try change { _ in }
    return problem
  }

  /// Returns why a node could not use the existing directory at `path`, or nil if it could. Changes nothing.
  public static func problem(at path: String, in files: any FileSystem) -> DataDirectoryError? {
    do throws(DataDirectoryError) {
      _ = try storedState(at: path, in: files)
      return nil
    } catch {
      return error
    }
  }

  /// The state in the existing directory at `path`, whose node may be running. Nil if it is new. Changes nothing.
  public static func storedState(at path: String, in files: any FileSystem) throws(DataDirectoryError) -> NodeState? {
    let root = try mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path, in: files) }
    return try readState(in: root).newest?.state
  }

  /// Whether a node has used the directory at `path`, which need not exist. Changes nothing.
  public static func wasUsed(at path: String, in files: any FileSystem) throws(DataDirectoryError) -> Bool {
    do throws(DiskError) {
      return try files.directory(at: path).list().contains { stateNames.contains($0.name) }
    } catch {
      guard error.kind == .missing else { throw .unusable(path, error) }
      return false
    }
  }

  /// Whether a process has locked the existing directory at `path`.
  public static func isInUse(at path: String, in files: any FileSystem) throws(DataDirectoryError) -> Bool {
    let root = try mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path, in: files) }
    do throws(DataDirectoryError) { _ = try DirectoryLock(in: root, holder: nil) } catch {
      guard case .inUse = error else { throw error }
      return true
    }
    return false
  }

  /// Keeps nodes from using the existing directory at `path`, for the lifetime of the result.
  public static func lock(at path: String, in files: any FileSystem, holder: String) throws(DataDirectoryError)
    -> AnyObject
  {
    let root = try mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path, in: files) }
    return try DirectoryLock(in: root, holder: holder)
  }

  /// Lets the stopped node of this directory start without access control. Its logs are not touched.
  public static func removeAccessControl(at path: String, in files: any FileSystem, holder: String)
    throws(DataDirectoryError)
  {
    let root = try mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path, in: files) }
    // A directory with other data must not get a lock file.
    guard try readState(in: root).newest != nil else { return }
    let lock = try DirectoryLock(in: root, holder: holder)
    defer { withExtendedLifetime(lock) {} }
    guard var version = try readState(in: root).newest, version.state.access != .opened else { return }
    version.number += 1
    version.state.access = .opened
    version.state.openedSince = nil
    try mappingDiskErrors(path) { () throws(DiskError) in try StateCopies.write(version, in: root) }
  }

  static func path(of shard: ShardID, in root: String) -> String { "\(root)/\(shardsName)/\(shard)" }

  /// A process that was killed can have changed directories without syncing them. This one must not rely on what a
  /// power cut can still undo.
  private static func syncDirectories(_ root: DirectoryHandle) throws(DataDirectoryError) {
    try mappingDiskErrors(root.path) { () throws(DiskError) in
      try root.entries.sync()
      try root.shardsFolder()?.sync()
      for shard in try root.shards() {
        let directory: DirectoryHandle
        // A directory that cannot be opened is reported when its shard is opened.
        do throws(DiskError) { directory = try root.directory(of: shard) } catch { continue }
        try directory.entries.sync()
      }
    }
  }

  /// Must run before any journal is opened, regardless of this run's settings.
  private static func replayWriteAheadLogs(_ root: DirectoryHandle) throws(DataDirectoryError) -> WALReplayResult {
    do throws(WALError) {
      return try WALReplay.run(WALDirectory(root: root))
    } catch {
      switch error {
      case .newer(let name, _): throw .newerFile(root.path, name)
      case .disk(let failure): throw .unusable(root.path, failure)
      }
    }
  }

  /// A directory without a state must be new. The state is written first, so if there are shards, it was lost.
  static func readState(in root: DirectoryHandle, upTo level: FormatLevel = .newest) throws(DataDirectoryError)
    -> StateCopies
  {
    let copies = try StateCopies(in: root, upTo: level)
    guard copies.newest == nil else { return copies }
    // An interrupted first start leaves only these files. Another process can be writing the state just now.
    let replaced = stateNames + [InitRequest.fileName]
    let ours = replaced + replaced.map { $0 + DirectoryHandle.temporarySuffix } + [lockName, keptName, "lost+found"]
    let names = try mappingDiskErrors(root.path) { () throws(DiskError) in try root.entries.list().map(\.name) }
    if names.contains(shardsName) { throw .lostState(root.path) }
    if names.contains(unfinishedName) { throw .unfinishedRestore(root.path) }
    if let foreignName = names.filter({ !ours.contains($0) }).min() {
      throw .notADataDirectory(root.path, holds: foreignName)
    }
    return copies
  }

  static func mappingDiskErrors<T>(_ path: String, _ body: () throws(DiskError) -> T) throws(DataDirectoryError) -> T {
    do throws(DiskError) {
      return try body()
    } catch {
      throw .unusable(path, error)
    }
  }
}

/// Why a data directory cannot be used.
public enum DataDirectoryError: Error, Hashable, Sendable {
  /// Another process uses it. `holder` is that process's description of itself.
  case inUse(String, holder: String)
  /// It contains something other than a node's data.
  case notADataDirectory(String, holds: String)
  /// `tidings restore` is still filling it, or was interrupted.
  case unfinishedRestore(String)
  /// This release does not support its format.
  case unsupportedFormat(String, FormatLevelError)
  /// Both copies of the state are missing or damaged.
  case lostState(String)
  /// The two copies of the state belong to different nodes.
  case mixedState(String)
  /// A newer release wrote this file.
  case newerFile(String, String)
  /// The operating system reports an error.
  case unusable(String, DiskError)
}

extension DataDirectoryError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .inUse(let path, let holder):
      "data directory \(path) is in use by \(holder.split(separator: "\n").joined(separator: ", "))"
    case .notADataDirectory(let path, let name):
      "\(path) is not a data directory: it holds '\(name)' and no file 'state.a'; choose an empty or a new one"
    case .unfinishedRestore(let path):
      "the restore into \(path) has not finished; if it was interrupted, run the same restore command again"
    case .unsupportedFormat(let path, let reason): "data directory \(path) \(reason); nothing was changed"
    case .lostState(let path):
      "the files 'state.a' and 'state.b' in data directory \(path) are both missing or damaged, so the node has lost its identity and"
        + " its saved state; nothing was changed; see 'Damage' in docs/operate/operations.md"
    case .mixedState(let path):
      "the files 'state.a' and 'state.b' in data directory \(path) belong to different nodes; nothing was changed; delete the one that"
        + " was copied here"
    case .newerFile(let path, let name):
      "\(name) in data directory \(path) was written by a newer release; nothing was changed; start that release"
    case .unusable(let path, let error):
      "cannot use \(path): \(error)"
    }
  }
}
