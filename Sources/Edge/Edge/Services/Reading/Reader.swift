internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Reads for a client until the client can join its audience, or receives its response. The module `Reading` decides
/// what to read and deliver.
final class Reader: LogReader {
  enum Goal {
    /// Catch up, and then join an audience's stream.
    case subscribe(EventFormat)
    /// Collect the messages for one response.
    case poll(Poll)
  }

  let goal: Goal
  /// The audience that the reader will join; nil for a poll, which keeps no filters alive.
  var audience: Audience? { didSet { followsFeeds = audience != nil } }
  /// The format of its audience, until it has one.
  var wantedFormat: EventFormat?
  /// Whether the reader is in `readersWithPages`, and its progress when it was last checked there.
  var isPageWatched = false
  var watchedProgress: UInt64 = 0
  /// Its turn is over, although the client accepts more.
  var hasYielded = false
  /// Only for the only subscription of a client.
  @OnDemand var storedCursor: StoredCursor?
  /// Whether the reader has everything and is served individually. Its audience then keeps its offsets.
  var isParked = false
  /// Whether the reader is in its audience's list of parked readers, which are woken by matching messages.
  var isInParkedList = false
  /// Whether the reader is in its audience's list of readers, which are notified whenever a feed advances.
  var isInReaderList = false
  /// Whether the start cursor has been sent.
  var hasAnnouncedStart = false
  /// Whether the protocol has had the event `outputBegins`.
  var hasOutput = false
  var newest: NewestMessages?

  init(goal: Goal, cursors: [SubscriptionCursor]) {
    self.goal = goal
    super.init(cursors: cursors)
  }

  var format: EventFormat? { if case .subscribe(let format) = goal { format } else { nil } }

  var poll: Poll? { if case .poll(let poll) = goal { poll } else { nil } }

  /// A protocol that reads the log itself, with its only subscription, needs an offset for each message. A poll gets
  /// them only while it waits.
  var receivesUnstored: Bool { format.map { $0 != .individual || hasSubscriptions } ?? poll?.receivesUnstored ?? false }

  var positions: [Position] { zip(shards, offsets(of: shards)).map { Position($0, $1) } }
}
