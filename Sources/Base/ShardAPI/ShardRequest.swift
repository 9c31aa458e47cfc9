public import Core

/// Identifies an event loop of an edge, on any node. A shard sends its replies there.
public struct EdgeLoopID: Hashable, Sendable {
  public var value: UInt32
  public init(_ value: UInt32) { self.value = value }

  /// A broker numbers the event loops of other nodes from here on. Lower numbers are its own.
  @inlinable public static var firstRemote: UInt32 { 1 << 16 }
  @inlinable public var isRemote: Bool { value >= Self.firstRemote }
}

/// A request of an edge to a shard. The same values are passed within a process and sent between nodes.
public struct ShardRequest: Sendable {
  /// The event loop that receives the reply.
  public var edge: EdgeLoopID
  /// The router sets it.
  public var epoch = Epoch.first
  /// `none` for a publish, because each of its messages has a ticket.
  public var ticket: Ticket
  public var account: AccountID
  public var operation: Operation
  /// Only for a publish. The router sets it.
  public var attempt = BatchAttempt()

  /// All cases are one reference, so that a copy is cheap.
  public enum Operation: Sendable {
    case publish(PublishBatch)
    /// Records that the leader pushes at once and does not store. Without records, it asks for an `unstoredAnswer`.
    /// Only the router sends it.
    indirect case unstored(Bytes)
    indirect case read(ReadRequest)
    indirect case history(HistoryRequest)
    /// Also opens the feed.
    indirect case interest(InterestChange)
    indirect case owned(OwnedOperation)
    indirect case feature(FeatureRequest)
    /// The router has heard of a split from its node, and asks for `ShardReply.epochEnded`.
    case awaitsEndOfEpoch
    /// Nobody waits for the read or the history with this ticket. The shard ends it, and confirms that with a refusal.
    /// Only the router sends it.
    case withdrawal
  }

  public init(edge: EdgeLoopID, ticket: Ticket, account: AccountID = .node, _ operation: Operation) {
    self.edge = edge
    self.ticket = ticket
    self.account = account
    self.operation = operation
  }

  public static func publish(_ batch: PublishBatch, from edge: EdgeLoopID) -> ShardRequest {
    ShardRequest(edge: edge, ticket: .none, .publish(batch))
  }
}

/// The way from an edge to the shards: a direct call, the mailbox of another event loop, or a link to another node.
public protocol ShardTransport: AnyObject {
  func send(_ request: ShardRequest, to shard: ShardID)
  /// The topic of a client's message that its shard has just refused. Results do not contain it, so that they stay
  /// small.
  func removeTopic(ofRefused ticket: Ticket) -> Bytes?
  /// The size of the published records that have no result yet.
  var unansweredBytes: Int { get }
  /// Stops or resumes the requests for pages. A shard can read them faster than an edge delivers them.
  func pausePages(_ isPaused: Bool)
}

extension ShardTransport {
  public func removeTopic(ofRefused ticket: Ticket) -> Bytes? { nil }
  public var unansweredBytes: Int { 0 }
  public func pausePages(_ isPaused: Bool) {}
}

/// Unstamped records that one edge event loop has collected for one shard in one turn of its event loop.
///
/// Nothing changes a batch after it was sent for the first time. The router and the shard only read it, which makes
/// `@unchecked Sendable` correct.
public final class PublishBatch: @unchecked Sendable {
  /// The encoded records, in the order of `entries`.
  public var records: ByteBuffer
  public var entries: [PublishEntry]
  /// See `PublishEntry.predecessor`.
  public var predecessorKeys: [Bytes] = []
  /// Whether its messages are not stored. Then the router takes its records, and answers it.
  public var isUnstored = false

  /// The most bytes of records in a batch, unless it has only one record. Edges build no larger batch, and nodes accept
  /// none from each other.
  public static let maximumBytes = 4 << 20
  public static let maximumRecords = maximumBytes / RecordLayout.headerSize

  public static func isWithinLimit(bytes: Int, records: Int) -> Bool { bytes <= maximumBytes || records == 1 }

  public init(capacity: Int = 0) {
    records = ByteBuffer(capacity: capacity)
    entries = []
  }

  /// Adds the key that an entry names as its `predecessor`, and returns its index.
  public func addPredecessor(_ key: Bytes) -> UInt16 {
    // Such an entry has a record with a topic, so a batch has fewer of them than `UInt16.max`.
    predecessorKeys.append(key)
    return UInt16(predecessorKeys.count - 1)
  }

  /// The memory of its records and conditions.
  public var byteCount: Int { predecessorKeys.reduce(records.count) { $0 + $1.count } }
}

