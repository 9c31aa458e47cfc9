internal import Access
public import Core
internal import EdgeKit
internal import ShardAPI

/// Describes a message in the dead-letter topic: which webhook or consumer group could not process it, why, and where
/// the original was. The description is stored in the `failed-…` properties of the message's copy.
public struct Failure {
  public enum Receiver: Equatable {
    case webhook(String)
    /// `name` and `owner` identify the consumer group as its HTTP routes do.
    case group(name: String, owner: String, filter: String)
  }

  public static let topic = Topic(trusting: Bytes(AccessEvent.failuresTopic))
  /// The maximum length of `reason`, in Unicode scalars.
  public static let longestReason = 512
  private static let prefix = "failed-"

  public let receiver: Receiver
  public let attempts: Int
  public let reason: String
  /// The topic, position and time of the original message.
  public let topic: Topic, position: ClientPosition, time: WallTime

  public init(of record: RecordView, at position: Position, _ receiver: Receiver, attempts: Int, reason: String) {
    self.receiver = receiver
    self.attempts = attempts
    self.reason = Self.shortened(reason)
    self.position = ClientPosition(position)
    topic = Topic(trusting: Bytes(copying: record.topic))
    time = record.time
  }

  public static func shortened(_ reason: String) -> String {
    String(String.UnicodeScalarView(reason.unicodeScalars.prefix(longestReason)))
  }

  /// Reads the properties of a copy; nil for any other record.
  public init?(in copy: RecordView) {
    let pairs = MessageProperties(copy).pairs.map { ($0.name.text, $0.value.text) }
    let fields = Dictionary(pairs) { first, _ in first }
    func field(_ name: String) -> String? { fields[Self.prefix + name] }
    if let name = field("webhook") {
      receiver = .webhook(name)
    } else if let name = field("group"), let filter = field("filter") {
      receiver = .group(name: name, owner: field("owner") ?? "", filter: filter)
    } else {
      return nil
    }
    guard let topic = field("topic").flatMap({ try? Topic(Self.unescaped($0)) }),
      let position = field("position").flatMap({ ClientPosition($0) }),
      let time = field("time").flatMap({ WallTime(timestamp: $0) })
    else { return nil }
    self.topic = topic
    self.position = position
    self.time = time
    attempts = field("attempts").flatMap { Int($0) } ?? 0
    reason = field("reason") ?? ""
  }

  private var fields: [(name: String, value: String)] {
    let whose: [(name: String, value: String)] =
      switch receiver {
      case .webhook(let name): [("webhook", name)]
      case .group(let name, let owner, let filter): [("group", name), ("owner", owner), ("filter", filter)]
      }
    let message: [(name: String, value: String)] = [
      ("topic", Self.escaped(topic)), ("position", position.description), ("time", time.timestamp),
      ("attempts", String(attempts)), ("reason", reason),
    ]
    return (whose + message).filter { !$0.value.isEmpty }
  }

  /// Escapes the few characters that a topic may contain but a property may not, as in `+feff+`. This is unambiguous
  /// because no topic contains `+`.
  private static func escaped(_ topic: Topic) -> String {
    topic.description.unicodeScalars.map {
      MessageProperties.isAllowed($0) ? String($0) : "+\(String($0.value, radix: 16))+"
    }.joined()
  }

  private static func unescaped(_ text: String) -> String {
    text.utf8.split(separator: UInt8(ascii: "+"), omittingEmptySubsequences: false).enumerated().map { index, bytes in
      let part = String(decoding: bytes, as: UTF8.self)
      return index.isMultiple(of: 2)
        ? part : UInt32(part, radix: 16).flatMap(Unicode.Scalar.init).map { String($0) } ?? ""
    }.joined()
  }

  /// The record to publish in the dead-letter topic. The message's own properties are kept if they fit beside the
  /// `failed-…` properties.
  func copy(of record: RecordView, key: Bytes) -> Bytes {
    var own = MessageProperties()
    own.pairs = fields.map { name, value in
      let text = value.unicodeScalars.map { MessageProperties.isAllowed($0) ? $0 : " " }
      return (Bytes(Self.prefix + name), Bytes(String(String.UnicodeScalarView(text))))
    }
    var all = Self.publishersProperties(of: record)
    all.pairs = own.pairs + all.pairs
    let fits = all.size <= MessageProperties.maximumSize && all.pairs.count <= MessageProperties.maximumCount
    return Self.encode(record, on: Self.topic, fits ? all : own, data: nil, key: key).freeze()
  }

  /// Reconstructs the original message from its dead-letter copy. If `data` is given, it replaces the payload.
  public func original(from copy: RecordView, data: Bytes?) -> Bytes {
    let record = Self.encode(copy, on: topic, Self.publishersProperties(of: copy), data: data, key: Bytes())
    record.withUnsafeMutableBytes {
      RecordStamp(offset: position.offset, previous: .zero, time: time, term: 0).stamp($0.baseAddress.unsafelyUnwrapped)
    }
    return record.freeze()
  }

  /// The message's properties without any named `failed-…`. A publisher could otherwise forge them, and so choose where
  /// an administrator resends the message.
  private static func publishersProperties(of record: RecordView) -> MessageProperties {
    var properties = MessageProperties(record)
    properties.pairs.removeAll { $0.name.text.hasPrefix(prefix) }
    return properties
  }

  /// Encodes the message for another topic. The result is not retained, closes no topic, and has no time to live.
  private static func encode(
    _ record: RecordView, on topic: Topic, _ properties: MessageProperties, data: Bytes?, key: Bytes
  )
    -> ByteBuffer
  {
    let (topic, properties) = (topic.bytes, properties.encoded)
    let (type, contentType) = (Bytes(copying: record.type), Bytes(copying: record.contentType))
    let payload = data ?? Bytes(copying: record.payload)
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, properties: properties.bytes,
      payload: payload.bytes)
    // A payload that was invalid JSON may be valid after an administrator has replaced it.
    let isJSON = record.flags.contains(.json) || contentType.text.hasPrefix("application/json")
    message.draft.flags = RecordFlags(payload: payload.bytes, isJSON: isJSON)
    message.draft.sender = Bytes(copying: record.sender)
    var buffer = ByteBuffer()
    message.encode(key: key.bytes, into: &buffer)
    return buffer
  }
}
