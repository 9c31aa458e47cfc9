public import Core
public import Reading
public import ShardAPI

public typealias SubscriptionCursor = LogReader.SubscriptionCursor

/// A protocol whose clients subscribe and unsubscribe while they are connected.
public protocol Subscriber: AnyObject {
  /// Memory for the edge. It is here, so that clients of other protocols need none.
  var subscriptionMemory: CompactCursors { get set }
  /// Whether each subscription keeps its name, and ends when its topics are closed. Otherwise the subscriptions are a
  /// set of filters, and a name only identifies `started`.
  var namesSubscriptions: Bool { get }
  /// The shared stream that the client can join with its current subscriptions, or `individual`.
  var format: EventFormat { get }
  /// Set if the client wants compressed pages while it catches up.
  var pageEncoder: (any PageEncoder)? { get }
  /// Filters that the protocol serves itself. They are revoked like the others.
  var otherFilters: [Filter] { get }
  /// Whether messages may be read for the client now. When that changes, call `continueReading`.
  func canRead(_ client: Client) -> Bool
  /// Whether the subscription with this name continues although all its topics are closed.
  func outlastsClosedTopics(_ name: String) -> Bool
}

extension Subscriber {
  public var pageEncoder: (any PageEncoder)? { nil }
  public var otherFilters: [Filter] { [] }
  public func canRead(_ client: Client) -> Bool { true }
  public func outlastsClosedTopics(_ name: String) -> Bool { false }
}

/// The subscriptions of one `Subscriber`. No command takes longer because there are many.
public protocol SubscriptionCommands {
  /// Their offsets may be old or missing.
  var cursors: [SubscriptionCursor] { get }
  /// The cursors at what the client has been sent.
  var currentCursors: [SubscriptionCursor] { get }
  /// The names of the subscriptions that start after the message at this position. Normally none, but a start can be
  /// announced while an older subscription is still behind it in some shard.
  func names(startingAfter position: Position) -> [String]

  /// Subscribes to all filters of the query, or to none. A name that is in use is a `conflict`.
  func subscribe(to query: ReadQuery, as name: String, advancing stored: (cursor: StoredCursor, isNew: Bool)?)
    throws(Problem)
  /// Throws if `subscribe` would refuse these filters now.
  func check(_ filters: [Filter], as name: String, hasStoredCursor: Bool) throws(Problem)
  /// Says that the client will subscribe to these filters next. Their feeds open now, which saves a round trip then.
  func expect(_ filters: [Filter])

  /// For protocols that answer each filter of a request on its own.
  func makeRequest() -> SubscriptionRequest
  /// Adds a filter to the request, unless it is refused. Filters with the same start are read together.
  func add(_ filter: Filter, from start: ReadQuery.Start, to request: inout SubscriptionRequest) throws(Problem)
  /// `started` follows for each start of the request.
  func subscribe(_ request: SubscriptionRequest, as name: String)
  /// Continues the subscriptions of an earlier connection, as far as the client may still read them.
  func restore(_ cursors: [SubscriptionCursor])

  /// Returns false if there is no subscription with this name.
  func unsubscribe(_ name: String) -> Bool
  /// Removes the filters from all subscriptions.
  func unsubscribe(from filters: [Filter])

  /// Continues in the format that the subscriber has now.
  func resume()
}

/// Filters that have passed the checks, each with its start. Only these can be subscribed to.
public struct SubscriptionRequest {
  package var queries: [ReadQuery] = []
  package let before: FilterLoad
  package var after: FilterLoad
  /// The filters that add nothing to the load, apart from those of an own audience.
  package var known: Set<Filter>

  package init(load: FilterLoad, known: Set<Filter>) {
    before = load
    after = load
    self.known = known
  }

  public var isEmpty: Bool { queries.isEmpty }
}

public enum ReadingState {
  /// The client has no subscriptions.
  case nothing
  /// The edge reads for this client alone.
  case individual
  /// The client receives a shared stream.
  case shared
}

/// The subscriptions of a client. Most idle clients have one, in one shard, whose offset their audience knows. That
/// needs no memory of its own.
public enum CompactCursors {
  case single(id: String, filters: [Filter], start: Offset)
  case list([SubscriptionCursor])

