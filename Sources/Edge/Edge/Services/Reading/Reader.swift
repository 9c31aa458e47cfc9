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
    /// Write the messages up to the end of the log, and then stop.
    case replay(Replay)
  }

  /// How the reader relates to its audience, and so what wakes it.
  ///
  /// ```
  ///   joining ─▶ catchingUp ─▶ parked ◀─▶ woken ─▶ wokenForFeed ─▶ parked
  ///                  └─▶ the client joins the stream, or gets its response
  /// ```
  enum Place {
    /// A replay, and a poll that does not wait, have no audience. Only their pages wake them.
    case alone
    /// It gets an audience with this format at the end of the turn.
    case joining(EventFormat)
    /// The reader is in `Audience.readers`, which are woken whenever a feed advances.
    case catchingUp
    /// The reader has caught up, and its client is served individually. It is in `Audience.parkedReaders`, which only
    /// matching messages wake. The audience keeps its offsets.
    case parked
    /// A parked reader is reading matching messages. It stays in `Audience.parkedReaders`, because it will be parked
    /// again in a moment.
    case woken
    /// Like `woken`, but the reader waits for a feed, so it is in both lists.
    case wokenForFeed
  }

  let goal: Goal
  var place = Place.alone
  /// The audience that the reader will join; nil for a poll, which keeps no filters alive.
  var audience: Audience?
  /// While the reader is in `readersWithPages`, its progress when it was last checked there.
  var watchedProgress: UInt64?
  /// Its turn is over, although the client accepts more.
  var hasYielded = false
  /// Only for the only subscription of a client.
  @OnDemand var storedCursor: StoredCursor?
  /// Whether the start cursor has been sent.
  var hasAnnouncedStart = false
  /// Whether the protocol has had the event `outputBegins`.
  var hasOutput = false
  /// Whether `Registry.subscriptionChanged` has yet to hear where the only subscription of the client starts.
  var hasUnreportedStart = false
  var newest: NewestMessages?
  /// See `ReadQuery.end`.
  @OnDemand var end: Cursor?

  init(goal: Goal, cursors: [SubscriptionCursor]) {
    self.goal = goal
    super.init(cursors: cursors)
  }

  var wantedFormat: EventFormat? { if case .joining(let format) = place { format } else { nil } }

  var isParked: Bool { if case .parked = place { true } else { false } }

  var isInParkedList: Bool {
    switch place {
    case .parked, .woken, .wokenForFeed: true
    case .alone, .joining, .catchingUp: false
    }
  }

  /// The format in which the reader writes to the client's output. Nil for a poll.
  var format: EventFormat? {
    switch goal {
    case .subscribe(let format): format
    case .replay(let replay): replay.format
    case .poll: nil
    }
  }

  var replay: Replay? { if case .replay(let replay) = goal { replay } else { nil } }

  var followsValues: Bool { (poll?.format ?? format)?.followsValues == true }

  var poll: Poll? { if case .poll(let poll) = goal { poll } else { nil } }

  /// A protocol that reads the log itself, with its only subscription, needs an offset for each message. A poll gets
  /// them only while it waits.
  var receivesUnstored: Bool { format.map { $0 != .individual || hasSubscriptions } ?? poll?.receivesUnstored ?? false }

  var positions: [Position] { zip(shards, offsets(of: shards)).map { Position($0, $1) } }

  func readProgress(hasCaughtUp: Bool) -> ReadProgress {
    var progress = ReadProgress()
    progress.positions = positions
    progress.known = known
    progress.lastValue = valuesPosition
    progress.hasCaughtUp = hasCaughtUp
    return progress
  }
}

/// See `Client.replay`.
final class Replay {
  let format: EventFormat
  let then: (ReadProgress) -> Void
  private var remainingBytes: Int

  init(_ format: EventFormat, maximumBytes: Int, then: @escaping (ReadProgress) -> Void) {
    self.format = format
    self.then = then
    remainingBytes = maximumBytes
  }

  /// Counts a message, and returns false if earlier ones have used up the limit.
  func admit(_ record: RecordView) -> Bool {
    guard remainingBytes > 0 else { return false }
    remainingBytes -= record.length
    return true
  }
}
