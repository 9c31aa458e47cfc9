public import Core

/// The limits of message delivery, with their defaults.
public struct FanoutLimits: Sendable {
  /// The maximum number of parts in one vectored write. The kernel handles this many efficiently.
  package static let partsPerWrite = 64

  /// Bytes that may wait for one subscriber. Beyond this, only its cursor is kept.
  public var readerBuffer = 256 << 10
  /// Bytes of stored messages that are collected for a subscriber that wants only the newest ones. Beyond this, they
  /// are sent.
  public var newestBytes = 1 << 20
  /// Bytes of recently pushed messages that are kept for reconnecting subscribers, per shard and event loop.
  public var recentCacheBytes = 2 << 20
  /// The same for all shards together.
  public var totalCacheBytes = Int.max
  /// Writes to subscribers in one turn. A low number means that messages published in the meantime are included, so
  /// that one round through all subscribers delivers everything that has arrived since it began.
  public var writesPerTurn = 64
  /// How long the messages that shards have pushed may take in one turn. The rest waits for the next one.
  public var deliveryTime = TimeSpan.milliseconds(4)
  /// When more bytes of them wait, the edge drops them and reads the stored ones again, as after an election.
  public var waitingBytes = 32 << 20
  /// A batch for many audiences costs the product of both, and all later messages wait for it. When the messages with
  /// many audiences have taken this long, each audience gets at most `burstPerSubscriber` for each of its subscribers.
  /// Those then read the rest, and take turns at it.
  public var burstTime = TimeSpan.milliseconds(4)
  public var burstPerSubscriber = 32
  /// Bytes of unstored messages that an event loop keeps for the subscribers that read the rest of a burst. A
  /// subscriber that is further behind misses some.
  public var recentUnstoredBytes = 16 << 20
  /// The appends of a message with this many audiences cost no more than the message itself.
  public var fewAudiences = 8
  /// When the turn is used up, this many long-polls of an audience each collect their own response.
  public var fewWaiters = 4
  /// In a burst that is too large, each reader still gets this many unstored messages into its backlog, or fewer large ones. So
  /// only the receivers of the burst must search it, and not those of other messages in the same turn.
  public var messagesBesideBurst = 8
  /// They get as many again after this many messages of the burst. If they did in each turn, filling the backlogs of 200
  /// readers could take the whole turn. The burst would then advance by a few messages, and hold up all later ones.
  public var messagesPerRound = 1024
  /// A reader gets this many messages of its backlog even if the turn is used up.
  public var leastBacklogSteps = 32
  /// Abandoned audiences wait for returning subscribers. They may weigh this much more than the audiences that are in
  /// use.
  public var lingeringWeight = 8 << 20

  /// The minimum interval at which an idle SSE stream receives its cursor again. Some clients report each one as an
  /// event without data. If the cursor were never sent, it could expire although the subscriber has not missed
  /// anything.
  public var cursorRefresh = TimeSpan.seconds(60)

  /// A client with more filters than this gets an audience of its own when it adds more. Up to here, clients with the
  /// same filters share one.
  public var sharedFilters = 64
  /// Finding a shared audience costs about 6 µs for each filter, at every change. With more filters than this, that pays
  /// only if another client has the same ones.
  package var cheaplySharedFilters: Int { sharedFilters / 4 }

  public init() {}

  package func cacheBytes(shards: Int) -> Int { min(recentCacheBytes, totalCacheBytes / shards) }
}
