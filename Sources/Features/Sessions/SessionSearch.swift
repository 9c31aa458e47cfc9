public import Core
internal import Feeds

/// One step of an administrator's search through the sessions of a shard.
///
/// A search runs from the end of the table to its start. Removing a session moves the last one to its place, so a search can find a session twice, but
/// misses none that exists all the time.
public struct SessionSearch: Coded {
  /// One step examines this many sessions, and returns about this many bytes, so that it delays no message.
  static let sessionsPerStep = 4096
  static let bytesPerStep = 128 << 10

  public static let blanks = [Self(text: Bytes(), isConnected: nil, remaining: nil, limit: 0)]

  /// Must occur in the client identifier or the owner.
  public var text: Bytes
  public var isConnected: Bool?
  /// From the previous step; nil for the first one.
  public var remaining: UInt32?
  public var limit: Int

  public init(text: Bytes, isConnected: Bool?, remaining: UInt32?, limit: Int) {
    (self.text, self.isConnected, self.remaining, self.limit) = (text, isConnected, remaining, limit)
  }

  public func coded(by c: Coder) -> Self {
    Self(
      text: c.client(text), isConnected: c.optional(isConnected, blank: false, c.flag), remaining: c.optional(remaining, blank: 0, c.number),
      limit: c.number(limit, atMost: OwnedPage.maximumItems))
  }
}

/// What an administrator sees of a session that outlives its connection.
public struct SessionSummary: Coded, Equatable {
  public static let blanks = [Self(client: Bytes(), disconnectedAt: nil, expiresAt: nil, subscriptions: Bytes(), progress: Bytes())]

  /// Begins with the `Owner`.
  public let client: Bytes
  /// Nil while the client is connected.
  public let disconnectedAt, expiresAt: WallTime?
  public let subscriptions: Bytes
  /// Empty in the result of a search.
  public let progress: Bytes

  public func coded(by c: Coder) -> Self {
    Self(
      client: c.client(client), disconnectedAt: c.optional(disconnectedAt), expiresAt: c.optional(expiresAt), subscriptions: c.part(subscriptions),
      progress: c.part(progress))
  }
}

extension StoredSession {
  /// Nil if the session ends with its connection.
  func summary(of client: Bytes, withProgress: Bool) -> SessionSummary? {
    guard expiry > 0 else { return nil }
    let left = owner == nil ? disconnectedAt : nil
    return SessionSummary(
      client: client, disconnectedAt: left, expiresAt: expiry == .max ? nil : left?.adding(seconds: expiry), subscriptions: subscriptions,
      progress: withProgress ? progress : Bytes())
  }
}
