public import Core
public import FeatureKit
public import ShardAPI

extension FeatureTag {
  public static let streams = FeatureTag(7)
}

/// Requests the status of a topic's stream.
public struct StreamLookup: FeatureValue {
  public static let feature = FeatureTag.streams
  public static let blanks = [Self(.blank)]

  public let topic: Topic
  public var isBulk: Bool { true }

  public init(_ topic: Topic) { self.topic = topic }

  public var effect: FeatureEffect { .reads }
  public var requiredAccess: RequiredAccess { .subscribe([Filter(topic)]) }
  public var home: RequestHome? { .topic(topic.bytes) }

  public func coded(by c: Coder) -> Self { Self(c.value(topic)) }
}

/// The answer to a `StreamLookup`.
public struct StreamAnswer: FeatureValue {
  public static let feature = FeatureTag.streams
  public static let blanks = [Self(nil)]

  /// Nil if the stream does not exist.
  public let status: StreamStatus?
  public var isBulk: Bool { true }

  public init(_ status: StreamStatus?) { self.status = status }

  public func coded(by c: Coder) -> Self { Self(c.optional(status)) }
}

/// Streams at the leader of a shard: their status, and the removal of those that have expired.
public final class StreamFeature: ShardFeature {
  public typealias Answer = StreamAnswer

  public static let requirement = ShardRequirement.upToDate
  public static let gauges: [FeatureGauge] = []
  /// How many streams are examined at a time, to find those that have expired.
  private static let examinedStreams = 10_000
  /// How many of them are deleted at a time. Each deletion is a record, and all are appended in one turn.
  private static let deletedStreams = 2000

  /// The row that was examined last.
  private var searchIndex = 0

  public init() {}

  public func handle(_ lookup: StreamLookup, from requester: Requester, _ shard: ShardContext<StreamTable>) {
    let (head, start) = shard.topic(lookup.topic)
    let status = lookup.topic.bytes.withUnsafeBytes { shard.table.status(of: $0, head, start: start, at: shard.time) }
    shard.reply(to: requester, .success(StreamAnswer(status)))
  }

  /// Deletes the messages of streams that have expired. Until then, nobody can read the streams, but subscribers of the
  /// topics see the messages.
  public func handle(_ event: ShardEvent, _ shard: ShardContext<StreamTable>) {
    guard case .maintenance = event else { return }
    let table = shard.table
    let time = shard.time
    var deleted = 0
    for _ in 0..<min(Self.examinedStreams, table.count) where deleted < Self.deletedStreams {
      searchIndex = (searchIndex + 1) % table.count
      guard table.rows[at: searchIndex].hasExpired(at: time) else { continue }
      var change = ByteBuffer()
      StreamChange(.purge).encode(into: &change)
      shard.append(change: change.freeze(), to: table.rows.key(at: searchIndex))
      deleted += 1
    }
  }

  public func isIdle(_ shard: ShardContext<StreamTable>) -> Bool { true }

  public func measure(_ shard: ShardContext<StreamTable>) -> [FeatureGauge: Int] { [:] }
}
