public import Core
internal import FeatureKit
public import ShardAPI

/// The records that are hidden although the heads of their topics do not hide them: removed messages, and the parts of
/// incomplete requests. It also knows where topics have begun and ended.
public struct RecordVisibility {
  /// By topic, the offset up to which its messages were deleted, or after which it has begun.
  private(set) var starts = PagedTable<Offset>()
  /// No record up to this offset is kept, whatever its rule.
  var goneUpTo = Offset.zero
  /// No record after this offset was deleted with its topic, or is of another shard.
  var hiddenUpTo = Offset.zero
  var requests = IncompleteRequests()
  public internal(set) var deletedTopics = DeletedTopics()
  /// Single messages that were removed, sorted by offset.
  private(set) var removals: [MessageRemoval] = []
  /// The shard's topics since its last split.
  private(set) var half: ShardHalf?
  /// The offset of that split. Up to it, the log can have the records of other shards.
  public private(set) var sharedUpTo = Offset.zero

  public init() {}

  /// Records of the topic up to this offset do not belong to it.
  public func start(of topic: UnsafeRawBufferPointer) -> Offset { starts[topic] ?? .zero }

  /// Whether the record at this offset belongs to a request that is not completely in the log.
  @inline(__always) public func isIncomplete(_ offset: Offset) -> Bool {
    !requests.isEmpty && requests.contains(offset)
  }

  /// Nil unless the message at this offset was removed.
  @inline(__always) public func removal(of offset: Offset) -> MessageRemoval? {
    guard !removals.isEmpty else { return nil }
    return removals[removals.lowerBound { $0.offset < offset }...].first.flatMap { $0.offset == offset ? $0 : nil }
  }

  /// Returns false if the message was removed before.
  @discardableResult public mutating func add(_ new: MessageRemoval) -> Bool {
    guard removal(of: new.offset) == nil else { return false }
    removals.insert(new, at: removals.lowerBound { $0.offset < new.offset })
    return true
  }

  /// Whether a split has given the record's topic to another shard.
  @inline(__always) public func isOfOtherShard(_ record: RecordView) -> Bool {
    record.offset <= sharedUpTo && half?.has(topic: record.topic) == false
  }

  /// Whether the last applied entry is a part of a request, whose rest may still follow.
  public var endsWithinRequest: Bool { requests.current != nil }

  /// Finds incomplete requests, for programs that read a log without its state. Pass every entry.
  public mutating func followRequests(_ entry: RecordView) {
    _ = requests.abandon(unlessContinuedBy: entry)
    if entry.kind == .record, TopicChange(entry)?.effect == .part {
      requests.add(entry)
    } else {
      _ = requests.complete()
    }
  }

  /// Moves the start of a topic to `offset`, unless it is later already. Returns the start before.
  @discardableResult public mutating func raiseStart(of topic: UnsafeRawBufferPointer, to offset: Offset) -> Offset {
    let old = start(of: topic)
    if max(old, offset) > .zero { starts.set(topic, max(old, offset)) }
    return old
  }

  public mutating func keep(_ half: ShardHalf, upTo offset: Offset) {
    self.half = half
    sharedUpTo = offset
    hiddenUpTo = max(hiddenUpTo, offset)
    starts.keep(half)
  }

  mutating func removeStart(at index: Int) { starts.remove(at: index) }

  /// Retention has deleted the records before `first`. What is known about whole topics needs a `Sweep`.
  mutating func forgetMessages(before first: Offset) {
    goneUpTo = max(goneUpTo, Offset(max(first.value, 1) - 1))
    hiddenUpTo = max(hiddenUpTo, goneUpTo)
    requests.forget(before: first)
    removals.removeFirst(removals.lowerBound { $0.offset < first })
  }
}

extension RecordVisibility: StateTable {
  var memory: Int { 96 * starts.count + MemoryLayout<MessageRemoval>.stride * removals.count + deletedTopics.memory }
}
