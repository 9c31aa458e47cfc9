internal import Core

/// Remembers the changes that a reader cannot find among the messages of the log.
///
/// Say a client holds the value of `lots/7`, and is offline while that topic is deleted. No message tells the client,
/// and the disk must not even keep the name. So this table keeps the record of the deletion for a minute, and a reader
/// that passes its offset gets it as an event. After that minute, only the offset is left, under hashes of the name. A
/// reader whose cursor is before that offset is told to load its values again.
///
/// The table is in no snapshot, and no command depends on it. A replica that has started from a snapshot assumes that
/// everything before it has changed, which costs a client one needless reload.
struct HiddenChanges {
  static let nameLifetime = TimeSpan.seconds(60)
  /// About 2,500 deletions. One page can get all of them besides its messages, so this is no more than a usual page.
  static let mostNamedBytes = 256 << 10

  /// Records for which `isDeletion` is true, oldest first.
  private var named = Queue<Bytes>()
  private var namedBytes = 0
  /// The changes that are not in `named`. With public hashes, a user could choose topics that fill one bucket, and so
  /// make the subscribers of all other users reload.
  private var unnamed = ForgottenTopics(hashing: .keyed)
  private var newestUnnamed: Offset

  init(knownAfter offset: Offset = .zero) {
    unnamed.unknownUpTo = offset
    newestUnnamed = offset
  }

  mutating func add(deletion record: RecordView) {
    named.append(Bytes(copying: record.encoded))
    namedBytes += record.length
    while namedBytes > Self.mostNamedBytes { forgetOldestName() }
  }

  mutating func addUnnamed(_ topic: UnsafeRawBufferPointer, at offset: Offset) {
    unnamed.add(topic, endingAt: offset)
    newestUnnamed = max(newestUnnamed, offset)
  }

  mutating func forgetOldNames(at time: WallTime) {
    let limit = time.milliseconds - Int64(Self.nameLifetime.milliseconds)
    while let oldest = named.first, oldest.withView({ $0.time.milliseconds <= limit }) { forgetOldestName() }
  }

  private mutating func forgetOldestName() {
    let oldest = named.removeFirst()
    namedBytes -= oldest.count
    oldest.withView { addUnnamed($0.topic, at: $0.offset) }
  }

  /// The named deletions in a range of the log, oldest first.
  func deletions(after start: Offset, upTo end: Offset) -> [Bytes] {
    guard start < end else { return [] }
    let first = named.lowerBound { $0.withView { $0.offset <= start } }
    return (first..<named.lowerBound { $0.withView { $0.offset <= end } }).map { named[$0] }
  }

  /// When in doubt, the answer is yes.
  func hasUnnamed(matching filters: [Filter], after cursor: Offset) -> Bool {
    newestUnnamed > cursor && filters.contains { unnamed.lastMessage(matching: $0) > cursor }
  }
}

extension HiddenChanges: StateTable {
  var memory: Int { unnamed.memory + namedBytes }
}

extension Bytes {
  /// Views the record that these bytes begin with.
  func withView<Value>(_ body: (RecordView) -> Value) -> Value { withExtendedLifetime(self) { body(recordView) } }
}
