public import Core
internal import FeatureKit
internal import ShardAPI

/// Which records in the log nobody may read: deleted messages, the parts of incomplete requests, and the topics that a
/// split has given to another shard.
public struct RecordVisibility {
  /// By topic, the offset up to which its messages were deleted, or after which it has begun.
  private(set) var starts = ByteKeyTable<Offset>()
  /// More such topics, which are not in `starts`.
  var hidden = HiddenTopics()
  var requests = IncompleteRequests()
  /// The shard's topics since its last split.
  private(set) var half: ShardHalf?
  /// The offset of that split. Up to it, the log can have the records of other shards.
  public private(set) var sharedUpTo = Offset.zero

  public init() {}

  /// Whether any topic has a start.
  public var hasDeletions: Bool { starts.count + hidden.count > 0 }

  /// Records of the topic up to this offset do not belong to it.
  public func start(of topic: UnsafeRawBufferPointer) -> Offset {
    hasDeletions ? starts[topic] ?? hidden.start(of: topic) : .zero
  }

  /// Whether the record at this offset belongs to a request that is not completely in the log.
  @inline(__always) public func isIncomplete(_ offset: Offset) -> Bool {
    !requests.isEmpty && requests.contains(offset)
  }

  /// Whether a split has given the record's topic to another shard.
  @inline(__always) public func isOfOtherShard(_ record: RecordView) -> Bool {
    record.offset <= sharedUpTo && half?.has(topic: record.topic) == false
  }

  /// Whether the last applied entry is a part of a request, whose rest may still follow.
  public var endsWithinRequest: Bool { requests.current != nil }

  /// Whether nobody can ever read the record again.
  func isErasable(_ record: RecordView) -> Bool {
    record.offset <= start(of: record.topic) || requests.isAbandoned(record.offset)
  }

  /// Finds incomplete requests, for programs that read a log without its state. Pass every entry.
  public mutating func followRequests(_ entry: RecordView) {
    _ = requests.abandon(unlessContinuedBy: entry)
    if entry.kind == .record, TopicChange(entry)?.effect == .part {
      requests.add(entry)
    } else {
      _ = requests.complete()
    }
  }

  /// Moves the start of a topic to `offset`, unless it is later already. Returns the start before. The topic is stored
  /// by its name from now on.
  @discardableResult public mutating func raiseStart(of topic: UnsafeRawBufferPointer, to offset: Offset) -> Offset {
    let old = starts[topic] ?? hidden.remove(topic)
    if max(old, offset) > .zero { starts.set(topic, max(old, offset)) }
    return old
  }

  public mutating func keep(_ half: ShardHalf, upTo offset: Offset) {
    self.half = half
    sharedUpTo = offset
    starts.keep(half)
  }

  /// Replaces the names of the topics that were deleted up to `offset`, and not used since, by their digests.
  mutating func hideNames(deletedUpTo offset: Offset, _ isUsed: (UnsafeRawBufferPointer) -> Bool) {
    // Removal moves the last entry, which was examined already.
    for index in (0..<starts.count).reversed()
    where starts[at: index] <= offset && hidden.count < HiddenTopics.maximumCount {
      guard !starts.withKey(at: index, isUsed) else { continue }
      starts.withKey(at: index) { Bytes(copying: $0) }.withUnsafeBytes { topic in
        hidden.add(topic, start: starts.remove(topic) ?? .zero)
      }
    }
  }

  /// Retention has deleted the records before `first`. A topic keeps its start while it is used.
  mutating func forget(before first: Offset, _ isUsed: (UnsafeRawBufferPointer) -> Bool) {
    requests.forget(before: first)
    hidden.forget(before: first)
    for index in (0..<starts.count).reversed() where starts[at: index] < first && !starts.withKey(at: index, isUsed) {
      _ = starts.withKey(at: index) { Bytes(copying: $0) }.withUnsafeBytes { starts.remove($0) }
    }
  }
}
