internal import Core
internal import Feeds
internal import Shard

/// A copy of the state that a backup is reading. It is encoded page by page, as the backup asks for it, so a large state delays no client.
final class StateExport {
  /// After this time without a request, another backup can take its place.
  static let reservation = TimeSpan.seconds(5)
  /// After this time without a request, the copy is released.
  static let lifetime = TimeSpan.seconds(120)

  private var encoder: SnapshotEncoder
  private var isEncoded = false
  /// What is encoded and not sent. One item of a snapshot can be much larger than a page.
  private var rest = Bytes()
  private(set) var position: UInt64 = 0
  var usedAt = Instant.zero

  init(_ state: ShardState) { encoder = SnapshotEncoder(state) }

  var offset: Offset { encoder.applied }
  var hasMore: Bool { !isEncoded || !rest.isEmpty }

  func nextPage() -> Bytes {
    if rest.isEmpty {
      var buffer = ByteBuffer()
      isEncoded = encoder.encode(into: &buffer, limit: BackupPage.contentBytes)
      rest = buffer.freeze()
    }
    let page = rest.slice(0..<min(rest.count, 2 * BackupPage.contentBytes))
    rest = rest.slice(page.count..<rest.count)
    position += UInt64(page.count)
    return page
  }
}

extension ShardReplica {
  /// Answers `ReadStart.state`. A replica keeps one copy at most, so that backups cannot fill its memory.
  func exportState(at offset: Offset, from position: UInt64) -> Result<ReadReply.Page, ShardError> {
    if position == 0 {
      // A replica that is not the leader may lack messages that were acknowledged before the backup began.
      guard knowsNewestOffset else { return .failure(consensusRefusal() ?? .electing) }
      if let other = stateExport, clock - other.usedAt < StateExport.reservation { return .failure(.overloaded) }
      stateExport = StateExport(state)
    }
    guard let export = stateExport, export.position == position, position == 0 || export.offset == offset else { return .failure(.overloaded) }
    export.usedAt = clock
    var record = ByteBuffer()
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    export.nextPage().withUnsafeBytes {
      RecordDraft().encode(topic: nothing, type: nothing, contentType: nothing, key: nothing, properties: nothing, payload: $0, into: &record)
    }
    let stamp = RecordStamp(offset: Offset(1), previous: .zero, time: WallTime(milliseconds: 0), term: 0)
    record.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped) }
    var page = ReadReply.Page(pieces: [record.freeze()], upTo: export.offset, committed: export.offset)
    if beforeFirst > .zero { page.gap = ReadGap(reason: .expired, from: .zero, to: beforeFirst) }
    page.hasMoreValues = export.hasMore
    if !export.hasMore { stateExport = nil }
    return .success(page)
  }

  func discardUnusedStateExport() {
    if let usedAt = stateExport?.usedAt, clock - usedAt >= StateExport.lifetime { stateExport = nil }
  }
}
