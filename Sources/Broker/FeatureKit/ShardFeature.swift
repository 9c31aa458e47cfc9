public import Core
public import ShardAPI

/// A feature in one replica of one shard. The object holds the in-memory state of the leader. The replicated state is
/// in its `Table`.
public protocol ShardFeature: AnyObject, SendableMetatype {
  associatedtype Operation: FeatureValue
  /// What `ShardContext.reply` and `ShardContext.push` send.
  associatedtype Answer: FeatureValue
  associatedtype Push: FeatureValue = Answer
  associatedtype Table: FeatureTable = NoTable

  /// A replica that does not meet this requirement refuses all requests to the feature, and the edge sends them to the
  /// leader.
  static var requirement: ShardRequirement { get }
  /// The metrics for which `measure` returns values.
  static var gauges: [FeatureGauge] { get }

  /// How long an edge may be absent before it counts as lost. A feature without a grace period gets no `EdgeEvent`.
  static var grace: TimeSpan? { get }
  /// For a feature that gives up some of what a lost edge holds before its `grace` is over.
  static var shorterGraces: [GracePeriod] { get }
  /// Its requests and commands are refused until the cluster has this level, because older brokers cannot apply them.
  static var level: FormatLevel { get }

  init()

  /// Handles a request, which must get exactly one answer, now or later.
  func handle(_ operation: Operation, from requester: Requester, _ shard: ShardContext<Table>)
  func handle(_ event: ShardEvent, _ shard: ShardContext<Table>)
  /// Shows entries that were just applied, so that the feature need not read the log to learn whether they concern it.
  /// Only after `ShardContext.observeTurns`.
  func handle(committed entries: Bytes, _ shard: ShardContext<Table>)
  func handle(_ event: EdgeEvent, _ shard: ShardContext<Table>)
  /// Handles `lost` and `settled`, which come again for each of the `shorterGraces`.
  func handle(_ event: EdgeEvent, after grace: GracePeriod, _ shard: ShardContext<Table>)
  /// Asked after each tick. An idle feature gets its next tick after a request, a removal, or any event but
  /// `maintenance`.
  func isIdle(_ shard: ShardContext<Table>) -> Bool
  /// An administrator has removed entries from the table.
  func removed(_ removal: Table.Removal, _ shard: ShardContext<Table>)
  func measure(_ shard: ShardContext<Table>) -> [FeatureGauge: Int]
}

/// What a replica must be able to do.
public enum ShardRequirement: Sendable {
  case leading
  /// No other replica can have a newer table.
  case upToDate
  /// It leads, and its log accepts entries.
  case appending
}

/// Apart from `steppedDown`, only a leader receives events.
public enum ShardEvent {
  case leads
  /// Requests that still wait for the feature get this error.
  case steppedDown(ShardError)
  /// Commands of any feature were applied.
  case applied
  /// There are no more requests for now. Only after `ShardContext.observeTurns`.
  case turnEnded
  /// Every 50 to 100 ms, unless the feature is idle.
  case tick
  /// About once a second, while the disk accepts entries.
  case maintenance
}

/// What a leader learns about edges through their `Attachment`.
public enum EdgeEvent {
  /// The edge may have missed pushes, and now reports everything that it holds.
  case attached(EdgeIdentity)
  /// The edge has finished its report. It no longer holds anything that it has not reported since `attached`.
  case reported(EdgeIdentity)
  /// The edge was absent for the feature's `grace`. If it returns, it is `attached` again.
  case lost(EdgeIdentity)
  /// Each edge of the earlier leaders has reported, or is lost.
  case settled
}

/// How long an edge may be absent until it is lost.
public struct GracePeriod: Equatable, Sendable {
  /// Names the period in the log, where leaders note for which periods an edge is lost. No feature or other period may
  /// have the same tag.
  public let tag: FeatureTag
  public let span: TimeSpan

  public init(tag: FeatureTag, span: TimeSpan) {
    self.tag = tag
    self.span = span
  }
}

