public import Core
internal import WAL
public import Journal

/// Read access to the data directory of a stopped node, or to a copy of one, for recovering messages.
public final class OfflineDirectory {
  public let path: String
  /// Nil if both copies are lost. The messages can be read without it.
  public let state: NodeState?
  private let root: DirectoryHandle
  private let lock: DirectoryLock
  /// Writes in the write-ahead logs that are not in the files yet, because the node was not started since a crash.
  private var pending: [ShardID: [FileWrite]] = [:]
  /// The names of write-ahead logs that are partly unreadable.
  public private(set) var damagedLogs: [String] = []

  public init(path: String, in files: any FileSystem) throws(DataDirectoryError) {
    self.path = path
    root = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in
      try DirectoryHandle(path: path, in: files)
    }
    lock = try DirectoryLock(in: root, holder: nil)
    state = try Self.readState(in: root)
    try readWriteAheadLogs()
  }

  private static func readState(in root: DirectoryHandle) throws(DataDirectoryError) -> NodeState? {
    do throws(DataDirectoryError) { return try DataDirectory.readState(in: root).newest?.state } catch {
      guard case .lostState = error else { throw error }
      return nil
    }
  }

  /// The shards that have a directory here, sorted. Those that a node was just creating or deleting are left out.
  public func shards() throws(DataDirectoryError) -> [ShardID] {
    let folder = "\(path)/\(DataDirectory.shardsName)"
    let found = try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in try root.shards() }
    return found.filter { state?.shards.unfinished.contains($0) != true }
  }

  /// A shard's files, as the next start would find them.
  public func disk(of shard: ShardID) throws(DataDirectoryError) -> OfflineDisk {
    let folder = DataDirectory.path(of: shard, in: path)
    let directory = try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in try root.directory(of: shard)
    }
    return OfflineDisk(directory: directory, pending: pending[shard] ?? [])
  }

  /// Makes a diverged replica copy the data of the other replicas at the next start. Returns false and changes nothing
  /// if the shard has not diverged.
  public func scheduleRebuild(_ shard: ShardID) throws(DataDirectoryError) -> Bool {
    let folder = DataDirectory.path(of: shard, in: path)
    return try DataDirectory.mappingDiskErrors(folder) { () throws(DiskError) in
      var disk = JournalDisk(directory: try root.directory(of: shard))
      return try Divergence.acceptClusterVersion(in: &disk)
    }
  }

  private func readWriteAheadLogs() throws(DataDirectoryError) {
    let names = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in
      Set(try root.entries.list().compactMap { WALName($0.name) })
    }
    for thread in Set(names.map(\.thread)).sorted() {
      let (log, mark) = try DataDirectory.mappingDiskErrors(path) { () throws(DiskError) in
        (try read(.log(thread), names), try read(.mark(thread), names))
      }
      let found: PendingWrites
      do throws(WALVersionError) {
        found = try PendingWrites(log: log, mark: mark)
      } catch {
        throw .newerFile(path, WALName.log(thread).text)
      }
      pending.merge(found.byShard) { $0 + $1 }
      if found.isDamaged { damagedLogs.append(WALName.log(thread).text) }
    }
  }

  private func read(_ name: WALName, _ names: Set<WALName>) throws(DiskError) -> Bytes? {
    names.contains(name) ? try WALHandle(file: root.entries.open(name.text, .read)).readAll() : nil
  }
}

/// The files of one shard, including the writes that are still in a write-ahead log. Read-only.
public struct OfflineDisk: Disk {
  private let directory: DirectoryHandle
  private let pending: [FileWrite]

  init(directory: DirectoryHandle, pending: [FileWrite]) {
    self.directory = directory
    self.pending = pending
  }

  public func list() throws(DiskError) -> [DiskFile] {
    try directory.entries.list().compactMap { name, size in
      guard let size, let known = JournalFileName(name) else { return nil }
      return DiskFile(name: known, size: size)
    }
  }

  public func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer)
    throws(DiskError)
  {
    guard count > 0 else { return }
    let file = try directory.entries.open(name.text, .read)
    let start = buffer.reserve(count)
    let got = try file.read(at: position, count: count, into: start)
    for write in pending where write.file == name {
      let from = max(write.position, position)
      let to = min(write.position + write.bytes.count, position + got)
      guard from < to else { continue }
      write.bytes.withUnsafeBytes { bytes in
        (start + (from - position)).copyMemory(
          from: bytes.baseAddress.unsafelyUnwrapped + (from - write.position), byteCount: to - from)
      }
    }
    buffer.advance(got)
  }

  /// Always fails, because this disk is read-only.
  public func perform(_ operation: DiskOperation) throws(DiskError) {
    throw DiskError(.notPermitted, operation: "change", file: operation.file)
  }
}
