internal import CLinux
public import Core
internal import Glibc
internal import GroupLogs
public import Journal
internal import Synchronization

/// An open directory. All file system calls are made through it and `RealDisk`. It can be used from any thread.
public final class DirectoryHandle: Sendable {
  public let path: String
  /// The shard whose journal is in this directory. If it is nil, writes never go to a group log, because the replay
  /// could not find the directory.
  let shard: ShardID?
  let descriptor: Int32
  let reserve: DiskReserve?
  /// Because of these, the writer and the readers of a journal must use the same handle.
  let delayedWrites = Mutex(DelayedWrites())

  /// Opens an existing directory.
  public init(path: String, shard: ShardID? = nil, reserve: DiskReserve? = nil) throws(DiskError) {
    let opened = tidings_disk_open(AT_FDCWD, path, O_RDONLY | O_DIRECTORY, 0)
    guard opened >= 0 else { throw DiskError(errno: -opened, "open \(path)") }
    self.path = path
    self.shard = shard
    self.reserve = reserve
    descriptor = opened
  }

  deinit { close(descriptor) }

  /// The names and sizes of the entries. The size is nil for anything but a regular file.
  func list() throws(DiskError) -> [(name: String, size: Int?)] {
    var found: [(name: String, size: Int?)] = []
    let result = withUnsafeMutablePointer(to: &found) { pointer in
      tidings_disk_list(descriptor, pointer) { context, name, size in
        guard let context, let name else { return }
        let list = context.assumingMemoryBound(to: [(name: String, size: Int?)].self)
        list.pointee.append((String(cString: name), size < 0 ? nil : Int(size)))
      }
    }
    guard result == 0 else { throw DiskError(errno: -result, "list") }
    return found
  }

  func open(_ name: String, _ flags: Int32) throws(DiskError) -> Int32 {
    let opened = tidings_disk_open(descriptor, name, flags, 0o644)
    guard opened >= 0 else { throw DiskError(errno: -opened, "open", name) }
    return opened
  }

  /// Makes the creation, renaming and removal of files in this directory durable.
  func sync() throws(DiskError) {
    try check(fsync(descriptor), "sync directory", path)
  }

  /// Removes a file. Does nothing if it does not exist.
  func remove(_ name: String) throws(DiskError) {
    guard unlinkat(descriptor, name, 0) != 0, errno != ENOENT else { return }
    throw DiskError(errno: errno, "delete", name)
  }

  /// Removes the directory, which must be empty.
  func removeDirectory() throws(DiskError) {
    guard rmdir(path) != 0, errno != ENOENT else { return }
    throw DiskError(errno: errno, "delete", path)
  }

  /// Performs an operation that takes disk space, with the help of the reserve if there is one.
  func allocating(_ bytes: Int, for purpose: DiskReserve.Purpose, _ operation: () throws(DiskError) -> Void) throws(DiskError) {
    guard let reserve else { return try operation() }
    try reserve.perform(needing: bytes, for: purpose, operation)
  }

  /// Replaces a file atomically: it has either the new or the old content, durably.
  func replace(_ name: String, with parts: [UnsafeRawBufferPointer], durable: Bool) throws(DiskError) {
    try allocating(parts.reduce(0) { $0 + $1.count }, for: .replacement) { () throws(DiskError) in
      try writeAndRename(name, parts, durable: durable)
    }
  }

  private func writeAndRename(_ name: String, _ parts: [UnsafeRawBufferPointer], durable: Bool) throws(DiskError) {
    let temporary = name + Self.temporarySuffix
    do throws(DiskError) {
      let file = try open(temporary, O_WRONLY | O_CREAT | O_TRUNC)
      defer { close(file) }
      var position = 0
      for part in parts {
        try FileIO.write(file, part, at: position, name)
        position += part.count
      }
      if durable { try check(fsync(file), "sync", name) }
      try check(renameat(descriptor, temporary, descriptor, name), "rename", name)
    } catch {
      // The old file is unchanged. Remove the temporary file, which only takes space.
      unlinkat(descriptor, temporary, 0)
      throw error
    }
    if durable { try sync() }
  }

  static let temporarySuffix = ".new"

  private func check(_ result: Int32, _ operation: String, _ name: String) throws(DiskError) {
    guard result == 0 else { throw DiskError(errno: errno, operation, name) }
  }
}

/// Reads and writes that continue until they are complete.
enum FileIO {
  static func write(_ file: Int32, _ bytes: UnsafeRawBufferPointer, at position: Int, _ name: @autoclosure () -> String) throws(DiskError) {
    var done = 0
    while done < bytes.count {
      let written = pwrite(file, bytes.baseAddress.unsafelyUnwrapped + done, bytes.count - done, off_t(position + done))
      if written < 0 {
        guard errno == EINTR else { throw DiskError(errno: errno, "write", name()) }
      } else {
        done += written
      }
    }
  }

  /// Reads up to `count` bytes. The result is shorter only at the end of the file.
  static func read(
    _ file: Int32, at position: Int, count: Int, into start: UnsafeMutableRawPointer, _ name: @autoclosure () -> String
  ) throws(DiskError) -> Int {
    var done = 0
    while done < count {
      let got = pread(file, start + done, count - done, off_t(position + done))
      if got < 0 {
        guard errno == EINTR else { throw DiskError(errno: errno, "read", name()) }
      } else if got == 0 {
        break
      } else {
        done += got
      }
    }
    return done
  }
}

extension DiskError {
  init(errno code: Int32, _ operation: String, _ name: String? = nil) {
    let kind: Kind =
      switch code {
      case ENOSPC, EDQUOT: .noSpace
      case ENOENT: .missing
      case EACCES, EPERM, EROFS: .notPermitted
      default: .failed
      }
    self.init(kind, operation: operation, file: name.flatMap { JournalFileName($0) }, code: code)
  }
}
