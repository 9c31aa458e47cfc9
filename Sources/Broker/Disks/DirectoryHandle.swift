public import Core
internal import WAL
public import Journal
internal import Synchronization

/// A directory within a data directory. It can be used from any thread.
public final class DirectoryHandle: Sendable {
  public let path: String
  /// The shard whose journal is in this directory. If it is nil, writes never go to a write-ahead log, because the replay
  /// could not find the directory.
  let shard: ShardID?
  let files: any FileSystem
  let entries: any Directory
  let reserve: DiskReserve?
  /// Writes that are durable in the write-ahead log but not yet in the files. Readers need them, so the writer and the
  /// readers of a journal must use the same handle.
  let delayedWrites = Mutex(DelayedWrites())
  /// The number of checkpoint syncs that have started but not succeeded. After a failed sync, the page cache has
  /// entries that the file lacks until the write-ahead log is replayed, and an idle replica learns of the failure only with
  /// its next write. If the replica's `DiskCheck` dropped those pages in the meantime, it would report damage.
  let unconfirmedSyncs = Atomic(0)

  /// The temporary file that `prepare` has written last, and the header that identifies its content.
  private let prepared = Mutex<(name: String, header: Bytes)?>(nil)

  public static let temporarySuffix = ".new"

  /// Opens an existing directory.
  public convenience init(path: String, in files: any FileSystem, shard: ShardID? = nil, reserve: DiskReserve? = nil)
    throws(DiskError)
  {
    self.init(try files.directory(at: path), path: path, files: files, shard: shard, reserve: reserve)
  }

  private init(_ entries: any Directory, path: String, files: any FileSystem, shard: ShardID?, reserve: DiskReserve?) {
    self.entries = entries
    self.path = path
    self.files = files
    self.shard = shard
    self.reserve = reserve
  }

  /// Creates the directory and all missing parents. Each is durable in its parent.
  static func create(_ path: String, in files: any FileSystem) throws(DiskError) {
    do throws(DiskError) {
      guard try files.makeDirectory(at: path) else { return }
    } catch {
      guard error.kind == .missing, let parent = parent(of: path) else { throw error }
      try create(parent, in: files)
      _ = try files.makeDirectory(at: path)
    }
    do throws(DiskError) {
      try files.directory(at: parent(of: path) ?? ".").sync()
    } catch {
      // Remove the directory, or the next attempt would find it and assume that it is durable.
      try files.removeDirectory(at: path)
      throw error
    }
  }

  /// Makes this directory durable in all parents that an earlier process may have changed.
  func syncParents() throws(DiskError) {
    var child = path
    while child != "/", child != "." {
      child = Self.parent(of: child) ?? "."
      let parent: any Directory
      do throws(DiskError) {
        parent = try files.directory(at: child)
        try parent.checkAccess()
      } catch {
        if error.kind == .shortage { throw error }
        // The process may not change this directory, so no earlier process of this user has created anything in it.
        return
      }
      try parent.sync()
    }
  }

  private static func parent(of path: String) -> String? {
    var trimmed = path[...]
    while trimmed.count > 1, trimmed.hasSuffix("/") { trimmed.removeLast() }
    guard let slash = trimmed.lastIndex(of: "/") else { return nil }
    return slash == trimmed.startIndex ? "/" : String(trimmed[..<slash])
  }

  /// Opens a file; nil if it does not exist.
  func openIfPresent(_ name: String, _ mode: FileMode) throws(DiskError) -> (any File)? {
    do throws(DiskError) {
      return try entries.open(name, mode)
    } catch {
      guard error.kind == .missing else { throw error }
      return nil
    }
  }

  /// The content of a small file as the disk has it; nil if the file does not exist.
  func contents(of name: String, atMost limit: Int) throws(DiskError) -> Bytes? {
    guard let file = try openIfPresent(name, .read) else { return nil }
    let size = min(try file.size(), limit)
    file.dropCache(at: 0, count: size)
    var buffer = ByteBuffer(capacity: size)
    try file.read(at: 0, count: size, into: &buffer)
    return buffer.freeze()
  }

  /// Reads and checks the entries of a plan, with the index by topic if the plan has one. Blocks the calling thread.
  public func perform(_ plan: ReadPlan) -> Result<CheckedRead, DiskError> {
    // A selection reads many small parts of its index, and then of its segment.
    var last: (name: JournalFileName, file: any File)?
    func readPart(_ name: JournalFileName, _ position: Int, _ count: Int) throws(DiskError) -> Bytes {
      let delayed = delayedWrites.withLock { $0.part(in: position..<position + count, of: name) }
      let file = if let last, last.name == name { last.file } else { try entries.open(name.text, .read) }
      last = (name, file)
      var buffer = ByteBuffer(capacity: count)
      try file.read(at: position, count: count, into: &buffer)
      delayed?.apply(to: &buffer, readFrom: position)
      return buffer.freeze()
    }
    return plan.perform(with: readPart) { read(plan) }
  }

  /// Reads the bytes of a plan. Blocks the calling thread. The error can be `missing` because retention removed the
  /// file after the plan was made.
  public func read(_ plan: ReadPlan) -> Result<Bytes, DiskError> {
    let first = readOnce(plan)
    // A bad sector is damage, which a new copy of the replica repairs. A disk that fails all reads may recover, and a
    // new copy on it would not help. A disk that fails some reads could be either, so the replica waits to see whether
    // the error persists.
    guard case .failure(let error) = first, error.kind == .failed || error.kind == .notPermitted, canReadMark else {
      return first
    }
    return readOnce(plan).mapError {
      $0.kind == error.kind ? DiskError(.unreadable, operation: "read", file: plan.file, code: $0.code) : $0
    }
  }

