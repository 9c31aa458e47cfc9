internal import CLinux
public import Core
internal import Glibc
package import GroupLogs
public import Journal
internal import Synchronization

/// What must happen before a write is acknowledged.
public enum Durability: Hashable, Sendable {
  /// The data is on disk.
  case fsync
  /// The data is in the page cache of the operating system. A power cut loses it.
  case memory
}

/// The directory of one shard on the real disk. Only one thread may use it at a time.
public final class RealDisk: Disk {
  public let directory: DirectoryHandle
  public let durability: Durability
  /// Descriptors of files that are written repeatedly.
  private var descriptors: [JournalFileName: Int32] = [:]
  /// Nearly always the active segment.
  private var lastUsed: (name: JournalFileName, descriptor: Int32)?

  public init(directory: DirectoryHandle, durability: Durability = .fsync) {
    self.directory = directory
    self.durability = durability
  }

  deinit {
    for descriptor in descriptors.values { close(descriptor) }
  }

  /// Lists the journal's files. Also removes files left over from interrupted replacements, so call it only while
  /// opening.
  public func list() throws(DiskError) -> [DiskFile] {
    var files: [DiskFile] = []
    for (name, size) in try directory.list() {
      guard let size else { continue }
      if let known = JournalFileName(name) {
        files.append(DiskFile(name: known, size: size))
      } else if name.hasSuffix(DirectoryHandle.temporarySuffix),
        JournalFileName(String(name.dropLast(DirectoryHandle.temporarySuffix.count))) != nil
      {
        try directory.remove(name)
      }
    }
    return files
  }

  public func read(
    _ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer
  ) throws(DiskError) {
    guard count > 0 else { return }
    let got = try FileIO.read(descriptor(of: name), at: position, count: count, into: buffer.reserve(count), name.text)
    buffer.advance(got)
  }

  public func perform(_ operation: DiskOperation) throws(DiskError) {
    let name = operation.file
    switch operation {
    case .create(_, let reserve): try create(name, reserve: reserve)
    case .reserve(_, let upTo): try grow(name, to: upTo)
    case .write(_, let position, let bytes):
      let file = try descriptor(of: name)
      try bytes.withUnsafeBytes { all throws(DiskError) in try FileIO.write(file, all, at: position, name.text) }
    case .sync:
      guard durability == .fsync else { return }
      try check(fdatasync(descriptor(of: name)), "sync", name)
    case .truncate(_, let length):
      let file = try descriptor(of: name)
      try check(ftruncate(file, off_t(length)), "truncate", name)
      if durability == .fsync { try check(fsync(file), "sync", name) }
      closeFile(name) // A segment is truncated when it is complete and is not written again.
    case .delete:
      closeFile(name)
      try directory.remove(name.text)
    case .replace(_, let header, let body):
      closeFile(name)
      // The old version of a segment is deleted next. A power cut may lose the newest messages, but not all of a segment.
      let isSegment = if case .segment = name { true } else { false }
      try header.withUnsafeBytes { head throws(DiskError) in
        try body.withUnsafeBytes { rest throws(DiskError) in
          try directory.replace(name.text, with: [head, rest], durable: durability == .fsync || isSegment)
        }
      }
    }
  }

  private func create(_ name: JournalFileName, reserve: Int) throws(DiskError) {
    let file = try directory.open(name.text, O_RDWR | O_CREAT | O_EXCL)
    descriptors[name] = file
    lastUsed = nil
    do throws(DiskError) {
      try grow(name, to: reserve)
      guard durability == .fsync else { return }
      try check(fsync(file), "sync", name)
      try directory.sync()
    } catch {
      closeFile(name)
      unlinkat(directory.descriptor, name.text, 0)
      throw error
    }
  }

  private func grow(_ name: JournalFileName, to length: Int) throws(DiskError) {
    let file = try descriptor(of: name)
    var status = stat()
    try check(fstat(file, &status), "inspect", name)
    let before = Int(status.st_size)
    try directory.allocating(length - before, for: .log) { () throws(DiskError) in
      let result = tidings_disk_allocate(file, Int64(before), Int64(length))
      guard result != 0 else { return }
      // Some of the space may have been reserved. Release it, so that the request fails completely.
      if result == -ENOSPC || result == -EDQUOT { try check(ftruncate(file, off_t(before)), "truncate", name) }
      throw DiskError(errno: -result, "reserve", name.text)
    }
  }

  package func withDelayedWrites<Result: Sendable>(_ body: (inout DelayedWrites) -> Result) -> Result {
    directory.delayedWrites.withLock { body(&$0) }
  }

  package func startWriteback(_ name: JournalFileName) {
    guard durability == .fsync, let descriptor = descriptors[name] else { return }
    tidings_disk_start_writing(descriptor)
  }

  private func descriptor(of name: JournalFileName) throws(DiskError) -> Int32 {
    if let lastUsed, lastUsed.name == name { return lastUsed.descriptor }
    let opened = if let known = descriptors[name] { known } else { try directory.open(name.text, O_RDWR) }
    descriptors[name] = opened
    lastUsed = (name, opened)
    return opened
  }

  private func closeFile(_ name: JournalFileName) {
    guard let descriptor = descriptors.removeValue(forKey: name) else { return }
    lastUsed = nil
    close(descriptor)
  }

  private func check(_ result: Int32, _ operation: String, _ name: JournalFileName) throws(DiskError) {
    guard result == 0 else { throw DiskError(errno: errno, operation, name.text) }
  }
}

extension RealDisk: WritableDisk {}
