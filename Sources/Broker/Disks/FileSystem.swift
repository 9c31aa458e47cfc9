public import Core
public import Journal

/// The POSIX-like file operations that a node uses. Linux provides the real implementation, and the simulator its own.
///
/// A power failure can undo any change to a file until `File.sync` returns, and any change to a directory until
/// `Directory.sync` returns.
///
/// Only opening, listing and reading can fail with a `shortage`.
public protocol FileSystem: Sendable {
  func directory(at path: String) throws(DiskError) -> any Directory
  /// Returns false if it exists already. Its parent must exist.
  func makeDirectory(at path: String) throws(DiskError) -> Bool
  /// The directory must be empty. Does nothing if it does not exist.
  func removeDirectory(at path: String) throws(DiskError)
  /// Reads one of the operator's files, which can also be a pipe.
  func contents(of path: String, atMost limit: Int) throws(FileReadError) -> Bytes
  /// Changes when the file is replaced or written; nil if it does not exist.
  func version(of path: String) -> [Int]?
}

/// A file cannot be read.
public struct FileReadError: Error {
  public let reason: String

  public init(reason: String) { self.reason = reason }
}

/// An open directory. It can be used from any thread.
public protocol Directory: AnyObject, Sendable {
  /// The names and sizes of the entries. The size is nil for anything but a regular file.
  func list() throws(DiskError) -> [(name: String, size: Int?)]
  func open(_ name: String, _ mode: FileMode) throws(DiskError) -> any File
  func rename(_ old: String, to new: String) throws(DiskError)
  /// Adds a hard link to the file with this name in the directory at `source`. Returns false if the file system cannot
  /// do that.
  func link(_ name: String, from source: String) throws(DiskError) -> Bool
  /// Does nothing if the file does not exist.
  func remove(_ name: String) throws(DiskError)
  /// Makes the creation, renaming and removal of its entries durable.
  func sync() throws(DiskError)
  /// Throws unless this process may read and change the directory.
  func checkAccess() throws(DiskError)
  /// The size of the file system and its free part; nil if it reports none.
  func space() -> (capacity: Int, free: Int)?
  /// Whether the file system cannot create a file, whatever space it has.
  func lacksInodes() -> Bool
}

/// How a file is opened.
public enum FileMode: Sendable {
  case read
  /// Reads and writes an existing file. The following modes also read and write.
  case write
  case createIfMissing
  /// The file must not exist.
  case createNew
  /// An existing file loses its content.
  case overwrite
}

/// An open file. It is closed when its last reference is gone.
public protocol File: AnyObject {
  func size() throws(DiskError) -> Int
  /// Returns the number of bytes, which is less than `count` only at the end of the file.
  func read(at position: Int, count: Int, into start: UnsafeMutableRawPointer) throws(DiskError) -> Int
  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError)
  /// Takes disk space for this part, and extends the file with zeroes if necessary. After an error, a part of the space
  /// may be taken.
  func allocate(from start: Int, to end: Int) throws(DiskError)
  func truncate(to length: Int) throws(DiskError)
  /// Makes the content durable. `withMetadata` includes what reading the content does not need.
  func sync(withMetadata: Bool) throws(DiskError)
  /// Begins a sync without metadata, so that the syncs of several files overlap.
  func beginSync() -> PendingSync
  /// Starts writing the changed pages to disk, so that a following sync takes less time.
  func startWriteback()
  /// Removes the unchanged pages of this part from the page cache, so that the next read gets them from the disk.
  func dropCache(at position: Int, count: Int)
  /// Promises that the file is only written from now on, and that each write continues the previous one or begins a
  /// block of 4 KiB, whose rest may become zero. Such writes can bypass the page cache. The file must be durable.
  func beginSequentialWrites()
  /// Locks the file until it is closed. Returns false if it is locked already.
  func lock() throws(DiskError) -> Bool
}

extension File {
  /// Appends up to `count` bytes to the buffer.
  func read(at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {
    let length = try read(at: position, count: count, into: buffer.reserve(count))
    buffer.advance(length)
  }

  func dropCache() throws(DiskError) { dropCache(at: 0, count: try size()) }

  func readAll() throws(DiskError) -> Bytes {
    var buffer = ByteBuffer()
    try read(at: 0, count: size(), into: &buffer)
    return buffer.freeze()
  }

  func write(_ bytes: Bytes, at position: Int) throws(DiskError) {
    try bytes.withUnsafeBytes { all throws(DiskError) in try write(all, at: position) }
  }

  /// The start of a small text file.
  func text(atMost count: Int) throws(DiskError) -> String {
    var buffer = ByteBuffer(capacity: count)
    try read(at: 0, count: count, into: &buffer)
    return buffer.freeze().text
  }
}
