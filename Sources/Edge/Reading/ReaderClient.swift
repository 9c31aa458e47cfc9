public import Core
internal import ShardAPI

/// The client that a `LogReader` reads for. It provides what the reader must know, and carries out what the reader
/// requests.
public protocol ReaderClient: AnyObject {
  // MARK: What the reader must know

  var cluster: ClusterID { get }
  var readingLimits: ReadingLimits { get }
  var feeds: FeedClients { get }
  /// Whether the client's output is full, or the client has gone.
  var isFull: Bool { get }
  /// False for a response that has messages. It could not show that a gap comes after them, so it must end before.
  var acceptsGap: Bool { get }
  /// The current time by the clock of the record's shard.
  func time(of record: RecordView, _ shard: ShardID) -> WallTime

  // MARK: What the reader requests

  /// Sends a read to a shard, and returns its number. The reply goes to `LogReader.receive`.
  func send(_ read: LogReader.Read) -> UInt32
  /// Delivers a message. Returns false, and writes nothing, if the client accepts no more now.
  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool
  /// Delivers several complete records in one step, for the only subscription, and moves its cursor. Returns false, and
  /// writes nothing, if the client needs them one at a time.
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool
  /// Delivers a current value to a new subscription. Returns false, and writes nothing, if the client accepts no more
  /// now.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool
  func report(_ gap: SubscriptionGap)
  /// Tells the client where its new subscriptions start, if that is known and the client must be told. Returns whether
  /// one of several was.
  func announceStart() -> Bool
  /// Calls `LogReader.advance` again at the end of this turn.
  func continueReading()
}

/// How much is read for one client at a time.
public struct ReadingLimits: Sendable {
  /// Bytes that may be queued for a client that catches up before more is read for it.
  public var window = 128 << 10
  /// The filters that a feed sends to its shard at once.
  public var filtersPerChange = FeedClient.filtersPerChange
  /// The pages that an event loop keeps for other readers with the same cursor, and their bytes.
  public var sharedPages = 1024
  public var sharedPageBytes = 4 << 20
  /// Bytes of one read from a shard. If several shards are read together, they share these bytes.
  public var pageBytes = 256 << 10
  /// Bytes that a shard may always return, however many shards are read together.
  public var smallestPageBytes = 4 << 10
  /// A feed with more filters catches up by reading all topics, and skips what no subscriber wants.
  public var catchUpFilters = 256
  /// The largest read of a feed that catches up, in pages, and the pushes that it holds meanwhile. The feeds of an event
  /// loop that are catching up share both.
  public var catchUpPages = 16
  public var heldPushBytes = 16 << 20
  /// How many filters and reads an event loop sends before their subscriptions have their turn.
  public var headStartsPerSecond = 1024
  /// How many first pages are read for one client together. Smaller ones count less; see `EarlyPages`.
  public var startsAtOnce = 32

  public init() {}
}
