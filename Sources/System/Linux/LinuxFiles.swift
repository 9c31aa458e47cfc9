internal import CLinux
public import Core
public import Disks
internal import Glibc
public import Journal
internal import Synchronization

/// The real files.
public struct LinuxFiles: FileSystem {
  public init() {}

  public func directory(at path: String) throws(DiskError) -> any Directory {
    let opened = tidings_disk_open(AT_FDCWD, path, O_RDONLY | O_DIRECTORY, 0)
    guard opened >= 0 else { throw DiskError(errno: -opened, "open \(path)") }
    return LinuxDirectory(opened, path: path)
  }

  public func makeDirectory(at path: String) throws(DiskError) -> Bool {
    if mkdir(path, 0o755) == 0 { return true }
    guard errno == EEXIST else { throw DiskError(errno: errno, "make") }
    return false
  }

  public func removeDirectory(at path: String) throws(DiskError) {
    guard rmdir(path) == 0 || errno == ENOENT else { throw DiskError(errno: errno, "delete", path) }
  }

  public func contents(of path: String, atMost limit: Int) throws(FileReadError) -> Bytes {
    try FileReader.read(path, atMost: limit)
  }

  public func version(of path: String) -> [Int]? {
    var found = stat()
    return stat(path, &found) == 0
      ? [Int(truncatingIfNeeded: found.st_ino), found.st_mtim.tv_sec, found.st_mtim.tv_nsec] : nil
  }

  /// Whether the file system allows files in this directory at all, regardless of permissions.
  public static func supportsFiles(_ path: String) -> Bool { tidings_disk_holds_files(path) != 0 }
}

private final class LinuxDirectory: Directory {
  private let descriptor: Int32
  private let path: String

  init(_ descriptor: Int32, path: String) {
    self.descriptor = descriptor
    self.path = path
  }

  deinit { close(descriptor) }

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

  func open(_ name: String, _ mode: FileMode) throws(DiskError) -> any File {
    let flags: Int32 =
      switch mode {
      case .read: O_RDONLY
      case .write: O_RDWR
      case .createIfMissing: O_RDWR | O_CREAT
      case .createNew: O_RDWR | O_CREAT | O_EXCL
      case .overwrite: O_RDWR | O_CREAT | O_TRUNC
      }
    let opened = tidings_disk_open(descriptor, name, flags, 0o644)
    guard opened >= 0 else { throw DiskError(errno: -opened, "open", name) }
    // An error names the file that a temporary one replaces.
    return LinuxFile(
      opened,
      name: name.hasSuffix(DirectoryHandle.temporarySuffix)
        ? String(name.dropLast(DirectoryHandle.temporarySuffix.count)) : name)
  }

  func rename(_ old: String, to new: String) throws(DiskError) {
    let result = outlastingShortage { resultOrError(renameat(descriptor, old, descriptor, new)) }
    guard result == 0 else { throw DiskError(errno: Int32(-result), "rename", new) }
  }

  func link(_ name: String, from source: String) throws(DiskError) -> Bool {
    let result = outlastingShortage { resultOrError(linkat(AT_FDCWD, "\(source)/\(name)", descriptor, name, 0)) }
    switch Int32(-result) {
    case 0: return true
    case EPERM, EOPNOTSUPP, ENOSYS, EXDEV, EMLINK: return false
    case let code: throw DiskError(errno: code, "link", name)
    }
  }

  func remove(_ name: String) throws(DiskError) {
    let result = outlastingShortage { resultOrError(unlinkat(descriptor, name, 0)) }
    guard result == 0 || result == -Int(ENOENT) else { throw DiskError(errno: Int32(-result), "delete", name) }
  }

  func sync() throws(DiskError) {
    guard fsync(descriptor) == 0 else { throw DiskError(errno: errno, "sync directory", path).afterSync }
  }

  func checkAccess() throws(DiskError) {
    guard access(path, R_OK | W_OK | X_OK) == 0 else { throw DiskError(errno: errno, "write") }
  }

  func lacksInodes() -> Bool {
    var found = statvfs()
    return fstatvfs(descriptor, &found) == 0 && found.f_files > 0 && found.f_favail == 0
  }

  func space() -> (capacity: Int, free: Int)? {
    var found = statvfs()
    guard fstatvfs(descriptor, &found) == 0, found.f_blocks > 0 else { return nil }
    let block = max(1, Int(clamping: found.f_frsize))
    return (
      min(Int(clamping: found.f_blocks), .max / block) * block, min(Int(clamping: found.f_bavail), .max / block) * block
    )
  }
}

private final class LinuxFile: File {
  let descriptor: Int32
  private let name: String
  private var directWriter: DirectWriter?

  init(_ descriptor: Int32, name: String) {
    self.descriptor = descriptor
    self.name = name
  }

  deinit { close(descriptor) }

  private func failure(_ operation: String, _ code: Int32) -> DiskError {
    DiskError(errno: code, JournalFileName(name) == nil ? "\(operation) \(name)" : operation, name)
  }

  func size() throws(DiskError) -> Int {
    var status = stat()
    let result = outlastingShortage { resultOrError(fstat(descriptor, &status)) }
    guard result == 0 else { throw failure("inspect", Int32(-result)) }
    return Int(status.st_size)
  }

