internal import Core
internal import Journal

/// Prevents a second process from using a data directory. The lock is held for the lifetime of this value. The
/// operating system releases it when the process ends for any reason.
final class DirectoryLock: Sendable {
  static let name = "lock"
  /// The maximum length of the holder's description.
  private static let maximumBytes = 512

  /// Nil for a copy of a data directory without the file.
  private nonisolated(unsafe) let file: (any File)?

  /// Locks the directory. `holder` describes this process for the error message of a second one. Without it, the
  /// directory stays unchanged.
  init(in directory: DirectoryHandle, holder: String?) throws(DataDirectoryError) {
    let (file, otherHolder) = try DataDirectory.mappingDiskErrors(directory.path) {
      () throws(DiskError) -> ((any File)?, String?) in
      guard let file = try directory.openIfPresent(Self.name, holder == nil ? .read : .createIfMissing) else {
        return (nil, nil)
      }
      guard try file.lock() else { return (nil, try file.text(atMost: Self.maximumBytes)) }
      guard let holder else { return (file, nil) }
      try file.truncate(to: 0)
      try directory.allocating(Self.maximumBytes, for: .replacement) { () throws(DiskError) in
        try file.write(Bytes(holder), at: 0)
      }
      return (file, nil)
    }
    if let otherHolder { throw .inUse(directory.path, holder: otherHolder.isEmpty ? "another process" : otherHolder) }
    self.file = file
  }
}
