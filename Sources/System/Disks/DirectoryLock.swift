internal import CLinux
internal import Core
internal import Glibc
internal import Journal

/// Prevents a second node from using a data directory. The lock is held for the lifetime of this value. The operating
/// system releases it when the process ends for any reason.
public final class DirectoryLock: Sendable {
  private let descriptor: Int32

  /// Locks the directory. `holder` describes this process for the error message of a second one.
  init(in directory: DirectoryHandle, holder: String) throws(DataDirectoryError) {
    let file: Int32
    do throws(DiskError) {
      file = try directory.open(Self.name, O_RDWR | O_CREAT)
    } catch {
      throw .unusable(directory.path, error)
    }
    guard flock(file, LOCK_EX | LOCK_NB) == 0 else {
      let code = errno
      let otherHolder = Self.text(of: file)
      close(file)
      guard code == EWOULDBLOCK else { throw .unusable(directory.path, DiskError(errno: code, "lock")) }
      throw .inUse(directory.path, holder: otherHolder)
    }
    descriptor = file
    do throws(DiskError) {
      guard ftruncate(file, 0) == 0 else { throw DiskError(errno: errno, "truncate lock") }
      try directory.allocating(Self.maximumBytes, for: .replacement) { () throws(DiskError) in
        try Bytes(holder).withUnsafeBytes { bytes throws(DiskError) in try FileIO.write(file, bytes, at: 0, Self.name) }
      }
    } catch {
      throw .unusable(directory.path, error)
    }
  }

  deinit { close(descriptor) }

  static let name = "lock"
  /// The maximum length of the holder's description.
  private static let maximumBytes = 512

  private static func text(of file: Int32) -> String {
    let text = String(unsafeUninitializedCapacity: maximumBytes) { buffer in
      max(0, pread(file, buffer.baseAddress, maximumBytes, 0))
    }
    return text.isEmpty ? "another process" : text
  }
}
