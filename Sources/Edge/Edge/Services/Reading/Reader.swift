internal import Core
internal import Feeds
internal import Reading

/// Reads for a client until the client can join its audience, or receives its response. The module `Reading` decides what to read and deliver.
final class Reader: LogReader {
  enum Goal {
    /// Catch up, and then join an audience's stream.
    case subscribe(EventFormat)
    /// One response with the available messages, up to a limit. With `waits`, it waits for the first message.
    case poll(limit: Int, waits: Bool)
    /// One page as it is: the current value of a topic, or names of topics.
    case currentValue((ReadReply.Page, ShardID) -> Void)
    /// Only find out the start, as a cursor.
    case resolveStart((EdgeReactor, Connection, Result<Cursor, ShardError>) -> Void)
  }

  let goal: Goal
  /// The audience that the reader will join; nil for a poll, which keeps no filters alive.
  var audience: Audience? { didSet { followsFeeds = audience != nil } }
  /// The format of its audience, until it has one.
  var wantedFormat: EventFormat?
  /// Whether the reader is in `readersWithPages`, and its progress when it was last checked there.
  var isPageWatched = false
  var watchedProgress: UInt64 = 0
  /// The durable consumer whose cursor this reader advances.
  var consumer: ConsumerBinding?
  /// Whether the reader has everything and is served individually. Its audience then keeps its offsets.
  var isParked = false
  /// Whether the reader is in its audience's list of parked readers, which are woken by matching messages.
  var isInParkedList = false
  /// Whether the reader is in its audience's list of readers, which are notified whenever a feed advances.
  var isInReaderList = false
  /// Whether the start cursor has been sent.
  var hasAnnouncedStart = false

  // Only for responses.
  var events = ByteBuffer()
  var eventCount = 0
  var gap: SubscriptionGap?
  /// Whether all topics are closed, and the response contains their last messages.
  var hasEnded = false
  /// Whether a page came from a broker that is cut off.
  var isBehind = false

  init(goal: Goal, cursors: [SubscriptionCursor]) {
    self.goal = goal
    super.init(cursors: cursors)
    if case .resolveStart = goal { onlyFindsStart = true }
  }

  var format: EventFormat? { if case .subscribe(let format) = goal { format } else { nil } }

  var positions: [Position] { zip(shards, offsets(of: shards)).map { Position($0, $1) } }
}
