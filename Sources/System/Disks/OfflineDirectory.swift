public import Core
internal import Glibc
internal import GroupLogs
public import Journal

/// Read access to the data directory of a stopped node, or to a copy of one, for recovering messages.
public final class OfflineDirectory {
  public let path: String
  private let root: DirectoryHandle
  private let lock: Int32?
  /// Writes in the group logs that are not in the files yet, because the node was not started since a crash.
  private var pending: [ShardID: [FileWrite]] = [:]
  /// The names of group logs that are partly unreadable.
  public private(set) var damagedLogs: [String] = []

  public init(path: String) throws(DataDirectoryError) {
    self.path = path
    root = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in try DirectoryHandle(path: path) }
    if let problem = DataDirectory.problem(at: path) { throw problem }
    do throws(DiskError) {
      lock = try root.open(DirectoryLock.name, O_RDONLY)
    } catch {
      // A copy may have no lock file.
      guard error.kind == .missing else { throw .unusable(path, error) }
      lock = nil
    }
    if let lock, flock(lock, LOCK_EX | LOCK_NB) != 0 {
      close(lock)
      let holder = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in try root.text(of: DirectoryLock.name) }
      throw .inUse(path, holder: holder ?? "another process")
    }
    try readGroupLogs()
  }

  deinit { if let lock { close(lock) } }

  /// The identity of the node; nil if it is not readable.
  public func identity() throws(DataDirectoryError) -> NodeIdentity? {
    try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in try root.text(of: DataDirectory.identityName) }.flatMap {
      NodeIdentity(text: $0)
    }
  }

  /// The shards that have a directory here, sorted.
  public func shards() throws(DataDirectoryError) -> [ShardID] {
    let folder = "\(path)/\(DataDirectory.shardsName)"
    return try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in
      try DirectoryHandle(path: folder).list().compactMap { UInt16($0.name).map { ShardID($0) } }.sorted()
    }
  }

  /// A shard's files, as the next start would find them.
  public func disk(of shard: ShardID) throws(DataDirectoryError) -> OfflineDisk {
    let folder = DataDirectory.path(of: shard, in: path)
    let directory = try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in try DirectoryHandle(path: folder) }
    return OfflineDisk(directory: directory, pending: pending[shard] ?? [])
  }

  /// Makes a diverged replica copy the data of the other replicas at the next start. Returns false and changes nothing
  /// if the shard has not diverged.
  public func scheduleRebuild(_ shard: ShardID) throws(DataDirectoryError) -> Bool {
    let folder = DataDirectory.path(of: shard, in: path)
    return try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in
      var disk = RealDisk(directory: try DirectoryHandle(path: folder))
      return try Divergence.acceptClusterVersion(in: &disk)
    }
  }

  private func readGroupLogs() throws(DataDirectoryError) {
    let names = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in Set(try root.list().compactMap { GroupLogName($0.name) }) }
    for thread in Set(names.map(\.thread)).sorted() {
      let (log, mark) = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in
        (try read(.log(thread), names), try read(.mark(thread), names))
      }
      let found: PendingWrites
      do throws(GroupLogVersionError) {
        found = try PendingWrites(log: log, mark: mark)
      } catch {
        throw .newerFile(path, GroupLogName.log(thread).text)
      }
      pending.merge(found.byShard) { $0 + $1 }
      if found.isDamaged { damagedLogs.append(GroupLogName.log(thread).text) }
    }
  }

  private func read(_ name: GroupLogName, _ names: Set<GroupLogName>) throws(DiskError) -> Bytes? {
    names.contains(name) ? try GroupLogHandle(root.open(name.text, O_RDONLY), name.text).readAll() : nil
  }
}

/// The files of one shard, including the writes that are still in a group log. Read-only.
public struct OfflineDisk: Disk {
  private let directory: DirectoryHandle
  private let pending: [FileWrite]

  init(directory: DirectoryHandle, pending: [FileWrite]) {
    self.directory = directory
    self.pending = pending
  }

  public func list() throws(DiskError) -> [DiskFile] {
    try directory.list().compactMap { name, size in
      guard let size, let known = JournalFileName(name) else { return nil }
      return DiskFile(name: known, size: size)
    }
  }

  public func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {
    guard count > 0 else { return }
    let file = try directory.open(name.text, O_RDONLY)
    defer { close(file) }
    let start = buffer.reserve(count)
    let got = try FileIO.read(file, at: position, count: count, into: start, name.text)
    for write in pending where write.file == name {
      let from = max(write.position, position)
      let to = min(write.position + write.bytes.count, position + got)
      guard from < to else { continue }
      write.bytes.withUnsafeBytes { bytes in
        (start + (from - position)).copyMemory(from: bytes.baseAddress.unsafelyUnwrapped + (from - write.position), byteCount: to - from)
      }
    }
    buffer.advance(got)
  }

  /// Always fails, because this disk is read-only.
  public func perform(_ operation: DiskOperation) throws(DiskError) {
    throw DiskError(.notPermitted, operation: "change", file: operation.file)
  }
}
