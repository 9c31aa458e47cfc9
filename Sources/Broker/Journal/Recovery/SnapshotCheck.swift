public import Core

/// Verifies the file of a snapshot part by part, so that it never needs memory for all of it.
public struct SnapshotCheck: Sendable {
  public let offset: Offset
  private let fileBytes: Int
  private var position = 0
  private var storedChecksum: UInt32?
  private var checksum: UInt32 = 0

  fileprivate init(_ snapshot: StoredSnapshot) {
    offset = snapshot.offset
    fileBytes = SnapshotFile.headerSize + snapshot.bytes
  }

  public func nextPlan(maximumBytes: Int) -> ReadPlan {
    ReadPlan(
      snapshot: offset, position: position,
      length: min(fileBytes - position, max(SnapshotFile.headerSize, maximumBytes)))
  }

  public func continues(with plan: ReadPlan) -> Bool { plan.file == .snapshot(offset) && plan.position == position }

  /// Adds all bytes of the last plan. After the last part, it returns whether the snapshot is intact.
  public mutating func add(_ bytes: Bytes) -> Bool? {
    bytes.withUnsafeBytes { part in
      if position == 0 { storedChecksum = ChecksummedFile.checksum(in: part, after: "TIDESNAP") }
      let covered = part.dropFirst(position == 0 ? ChecksummedFile.headerSize : 0)
      checksum = CRC32C.of(UnsafeRawBufferPointer(rebasing: covered), continuing: checksum)
    }
    position += bytes.count
    return position < fileBytes ? nil : checksum == storedChecksum
  }
}

/// The queries that the background check of the files uses.
extension JournalLog {
  /// One check for each durable snapshot, oldest first.
  public var snapshotChecks: [SnapshotCheck] { snapshots.map { SnapshotCheck($0) } }

  /// The last entry in a segment or snapshot. Nil if the file no longer belongs to the log, so that it may have been
  /// deleted.
  public func lastOffset(in file: JournalFileName) -> Offset? {
    switch file {
    case .segment: return number(of: file).map { segments[$0].last }
    case .snapshot(let offset): return snapshots.contains { $0.offset == offset } ? offset : nil
    case .index, .topics, .mark, .hardState, .doubt, .divergence: return nil
    }
  }
}