  private func readOnce(_ plan: ReadPlan) -> Result<Bytes, DiskError> {
    let delayed = delayedWrites.withLock { $0.part(in: plan.position..<plan.position + plan.length, of: plan.file) }
    var buffer = ByteBuffer(capacity: plan.length)
    do throws(DiskError) {
      try read(plan.file, at: plan.position, count: plan.length, bypassingCache: plan.bypassesCache, into: &buffer)
    } catch {
      return .failure(error)
    }
    delayed?.apply(to: &buffer, readFrom: plan.position)
    return .success(buffer.freeze())
  }

  private var canReadMark: Bool {
    var buffer = ByteBuffer()
    do throws(DiskError) { try read(.mark, at: 0, count: 1, bypassingCache: true, into: &buffer) } catch {
      return false
    }
    return true
  }

  private func read(
    _ name: JournalFileName, at position: Int, count: Int, bypassingCache: Bool, into buffer: inout ByteBuffer
  ) throws(DiskError) {
    let file = try entries.open(name.text, .read)
    let bypassingCache = bypassingCache && unconfirmedSyncs.load(ordering: .relaxed) == 0
    if bypassingCache { file.dropCache(at: position, count: count) }
    try file.read(at: position, count: count, into: &buffer)
    // Otherwise old messages would evict the pages that subscribers need from the page cache.
    if bypassingCache { file.dropCache(at: position, count: count) }
  }

  /// Performs an operation that takes disk space, with the help of the reserve if there is one.
  func allocating(_ bytes: Int, for purpose: DiskReserve.Purpose, _ operation: () throws(DiskError) -> Void)
    throws(DiskError)
  {
    guard let reserve else { return try operation() }
    try reserve.perform(needing: bytes, for: purpose, operation)
  }

  /// Creates a file and fills it. If that fails, the file is removed, because it only takes space.
  @discardableResult
  func create(_ name: String, _ mode: FileMode, _ fill: (any File) throws(DiskError) -> Void) throws(DiskError)
    -> any File
  {
    let file = try entries.open(name, mode)
    do throws(DiskError) {
      try fill(file)
      return file
    } catch let failure {
      // The first error is the cause. The next start removes a file that stays behind.
      do throws(DiskError) { try entries.remove(name) } catch { throw failure }
      throw failure
    }
  }

  /// Gives each of these files the same content, atomically: it has either the new or the old one.
  func replace(_ names: [String], with parts: [Bytes]) throws(DiskError) {
    try allocating(names.count * parts.reduce(0) { $0 + $1.count }, for: .replacement) { () throws(DiskError) in
      for name in names {
        let temporary = name + Self.temporarySuffix
        let isPrepared = prepared.withLock { $0?.name == temporary ? $0.take()?.header : nil } == parts[0]
        try create(temporary, isPrepared ? .write : .overwrite) { file throws(DiskError) in
          if !isPrepared { try write(parts, to: file) }
          try entries.rename(temporary, to: name)
        }
      }
      try entries.sync()
    }
  }

  /// After a power cut, the file can be missing, or have any content. An error always names it.
  func replaceWithoutSync(_ name: JournalFileName, with parts: [Bytes]) throws(DiskError) {
    let temporary = name.text + Self.temporarySuffix
    do throws(DiskError) {
      try allocating(parts.reduce(0) { $0 + $1.count }, for: .replacement) { () throws(DiskError) in
        try create(temporary, .overwrite) { file throws(DiskError) in
          try write(parts, to: file, syncing: false)
          try entries.rename(temporary, to: name.text)
        }
      }
    } catch {
      throw DiskError(error.kind, operation: error.operation, file: name, code: error.code)
    }
  }

  private func write(_ parts: [Bytes], to file: any File, syncing: Bool = true) throws(DiskError) {
    var position = 0
    for part in parts {
      try file.write(part, at: position)
      position += part.count
    }
    if syncing { try file.sync(withMetadata: true) }
  }

  /// Writes a snapshot to its temporary file in advance, so that `replace` only has to rename it. All commits wait for
  /// the thread that runs `replace`, and writing 100 MB takes a good part of a second. An unused earlier temporary file
  /// is removed first.
  public func prepare(_ snapshot: Snapshot?) {
    do throws(DiskError) {
      if let unused = prepared.withLock({ $0.take() }) { try entries.remove(unused.name) }
      guard let snapshot, reserve?.space.level == .ample else { return }
      let temporary = JournalFileName.snapshot(snapshot.offset).text + Self.temporarySuffix
      try create(temporary, .createNew) { file throws(DiskError) in
        try write([snapshot.header, snapshot.body], to: file)
      }
      prepared.withLock { $0 = (temporary, snapshot.header) }
    } catch {
      // Ignore the error. `replace` then writes the file itself, and reports the error if it persists.
      return
    }
  }

  /// The folder `shards` of this data directory; nil if it does not exist.
  func shardsFolder() throws(DiskError) -> (any Directory)? {
    do throws(DiskError) {
      return try files.directory(at: "\(path)/\(DataDirectory.shardsName)")
    } catch {
      guard error.kind == .missing else { throw error }
      return nil
    }
  }

  /// The shards that have a directory in this data directory, sorted.
  func shards() throws(DiskError) -> [ShardID] {
    let entries = try shardsFolder()?.list() ?? []
    return entries.compactMap { name, size in size == nil ? UInt16(name).map { ShardID($0) } : nil }.sorted()
  }

  /// Opens the directory of a shard in this data directory.
  func directory(of shard: ShardID, creating: Bool = false) throws(DiskError) -> DirectoryHandle {
    let folder = DataDirectory.path(of: shard, in: path)
    if creating { try Self.create(folder, in: files) }
    return try DirectoryHandle(path: folder, in: files, shard: shard, reserve: reserve)
  }
}
