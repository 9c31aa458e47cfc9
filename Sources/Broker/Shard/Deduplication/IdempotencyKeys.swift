public import Core
internal import ShardAPI

/// The recently used idempotency keys. A publisher that repeats a key receives the position of the first message.
///
/// The oldest keys expire first, by the time stamps in the records and not by a clock, so that all replicas remove the
/// same keys. Keys that edges generate for retries (`EdgeKey`) are needed only for seconds, but there are many of them.
/// They have separate, lower limits, so that they do not evict the keys of publishers. All other keys begin with their
/// `Owner`, also those that edges make for QoS 2 messages and wills.
public struct IdempotencyKeys {
  /// Limits for one kind of key.
  public struct Limits: Sendable {
    public var windowMilliseconds: Int64
    public var count: Int
    /// Includes the topics of the keys. The keys of edges have a fixed size.
    public var bytes = Int.max

    /// Whether a use is still within the time window.
    func isValid(_ use: Use, at now: WallTime) -> Bool {
      let (age, overflow) = now.milliseconds.subtractingReportingOverflow(use.time.milliseconds)
      return !overflow && age < windowMilliseconds
    }
  }

  public static let publisherLimits = Limits(windowMilliseconds: 10 * 60 * 1000, count: 1_600_000, bytes: 512 << 20)
  /// An edge retries for eight seconds. The window is longer because the clock of the next leader may be ahead. The
  /// count is sufficient for a shard with 100,000 messages per second. Beyond that, a late retry is refused, see
  /// `RetryKeys.isForgotten`. Up to 126 more keys can remain, in the oldest and the newest run of `RetryKeys`.
  public static let edgeLimits = Limits(windowMilliseconds: 10 * 60 * 1000, count: 800_000)
  /// Memory and snapshots grow with the runs, not with their keys. Under load, a run has the messages of a batch.
  static let maximumEdgeRuns = 50_000

  public struct Use: Sendable, Equatable {
    public var offset: Offset
    public var time: WallTime
  }

  var publishers = RecentKeys(publisherLimits)
  var edges = RetryKeys()

  public init() {}

  public var count: Int { publishers.count + edges.count }
  public var publisherCount: Int { publishers.count }

  /// Encodes the name under which a key is stored: the length of the topic's hash, this hash and the key. The topic
  /// itself would stay in snapshots after its deletion.
  static func encodeName(topic: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer, into name: inout [UInt8]) {
    name.clear()
    withUnsafeBytes(of: UInt16(MemoryLayout<UInt64>.size).littleEndian) { name.append(contentsOf: $0) }
    withUnsafeBytes(of: StableHash.of(topic).littleEndian) { name.append(contentsOf: $0) }
    name.append(contentsOf: key)
  }

  /// The reverse of `encodeName`. It accepts any bytes, because names also come from snapshots.
  static func parts(of name: UnsafeRawBufferPointer) -> (topic: UnsafeRawBufferPointer, key: UnsafeRawBufferPointer) {
    let start = min(2, name.count)
    let length = name.count < 2 ? 0 : Int(name.bytes.littleEndian(UInt16.self, at: 0))
    let end = min(start + length, name.count)
    return (name.slice(start..<end), name.slice(end..<name.count))
  }

  /// The use of a publisher's key if it is still valid at `now`. For names, see `encodeName(topic:key:into:)`.
  func use(_ name: [UInt8], at now: WallTime) -> Use? { publishers.use(name, at: now) }

  /// Adds the key of a record, if it has one, and removes some keys that have expired at its time. `name` is memory for
  /// the key's name.
  @inline(always) mutating func apply(_ record: RecordView, name: inout [UInt8]) {
    let key = record.messageKey
    let use = Use(offset: record.offset, time: record.time)
    if let key = EdgeKey.parts(of: key) {
      // The previous record had the same time, so nothing has expired since.
      if edges.insert(key, use) { return }
    } else if !key.isEmpty {
      IdempotencyKeys.encodeName(topic: record.topic, key: key, into: &name)
      name.withUnsafeBytes { publishers.insert($0, use) }
    }
    if publishers.count > 0 { publishers.expire(at: use.time) }
    let limits = IdempotencyKeys.edgeLimits
    edges.removeOldest(beyond: Self.maximumEdgeRuns) { remaining, oldest in
      remaining >= limits.count || !limits.isValid(oldest, at: use.time)
    }
  }

  /// Removes the keys of those topics that are in the other half. Keys of topics that no longer exist stay in both.
  mutating func keep(_ half: ShardHalf, of topics: TopicHeads) {
    guard publishers.count > 0 else { return }
    var hashes = Set<UInt64>()
    publishers.forEach { name, _ in if let hash = Self.topicHash(in: name) { hashes.insert(hash) } }
    var isOwn: [UInt64: Bool] = [:]
    for index in 0..<topics.count {
      let hash = topics.withTopic(at: index) { StableHash.of($0) }
      guard hashes.contains(hash) else { continue }
      // Two topics can have the same hash.
      isOwn[hash] = topics.withTopic(at: index) { half.has(topic: $0) } || isOwn[hash] == true
    }
    _ = publishers.removeAll { Self.topicHash(in: $0).flatMap { isOwn[$0] } == false }
  }

  private static func topicHash(in name: UnsafeRawBufferPointer) -> UInt64? {
    let hash = parts(of: name).topic
    return hash.count == MemoryLayout<UInt64>.size ? hash.bytes.word(at: 0) : nil
  }
}

extension IdempotencyKeys: StateTable {
  var memory: Int { publishers.memory + edges.memory }
}
