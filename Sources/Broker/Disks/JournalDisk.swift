public import Core
package import WAL
public import Journal
internal import Synchronization

/// The `Disk` of one shard's journal, backed by the shard's directory. Only one thread may use it at a time.
public final class JournalDisk: Disk {
  public let directory: DirectoryHandle
  /// Files that are written repeatedly.
  private var openFiles: [JournalFileName: any File] = [:]
  /// Nearly always the active segment.
  private var lastUsed: (name: JournalFileName, file: any File)?
  /// The files whose pages were dropped from the cache.
  private var uncached: Set<JournalFileName> = []

  public init(directory: DirectoryHandle) {
    self.directory = directory
  }

  /// Lists the journal's files. Also removes files left over from interrupted replacements, so call it only while
  /// opening.
  public func list() throws(DiskError) -> [DiskFile] {
    var files: [DiskFile] = []
    for (name, size) in try directory.entries.list() {
      guard let size else { continue }
      if let known = JournalFileName(name) {
        files.append(DiskFile(name: known, size: size))
      } else if name.hasSuffix(DirectoryHandle.temporarySuffix),
        JournalFileName(String(name.dropLast(DirectoryHandle.temporarySuffix.count))) != nil
      {
        try directory.entries.remove(name)
      }
    }
    return files
  }

  /// Reads what is on the disk. After a failed sync, the page cache keeps bytes that the disk does not have, and can
  /// lose them at any moment.
  public func read(
    _ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer
  ) throws(DiskError) {
    guard count > 0 else { return }
    if uncached.insert(name).inserted { try directory.entries.open(name.text, .read).dropCache() }
    try file(name).read(at: position, count: count, into: &buffer)
  }

  public func perform(_ operation: DiskOperation) throws(DiskError) {
    let name = operation.file
    switch operation {
    case .create(_, let reserve):
      closeFile(name)
      openFiles[name] = try directory.create(name.text, .createNew) { file throws(DiskError) in
        try grow(file, to: reserve)
        // All commits wait for this thread. Either sync may end first: opening accepts an empty file, and a missing one.
        let size = file.beginSync()
        try directory.entries.sync()
        try size.wait()
      }
    case .reserve(_, let upTo): try grow(file(name), to: upTo)
    case .write(_, let position, let bytes): try file(name).write(bytes, at: position)
    case .sync: try file(name).sync(withMetadata: false)
    case .truncate(_, let length):
      try file(name).truncate(to: length)
      try file(name).sync(withMetadata: true)
      closeFile(name) // A segment is truncated when it is complete and is not written again.
    case .release(_, let length):
      try file(name).truncate(to: length)
      closeFile(name)
    case .delete:
      closeFile(name)
      try directory.entries.remove(name.text)
      // Otherwise a power cut could bring back an index or a segment with entries that were truncated.
      if !name.isDisposable { try directory.entries.sync() }
    case .replace(_, let header, let body) where !name.isReplacedDurably:
      try directory.replaceWithoutSync(name, with: [header, body])
    case .replace(_, let header, let body):
      closeFile(name)
      try directory.replace([name.text], with: [header, body])
    }
  }

  private func grow(_ file: any File, to length: Int) throws(DiskError) {
    let before = try file.size()
    try directory.allocating(length - before, for: .log) { () throws(DiskError) in
      do throws(DiskError) {
        try file.allocate(from: before, to: length)
      } catch {
        // Some of the space may have been reserved. Release it, so that the request fails completely.
        if error.kind == .noSpace { try file.truncate(to: before) }
        throw error
      }
    }
  }

  package func withDelayedWrites<Result: Sendable>(_ body: (inout DelayedWrites) -> Result) -> Result {
    directory.delayedWrites.withLock { body(&$0) }
  }

  package func open(_ name: JournalFileName) throws(DiskError) {
    do throws(DiskError) { _ = try file(name) } catch { if error.kind == .shortage { throw error } }
  }

  package func requireOpenFiles() throws(DiskError) {
    do throws(DiskError) {
      // The open directory would follow a folder that was moved away.
      let named = try directory.files.directory(at: directory.path)
      for name in openFiles.keys.map(\.text).sorted() { _ = try named.open(name, .read) }
    } catch {
      // Other errors prove nothing, and the writes report their own.
      if error.kind == .missing { throw error }
    }
  }

  package func startWriteback(_ name: JournalFileName) { openFiles[name]?.startWriteback() }

  package func beginSync(_ name: JournalFileName) throws(DiskError) -> PendingSync {
    directory.unconfirmedSyncs.add(1, ordering: .relaxed)
    let sync = try file(name).beginSync()
    return PendingSync { [directory] () throws(DiskError) in
      try sync.wait()
      directory.unconfirmedSyncs.subtract(1, ordering: .relaxed)
    }
  }

  private func file(_ name: JournalFileName) throws(DiskError) -> any File {
    if let lastUsed, lastUsed.name == name { return lastUsed.file }
    // Each write of the term and vote is complete, so it can replace a lost file. A failure would stop all shards that
    // share the write-ahead log.
    let mode: FileMode = name == .hardState ? .createIfMissing : .write
    let opened = if let known = openFiles[name] { known } else { try directory.entries.open(name.text, mode) }
    openFiles[name] = opened
    lastUsed = (name, opened)
    return opened
  }

  private func closeFile(_ name: JournalFileName) { if openFiles.removeValue(forKey: name) != nil { lastUsed = nil } }
}

extension JournalDisk: WritableDisk {}
