public import Core
internal import Wire

/// The timing of links, and the limits of their queues.
public struct LinkSettings: Sendable {
  /// The maximum length of a message. It must be the same on all nodes of a cluster.
  public var frameLimit = WireLimits.frame

  /// How long it may take to open a connection.
  public var connectTimeout = TimeSpan.seconds(3)
  /// How long the other side may take to authenticate and identify itself.
  public var handshakeTimeout = TimeSpan.seconds(5)
  /// How long a closing message may take to be read.
  public var disconnectTimeout = TimeSpan.seconds(1)
  /// How long a gossip request over TCP may take, including its answer.
  public var gossipTimeout = TimeSpan.seconds(10)
  /// The time between two pings. The side that opened the link sends them.
  public var pingPeriod = TimeSpan.seconds(1)
  /// A link is closed if nothing was received for this time.
  public var silenceLimit = TimeSpan.seconds(3)

  /// The maximum delay before the first retry. It doubles with each failure.
  public var minimumBackoff = TimeSpan.milliseconds(50)
  /// The maximum delay of all retries. Permanent problems use it immediately.
  public var maximumBackoff = TimeSpan.seconds(5)
  /// After a link was open for this time, the delays start again with the shortest one.
  public var stableAfter = TimeSpan.seconds(5)

  /// How many bytes may wait in each lane of a connection. The message that exceeds the limit is still accepted, the
  /// next one is not.
  public var urgentBytes = 4 << 20
  public var liveBytes = 64 << 20
  public var bulkBytes = 16 << 20
  /// A batch of publishes is queued only while fewer bytes wait in the live lane, and fewer than `liveBytes`.
  public var publishBytes = 64 << 20
  /// A page is queued only while fewer bytes wait in the bulk lane.
  public var pageBytes = 16 << 20
  /// The limit of the bulk lane for answers. The others have room even after the longest page.
  var bulkAnswerBytes: Int { pageBytes + frameLimit + bulkBytes }
  /// The limit for the queued bytes of all links together. See `LinkPort.share`.
  public var budgetBytes = 1 << 30
  /// A lane may always queue this many bytes, even when the budget is used up, so that a link that keeps up always
  /// works.
  public var reservedBytes = 256 << 10

  /// The maximum number of connections that have not identified themselves. If there are more, the oldest one is
  /// closed.
  public var maximumUnidentified = 128
  /// The maximum number of gossip requests that are answered at the same time. Others are refused.
  public var gossipAnswers = 16
  /// How often the same kind of problem is reported for the same peer.
  public var issuePeriod = TimeSpan.seconds(60)

  public init() {}

  func limit(of lane: WireLane) -> Int {
    switch lane {
    case .urgent: urgentBytes
    case .live: liveBytes
    case .bulk: bulkBytes
    }
  }
}

/// Limits that are the same for all links.
enum LinkBounds {
  /// The maximum size of a frame. An urgent message waits for at most one frame and the frames before it.
  static let frameBytes = 64 << 10
  /// How many bytes of frames may wait for the stream, per connection.
  static let sendAhead = 256 << 10
  /// While the other lanes always have data, every 16th frame is from the bulk lane, so that it is slow but never
  /// blocked.
  static let bulkShare = 16
  /// The size of the segments of a queue.
  static let segmentBytes = 256 << 10
  /// How much is received with one call.
  static let readBytes = 128 << 10
  /// How much is received with one call from a client that is not authenticated.
  static let unauthenticatedReadBytes = 1024
  /// The maximum number of receive calls per connection and turn.
  static let readsPerTurn = 8
  /// How long the messages of a connection may take in a turn. After an election, a single call can bring thousands of
  /// small ones, which need 50 ms.
  static let readTimePerTurn = TimeSpan.milliseconds(4)
  /// How many messages are handled between two readings of the clock.
  static let messagesPerLook = 16
  /// How long the heartbeat of an attachment waits for others. Event loops tick every 50 ms, each at its own moments.
  static let heartbeatDelay = TimeSpan.milliseconds(100)
  /// How much is sent per connection and turn.
  static let writeBytesPerTurn = 4 << 20
  /// The maximum length of the first message, which can be a gossip request.
  static let firstMessageBytes = WireLimits.gossip + 1024
  /// How many reported problems are remembered.
  static let rememberedIssues = 1024
  /// The maximum number of datagrams that are received per turn.
  static let packetsPerTurn = 256
}
