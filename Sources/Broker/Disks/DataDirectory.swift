internal import Synchronization
public import Core
package import GroupLogs
public import Journal

/// The data directory of a node, checked and locked.
///
/// ```
/// format      "tidings 10": see `DataFormat`
/// identity    the identity of this node
/// lock        the process that uses the directory
/// birth       what this node agreed to while the cluster was formed
/// made        exists once all initial shards were created; says whether the node has always been standalone
/// holds       the shards stored here, and the children of splits that were stored here earlier
/// map         the newest map of the shards that this node knows, once a shard has split
/// life        the incarnation of the last start
/// settings    the newest settings of the cluster that this node knows
/// reserve     disk space for the time when the disk is full: see `DiskReserve`
/// shards/0/…  one journal per shard
/// group-0.log the newest writes of the journal threads, while a node runs or after a crash; group-0.mark records its state
/// ```
public final class DataDirectory: Sendable {
  public let path: String
  /// Read from the directory, or the given one if the directory was new.
  public let identity: NodeIdentity
  /// Whether this start created the directory.
  public let isNew: Bool
  /// The result of replaying the group logs after a crash. Their writes are in the journals now.
  package let replayResult: GroupLogReplayResult
  public let reserve: DiskReserve
  let root: DirectoryHandle
  private let lock: DirectoryLock
  /// The version of the map that this process has made durable.
  let savedMapVersion = Mutex(0)

  static let formatName = "format"
  static let identityName = "identity"
  static let shardsName = "shards"

  /// Opens the directory at `path`, or creates it with the identity `fresh`. `holder` describes this process for the
  /// error message of a second one: node name, process number and start time.
  public init(path: String, in files: any FileSystem, fresh: NodeIdentity, holder: String) throws(DataDirectoryError) {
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
    // Check the format before creating the lock file, so that a directory with other data stays unchanged.
    try Self.checkFormat(of: root)
    lock = try DirectoryLock(in: root, holder: holder)
    (identity, isNew) = try Self.loadOrCreateIdentity(root, fresh)
    try Self.syncDirectories(root)
    replayResult = try Self.replayGroupLogs(root)
  }

