import Foundation

/// What a subscription yields. A gap is an item, so that the compiler asks what to do about it.
public enum Item: Sendable {
  /// The next message of one of the subscribed topics.
  case message(Message)
  /// Some messages cannot be delivered, for example because they expired while the subscriber was away.
  case gap(Gap)

  /// Subscribe with this cursor to continue after this item.
  public var cursor: String? {
    switch self {
    case .message(let message): message.cursor
    case .gap(let gap): gap.cursor
    }
  }

  func at(cursor: String?) -> Item {
    switch self {
    case .message(var message):
      message.cursor = cursor
      return .message(message)
    case .gap(var gap):
      gap.cursor = cursor
      return .gap(gap)
    }
  }
}

/// Messages may be missing. The subscription continues with the next available one. A gap can be repeated.
public struct Gap: Sendable, Decodable {
  /// Why the messages are missing.
  ///
  /// - `expired`: retention has deleted them.
  /// - `deleted`: a client has deleted their topic.
  /// - `restored`: the cluster was restored from a backup, which may lack the newest messages.
  /// - `foreign`: the cursor belongs to another cluster.
  /// - `future`: the cursor is beyond the newest message.
  /// - `truncated`: there are more last messages than a subscription can get, so it starts with the newest of them.
  /// - `stale`: only with `deletions` and a wildcard. A topic may have been deleted during a long absence.
  public let reason: String
  /// The number of missing messages, if the node knows it.
  public let skipped: UInt64?
  /// Subscribe with this cursor to continue after this gap.
  public internal(set) var cursor: String?
  /// The filters of the subscription that may have lost messages.
  public let topics: [String]

  private enum CodingKeys: CodingKey { case reason, skipped, topics }

  init(stale topics: [String]) {
    reason = "stale"
    skipped = nil
    self.topics = topics
  }

  /// Decodes the notice of a node.
  public init(from decoder: any Decoder) throws {
    let fields = try decoder.container(keyedBy: CodingKeys.self)
    reason = try fields.decode(String.self, forKey: .reason)
    skipped = try fields.decodeIfPresent(UInt64.self, forKey: .skipped)
    topics = try fields.decode([String].self, forKey: .topics)
  }
}

/// A message that a subscription has received.
public struct Message: Sendable {
  /// The topic to which the message was published.
  public let topic: String
  /// The payload. It is empty for notices such as `tidings.cleared`.
  public let data: Data
  /// The event type, such as `created`, if the message has one.
  public let type: String?
  /// The media type of ``data``, such as `application/json`.
  public let contentType: String?
  /// The user who has published the message, if the node has verified and stamped it.
  public let sender: String?
  /// When the cluster accepted the message.
  public let time: Date
  /// Identifies the message within its cluster. It is empty for an unstored message.
  public let position: String
  /// Whether this is a current value at the start of the subscription.
  public let isRetained: Bool
  /// Whether this message became the current value of its topic.
  public let setsValue: Bool
  /// When the message's time to live ends.
  public let expiresAt: ContinuousClock.Instant?
  /// Subscribe with this cursor to continue after this message. Of the messages with which a subscription starts, such as
  /// its current values, only the last has one.
  public internal(set) var cursor: String?
  /// Trace context, CloudEvents attributes, user properties of MQTT. A name has several values if the publisher has
  /// repeated it.
  public let properties: [String: [String]]
  /// Where the publisher expects an answer.
  public let responseTopic: String?
  /// What the publisher expects with an answer.
  public let correlationData: Data?
  /// Only for a job of a consumer group.
  let attempt: Int?
  /// How often workers have released this attempt. A release names that number, so that it is safe to repeat.
  let releases: Int?

  /// The payload as UTF-8 text.
  public var text: String { String(decoding: data, as: UTF8.self) }

  /// Decodes the payload as JSON. A failure has the kind ``TidingsError/Kind/invalidValue``, and affects neither the
  /// subscription nor the other values of a state.
  public func decode<Value: Decodable>(_ type: Value.Type = Value.self, using decoder: JSONDecoder = JSONDecoder())
    throws -> Value
  {
    do {
      return try decoder.decode(type, from: data)
    } catch {
      var invalid = TidingsError(.invalidValue, "The message \(position) of \(topic) is not a \(type): \(error)")
      invalid.topics = [topic]
      throw invalid
    }
  }
}

