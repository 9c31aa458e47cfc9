public import Core

/// How many bytes of old messages an event loop delivers in one turn, to all its clients together. Live messages wait
/// for that long.
public struct CatchUpBudget {
  /// For this long after a live message, more are expected, and a turn delivers only a part of a page.
  static let liveFor = TimeSpan.seconds(1)
  static let partsPerPage = 8
  /// Long turns deliver more, 250 MB per second, so that clients also catch up while the event loop is fully used.
  static let nanosecondsPerByte = 4
  static let longestTurn = TimeSpan.milliseconds(20)
  /// What a page counts at least, however little of it the client accepts.
  public static let smallestCost = 1024
  /// No further page begins after this time. Messages that a protocol examines and skips take time, but no bytes.
  public static let timePerTurn = TimeSpan.milliseconds(10)

  private let pageBytes: Int
  private var lastLiveAt: Instant?
  /// The time of the previous turn, if it has left pages waiting.
  private var waitingSince: Instant?

  public init(_ limits: ReadingLimits) { pageBytes = limits.pageBytes }

  public mutating func noteLiveMessage(at now: Instant) { lastLiveAt = now }

  public func bytes(at now: Instant) -> Int {
    let isLive = lastLiveAt.map { now - $0 < Self.liveFor } ?? false
    let turn = waitingSince.map { min(now - $0, Self.longestTurn) } ?? .zero
    return max(1, isLive ? pageBytes / Self.partsPerPage : pageBytes, Int(turn.nanoseconds) / Self.nanosecondsPerByte)
  }

  public mutating func endTurn(at now: Instant, hasPagesLeft: Bool) { waitingSince = hasPagesLeft ? now : nil }
}