  /// Returns why a node could not use the existing directory at `path`, or nil if it could. Changes nothing.
  public static func problem(at path: String, in files: any FileSystem) -> DataDirectoryError? {
    do throws(DataDirectoryError) {
      try checkFormat(
        of: try mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path, in: files) })
      return nil
    } catch {
      return error
    }
  }

  /// Whether a node has used the directory at `path`, which need not exist. Changes nothing.
  public static func hasIdentity(at path: String, in files: any FileSystem) throws(DataDirectoryError) -> Bool {
    do throws(DiskError) {
      return try DirectoryHandle(path: path, in: files).text(of: identityName) != nil
    } catch {
      guard error.kind == .missing else { throw .unusable(path, error) }
      return false
    }
  }

  /// Opens the directory of a shard. Creates it if necessary.
  public func shard(_ id: ShardID) throws(DataDirectoryError) -> DirectoryHandle {
    try Self.mappingDiskErrors(Self.path(of: id, in: path)) { () throws(DiskError) in
      try root.directory(of: id, creating: true)
    }
  }

  /// Stores a changed identity.
  public func save(_ identity: NodeIdentity) throws(DataDirectoryError) {
    try Self.mappingDiskErrors(path) { () throws(DiskError) in try root.replace(Self.identityName, text: identity.text)
    }
  }

  static func path(of shard: ShardID, in root: String) -> String { "\(root)/\(shardsName)/\(shard)" }

  /// A process that was killed can have changed directories without syncing them. This one must not rely on what a
  /// power cut can still undo.
  private static func syncDirectories(_ root: DirectoryHandle) throws(DataDirectoryError) {
    try mappingDiskErrors(root.path) { () throws(DiskError) in
      let shards = "\(root.path)/\(shardsName)"
      try root.entries.sync()
      try DirectoryHandle.create(shards, in: root.files)
      try root.files.directory(at: shards).sync()
      for shard in try root.shards() {
        let directory: DirectoryHandle
        // A directory that cannot be opened is reported when its shard is opened.
        do throws(DiskError) { directory = try root.directory(of: shard) } catch { continue }
        try directory.entries.sync()
      }
    }
  }

  /// Must run before any journal is opened, regardless of this run's settings.
  private static func replayGroupLogs(_ root: DirectoryHandle) throws(DataDirectoryError) -> GroupLogReplayResult {
    do throws(GroupLogError) {
      return try GroupLogReplay.run(GroupLogDirectory(root: root))
    } catch {
      switch error {
      case .newer(let name, _): throw .newerFile(root.path, name)
      case .disk(let failure): throw .unusable(root.path, failure)
      }
    }
  }

  private static func checkFormat(of root: DirectoryHandle) throws(DataDirectoryError) {
    let found = try mappingDiskErrors(root.path) { () throws(DiskError) in try root.text(of: formatName) }
    if let found {
      switch DataFormat.compatibility(of: found) {
      case .current: return
      case .older, .newer, .unknown: throw .unsupportedFormat(root.path, found: found)
      }
    }
    // An interrupted first start leaves only these files.
    let ours = [DirectoryLock.name, formatName + DirectoryHandle.temporarySuffix, "lost+found"]
    let names = try mappingDiskErrors(root.path) { () throws(DiskError) in try root.entries.list().map(\.name) }
    if let stranger = names.filter({ !ours.contains($0) }).min() {
      throw .notADataDirectory(root.path, holds: stranger)
    }
  }

  /// Creates format, identity and shards in this order. So if shards exist without an identity, the identity was lost.
  private static func loadOrCreateIdentity(
    _ root: DirectoryHandle, _ fresh: NodeIdentity
  ) throws(DataDirectoryError) -> (NodeIdentity, isNew: Bool) {
    let found = try mappingDiskErrors(root.path) { () throws(DiskError) in try root.text(of: identityName) }
    if let found {
      guard let identity = NodeIdentity(text: found) else { throw .damagedIdentity(root.path) }
      return (identity, false)
    }
    let hasShards = try mappingDiskErrors(root.path) { () throws(DiskError) in
      try root.entries.list().contains { $0.name == shardsName }
    }
    guard !hasShards else { throw .damagedIdentity(root.path) }
    try mappingDiskErrors(root.path) { () throws(DiskError) in
      // An earlier start may have been killed right after it had created the directory.
      try root.syncParents()
      try root.replace(formatName, text: DataFormat.text)
      try root.replace(identityName, text: fresh.text)
    }
    return (fresh, true)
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
  /// This release does not support its format.
  case unsupportedFormat(String, found: String)
  /// The identity file is missing or damaged.
  case damagedIdentity(String)
  /// The list of shards is not readable.
  case damagedShardList(String)
  /// The map of the shards is not readable, or lacks a shard that is stored here.
  case damagedMap(String)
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
      "\(path) is not a data directory: it holds '\(name)' and no 'format' file; choose an empty or a new one"
    case .unsupportedFormat(let path, let found):
      switch DataFormat.compatibility(of: found) {
      case .newer(let number, let needs):
        "data directory \(path) has format \(number), which needs release \(needs ?? "newer than this one"); this release supports formats up to"
          + " \(DataFormat.newest); nothing was changed; start the newer release"
      case .older:
        "data directory \(path) was written by a development version whose format is no longer supported; nothing was changed; run 'tidings export'"
          + " of that version, and publish its output to a node with a new directory"
      default:
        "the file 'format' in data directory \(path) contains '\(found.prefix(40).split(separator: "\n").first ?? "")', which is not a known format;"
          + " nothing was changed; restore the file from a copy of the directory"
      }
    case .damagedIdentity(let path):
      "the identity file in data directory \(path) is missing or damaged; nothing was changed; restore the file from any"
        + " copy of the directory (it does not change once the node belongs to a cluster), or see 'A broker is lost' in docs/operate/operations.md"
    case .damagedShardList(let path):
      "the file 'holds' in data directory \(path) is missing or damaged; nothing was changed; in a cluster, replace the broker; or write"
        + " the numbers of the folders in 'shards' into its first line, and those of all other shards into a second one, separated by spaces"
    case .damagedMap(let path):
      "the file 'map' in data directory \(path) is missing or damaged; nothing was changed; copy it from another broker of the cluster,"
        + " or make a new directory with 'tidings restore --data NEW \(path)'"
    case .newerFile(let path, let name):
      "\(name) in data directory \(path) was written by a newer release; nothing was changed; start that release"
    case .unusable(let path, let error):
      "cannot use \(path): \(error)"
    }
  }
}
