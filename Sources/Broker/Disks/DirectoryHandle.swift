public import Core
internal import GroupLogs
public import Journal
internal import Synchronization

/// A directory within a data directory. It can be used from any thread.
public final class DirectoryHandle: Sendable {
  public let path: String
  /// The shard whose journal is in this directory. If it is nil, writes never go to a group log, because the replay
  /// could not find the directory.
  let shard: ShardID?
  let files: any FileSystem
  let entries: any Directory
  let reserve: DiskReserve?
  /// Because of these, the writer and the readers of a journal must use the same handle.
  let delayedWrites = Mutex(DelayedWrites())

  public static let temporarySuffix = ".new"
  /// Much larger than any of the text files.
  private static let maximumTextBytes = 256 << 10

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
      // The next attempt would take the directory for durable.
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
        // No process of this user has created anything there.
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

  /// The content of a small text file; nil if the file does not exist.
  func text(of name: String) throws(DiskError) -> String? {
    try openIfPresent(name, .read)?.text(atMost: Self.maximumTextBytes)
  }

  /// Reads the bytes of a plan. Blocks the calling thread. The error can be `missing` because retention removed the
  /// file after the plan was made.
  public func read(_ plan: ReadPlan) -> Result<Bytes, DiskError> {
    let first = readOnce(plan)
    // A bad sector is damage that a new copy repairs. A disk that fails all reads may recover, and a new copy on it
    // would be of no use.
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
    if bypassingCache { file.dropCache(at: position, count: count) }
    try file.read(at: position, count: count, into: &buffer)
    // Otherwise old messages would displace those that subscribers need.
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

  /// Replaces a file atomically: it has either the new or the old content.
  func replace(_ name: String, with parts: [Bytes]) throws(DiskError) {
    let temporary = name + Self.temporarySuffix
    try allocating(parts.reduce(0) { $0 + $1.count }, for: .replacement) { () throws(DiskError) in
      try create(temporary, .overwrite) { file throws(DiskError) in
        var position = 0
        for part in parts {
          try file.write(part, at: position)
          position += part.count
        }
        try file.sync(withMetadata: true)
        try entries.rename(temporary, to: name)
      }
      try entries.sync()
    }
  }

  func replace(_ name: String, text: String) throws(DiskError) { try replace(name, with: [Bytes(text)]) }

  /// The shards that have a directory in this data directory, sorted.
  func shards() throws(DiskError) -> [ShardID] {
    try files.directory(at: "\(path)/\(DataDirectory.shardsName)").list().compactMap { name, size in
      size == nil ? UInt16(name).map { ShardID($0) } : nil
    }.sorted()
  }

  /// Opens the directory of a shard in this data directory.
  func directory(of shard: ShardID, creating: Bool = false) throws(DiskError) -> DirectoryHandle {
    let folder = DataDirectory.path(of: shard, in: path)
    if creating { try Self.create(folder, in: files) }
    return try DirectoryHandle(path: folder, in: files, shard: shard, reserve: reserve)
  }
}
