package import Core
internal import Journal

/// The writes in a write-ahead log that are not in the files yet, for tools that read a data directory without starting a
/// node. Changes nothing.
package struct PendingWrites {
  /// In the order in which they must be applied.
  package private(set) var byShard: [ShardID: [FileWrite]] = [:]
  /// Whether some writes are unreadable, or the log is missing although its mark exists.
  package private(set) var isDamaged: Bool

  /// Reads a log and its mark. Pass nil for a file that does not exist.
  package init(log: Bytes?, mark: Bytes?) throws(WALVersionError) {
    guard let log else {
      isDamaged = mark != nil
      return
    }
    let known = try mark?.withUnsafeBytes { bytes throws(WALVersionError) in try WALMark.read(bytes) }
    let contents = try log.withUnsafeBytes { bytes throws(WALVersionError) in
      try WALContents(of: bytes, mark: known)
    }
    isDamaged = contents.damage != nil
    for each in contents.writes {
      var write = each.write
      if isDamaged { write.bytes = write.withoutOverwrittenEnd }
      if !write.bytes.isEmpty { byShard[each.shard, default: []].append(write) }
    }
  }
}
