public import Core
internal import JSON
public import ShardAPI

/// A message that a client publishes. Its parts stay where they are, until `publish` copies them into the record.
public struct NewMessage: ~Copyable, ~Escapable {
  /// The edge sets its sender.
  public var draft: RecordDraft
  public let topic, payload: RawSpan
  public let type, contentType, key, properties: RawSpan
  /// From `requestNumbers`. Without it, no result follows.
  public var number: UInt32?
  /// The message is stored only if this is the newest offset of its topic.
  public var expectedHead: Offset?
  /// See `PublishEntry.expectsValue`.
  public var expectsValue = false
  /// The message is stored only if its topic has one of the same publisher with this idempotency key.
  public var predecessorKey: Bytes?
  /// The shard stores the messages of one request together or not at all. Only the last one has a result.
  public var continuesRequest = false
  public var endsRequest = true
  /// See `NodeAuthority.attribute`.
  @usableFromInline package var owner: Owner?

  @_lifetime(copy topic, copy type, copy contentType, copy key, copy properties, copy payload)
  @inlinable @inline(__always) public init(
    topic: RawSpan, type: RawSpan = RawSpan(), contentType: RawSpan = RawSpan(), key: RawSpan = RawSpan(),
    properties: RawSpan = RawSpan(), payload: RawSpan
  ) {
    draft = RecordDraft()
    self.topic = topic
    self.type = type
    self.contentType = contentType
    self.key = key
    self.properties = properties
    self.payload = payload
  }

  /// The length of the record, without its key.
  @inlinable package var lengthWithoutKey: Int {
    let parts = topic.byteCount + type.byteCount + contentType.byteCount + properties.byteCount + payload.byteCount
    return RecordLayout.headerSize + parts + draft.addedLength
  }

  /// Whether the permission `publish` is enough. This is an allow list, so that a new flag or effect needs `manage` by
  /// default.
  @inline(__always) package var onlyAdds: Bool {
    guard draft.flags.isSubset(of: [.retain, .clear, .text, .json, .unstored, .sender]), draft.lease == nil else {
      return false
    }
    if !type.isEmpty, EventType.isReserved(type) { return false }
    guard hasTopicChange else { return true }
    return properties.byteCount > 1 && [.other, .part].contains(TopicChange.Effect(rawValue: properties.byte(at: 1)))
  }

  /// Whether the message only closes its topic or clears the current value, and is small enough to do so at a limit.
  package var isSmallRelease: Bool {
    !draft.flags.isDisjoint(with: [.clear, .close]) && payload.isEmpty
      && type.byteCount + contentType.byteCount + properties.byteCount <= RecordLayout.largestRelease
  }

  @inline(__always) private var hasTopicChange: Bool {
    !properties.isEmpty && properties.byte(at: 0) == TopicChange.layout
  }

  /// The option of this message that only works for stored messages, as the subject of an error message; nil if there
  /// is none. An idempotency key is ignored instead, because libraries send one with every message, also to the topics
  /// of `--unstored`.
  package var needOfStorage: String? {
    if !draft.flags.isDisjoint(with: [.retain, .clear]) { return "A current value (retained message)" }
    if draft.flags.contains(.close) { return "Closing a topic" }
    if draft.lease != nil { return "A lease" }
    if expectedHead != nil { return "A condition (If-Match)" }
    let isPlain = !draft.flags.contains(.noMessage) && !hasTopicChange
    return isPlain && endsRequest && !continuesRequest ? nil : "A durable stream"
  }

  @inlinable @inline(always) public func encode(key: RawSpan, into buffer: inout ByteBuffer) {
    draft.encode(
      topic: topic, type: type, contentType: contentType, key: key,
      properties: properties, payload: payload, into: &buffer)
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
    let isText = UTF8Validator.isValid(payload)
    if isText, isJSON, JSONValidator.validate(payload) == nil {
      self = [.text, .json]
    } else {
      self = isText && !Self.isMostlyControlCharacters(payload) ? .text : []
    }
  }

  /// JSON and server-sent events need up to seven bytes for a control character, in each copy that a node makes. So a
  /// large payload of them is sent as base64.
  private static func isMostlyControlCharacters(_ payload: RawSpan) -> Bool {
    payload.byteCount > 1 << 20 && payload.withUnsafeBytes { $0.count { $0 < 0x20 } } > payload.byteCount / 2
  }
}

/// The rules for event types, in all protocols.
public enum EventType {
  /// The prefix of the event types that Tidings uses itself, for example in server-sent events.
  public static let reserved: StaticString = "tidings."
  public static let cleared: StaticString = "tidings.cleared"
  public static let closed: StaticString = "tidings.closed"
  /// The topic was deleted. Only subscribers whose format `followsValues` get it.
  public static let deleted: StaticString = "tidings.deleted"
  public static let interrupted: StaticString = "tidings.interrupted"
  /// Its property `removed` has the position of a message that was removed from the topic.
  public static let removed: StaticString = "tidings.removed"
  /// A database has lost transactions whose messages were delivered on this topic.
  public static let reverted: StaticString = "tidings.reverted"

  /// Whether the type is that of an empty message which the node writes. A client that copies a topic publishes it again.
  public static func isAnnouncement(_ type: RawSpan) -> Bool {
    type.withUnsafeBytes { type in
      [interrupted, removed, reverted].contains { name in name.withUTF8Buffer { type.elementsEqual($0) } }
    }
  }

  package static func isReserved(_ type: RawSpan) -> Bool {
    type.withUnsafeBytes { type in reserved.withUTF8Buffer { type.starts(with: $0) } }
  }

  /// An event type must be a single line, because server-sent events send it as one.
  public static func check(_ type: RawSpan) throws(Problem) {
    guard type.byteCount <= RequestLimits.typeLength, isOneLine(type) else {
      throw Problem(.badRequest, "An event type must be a single line of at most \(RequestLimits.typeLength) bytes.")
    }
    if isReserved(type) { throw Problem(.badRequest, "Event types that begin with 'tidings.' are reserved.") }
  }

  public static func isOneLine(_ text: RawSpan) -> Bool {
    text.withUnsafeBytes { $0.allSatisfy { $0 >= 0x20 && $0 != 0x7f } }
  }
}
