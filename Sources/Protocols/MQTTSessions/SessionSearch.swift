public import Core
internal import ShardAPI

/// One step of an administrator's search through the sessions of a shard.
///
/// A search runs from the end of the table to its start. Removing a session moves the last one to its place, so a
/// search can find a session twice, but misses none that exists all the time.
public struct SessionSearch: Coded {
  /// One step examines this many sessions, and returns about this many bytes, so that it delays no message.
  static let sessionsPerStep = 4096
  static let bytesPerStep = 128 << 10

  public static let blanks = [Self(texts: [], isConnected: nil, remaining: nil)]

  /// One or two spellings, of which one must occur in the client identifier or the owner.
  public let texts: [Bytes]
  public let isConnected: Bool?
  /// From the previous step; nil for the first one.
  public let remaining: UInt32?

  public init(texts: [Bytes], isConnected: Bool?, remaining: UInt32?) {
    self.texts = texts
    self.isConnected = isConnected
    self.remaining = remaining
  }

  public func coded(by c: Coder) -> Self {
    Self(
      texts: c.list(texts, atMost: 2, blank: Bytes(), c.client),
      isConnected: c.optional(isConnected, blank: false, c.flag), remaining: c.optional(remaining, blank: 0, c.number))
  }
}

/// How the client of a session has connected last. It is only shown to administrators.
public struct SessionTerms: Coded, Hashable {
  public static let blanks = [Self(version: 0, keepAlive: 0)]

  /// The protocol level in CONNECT.
  public let version: UInt8
  public let keepAlive: UInt16

  public init(version: UInt8, keepAlive: UInt16) {
    self.version = version
    self.keepAlive = keepAlive
  }

  public func coded(by c: Coder) -> Self { Self(version: c.number(version), keepAlive: c.number(keepAlive)) }
}

/// What an administrator sees of a session that outlives its connection.
public struct SessionSummary: Coded, Equatable {
  public static let blanks = [
    Self(
      client: Bytes(), terms: .blank, expiry: 0, disconnectedAt: nil, willDue: nil, subscriptions: Bytes(),
      progress: Bytes())
  ]

  /// Begins with the `Owner`.
  public let client: Bytes
  public let terms: SessionTerms
  /// In seconds.
  public let expiry: UInt32
  /// Nil while the client is connected.
  public let disconnectedAt, willDue: WallTime?
  /// Empty in the result of a search.
  public let subscriptions, progress: Bytes

  public var expiresAt: WallTime? {
    expiry == .max ? nil : disconnectedAt.map { WallTime(milliseconds: $0.milliseconds &+ Int64(expiry) * 1000) }
  }

  public func coded(by c: Coder) -> Self {
    Self(
      client: c.client(client), terms: c.value(terms), expiry: c.number(expiry),
      disconnectedAt: c.optional(disconnectedAt), willDue: c.optional(willDue), subscriptions: c.part(subscriptions),
      progress: c.part(progress))
  }
}

extension StoredSession {
  /// Nil if the session ends with its connection.
  func summary(of client: Bytes, withParts: Bool) -> SessionSummary? {
    guard expiry > 0 else { return nil }
    return SessionSummary(
      client: client, terms: terms, expiry: expiry, disconnectedAt: owner == nil ? disconnectedAt : nil,
      willDue: willDue, subscriptions: withParts ? subscriptions : Bytes(), progress: withParts ? progress : Bytes())
  }
}
