public import Core

/// Messages that wait for one client, oldest first. A replaceable message leaves the queue when the next one of its
/// topic is appended.
public struct MessageQueue {
  public struct Message {
    /// One whole record.
    public let record: Bytes
    public let shard: ShardID
    /// Its own offset or, if it is unstored, that of the stored messages which it follows.
    public let offset: Offset
    /// Orders the messages of several queues.
    public let number: UInt64
    public let isReplaceable: Bool

    public init(_ record: Bytes, _ shard: ShardID, offset: Offset, number: UInt64 = 0, isReplaceable: Bool) {
      self.record = record
      self.shard = shard
      self.offset = offset
      self.number = number
      self.isReplaceable = isReplaceable
    }

    public func withRecord<Result>(_ body: (RecordView) -> Result) -> Result {
      record.withUnsafeBytes { body(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)) }
    }

    /// The same message, in the shard that has its topic now.
    public func placed(by map: ShardMap) -> Message {
      Message(record, map.shard(of: topic), offset: offset, number: number, isReplaceable: isReplaceable)
    }

    /// What it takes in a queue.
    public var memory: Int { record.count + MessageQueue.overhead }

    fileprivate var topic: Bytes {
      record.slice(RecordLayout.headerSize..<RecordLayout.headerSize + withRecord(\.topic.count))
    }
  }

  /// What a message takes in the tables, besides its record.
  private static let overhead = 160

  /// Replaced messages leave holes, but never at the front.
  private var slots = Queue<Message?>()
  /// The number of the first slot.
  private var start = 0
  /// The slots of the replaceable messages. For lookups only.
  private var byTopic: [Bytes: Int] = [:]
  public private(set) var count = 0
  /// The memory that the messages take.
  public private(set) var byteCount = 0

  public init() {}

  public var first: Message? { slots.isEmpty ? nil : slots[0] }

  /// Whether `append` would replace an earlier message.
  public func replaces(_ message: Message) -> Bool { message.isReplaceable && byTopic[message.topic] != nil }

  public mutating func append(_ message: Message) {
    if message.isReplaceable {
      let topic = message.topic
      if let slot = byTopic[topic] { remove(at: slot - start) }
      byTopic[topic] = start + slots.count
    }
    slots.append(message)
    count += 1
    byteCount += message.memory
    if slots.count > 2 * count + 16 { keep { _ in true } }
  }

  public mutating func popFirst() -> Message? { slots.isEmpty ? nil : remove(at: 0) }

  /// Removes the other messages, and the holes. O(messages).
  public mutating func keep(_ isKept: (Message) -> Bool) {
    let old = exchange(&self, with: MessageQueue()).slots
    for index in 0..<old.count { if let message = old[index], isKept(message) { append(message) } }
  }

  @discardableResult private mutating func remove(at index: Int) -> Message? {
    guard let message = slots[index].take() else { return nil }
    if message.isReplaceable { byTopic[message.topic] = nil }
    count -= 1
    byteCount -= message.memory
    while !slots.isEmpty, slots[0] == nil {
      slots.removeFirst()
      start += 1
    }
    return message
  }
}