  func read(at position: Int, count: Int, into start: UnsafeMutableRawPointer) throws(DiskError) -> Int {
    StepCounter.noteProgress()
    var done = 0
    while done < count {
      let length = pread(descriptor, start + done, count - done, off_t(position + done))
      if length == 0 { break }
      guard length > 0 || errno == EINTR else { throw failure("read", errno) }
      done += max(0, length)
    }
    return done
  }

  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
    guard let directWriter else { return try writeAll(bytes, position) }
    try directWriter.write(bytes, at: position, with: writeAll)
  }

  private func writeAll(_ bytes: UnsafeRawBufferPointer, _ position: Int) throws(DiskError) {
    var done = 0
    while done < bytes.count {
      let start = bytes.baseAddress.unsafelyUnwrapped + done
      let length = outlastingShortage {
        resultOrError(pwrite(descriptor, start, bytes.count - done, off_t(position + done)))
      }
      guard length >= 0 else { throw failure("write", Int32(-length)) }
      done += length
    }
  }

  func allocate(from start: Int, to end: Int) throws(DiskError) {
    let result = outlastingShortage { Int(tidings_disk_allocate(descriptor, Int64(start), Int64(end))) }
    guard result == 0 else { throw failure("reserve", Int32(-result)) }
  }

  func truncate(to length: Int) throws(DiskError) {
    let result = outlastingShortage { resultOrError(ftruncate(descriptor, off_t(length))) }
    guard result == 0 else { throw failure("truncate", Int32(-result)) }
  }

  func sync(withMetadata: Bool) throws(DiskError) {
    StepCounter.noteProgress()
    guard (withMetadata ? fsync(descriptor) : fdatasync(descriptor)) == 0 else {
      throw failure("sync", errno).afterSync
    }
  }

  func beginSync() -> PendingSync {
    let sync = BackgroundSync(of: self)
    return PendingSync { [self] () throws(DiskError) in
      let code = sync.wait()
      guard code == 0 else { throw failure("sync", code).afterSync }
    }
  }

  func startWriteback() { tidings_disk_start_writing(descriptor) }

  /// This is only advice, so errors do not matter. The kernel keeps pages that the range covers only in part, so the
  /// range is widened.
  func dropCache(at position: Int, count: Int) {
    let page = Int(getpagesize())
    posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM)
    posix_fadvise(
      descriptor, off_t(position / page * page), off_t(position % page + count + page - 1), POSIX_FADV_DONTNEED)
  }

  func beginSequentialWrites() {
    var status = stat()
    if fstat(descriptor, &status) == 0, Int(status.st_size).isMultiple(of: DirectWriter.block) {
      directWriter = DirectWriter(descriptor)
    }
  }

  func lock() throws(DiskError) -> Bool {
    if flock(descriptor, LOCK_EX | LOCK_NB) == 0 { return true }
    guard errno == EWOULDBLOCK else { throw failure("lock", errno) }
    return false
  }
}

/// An `fdatasync` on a thread of its own. Starting one costs far less than a sync, and io_uring is forbidden in most
/// containers.
private final class BackgroundSync {
  private final class Outcome: Sendable {
    let code = Atomic<Int32>(EINPROGRESS)
  }

  /// Keeps the descriptor open.
  private let file: LinuxFile
  private let outcome = Outcome()
  private var thread: POSIXThread?

  init(of file: LinuxFile) {
    self.file = file
    let sync: @Sendable () -> Void = { [outcome, descriptor = file.descriptor] in
      outcome.code.store(fdatasync(descriptor) == 0 ? 0 : errno, ordering: .releasing)
    }
    // A process at its limit of threads only takes longer.
    do { thread = try POSIXThread.start(named: "journal-sync", sync) } catch { sync() }
  }

  deinit { thread?.join() }

  /// Returns the error number, or 0.
  func wait() -> Int32 {
    thread.take()?.join()
    return outcome.code.load(ordering: .acquiring)
  }
}

private func isShortage(_ code: Int32) -> Bool { [EMFILE, ENFILE, ENOMEM, ENOBUFS, EAGAIN, ENOLCK].contains(code) }

/// Makes a system call on an open file or directory, and retries it while the kernel is out of memory. Returns its
/// result, or the negative error number.
///
/// Such a call is one step of an operation that can be neither undone nor restarted, so the thread waits here.
/// Meanwhile, the node sees a disk that hangs.
private func outlastingShortage(_ call: () -> Int) -> Int {
  StepCounter.noteProgress()
  var retry = RetrySchedule(first: .milliseconds(1), longest: .milliseconds(500))
  while true {
    let result = call()
    guard result < 0, result == -Int(EINTR) || isShortage(Int32(-result)) else { return result }
    retry.failed(at: .zero)
    usleep(UInt32((retry.dueAt ?? .zero).nanoseconds / 1000))
  }
}

private func resultOrError(_ result: some BinaryInteger) -> Int { result < 0 ? -Int(errno) : Int(result) }

extension DiskError {
  /// The kernel may have dropped the pages of a sync that failed for any reason, so a second one could wrongly succeed.
  fileprivate var afterSync: DiskError {
    kind == .shortage ? DiskError(.failed, operation: operation, file: file, code: code) : self
  }

  init(errno code: Int32, _ operation: String, _ name: String? = nil) {
    let kind: Kind =
      switch code {
      case ENOSPC, EDQUOT: .noSpace
      case _ where isShortage(code): .shortage
      case ENOENT: .missing
      case EACCES, EPERM, EROFS: .notPermitted
      default: .failed
      }
    self.init(kind, operation: operation, file: name.flatMap { JournalFileName($0) }, code: code)
  }
}
