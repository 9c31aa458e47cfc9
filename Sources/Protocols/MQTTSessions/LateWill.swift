public import Core

/// Decides whether a will that is published late is out of date, because its device has already reconnected.
///
/// The device may be back under another client identifier, and so with another session, often in another shard. It may
/// already have announced that on the will's topic. A retained will is therefore compared with the retained message
/// that it would replace, and any other will is compared with the connected clients that have the same will
/// (`WillHolders`).
public struct LateWill: Hashable, Sendable {
  /// How long a client can have been back before the shard of its old session learns that the connection has ended. It
  /// covers the grace of a lost edge, and several elections.
  static let longestDetection = TimeSpan.seconds(60)

  /// In milliseconds. After a takeover, the new connection is accepted before the old will is published only once
  /// `willTimeout` has passed. Half of that time is left as a margin for clock differences between shards.
  private static let takeoverPause = Int64(SessionOwnership.willTimeout.milliseconds / 2)

  /// A retained message from before this time cannot come from a later connection.
  var since: WallTime
  /// The publisher number of the stored session's messages, which differs from that of its will.
  var sessionPublisher: UInt32 = 0

  /// Whether another connection has set the current value. Only messages of connections have a publisher.
  public func isSuperseded(_ will: RecordView, by value: RecordView) -> Bool {
    value.time >= since && ![0, will.publisher, sessionPublisher].contains(value.publisher)
  }

  /// Whether a later connection has the same will and may have been accepted. If several connected clients share the
  /// will, it does not identify one device, and is not superseded.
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

/// A will that is due and is being published to its topic.
public struct WillDelivery {
  /// How often a late will's conditional publish can conflict with other messages on its topic. After that, it is
  /// published unconditionally, because the wills of other clients wait behind it.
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