public enum EdgeContact {
  case ready
  /// It receives pushes, but is still reporting, or has enough records on their way.
  case busy
  /// It has no attachment, so it misses pushes.
  case absent
  case lost
}

extension ShardError {
  public static let notAttached = invalid("the request must come through an attachment")
}

/// Who receives the reply to a request.
public struct Requester: Sendable {
  public let edge: EdgeLoopID
  public let ticket: Ticket
  public let account: AccountID
  /// Nil unless the request has come through an `Attachment`.
  public package(set) var identity: EdgeIdentity?

  public init(edge: EdgeLoopID, ticket: Ticket, account: AccountID = .node) {
    self.edge = edge
    self.ticket = ticket
    self.account = account
  }
}

/// A metric that each shard reports.
public struct FeatureGauge: Hashable, Sendable {
  public let name: String
  public let help: String

  public init(_ name: String, _ help: String) {
    self.name = name
    self.help = help
  }
}

extension FeatureTables {
  /// The empty tables of these features.
  public init(of features: [any ShardFeature.Type]) { self.init(features.map { $0.tableType } + [EdgeList.self]) }
}

extension ShardFeature {
  public static var tag: FeatureTag { Operation.feature }

  public static var grace: TimeSpan? { nil }
  public static var shorterGraces: [GracePeriod] { [] }
  public static var level: FormatLevel { .baseline }

  public func handle(committed entries: Bytes, _ shard: ShardContext<Table>) {}
  public func handle(_ event: EdgeEvent, _ shard: ShardContext<Table>) {}
  public func handle(_ event: EdgeEvent, after grace: GracePeriod, _ shard: ShardContext<Table>) {}

  public func removed(_ removal: Table.Removal, _ shard: ShardContext<Table>) {}

  public func isIdle(_ shard: ShardContext<Table>) -> Bool { false }

  /// Decodes the content of a reply that has crossed a link.
  public static func decode(_ content: FeatureReply.Content) throws(CodingError) -> FeatureReply.Content {
    switch content {
    case .answer(let ticket, .success(let message)):
      .answer(ticket, .success(.value(try message.decode(as: Answer.self))))
    case .push(let message, let pieces): .push(.value(try message.decode(as: Push.self)), pieces: pieces)
    case .answer(_, .failure): content
    }
  }

  // For the replica, which does not know the types.

  fileprivate static var tableType: any FeatureTable.Type { Table.self }

  package func receive(_ message: FeatureMessage, from requester: Requester, on host: any FeatureHost)
    throws(CodingError)
  {
    handle(try message.decode(as: Operation.self), from: requester, context(host))
  }

  /// The `grace`, under the feature's own tag, and then the `shorterGraces`.
  package static var graces: [GracePeriod] { grace.map { [GracePeriod(tag: tag, span: $0)] + shorterGraces } ?? [] }

  package func receive(_ event: EdgeEvent, after grace: GracePeriod, on host: any FeatureHost) {
    if grace.tag == Self.tag { handle(event, context(host)) } else { handle(event, after: grace, context(host)) }
  }

  package func receive(_ event: ShardEvent, on host: any FeatureHost) { handle(event, context(host)) }

  package func receive(committed entries: Bytes, on host: any FeatureHost) { handle(committed: entries, context(host)) }

  /// Returns whether the feature needs the next tick.
  package func tick(on host: any FeatureHost) -> Bool {
    let shard = context(host)
    handle(.tick, shard)
    return !isIdle(shard)
  }

  package func receive(removal: Any, on host: any FeatureHost) {
    guard let removal = removal as? Table.Removal else { preconditionFailure("the removal is from another table") }
    removed(removal, context(host))
  }

  package func measure(on host: any FeatureHost) -> [FeatureGauge: Int] { measure(context(host)) }

  private func context(_ host: any FeatureHost) -> ShardContext<Table> { ShardContext(feature: Self.tag, host: host) }
}