extension Message {
  /// The type of the message that removes a topic's current value.
  static let clearedType = "tidings.cleared"

  /// Whether the topic has no current value after this event.
  var endsValue: Bool {
    type == Self.clearedType || type == "tidings.deleted" || (type == "tidings.removed" && properties["cleared"] != nil)
  }

  /// What the message counts towards the limit of a state.
  var cost: Int { data.count + topic.utf8.count + 512 }

  /// Converts a remaining time to live, such as `29950ms`.
  static func deadline(after timeToLive: String?) -> ContinuousClock.Instant? {
    timeToLive.flatMap { UInt32($0.dropLast("ms".count)) }.map { .now + .milliseconds($0) }
  }

  private struct Values: Decodable {
    let all: [String]

    init(from decoder: any Decoder) throws { all = try (try? [String(from: decoder)]) ?? [String](from: decoder) }
  }

  private struct Envelope: Decodable {
    let topic: String
    let position: String?
    let time: String
    let type: String?
    let contentType: String?
    let sender: String?
    let retained, retain: Bool?
    let ttl: String?
    let bytes: Data?
    let properties: [String: Values]?
    let responseTopic: String?
    let correlationData: String?
    let correlationBytes: Data?
    let attempt, releases: Int?

    enum CodingKeys: String, CodingKey {
      case topic, position, time, type, sender, retained, retain, ttl, properties, responseTopic, correlationData,
        attempt, releases
      case correlationBytes = "correlationData_base64"
      case contentType = "datacontenttype"
      case bytes = "data_base64"
    }
  }

  /// Decodes an event. JSON in its field `data` is not parsed: numbers keep their digits, and no payload can stop a
  /// subscription.
  init(event: Data, cursor: String?) throws {
    var rest = event
    var value = Data()
    if let field = Message.dataField(of: event) {
      value = Data(Message.firstValue(of: event[field.upperBound...]))
      rest.removeSubrange(field.lowerBound..<field.upperBound + value.count)
    }
    let envelope = try JSONDecoder().decode(Envelope.self, from: rest)
    let mediaType = envelope.contentType?.prefix { $0 != ";" && $0 != " " }.lowercased() ?? ""
    if value.first == UInt8(ascii: "\""), mediaType != "application/json", !mediaType.hasSuffix("+json") {
      value = Data(try JSONDecoder().decode(String.self, from: value).utf8)
    }
    self.init(
      topic: envelope.topic, data: envelope.bytes ?? value, type: envelope.type, contentType: envelope.contentType,
      sender: envelope.sender, time: try Date.ISO8601FormatStyle(includingFractionalSeconds: true).parse(envelope.time),
      position: envelope.position ?? "", isRetained: envelope.retained ?? false, setsValue: envelope.retain ?? false,
      expiresAt: Message.deadline(after: envelope.ttl), cursor: cursor,
      properties: envelope.properties?.mapValues(\.all) ?? [:],
      responseTopic: envelope.responseTopic,
      correlationData: envelope.correlationBytes ?? envelope.correlationData.map { Data($0.utf8) },
      attempt: envelope.attempt, releases: envelope.releases)
  }

  /// Finds the name of the field `data`, with the comma before it. A property can have the same name, so the fields are
  /// visited in order.
  private static func dataField(of event: Data) -> Range<Data.Index>? {
    let name = Data(#","data":"#.utf8)
    var at = event.firstIndex(of: UInt8(ascii: "{")) ?? event.endIndex
    while at < event.endIndex {
      if event[at...].starts(with: name) { return at..<at + name.count }
      at += 1 + firstValue(of: event[(at + 1)...]).count
    }
    return nil
  }

  /// Returns the rest of an object or an array up to the end of its first field or element.
  static func firstValue(of json: Data) -> Data {
    var depth = 0
    var isInString = false
    var isEscaped = false
    return json.prefix { byte in
      switch Unicode.Scalar(byte) {
      case _ where isEscaped: isEscaped = false
      case "\\": isEscaped = true
      case "\"": isInString.toggle()
      case _ where isInString: break
      case "," where depth == 0, "}" where depth == 0, "]" where depth == 0: return false
      case "{", "[": depth += 1
      case "}", "]": depth -= 1
      default: break
      }
      return true
    }
  }
}
