internal import Core
internal import Journal

/// Everything that a node can ask of its file system and that can fail. `SimulatedDisk.attempt` stands before each, and
/// a test in `Tests/Unit/Tidy` fails if a new one is missing here. Faults are made from this list, not chosen.
enum FileOperation: String, CaseIterable, Sendable {
  case openDirectory = "open directory"
  case makeDirectory = "make directory"
  case removeDirectory = "remove directory"
  case syncDirectory = "sync directory"
  case checkAccess = "check access"
  case list, open, create, rename, link, remove, size, read, write, allocate, truncate, sync, lock

  func canFail(with error: DiskFault.Cause) -> Bool {
    switch error {
    case .inputOutput: true
    // File systems that copy on write need space even to delete.
    case .noSpace: ![.openDirectory, .checkAccess, .list, .open, .size, .read, .lock].contains(self)
    case .noDescriptors: [.openDirectory, .list, .open, .create].contains(self)
    }
  }
}

/// Which operations of a disk fail, and how.
struct DiskFault: Sendable, CustomStringConvertible {
  enum Cause: String, CaseIterable, Sendable {
    case inputOutput = "an I/O error"
    case noSpace = "no space"
    case noDescriptors = "too many open files"

    /// What an operator must find in the log of a node that this has stopped.
    var message: String {
      switch self {
      case .inputOutput: "input/output error"
      case .noSpace: "no space left"
      case .noDescriptors: "too many open files"
      }
    }
  }

  /// Nil for all that can fail in this way.
  var operation: FileOperation?
  var cause: Cause
  var percent = 100

  /// Each operation with each of its errors, and each error in all operations at once.
  static let all = Cause.allCases.flatMap { cause in
    ([nil] + FileOperation.allCases.filter { $0.canFail(with: cause) }).map { DiskFault(operation: $0, cause: cause) }
  }

  /// Whether it keeps a broker from storing anything. The others only matter when their operation is needed.
  var stopsAllWrites: Bool { cause != .noDescriptors && [nil, .write, .sync].contains(operation) }

  func affects(_ other: FileOperation) -> Bool { operation ?? other == other && other.canFail(with: cause) }

  func error(in operation: FileOperation, of name: String) -> DiskError {
    let (kind, code): (DiskError.Kind, Int32) =
      switch cause {
      case .inputOutput: (.failed, 5)
      case .noSpace: (.noSpace, 28)
      case .noDescriptors: (.shortage, 24)
      }
    return DiskError(kind, operation: operation.rawValue, file: JournalFileName(replacedBy: name), code: code)
  }

  var description: String {
    "\(percent < 100 ? "\(percent) % of " : "")\(operation.map { "'\($0.rawValue)'" } ?? "everything") fails with \(cause.rawValue)"
  }
}

/// What can happen to a file while nobody looks.
enum FileDamage: String, CaseIterable, Sendable {
  case flippedBit = "a bit is flipped"
  case cutShort = "it is cut short"
  case emptied = "it is emptied"
  case removed = "it is removed"
  case olderCopy = "an older copy of it returns"

  /// Returns false if it would change nothing.
  func apply(to name: String, in folder: DiskFolder, older: DiskContent?, _ random: inout SeededGenerator) -> Bool {
    guard let file = folder.entries[name] as? DiskContent else { return false }
    switch self {
    case .flippedBit: return file.flipBit(&random)
    case .cutShort:
      guard file.size > 1 else { return false }
      // Most of a large file is space that is only reserved.
      file.resize(to: 1 + random.below(max(1, min(file.size, file.writtenBytes.count) - 1)))
    case .emptied:
      guard file.size > 0 else { return false }
      file.resize(to: 0)
    case .removed: folder.change { $0[name] = nil }
    case .olderCopy:
      guard let older, !older.hasSameContent(as: file) else { return false }
      folder.change { $0[name] = older.copy() }
    }
    folder.sync()
    return true
  }
}
