public import Core

/// Describes a will that comes some time after its connection has ended. The client may be back by then, and may have
/// said so on the will's topic. With another client identifier, it has another session, often in another shard. So a
/// retained will looks at the value that it would replace, and any other will looks for its `WillHolders`.
public struct LateWill: Hashable, Sendable {
  /// How long a client can have been back before the shard of its old session learns that the connection has ended. It
  /// covers the grace of a lost edge, and several elections.
  static let longestDetection = TimeSpan.seconds(60)

  /// In milliseconds. After a takeover, the new connection is accepted before the old will only after `willTimeout`.
  /// Half of that is left for the difference between the clocks of two shards.
  private static let takeoverPause = Int64(SessionOwnership.willTimeout.milliseconds / 2)

  /// An earlier value is not from a later connection.
  var since: WallTime
  /// The messages of a stored session have this publisher, and not that of its will.
  var sessionPublisher: UInt32 = 0

  /// Whether another connection has set the current value. Only messages of connections have a publisher.
  public func isSuperseded(_ will: RecordView, by value: RecordView) -> Bool {
    value.time >= since && ![0, will.publisher, sessionPublisher].contains(value.publisher)
  }

  /// Whether a later connection has the same will, and may have been accepted. A will that several connected clients
  /// have is not that of one device.
  public func isSuperseded(by holders: WillHolders, at now: WallTime) -> Bool {
    guard now >= since, let connectedAt = holders.onlyConnection else { return false }
    return connectedAt.milliseconds >= since.milliseconds &- Self.takeoverPause
  }
}

extension LateWill {
  init(of session: StoredSession) {
    self.init(
      since: WallTime(milliseconds: session.disconnectedAt.milliseconds - Int64(Self.longestDetection.milliseconds)),
      sessionPublisher: session.opened.publisher)
  }

  /// Nil if nothing can supersede the will.
  init?(_ record: Bytes, takenOverAt time: WallTime, by next: SessionWill?) {
    let isRepeated = next.flatMap { WillIdentity(of: $0.record) }.map { $0 == WillIdentity(of: record) } ?? false
    guard isRepeated || record.changesCurrentValue else { return nil }
    self.init(since: WallTime(milliseconds: time.milliseconds + Self.takeoverPause))
  }
}

extension LateWill: Coded {
  public static let blanks = [Self(since: .blank)]

  public func coded(by c: Coder) -> Self { Self(since: c.value(since), sessionPublisher: c.number(sessionPublisher)) }
}

/// A due will on its way to its topic.
public struct WillDelivery {
  /// How often other messages on the topic can hold a late will back. After that, it is published without a condition,
  /// because the wills of other clients wait behind it.
  public static let maximumConflicts = 8

  /// The shard of the session, and the number that it has given to the will.
  public let shard: ShardID
  public let number: UInt64
  public let record: Bytes
  public let isFromServer: Bool
  public let late: LateWill?
  /// The newest message of the topic at the last conflict.
  public var head: Offset?
  public var conflicts = 0

  public init(shard: ShardID, number: UInt64, record: Bytes, isFromServer: Bool, late: LateWill?) {
    self.shard = shard
    self.number = number
    self.record = record
    self.isFromServer = isFromServer
    self.late = late
  }
}
