public import Core

/// Identifies a feature in requests, replies, log entries and snapshots. Each feature declares its own, and never
/// changes it.
public struct FeatureTag: Hashable, Coded {
  public static let blanks = [FeatureTag(0)]
  public static let canGrow = false

  public let value: UInt8

  public init(_ value: UInt8) { self.value = value }

  public func coded(by c: Coder) -> FeatureTag { FeatureTag(c.number(value)) }
}

/// An opaque value that only its feature can interpret. Within a process it is passed without encoding. It is encoded
/// when it crosses a link or enters the log, and decoded when its feature asks for it.
public enum FeatureMessage: Coded {
  case value(any Coded)
  case encoded(Bytes)

  public static let maximumLength = RecordView.maximumLength
  public static let blanks = [FeatureMessage.encoded(Bytes())]
  public static let canGrow = false

  public func decode<T: Coded>(as type: T.Type) throws(CodingError) -> T {
    switch self {
    case .encoded(let bytes): return try T(decoding: bytes)
    case .value(let value):
      guard let value = value as? T else { throw .invalid("the message is of another kind than expected") }
      return value
    }
  }

  public func coded(by c: Coder) -> FeatureMessage {
    do throws(CodingError) {
      let bytes =
        switch self {
        case .value(let value): try value.encoded()
        case .encoded(let bytes): bytes
        }
      return .encoded(c.bytes(bytes, atMost: FeatureMessage.maximumLength))
    } catch {
      c.require(false, error)
      return self
    }
  }
}

/// A request, answer or push of one feature.
public protocol FeatureValue: Coded {
  static var feature: FeatureTag { get }
  /// Whether links may delay it in favour of live messages. It then loses its order with the other messages of its
  /// feature.
  var isBulk: Bool { get }
  /// What a request does to the log. By default it `writes`, so a feature that says nothing is limited.
  var effect: FeatureEffect { get }
  /// Which clients may send a request. The default is none, so a feature is closed to clients unless it opts in.
  var requiredAccess: RequiredAccess { get }
  /// About the size of a push that can be large; see `Attachment.windowBytes`.
  var pushedBytes: Int { get }
  /// Decides which shard gets the request after a split. With nil, the default, the request fails with
  /// `ShardError.split`.
  var home: RequestHome? { get }
}

/// Decides how a request counts for the limit `writes` of its user.
public enum FeatureEffect: Sendable {
  /// Nothing enters the log.
  case reads
  /// The request is charged, and refused if the limit is used up.
  case writes
  /// An acknowledgement or a deletion. It is never refused, so that a user can always receive and clean up. It can use
  /// up only half of the limit. Otherwise a worker that must acknowledge a flood of other users' messages would have
  /// nothing left to publish its results.
  case releases
}

extension FeatureValue {
  public var isBulk: Bool { false }
  public var effect: FeatureEffect { .writes }
  public var requiredAccess: RequiredAccess { .node }
  public var pushedBytes: Int { 0 }
  public var home: RequestHome? { nil }
}

/// A request of an edge to a feature of a shard. It gets exactly one answer.
public struct FeatureRequest: Sendable {
  /// How the edge's router treats the request. Brokers do not need it, so links do not carry it.
  public enum Routing: Sendable {
    /// A client waits. If the router gives up after an attempt that may have succeeded, the answer is `unknownOutcome`.
    case forClient
    /// The edge repeats the request until it succeeds.
    case repeated
    /// Like `repeated`, but the request does not overtake unstored messages that were sent in the same turn or earlier.
    case afterUnstored
    /// The request is sent through the `Attachment`. If the attachment ends before the answer, the request is repeated
    /// in the next attachment.
    case attached
  }

  public var feature: FeatureTag
  public var message: FeatureMessage
  public var routing: Routing
  /// The router sets it for `Routing.attached`.
  public var stamp: Attachment.Stamp?
  public var isBulk: Bool

  public init<Value: FeatureValue>(_ value: Value, _ routing: Routing) {
    feature = Value.feature
    message = .value(value)
    self.routing = routing
    isBulk = value.isBulk
  }

  /// A request that has arrived from another node.
  public init(feature: FeatureTag, message: FeatureMessage, isBulk: Bool = false, stamp: Attachment.Stamp? = nil) {
    self.stamp = stamp
    self.feature = feature
    self.message = message
    routing = .forClient
    self.isBulk = isBulk
  }
}

/// What a feature of a shard sends to an edge.
public struct FeatureReply: Sendable {
  public enum Content: Sendable {
    case answer(Ticket, Result<FeatureMessage, ShardError>)
    /// A message without a request. Each piece contains complete records of the log, in order. Links check them and do
    /// not copy them.
    case push(FeatureMessage, pieces: [Bytes])
  }

  public var shard: ShardID
  public var feature: FeatureTag
  public var content: Content
  /// For a push to an attached edge, and for the end of its attachment.
  public var stamp: Attachment.Stamp?
  public var isBulk: Bool

  public init(
    shard: ShardID, feature: FeatureTag, _ content: Content, isBulk: Bool = false, stamp: Attachment.Stamp? = nil
  ) {
    self.stamp = stamp
    self.isBulk = isBulk
    self.shard = shard
    self.feature = feature
    self.content = content
  }
}

/// The answer to a `FeatureRequest`, with the type that its feature gives it.
public struct FeatureAnswer<Value: FeatureValue>: Sendable {
  public typealias Answer = Value

  public var shard: ShardID
  public var ticket: Ticket
  public var result: Result<Value, ShardError>

  public init(shard: ShardID, ticket: Ticket, result: Result<Value, ShardError>) {
    self.shard = shard
    self.ticket = ticket
    self.result = result
  }

  /// Returns nil unless `reply` is an answer of this feature. An answer that does not decode becomes `unknownOutcome`,
  /// because the request may have taken effect. The node logged the reason when the reply arrived; see
  /// `ShardFeature.decode`.
  public init?(_ reply: ShardReply) {
    guard case .feature(let reply) = reply, reply.feature == Value.feature,
      case .answer(let ticket, let result) = reply.content
    else { return nil }
    let decoded = result.flatMap { (try? $0.decode(as: Value.self)).map { .success($0) } ?? .failure(.unknownOutcome) }
    self.init(shard: reply.shard, ticket: ticket, result: decoded)
  }
}

extension ShardReply {
  public static func answer<Value>(_ answer: FeatureAnswer<Value>) -> ShardReply {
    let isBulk = if case .success(let value) = answer.result { value.isBulk } else { false }
    return .feature(
      FeatureReply(
        shard: answer.shard, feature: Value.feature, .answer(answer.ticket, answer.result.map { .value($0) }),
        isBulk: isBulk))
  }

  public static func push<Value: FeatureValue>(
    _ value: Value, pieces: [Bytes] = [], from shard: ShardID, stamp: Attachment.Stamp? = nil
  ) -> ShardReply {
    .feature(FeatureReply(shard: shard, feature: Value.feature, .push(.value(value), pieces: pieces), stamp: stamp))
  }

  /// Nil unless this is a valid push of that type. The node has logged an invalid one when it arrived.
  public func pushed<Value: FeatureValue>(as type: Value.Type) -> (value: Value, pieces: [Bytes])? {
    guard case .feature(let reply) = self, reply.feature == Value.feature,
      case .push(let message, let pieces) = reply.content
    else { return nil }
    return (try? message.decode(as: type)).map { ($0, pieces) }
  }
}

extension Result where Failure == ShardError {
  public var refusal: ShardError? { if case .failure(let refusal) = self { refusal } else { nil } }
}
