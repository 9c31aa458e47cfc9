public import Core
public import Reading
internal import ShardAPI

/// The wire format of messages, see `Registry.addFormat`.
public struct EventFormat: Hashable, Sendable {
  package let index: UInt8
  /// Whether the client keeps a copy of its topics. It gets deletions as events, see `RecordView.isDeletion`, or else
  /// `EventEncoder.appendStale`. Its subscription outlasts closed topics, which can still be deleted.
  public var followsValues = false
  package private(set) var selection: MessageSelection?

  package init(index: UInt8) { self.index = index }

  /// For clients that have no shared stream, and a protocol that `deliversItself`.
  public static var individual: EventFormat { EventFormat(index: 0) }

  /// The same format, without the messages that the selection does not accept. It is for what the edge writes,
  /// and not for a protocol that `deliversItself`.
  public func selecting(_ selection: MessageSelection) -> EventFormat {
    var format = self
    format.selection = selection
    return format
  }

  package var withoutSelection: EventFormat {
    var format = self
    format.selection = nil
    return format
  }

  @inline(__always) package func includes(_ record: RecordView) -> Bool {
    (followsValues || !record.isSilent) && (selection?.accepts(record) ?? true)
  }
}

/// Chooses among the messages that match a subscriber's filters, for a protocol whose rules filters cannot express.
/// Subscribers with equal filters and selections share a stream, so it is asked once for all of them.
public final class MessageSelection: Hashable, Sendable {
  private let key: Bytes
  package let weight: Int
  package let accepts: @Sendable (RecordView) -> Bool
  /// Whether it accepts all later messages of the record's shard. A subscriber drops a selection that has ended in all
  /// its shards, and so shares the stream of others.
  package let endsAt: @Sendable (RecordView) -> Bool

  /// Selections with the same `key` must accept the same messages. `weight` is their memory, which counts like that of
  /// filters.
  public init(
    key: Bytes, weight: Int, endsAt: @escaping @Sendable (RecordView) -> Bool = { _ in false },
    accepts: @escaping @Sendable (RecordView) -> Bool
  ) {
    self.endsAt = endsAt
    self.key = key
    self.weight = key.count + weight
    self.accepts = accepts
  }

  public static func == (one: MessageSelection, other: MessageSelection) -> Bool { one.key == other.key }
  public func hash(into hasher: inout Hasher) { hasher.combine(key) }
}

/// Encodes the stream that the subscribers of one format share. A record is rendered once for each format that has
/// subscribers.
public protocol EventEncoder: AnyObject {
  /// Whether each message begins with the subscriber's whole cursor, see `appendHead`.
  var carriesCursor: Bool { get }
  /// Whether a subscription ends when its topics are closed.
  var endsWithTopics: Bool { get }
  var hasHeartbeats: Bool { get }
  /// The encoder for a client that reads earlier messages. That client waits for the bytes, so it can be worth more work
  /// to make them fewer.
  var forCatchingUp: any EventEncoder { get }

  /// Appends the part of a message that is the same for all subscribers. A current value and an unstored message have
  /// no head.
  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer)
  /// Appends what precedes a message of `length` bytes.
  func appendHead(cursor: RawSpan, before length: Int, into buffer: inout ByteBuffer)
  /// Appends head and message in one step, if the length is known in advance. Returns the length of the message, or nil
  /// if nothing was appended.
  func appendSimple(_ record: RecordSpan, cursor: RawSpan, into buffer: inout ByteBuffer) -> Int?
  /// `positions` is the subscribers' cursor, if they should be told it.
  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer)
  /// `positions` is where the stream continues. If nothing is appended, the client is disconnected.
  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer)
  /// Only for a format that `followsValues`. A current value under these filters may have changed without a message.
  func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer)
}

extension EventEncoder {
  public var carriesCursor: Bool { false }
  public var endsWithTopics: Bool { true }
  public var hasHeartbeats: Bool { false }
  public var forCatchingUp: any EventEncoder { self }

  public func appendHead(cursor: RawSpan, before length: Int, into buffer: inout ByteBuffer) {}
  public func appendSimple(_ record: RecordSpan, cursor: RawSpan, into buffer: inout ByteBuffer) -> Int? { nil }
  public func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {}

  public func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {}

  public func appendStale(_ filters: [Filter], into buffer: inout ByteBuffer) {
    preconditionFailure("this encoder cannot be used for a format that follows values")
  }
}

/// What a record tells its subscribers.
public enum EventKind {
  case message
  case currentValue
  /// The current value was removed.
  case cleared
  /// No message follows in this topic.
  case closed
  /// The topic was deleted, with its messages and its current value.
  case deleted
  /// A message was removed, and the topic has no current value now.
  case removed

  /// The event type, unless the publisher chooses it.
  public var reservedType: StaticString? {
    switch self {
    case .message, .currentValue: nil
    case .cleared: EventType.cleared
    case .closed: EventType.closed
    case .deleted: EventType.deleted
    case .removed: EventType.removed
    }
  }
}

extension RecordSpan {
  /// Whether JSON can carry the payload only in base64.
  public var hasBinaryPayload: Bool { !flags.contains(.json) && !flags.contains(.text) && !payload.isEmpty }

  /// A message that closes its topic is two events.
  @inline(__always) public func forEachEvent(isCurrent: Bool, _ body: (EventKind) -> Void) {
    let flags = flags
    if !flags.contains(.noMessage) { body(flags.contains(.clear) ? .cleared : isCurrent ? .currentValue : .message) }
    if flags.contains(.close), !isCurrent { body(.closed) }
    if view.isSilent, view.isDeletion { body(MessageRemoval(in: view) == nil ? .deleted : .removed) }
  }
}

/// Encodes the messages that a reader sends to one client, so that many of them can be compressed together. Live
/// messages never pass through it, because all subscribers share their encoding.
public protocol PageEncoder: AnyObject {
  /// Appends a message in a form that `joinIntoPages` can take, and that the client also accepts as it is.
  func appendUncompressed(_ record: RecordSpan, _ shard: ShardID, isCurrent: Bool, into buffer: inout ByteBuffer)
  /// Replaces the output from `start` on by compressed pages that say the same in the same order.
  func joinIntoPages(_ buffer: inout ByteBuffer, from start: Int)
}
