public import Core

/// The directory of one shard, as `JournalLog.open` and reads use it. All calls are synchronous.
public protocol Disk: ~Copyable {
  /// Returns the files of the journal in any order. Other files are ignored.
  mutating func list() throws(DiskError) -> [DiskFile]

  /// Appends up to `count` bytes from `position` to `buffer`. It appends fewer bytes only if the file ends before.
  mutating func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer)
    throws(DiskError)

  /// Performs one operation.
  mutating func perform(_ operation: DiskOperation) throws(DiskError)
}

/// A sync that runs in the background.
public struct PendingSync {
  /// When this returns, all that was written before the sync began is durable. Call it at most once.
  public let wait: () throws(DiskError) -> Void

  public init(wait: @escaping () throws(DiskError) -> Void) { self.wait = wait }
}

/// The name and size of a file in a journal's directory.
public struct DiskFile: Hashable, Sendable {
  public var name: JournalFileName
  public var size: Int

  public init(name: JournalFileName, size: Int) {
    self.name = name
    self.size = size
  }
}

/// An error of the disk or the file system.
public struct DiskError: Error, Hashable, Sendable {
  public enum Kind: Hashable, Sendable {
    /// The disk is full or a quota is reached.
    case noSpace
    /// The process or the machine lacks file descriptors or memory at the moment. The operation had no effect, and can
    /// be repeated.
    case shortage
    /// The file does not exist.
    case missing
    /// This file cannot be read at the moment, while others can.
    case unreadable
    /// The permissions do not allow the operation, or the file system is read-only.
    case notPermitted
    /// A newer release wrote the file. This release must not change it.
    case newerRelease
    /// Any other error. Afterwards, the state of the disk is unknown.
    case failed
  }

  public var kind: Kind
  /// The operation that failed, in one word: `write`, `sync`, …
  public var operation: String
  public var file: JournalFileName?
  /// The error number of the operating system, or 0 if there is none.
  public var code: Int32

  public init(_ kind: Kind, operation: String, file: JournalFileName? = nil, code: Int32 = 0) {
    self.kind = kind
    self.operation = operation
    self.file = file
    self.code = code
  }
}

extension DiskError: CustomStringConvertible {
  public var description: String {
    let reason =
      switch kind {
      case .noSpace: "no space left"
      case .shortage: "not possible at the moment"
      case .missing: "not found"
      case .unreadable: "failed, although other files can be read"
      case .notPermitted: "not allowed"
      case .newerRelease: "a newer release of Tidings wrote this file; nothing was changed; start that release"
      case .failed: "failed"
      }
    return
      "\(operation) \(file.map(\.text) ?? "directory"): \(reason)\(code == 0 ? "" : " (\(Self.meaning(of: code)))")"
  }

  /// Describes the errors that disks usually report. Other errors keep their number.
  private static func meaning(of code: Int32) -> String {
    switch code {
    case 1: "not permitted"
    case 2: "no such file or directory"
    case 5: "input/output error"
    case 11: "resource temporarily unavailable"
    case 12, 105: "out of memory"
    case 13: "permission denied"
    case 20: "not a directory"
    case 21: "is a directory"
    case 23, 24: "too many open files"
    case 27: "file too large"
    case 28: "no space left on device"
    case 30: "read-only file system"
    case 122: "disk quota exceeded"
    default: "error \(code)"
    }
  }
}