/// The properties of one record of a batch that are not stored with the record.
public struct PublishEntry: Sendable {
  public var ticket: Ticket
  /// The length of the record in the batch.
  public var length: Int
  /// `If-Match`: the publish is refused if the topic's newest offset is not this one.
  public var expectedHead: Offset?
  /// With `expectedHead`: the publish is also refused if the topic's current value has expired.
  public var expectsValue = false
  /// False if the publisher does not wait. Then no answer is sent.
  public var wantsAnswer: Bool
  /// The message belongs to the same request as the previous one. They must reach the shard in one batch.
  public var continuesRequest: Bool
  /// A new topic or value may use the capacity that the `Quota` reserves for servers.
  public var isFromServer: Bool
  /// `ifStored`: the publish is refused unless its topic has a message with this idempotency key. It is an index into
  /// `PublishBatch.predecessorKeys`, so that an entry holds no reference and is cheap to copy.
  public var predecessor: UInt16?

  public init(
    ticket: Ticket, length: Int, expectedHead: Offset? = nil, wantsAnswer: Bool = true, continuesRequest: Bool = false,
    isFromServer: Bool = false
  ) {
    self.isFromServer = isFromServer
    self.ticket = ticket
    self.length = length
    self.expectedHead = expectedHead
    self.wantsAnswer = wantsAnswer
    self.continuesRequest = continuesRequest
  }
}

/// Where a read starts.
public enum ReadStart: Sendable, Hashable {
  /// After this offset, which comes from a cursor.
  case after(Offset)
  /// At the end. The read returns nothing now, and the feed continues from here.
  case latest
  /// At the oldest stored message.
  case earliest
  /// No messages, but one empty record for each matching topic that the shard knows, even if all its messages have
  /// expired. Its offset is the topic's newest one, and only those after this offset are returned.
  case topics(after: Offset)
  /// At the first message at or after this time.
  case time(WallTime)
  /// With the last N messages of every matching topic, then with everything after them.
  case last(Int)
  /// With the current (retained) value of every matching topic, then with everything after them.
  case current
  /// With the remaining current values, after a page that did not contain all. `upTo` is that of the first page. Values
  /// that were replaced since then are left out, because their replacements follow in the log.
  case values(after: Offset, upTo: Offset)
  /// No messages, but one record whose payload is the shard's snapshot from this byte on. Position 0 begins a new
  /// snapshot, whose offset is `upTo` of the page. `hasMoreValues` says that more follows, and the gap where the log
  /// begins. `overloaded` means that the reader must start again.
  case state(at: Offset, position: UInt64)
  /// No messages, but one record whose payload says what the rules of retention have deleted.
  case expiry
  /// No messages, but one record whose payload is the committed entries after this offset, of all kinds. If the log has
  /// lost some, the payload lacks them or has `erased` entries.
  case entries(after: Offset)
}

/// Requests the messages that match the filters, from a start on and up to a maximum size.
public struct ReadRequest: Sendable {
  public var filters: [Filter]
  public var start: ReadStart
  public var maximumBytes: Int
  /// Messages that the shard had already lost when its log ended at this offset are not reported as a gap again; see
  /// `Cursor.known`.
  public var known: Offset
  /// For `after`: the page also has the records for which `RecordView.isDeletion` is true, or else `hidesChange`.
  public var wantsDeletions = false
  /// For `last`. The router sets it.
  public var progress: BackwardProgress?

  public init(filters: [Filter], start: ReadStart, maximumBytes: Int, known: Offset = .zero) {
    self.known = known
    self.filters = filters
    self.start = start
    self.maximumBytes = maximumBytes
  }
}

extension ShardError {
  /// Retention or a deletion has removed the message at `HistoryRequest.before`, and all older ones. No feature has
  /// this tag.
  public static let positionGone = feature(FeatureTag(0), code: 2)
}

/// Requests the messages of one topic, newest first.
public struct HistoryRequest: Sendable {
  /// A reply ends with the record that reaches this size.
  public static var pageBytes: Int { 1 << 20 }

  public var topic: Topic
  /// Only messages before this offset. Nil means from the newest one on.
  public var before: Offset?
  public var limit: Int
  /// The router sets it.
  public var progress: BackwardProgress?

  public init(topic: Topic, before: Offset?, limit: Int) {
    self.topic = topic
    self.before = before
    self.limit = limit
  }
}

/// Changes the filters of a feed. The reply contains the offset from which the change is effective.
public struct InterestChange: Sendable {
  public var add: [Filter]
  public var remove: [Filter]
  /// The edge opens the feed again. The shard first removes all earlier filters of this edge.
  public var restarts: Bool
  /// The newest offset that the edge has seen. A replica that has not reached it refuses the change.
  public var seen: Offset
  /// Until its next change, the edge reads the stored messages from the log, and would discard their pushes. It is only
  /// a hint.
  public var pausesPushes = false

  public init(add: [Filter], remove: [Filter], restarts: Bool = false, seen: Offset = .zero) {
    self.restarts = restarts
    self.seen = seen
    self.add = add
    self.remove = remove
  }
}