  public init(_ cursors: [SubscriptionCursor] = []) {
    // Only `reduced(for:)` removes the cursors of the shards.
    let isSingle =
      cursors.count == 1 && cursors[0].shardCursors.isEmpty && cursors[0].startOffsets.count == 1
      && !cursors[0].wantsNewest
    self =
      isSingle
      ? .single(id: cursors[0].subscriptionID, filters: cursors[0].filters, start: cursors[0].startOffsets[0])
      : .list(cursors)
  }

  package var all: [SubscriptionCursor] {
    get {
      switch self {
      case .list(let cursors): return cursors
      case .single(let id, let filters, let start):
        var cursor = SubscriptionCursor(filters: filters, subscriptionID: id, shardCursors: [])
        cursor.startOffsets = [start]
        cursor.isAnnounced = true
        return [cursor]
      }
    }
    set { self = CompactCursors(newValue) }
  }
}

/// Lets a protocol that `deliversItself` keep messages from their sender, although the sender shares a stream.
public protocol PublisherCommands: AnyObject {
  /// Messages with this `RecordDraft.publisher` always come to the client's `deliver`. Returns false if the number is in
  /// use. Release it when the client ends.
  func claim(_ number: UInt32, for client: Client) -> Bool
  func release(_ number: UInt32)
}

// MARK: Polls

public protocol PollCommands: AnyObject {
  /// Collects the available messages for one response.
  func start(_ request: PollRequest, for client: Client, then: @escaping (Result<PollResult, ShardError>) -> Void)
    throws(Problem)
  /// Completes a poll that waits for its first message now.
  func finishWaiting(_ client: Client)
}

public struct PollRequest {
  public let query: ReadQuery
  public let format: EventFormat
  /// The most messages in the result.
  public let limit: Int
  /// How long it waits for the first message. Meanwhile, the edge uses the client's timer.
  public let wait: TimeSpan
  /// Whether the messages of a start with `last` may exceed `limit` and the usual size of a response. A cursor cannot
  /// say which of them remain, so a further poll would get all messages in between too.
  public var includesAllLastMessages = false

  public init(_ query: ReadQuery, as format: EventFormat, limit: Int, wait: TimeSpan) {
    self.query = query
    self.format = format
    self.limit = limit
    self.wait = wait
  }
}

/// Where a subscription starts, and whether it has lost anything.
public struct SubscriptionStart {
  /// A reader that starts here is told of what it has lost.
  public package(set) var cursor: Cursor
  /// The same for a client that has been told in another way. Nil if nothing is lost.
  public package(set) var afterGap: Cursor?

  package init(cursor: Cursor) { self.cursor = cursor }
}

/// How far a poll or a replay has come.
public struct ReadProgress {
  /// The offset in each shard of the filters.
  public package(set) var positions: [Position] = []
  /// See `Cursor.known`.
  public package(set) var known: [Position] = []
  /// Set if further current values follow after this one.
  public package(set) var lastValue: Position?
  /// Whether the read has reached the end of the log, as far as the answering brokers know it.
  public package(set) var hasCaughtUp = false

  package init() {}
}

/// Clients that wait for the same messages get the same object.
public final class PollResult {
  /// The messages in the format of the request.
  public package(set) var events = ByteBuffer()
  public package(set) var count = 0
  /// Where the next poll continues.
  public package(set) var progress = ReadProgress()
  /// The filters for which `progress.known` holds.
  public package(set) var filters: [Filter] = []
  /// It comes before all messages.
  public package(set) var gap: SubscriptionGap?
  /// Whether all topics are closed, and the result contains their last messages.
  public package(set) var hasEnded = false
  /// Whether the next poll needs no selection; see `MessageSelection.endsAt`.
  public package(set) var hasSelectionEnded = false
  /// Whether a page came from a broker that is cut off.
  public package(set) var isBehind = false
  /// Whether the time was up while the poll was reading. Its positions matter, even without a message.
  public package(set) var isUnfinished = false
  /// Whether the messages arrived while the poll was waiting.
  public package(set) var isLive = false
  /// For the protocol, so that it renders a result once. Some clients want to be told that they have caught up.
  public var rendered, renderedAsCaughtUp: (cursor: Bytes, body: SharedBody)?

  package init() {}
}
