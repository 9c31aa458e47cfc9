public import Core

/// The condition of a journal when it is opened.
public enum JournalVerdict: Hashable, Sendable {
  /// The directory was empty, and a new log was created.
  case fresh
  case clean
  /// The last write was not completed, and its bytes were truncated. Nothing durable is lost.
  case tornTail(JournalFileName, at: Int, bytes: Int)
  /// Something durable is missing or damaged. Nothing was truncated, and nothing can be appended.
  case corrupt(JournalDamage)
}

/// Damage to something that was durable.
public enum JournalDamage: Error, Hashable, Sendable {
  /// The entry that is expected at this position is missing or damaged.
  case badEntry(JournalFileName, at: Int, expected: Offset)
  /// Durable entries are missing, because a file is missing or too short.
  case missingEntries(from: Offset, through: Offset)
  /// No intact snapshot reaches the first entry of the log.
  case noUsableSnapshot(logBegins: Offset)
  /// A reset of the log was not completed. The remaining files do not count.
  case unfinishedReset
  /// Durable entries may be missing at the end of the log. The text contains the reason.
  case inDoubt(String)
}

extension JournalDamage: CustomStringConvertible {
  public var description: String {
    switch self {
    case .badEntry(let file, let position, let offset):
      "entry \(offset) at byte \(position) of \(file.text) is damaged"
    case .missingEntries(let from, let through):
      "entries \(from) to \(through) are missing, although they were durable"
    case .noUsableSnapshot(let first):
      "the log begins at entry \(first), and no intact snapshot covers the entries before it"
    case .unfinishedReset:
      "a reset of the log was not completed"
    case .inDoubt(let reason):
      "messages may be missing at the end of the log: \(reason)"
    }
  }
}

/// The term and vote that were found when the journal was opened.
public enum RecoveredHardState: Hashable, Sendable {
  case found(HardState)
  /// The file is missing or damaged, but the journal is not new.
  ///
  /// The replica may have voted. It must not vote in a term in which it could have voted before.
  case lost
}

/// The state of a shard after the entry at `offset` was applied.
public struct Snapshot: Hashable, Sendable {
  public let offset: Offset
  public let body: Bytes
  /// The beginning of its file.
  public let header: Bytes
}

extension Snapshot {
  /// This computes the checksum, so call it for a large body on another thread than an event loop.
  public init(offset: Offset, body: Bytes) {
    self.init(offset: offset, body: body, header: SnapshotFile.header(of: body, at: offset))
  }
}
