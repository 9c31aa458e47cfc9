public import Core

/// The files in the directory of one shard. Their names contain the first offset, so that no catalog is needed.
public enum JournalFileName: Hashable, Sendable {
  /// Entries from this offset on: `00000000000000000001.log`. When entries are erased, a new version replaces the file:
  /// `00000000000000000001.1.log`.
  case segment(Offset, version: UInt32 = 0)
  /// The index of a segment. With it, the segment can be opened without reading all of it.
  case index(Offset, version: UInt32 = 0)
  /// The index by topic of a closed segment. It is derived from the segment, and may be missing.
  case topics(Offset, version: UInt32 = 0)
  /// The state of the shard after the entry at this offset was applied.
  case snapshot(Offset)
  /// The offset up to which the log is durable. It is not written after every append.
  case mark
  /// The Raft term and vote.
  case hardState
  /// Entries that were durable outside of this directory are lost, and no file here shows which.
  ///
  /// The log counts as damaged while this file exists. The file contains the reason. `reset` deletes it
  /// together with the log.
  case doubt
  /// The leader of the shard lacks entries that are committed here. See `Divergence`.
  case divergence

  /// Whether the file is checked at each use, and is built again if it is missing or wrong. It need not be durable, so
  /// no commit waits for a sync of it.
  public var isDisposable: Bool { if case .topics = self { true } else { false } }

  /// Whether a new version of the file is synced. An index is not: `open` reads its segment instead if a power cut has
  /// left it missing, older or torn. But its deletion is durable, because it must not outlive its entries.
  public var isReplacedDurably: Bool { if case .index = self { false } else { !isDisposable } }

  static let digits = 20
  /// An offset that no log reaches.
  static let largestOffset: UInt64 = 1 << 62

  public var text: String {
    switch self {
    case .segment(let offset, let version): Self.padded(offset) + Self.suffix(version) + ".log"
    case .index(let offset, let version): Self.padded(offset) + Self.suffix(version) + ".index"
    case .topics(let offset, let version): Self.padded(offset) + Self.suffix(version) + ".topics"
    case .snapshot(let offset): Self.padded(offset) + ".snapshot"
    case .mark: "durable.mark"
    case .hardState: "hard.state"
    case .doubt: "in.doubt"
    case .divergence: "diverged"
    }
  }

  /// Parses a file name. Returns nil if the name does not belong to a journal.
  public init?(_ text: String) {
    switch text {
    case "durable.mark": self = .mark
    case "hard.state": self = .hardState
    case "in.doubt": self = .doubt
    case "diverged": self = .divergence
    default:
      guard text.utf8.count > Self.digits + 1 else { return nil }
      let number = text.utf8.prefix(Self.digits)
      guard number.allSatisfy(\.isDigit), let value = UInt64(text.prefix(Self.digits)) else { return nil }
      // The name can be anything, and the code computes with the next and the previous offset.
      guard value <= Self.largestOffset else { return nil }
      guard let dot = text.lastIndex(of: ".") else { return nil }
      let suffix = text[text.index(text.startIndex, offsetBy: Self.digits)..<dot]
      let version = UInt32(suffix.dropFirst()) ?? 0
      guard Self.suffix(version) == suffix else { return nil }
      switch text[dot...] {
      case ".log" where value > 0: self = .segment(Offset(value), version: version)
      case ".index" where value > 0: self = .index(Offset(value), version: version)
      case ".topics" where value > 0: self = .topics(Offset(value), version: version)
      case ".snapshot" where version == 0: self = .snapshot(Offset(value))
      default: return nil
      }
    }
  }

  private static func suffix(_ version: UInt32) -> String { version == 0 ? "" : ".\(version)" }

  private static func padded(_ offset: Offset) -> String {
    let number = String(offset.value)
    return String(repeating: "0", count: digits - number.utf8.count) + number
  }
}

extension JournalFileName: CustomStringConvertible {
  public var description: String { text }
}
