internal import Core
internal import Shard
internal import ShardAPI

/// A copy of the state that a backup is reading. It is encoded page by page, as the backup asks for it, so a large
/// state delays no client.
final class StateExport {
  /// After this time without a request, another backup can take its place.
  static let reservation = TimeSpan.seconds(5)
  /// After this time without a request, the copy is released.
  static let lifetime = TimeSpan.seconds(120)

  private var encoder: SnapshotEncoder
  private var isEncoded = false
  /// Encoded bytes that have not been sent yet. One item of a snapshot can be much larger than a page.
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

/// Answers `ReadStart.state`. A replica keeps one copy at most, so that backups cannot fill its memory.
struct StateExporter {
  private var current: StateExport?

  mutating func page(of store: ReplicaStore, at offset: Offset, from position: UInt64, _ context: ReadContext)
    -> Result<ReadReply.Page, ShardError>
  {
    if position == 0 {
      // A replica that is not the leader may lack messages that were acknowledged before the backup began.
      if let doubt = context.doubt { return .failure(doubt) }
      if let other = current, context.now - other.usedAt < StateExport.reservation { return .failure(.overloaded) }
      var state = store.state
      state.settings = store.cluster
      current = StateExport(state)
    }
    guard let export = current, export.position == position, position == 0 || export.offset == offset else {
      return .failure(.overloaded)
    }
    export.usedAt = context.now
    var page = ReadReply.Page(carrying: export.nextPage(), at: export.offset)
    if store.beforeFirst > .zero { page.gap = ReadGap(reason: .expired, from: .zero, to: store.beforeFirst) }
    page.hasMoreValues = export.hasMore
    if !export.hasMore { current = nil }
    return .success(page)
  }

  mutating func discardUnused(at now: Instant) {
    if let usedAt = current?.usedAt, now - usedAt >= StateExport.lifetime { current = nil }
  }
}

extension ReadReply.Page {
  /// A page with one record, which only carries bytes for a backup.
  init(carrying payload: Bytes, at offset: Offset) {
    var record = ByteBuffer()
    RecordDraft().encode(topic: RawSpan(), payload: payload.bytes, into: &record)
    let stamp = RecordStamp(offset: Offset(1), previous: .zero, time: WallTime(milliseconds: 0), term: 0)
    record.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped) }
    self.init(pieces: [record.freeze()], upTo: offset, committed: offset)
  }
}
