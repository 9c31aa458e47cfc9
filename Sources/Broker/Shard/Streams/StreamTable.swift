public import Core
internal import Feeds

/// The durable streams of one shard, and the topics whose messages were deleted.
public struct StreamTable {
  private(set) var table = ByteKeyTable<DurableStream>()
  var requests = IncompleteRequests()
  /// The number of streams that were created and not deleted: all, and those of each owner.
  private var created = 0
  private var createdBy: [Bytes: Int] = [:]
  /// The number of topics with deleted messages.
  private var deletions = 0
  /// More such topics, which are not in `table`.
  var hidden = HiddenTopics()
  /// Where the next search for expired streams starts.
  private var searchIndex = 0

  public init() {}

  public var count: Int { table.count }
  subscript(topic: UnsafeRawBufferPointer) -> DurableStream? { table.isEmpty ? nil : table[topic] }

  /// Whether any topic has messages that were deleted.
  public var hasDeletions: Bool { deletions > 0 || hidden.count > 0 }

  /// Messages of the topic up to this offset were deleted.
  public func start(of topic: UnsafeRawBufferPointer) -> Offset { hasDeletions ? table[topic]?.start ?? hidden.start(of: topic) : .zero }

  /// Whether the record at this offset belongs to a request that is not completely in the log.
  @inline(__always) public func isIncomplete(_ offset: Offset) -> Bool { !requests.isEmpty && requests.contains(offset) }

  /// Whether the last applied entry is a part of a request, whose rest may still follow.
  public var endsWithinRequest: Bool { requests.current != nil }

  /// Whether nobody can ever read the record again.
  func isErasable(_ record: RecordView) -> Bool { record.offset <= start(of: record.topic) || requests.isAbandoned(record.offset) }

  /// Whether the owner may create another stream.
  func hasRoom(for owner: Bytes) -> Bool {
    created < StreamLimits.streams && (owner.isEmpty || createdBy[owner, default: 0] < StreamLimits.streamsPerOwner)
  }

  private mutating func addStreams(_ number: Int, of owner: Bytes?) {
    guard let owner else { return }
    created += number
    let sum = createdBy[owner, default: 0] + number
    createdBy[owner] = sum > 0 ? sum : nil
  }

  /// Finds incomplete requests, for programs that read a log without its state. Pass every entry.
  public mutating func followRequests(_ entry: RecordView) {
    _ = requests.abandon(unlessContinuedBy: entry)
    if entry.kind == .record, StreamChange.partIndex(of: entry) != nil { requests.add(entry) } else { _ = requests.complete() }
  }

  /// Records that messages were deleted, for programs that read a log without its state.
  public mutating func addDeletion(of topic: UnsafeRawBufferPointer, upTo offset: Offset) { update(topic) { $0.start = max($0.start, offset) } }

  /// Changes the stream of a topic, or creates its entry.
  mutating func update(_ topic: UnsafeRawBufferPointer, _ change: (inout DurableStream) -> Void) {
    let (index, isNew) = table.insert(topic, default: DurableStream())
    let hadDeletions = table[at: index].start > .zero
    let creator = table[at: index].creator
    if isNew { table[at: index].start = hidden.remove(topic) }
    change(&table[at: index])
    if table[at: index].creator != creator {
      addStreams(-1, of: creator)
      addStreams(1, of: table[at: index].creator)
    }
    if !hadDeletions, table[at: index].start > .zero { deletions += 1 }
  }

  /// A message was published to a topic in another way than as a stream.
  @inline(__always) mutating func note(_ record: RecordView, newest: @autoclosure () -> Offset) {
    guard !table.isEmpty, let index = table.index(of: record.topic) else { return }
    table[at: index].note(record, newest: newest(), at: record.time)
  }

  mutating func restore(_ topic: Bytes, _ stream: DurableStream) -> Bool {
    guard topic.withUnsafeBytes({ table[$0] }) == nil else { return false }
    topic.withUnsafeBytes { topic in update(topic) { $0 = stream } }
    return true
  }

  /// Replaces the names of the topics that were deleted up to `offset`, and not used since, by their digests.
  mutating func hideNames(deletedUpTo offset: Offset, _ hasMessages: (UnsafeRawBufferPointer) -> Bool) {
    // Removal moves the last entry, which was examined already.
    for index in (0..<table.count).reversed() where table[at: index].properties == nil && hidden.count < HiddenTopics.maximumCount {
      let start = table[at: index].start
      guard start > .zero, start <= offset, !table[at: index].isDeletedWithForks, !table.withKey(at: index, hasMessages) else { continue }
      let name = table.withKey(at: index) { Bytes(copying: $0) }
      name.withUnsafeBytes { topic in
        hidden.add(topic, start: start)
        table.remove(topic)
      }
      deletions -= 1
    }
  }

  /// Removes the entries of topics whose messages were all before `first`, and of those without messages that have not changed since. `newest` is
  /// the offset of a topic's newest message.
  ///
  /// A stream does not outlive its messages, even if it is still read: it would look like an empty one.
  mutating func forget(before first: Offset, _ newest: (UnsafeRawBufferPointer) -> Offset) {
    requests.forget(before: first)
    hidden.forget(before: first)
    var index = 0
    while index < table.count {
      let stream = table[at: index]
      let last = table.withKey(at: index, newest)
      let isUnused = stream.start < first && (last > .zero ? last : stream.lastChange) < first
      guard isUnused else {
        index += 1
        continue
      }
      if stream.start > .zero { deletions -= 1 }
      addStreams(-1, of: stream.creator)
      // Removal moves the last entry to this index, so the index is examined again.
      let name = table.withKey(at: index) { Bytes(copying: $0) }
      _ = name.withUnsafeBytes { table.remove($0) }
    }
  }

  /// Streams that have expired. Each call examines up to `limit` streams, and continues where the last one stopped.
  public mutating func findExpired(at time: WallTime, examining limit: Int) -> [Bytes] {
    var found: [Bytes] = []
    for _ in 0..<min(limit, table.count) {
      if searchIndex >= table.count { searchIndex = 0 }
      if table[at: searchIndex].hasExpired(at: time) { found.append(table.withKey(at: searchIndex) { Bytes(copying: $0) }) }
      searchIndex += 1
    }
    return found
  }
}

extension DurableStream {
  /// The owner whose quota the stream uses; nil if it was not created, or is deleted.
  fileprivate var creator: Bytes? { properties == nil ? nil : owner }
}
