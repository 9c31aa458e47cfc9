public import Core

/// Read access to a shard's committed state, for a feature that needs more than its own table.
public protocol ShardContents {
  /// Each topic has an index below this number. When a topic is removed, the last one gets its index.
  var topicCount: Int { get }

  func index(ofTopic name: Bytes) -> Int?
  func visitTopics(at indices: Range<Int>, _ visit: (_ name: UnsafeRawBufferPointer, TopicSummary) -> Void)
  /// The end of a topic, and the offset after which its messages begin.
  func topic(_ topic: Topic) -> (head: TopicHead, start: Offset)
  /// The newest offset of each matching topic that has messages after `offset`. Nil if there are more than `most`, or
  /// too many topics to examine.
  func newestOffsets(matching filters: [Filter], after offset: Offset, atMost most: Int) -> [Offset]?
  /// Whether a message that was read earlier has been removed since, or deleted with its topic.
  func isDeleted(_ record: RecordView) -> Bool
  /// Another feature of the same replica.
  func feature<Feature: ShardFeature>(_ type: Feature.Type) -> Feature?
}

/// Statistics of one topic, or their sums for several topics.
public struct TopicSummary: Sendable, Equatable {
  public var topics: UInt64 = 0
  /// Since the topic began, including messages that have expired.
  public var messages: UInt64 = 0
  public var bytes: UInt64 = 0
  /// In thousandths of a message per second.
  public var rate: UInt64 = 0
  /// The time of the newest message.
  public var updated = WallTime(milliseconds: 0)
  /// Whether the topic has a retained message. In a sum, whether any of the topics has one.
  public var hasValue = false
  public var isClosed = false

  public init() {}

  public mutating func add(_ other: TopicSummary) {
    topics &+= other.topics
    messages &+= other.messages
    bytes &+= other.bytes
    rate &+= other.rate
    updated = max(updated, other.updated)
    hasValue = hasValue || other.hasValue
    isClosed = isClosed || other.isClosed
  }
}

extension TopicSummary: Coded {
  public static let blanks = [TopicSummary()]

  public func coded(by c: Coder) -> Self {
    var summary = self
    summary.topics = c.number(topics)
    summary.messages = c.number(messages)
    summary.bytes = c.number(bytes)
    summary.rate = c.number(rate)
    summary.updated = c.value(updated)
    summary.hasValue = c.flag(hasValue)
    summary.isClosed = c.flag(isClosed)
    return summary
  }
}
