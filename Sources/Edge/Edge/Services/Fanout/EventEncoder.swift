internal import Core
internal import Reading

/// Encodes the stream that the subscribers of one format share. Each protocol has its encoders in its own folder.
protocol EventEncoder: AnyObject {
  var transport: Transport { get }
  /// Whether each message begins with the subscriber's whole cursor, see `appendHead`.
  var carriesCursor: Bool { get }
  /// Whether a subscription ends when its topics are closed.
  var endsWithTopics: Bool { get }
  var hasHeartbeats: Bool { get }

  /// Appends the part of a message that is the same for all subscribers. A current value has no head.
  func appendMessage(_ record: RecordView, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer)
  /// Appends what precedes a message of `length` bytes.
  func appendHead(cursor: UnsafeRawBufferPointer, before length: Int, into buffer: inout ByteBuffer)
  /// Appends head and message in one step, if the length is known in advance. Returns the length of the message, or nil if nothing was appended.
  func appendSimple(_ record: RecordView, cursor: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) -> Int?
  /// `positions` is the subscribers' cursor, if they should be told it.
  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer)
  /// `positions` is where the stream continues.
  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer)
}

extension EventEncoder {
  var carriesCursor: Bool { false }
  var endsWithTopics: Bool { true }
  var hasHeartbeats: Bool { false }

  func appendHead(cursor: UnsafeRawBufferPointer, before length: Int, into buffer: inout ByteBuffer) {}
  func appendSimple(_ record: RecordView, cursor: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) -> Int? { nil }
  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {}

  func appendGap(_ gap: SubscriptionGap, _ positions: [Position], into buffer: inout ByteBuffer) {
    preconditionFailure("a protocol must report gaps itself if its encoder does not")
  }
}

/// For clients that are served individually.
final class NoEventEncoder: EventEncoder {
  let transport = Transport.http

  func appendMessage(_ record: RecordView, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer) {
    preconditionFailure("individually served clients have no shared stream")
  }
}

/// What a record tells its subscribers.
enum EventKind {
  case message
  case currentValue
  /// The current value was removed.
  case cleared
  /// No message follows in this topic.
  case closed

  /// The event type, unless the publisher chooses it.
  var reservedType: StaticString? { self == .cleared ? EventType.cleared : self == .closed ? EventType.closed : nil }
}

extension RecordView {
  /// A message that closes its topic is two events.
  @inline(__always) func forEachEvent(isCurrent: Bool, _ body: (EventKind) -> Void) {
    let flags = flags
    if !flags.contains(.noMessage) { body(flags.contains(.clear) ? .cleared : isCurrent ? .currentValue : .message) }
    if flags.contains(.close), !isCurrent { body(.closed) }
  }
}
