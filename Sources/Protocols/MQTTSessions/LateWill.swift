public import Core

/// Describes a will that comes some time after its connection has ended. The client may be back by then, and may have
/// set the current value that the will would replace. With another client identifier, it has another session, often in
/// another shard, so only that value can tell.
public struct LateWill: Hashable, Sendable {
  /// How long a client can have been back before the shard of its old session learns that the connection has ended. It
  /// covers the grace of a lost edge, and several elections.
  static let longestDetection = TimeSpan.seconds(60)

  /// An earlier value is not from a later connection.
  var since: WallTime
  /// The messages of a stored session have this publisher, and not that of its will.
  var sessionPublisher: UInt32 = 0

  /// Whether another connection has set the current value. Only messages of connections have a publisher.
  public func isSuperseded(_ will: RecordView, by value: RecordView) -> Bool {
    value.time >= since && ![0, will.publisher, sessionPublisher].contains(value.publisher)
  }
}

extension LateWill {
  init(of session: StoredSession) {
    self.init(
      since: WallTime(milliseconds: session.disconnectedAt.milliseconds - Int64(Self.longestDetection.milliseconds)),
      sessionPublisher: session.opened.publisher)
  }

  /// The new connection is accepted before this will only after `willTimeout`. Half of that is left for the difference
  /// between the clocks of two shards.
  init(takenOverAt time: WallTime) {
    self.init(since: WallTime(milliseconds: time.milliseconds + Int64(SessionOwnership.willTimeout.milliseconds / 2)))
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
