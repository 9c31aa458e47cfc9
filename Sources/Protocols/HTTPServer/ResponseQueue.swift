internal import Core
internal import EdgeKit
internal import HTTP

/// The responses of one connection that are not in its output yet, in the order of their requests.
///
/// Only the first response may be written. Between two events the first one is `waiting`, because the session sends all
/// that are ready.
struct ResponseQueue: ~Copyable {
  struct Entry {
    enum State {
      case waiting
      /// The bytes are ready, but earlier responses are still pending.
      case rendered
      case published(ShardID, Offset, WallTime, isDuplicate: Bool)
    }

    /// The number of the request to the shard or to the node, if one was necessary.
    let number: UInt32
    fileprivate(set) var state: State = .waiting
    var connection: HTTPResponseEncoder.Connection
    let isHead: Bool
    /// The published topic, as a range of `topics`.
    fileprivate(set) var topic: Range<Int>
  }

  /// Requests that wait for their responses. Beyond this, no more requests are read.
  private static var maximumCount: Int { 128 }
  /// Bytes for topics that a connection keeps between responses.
  private static var keptTopicBytes: Int { 4096 }

  private var entries = Queue<Entry>()
  /// The CORS origins and the rendered bytes, by number. They are kept outside of `Entry`, because most responses to
  /// publishes have neither.
  private var origins: [UInt32: Bytes] = [:]
  private var rendered: [UInt32: Bytes] = [:]
  /// The total size of the rendered responses.
  private(set) var renderedBytes = 0
  /// The topics of pending publishes, which their responses contain. A publish appends its topic before it reserves its
  /// response, so `discardAnsweredTopics` can remove a prefix.
  var topics = ByteBuffer()
  /// The client waits for `100 Continue`, which must follow the responses to its earlier requests.
  var owesContinue = false

  @inline(__always) var count: Int { entries.count }
  @inline(__always) var isEmpty: Bool { entries.isEmpty }
  @inline(__always) var first: Entry? { entries.first }
  @inline(__always) subscript(index: Int) -> Entry { entries[index] }

  @inline(__always) var isFull: Bool { entries.count >= Self.maximumCount }
  /// A full queue waits for this, so that requests are then decoded in a batch and not one by one.
  @inline(__always) var isHalfEmpty: Bool { entries.count <= Self.maximumCount / 2 }

  /// Returns nil if the response has been sent.
  @inline(__always) func index(of number: UInt32) -> Int? { entries.index(ofRequest: number) { $0.number } }

  @inline(__always) func options(of entry: Entry) -> ResponseOptions {
    ResponseOptions(
      connection: entry.connection, isHead: entry.isHead, origin: origins.isEmpty ? nil : origins[entry.number])
  }

  /// Adds a response that is `waiting`. Numbers must increase.
  @inline(__always) mutating func reserve(_ number: UInt32, _ options: ResponseOptions, topic: Range<Int>) {
    entries.append(Entry(number: number, connection: options.connection, isHead: options.isHead, topic: topic))
    if let origin = options.origin { origins[number] = origin }
  }

  mutating func setTopicOfLast(_ topic: Range<Int>) { entries[entries.count - 1].topic = topic }

  @inline(__always) mutating func markPublished(
    at index: Int, _ shard: ShardID, _ offset: Offset, _ time: WallTime, isDuplicate: Bool
  ) {
    entries[index].state = .published(shard, offset, time, isDuplicate: isDuplicate)
  }

  /// Keeps a complete response until the earlier ones have been sent.
  mutating func keep(_ bytes: Bytes, at index: Int) {
    entries[index].state = .rendered
    rendered[entries[index].number] = bytes
    renderedBytes += bytes.count
  }

  mutating func takeRenderedBytes(of entry: Entry) -> Bytes {
    guard let bytes = rendered.removeValue(forKey: entry.number) else {
      preconditionFailure("a rendered response has no bytes")
    }
    renderedBytes -= bytes.count
    return bytes
  }

  @inline(__always) mutating func removeFirst() {
    let number = entries.removeFirst().number
    if !origins.isEmpty { origins[number] = nil }
  }

  /// Removes the topics of publishes that have their response: immediately if no publish is pending, otherwise when
  /// there are many.
  mutating func discardAnsweredTopics() {
    guard !entries.isEmpty else {
      let isSmall = topics.capacity <= Self.keptTopicBytes
      return topics.removeAll(keepingCapacity: isSmall)
    }
    guard topics.count > Self.keptTopicBytes else { return }
    var passed: Int?
    for index in 0..<entries.count where !entries[index].topic.isEmpty {
      let topic = entries[index].topic
      let start = passed ?? topic.lowerBound
      passed = start
      entries[index].topic = topic.lowerBound - start..<topic.upperBound - start
    }
    let count = passed ?? topics.count
    topics.removeFirst(count)
  }

  /// Drops the responses of a connection that has ended.
  mutating func removeAll() {
    entries.removeAll()
    origins = [:]
    rendered = [:]
    renderedBytes = 0
  }
}
