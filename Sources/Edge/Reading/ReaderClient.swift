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
  /// Whether a gap can be reported now. False for a poll response that already has messages: the response cannot show
  /// that a gap follows them, so it must end before the gap.
  var acceptsGap: Bool { get }
  /// The current time by the clock of the record's shard.
  func time(of record: RecordView, _ shard: ShardID) -> WallTime

  // MARK: What the reader requests

  /// Sends a read to a shard, and returns its number. The reply goes to `LogReader.receive`.
  func send(_ read: LogReader.Read) -> UInt32
  /// Delivers a message or a deletion. Returns false, and writes nothing, if the client accepts no more now.
  func deliver(_ record: RecordView, _ cursors: LogReader.AlignedCursors) -> Bool
  /// Delivers several complete records in one step, for the only subscription, and moves its cursor. Returns false, and
  /// writes nothing, if the client needs them one at a time.
  func deliverAll(_ records: UnsafeRawBufferPointer, _ cursors: LogReader.AlignedCursors) -> Bool
  /// Delivers a current value to a new subscription. Returns false, and writes nothing, if the client accepts no more
  /// now.
  func deliverCurrent(_ record: RecordView, _ shard: ShardID) -> Bool
  func report(_ gap: SubscriptionGap)
  /// A current value under these of the client's filters may have changed, and no message shows it.
  func reportHiddenChange(under isAffected: (Filter) -> Bool)
  /// Tells the client where its new subscriptions start, once that is known. Returns true if a subscription of a
  /// `Subscriber` was announced. For a client with a single fixed subscription, such as an event stream, the result is
  /// always false.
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
  /// Limits the cache of pages that readers with the same cursor share on one event loop: the number of pages, their
  /// total size, and their lifetime.
  public var sharedPages = 1024
  public var sharedPageBytes = 4 << 20
  public var sharedPageLifetime = TimeSpan.seconds(2)
  /// Bytes of one read from a shard. If several shards are read together, they share these bytes.
  public var pageBytes = 256 << 10
  /// Bytes of records that a subscription gets for `last`. Beyond this, it gets the newest ones and a gap.
  public var lastBytes = 4 << 20
  /// For how long after its deadline a long-poll asks for further pages.
  public var pollOvertime = TimeSpan.seconds(5)
  /// Bytes that a shard may always return, however many shards are read together.
  public var smallestPageBytes = 4 << 10
  /// A feed with more filters catches up by reading all topics, and skips what no subscriber wants.
  public var catchUpFilters = 256
  /// Limits for feeds that catch up: the largest read in pages, and the size of the pushes that are held meanwhile. All
  /// feeds of an event loop that are catching up share both limits.
  public var catchUpPages = 16
  public var heldPushBytes = 16 << 20
  /// A feed that catches up doubles its reads while they are quicker than this, and halves them when they take twice as
  /// long. On a slow network, a large read would outlast `RouterSettings.brokerTimeout`, and be repeated for ever.
  public var quickCatchUpRead = TimeSpan.milliseconds(750)
  /// How many filters and reads of current values an event loop sends before their subscriptions have their turn.
  public var headStartsPerSecond = 1024
  /// For how many subscriptions of one client the current values are read together.
  public var startsAtOnce = 32

  public init() {}
}
