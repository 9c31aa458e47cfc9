public import Core
public import Feeds
internal import JSON
public import Security

/// A message that a client publishes. Its parts stay where they are, and need to be valid only during `publish`.
public struct NewMessage: ~Copyable {
  public var draft: RecordDraft
  public var topic, payload: UnsafeRawBufferPointer
  public var type, contentType, key, properties: UnsafeRawBufferPointer
  /// From `requestNumbers`. Without it, no result follows.
  public var number: UInt32?
  /// The message is stored only if this is the newest offset of its topic.
  public var expectedHead: Offset?
  /// The shard stores the messages of one request together or not at all. Only the last one has a result.
  public var continuesRequest = false
  public var endsRequest = true
  /// The user's limits do not refuse it, because they have admitted its request, or because it only ends something. It
  /// is charged all the same.
  public var isAdmitted = false
  /// A record that only notes a read needs no more than `subscribe`. One in which the node says that a producer has
  /// gone needs nothing.
  public var grant: Permissions.Action? = .publish
  /// Whose key and current value it is, if not that of the client's present user.
  public var owner: Owner?

  @inlinable @inline(__always) public init(topic: UnsafeRawBufferPointer, payload: UnsafeRawBufferPointer) {
    draft = RecordDraft()
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    self.topic = topic
    self.payload = payload
    type = nothing
    contentType = nothing
    key = nothing
    properties = nothing
  }

  /// Calls `body` with a message of these parts.
  public static func with<Result>(
    topic: Bytes, type: Bytes = Bytes(), contentType: Bytes = Bytes(), key: Bytes = Bytes(),
    properties: Bytes = Bytes(), payload: Bytes, _ body: (inout NewMessage) -> Result
  ) -> Result {
    func part(_ bytes: Bytes) -> UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(start: bytes.isEmpty ? nil : bytes.readPointer, count: bytes.count)
    }
    var message = NewMessage(topic: part(topic), payload: part(payload))
    message.type = part(type)
    message.contentType = part(contentType)
    message.key = part(key)
    message.properties = part(properties)
    return withExtendedLifetime((topic, type, contentType, key, properties, payload)) { body(&message) }
  }

  /// What the message asks for that only a stored one can do, as the subject of a sentence; nil if there is nothing.
  /// A key is only ignored, because libraries send one with every message, also to the topics of `--unstored`.
  package var needOfStorage: String? {
    if !draft.flags.isDisjoint(with: [.retain, .clear]) { return "A current value (retained message)" }
    if draft.flags.contains(.close) { return "Closing a topic" }
    if draft.lease != nil { return "A lease" }
    if expectedHead != nil { return "A condition (If-Match)" }
    let isPlain = !draft.flags.contains(.noMessage) && properties.first != TopicChange.layout
    return isPlain && endsRequest && !continuesRequest ? nil : "A durable stream"
  }

  @inlinable @inline(always) public func encode(key: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    draft.encode(
      topic: topic, type: type, contentType: contentType, key: key, properties: properties, payload: payload,
      into: &buffer)
  }
}

extension Problem {
  /// Refuses an unstored message that asks for something which needs the log.
  public init(needsStorage subject: String) {
    self.init(
      .badRequest,
      "\(subject) requires a stored message, but this one is marked as unstored, or its topic is listed in --unstored.")
  }
}

extension RecordFlags {
  /// Determines once whether a payload is text or JSON, for all later renderings.
  public init(payload: RawSpan, isJSON: Bool) {
    let isText = payload.withUnsafeBytes { UTF8Validator.isValid($0) }
    self = !isText ? [] : isJSON && JSONValidator.validate(payload) == nil ? [.text, .json] : .text
  }
}

/// The rules for event types, in all protocols.
public enum EventType {
  /// The prefix of the event types that Tidings uses itself, for example in server-sent events.
  public static let reserved: StaticString = "tidings."
  public static let cleared: StaticString = "tidings.cleared"
  public static let closed: StaticString = "tidings.closed"
  public static let interrupted: StaticString = "tidings.interrupted"

  /// Returns what is wrong with an event type, or nil. It must be a single line, because server-sent events send it as
  /// one.
  public static func problem(_ type: UnsafeRawBufferPointer) -> String? {
    guard type.count <= RequestLimits.typeLength, isOneLine(type) else {
      return "An event type must be a single line of at most \(RequestLimits.typeLength) bytes."
    }
    let isReserved = reserved.withUTF8Buffer { type.starts(with: $0) }
    return isReserved ? "Event types that begin with 'tidings.' are reserved." : nil
  }

  public static func isOneLine(_ text: UnsafeRawBufferPointer) -> Bool { text.allSatisfy { $0 >= 0x20 && $0 != 0x7f } }
}
