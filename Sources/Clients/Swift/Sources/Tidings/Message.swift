import Foundation

/// What a subscription yields. A gap is an item, so that the compiler asks what to do about it.
public enum Item: Sendable {
  case message(Message)
  case gap(Gap)

  /// Subscribe with this cursor to continue after this item.
  public var cursor: String? {
    switch self {
    case .message(let message): message.cursor
    case .gap(let gap): gap.cursor
    }
  }
}

/// Messages are missing. The subscription continues with the next available one.
public struct Gap: Sendable, Decodable {
  /// `expired`, `foreign` or `future`.
  public let reason: String
  /// The number of missing messages, if the node knows it.
  public let skipped: UInt64?
  /// Subscribe with this cursor to continue after this gap.
  public internal(set) var cursor: String?

  private enum CodingKeys: CodingKey { case reason, skipped }
}

/// A message that a subscription has received.
public struct Message: Sendable {
  public let topic: String
  /// The payload. It is empty for notices such as `tidings.cleared`.
  public let data: Data
  public let type: String?
  public let contentType: String?
  /// The user who has published the message, if the node has verified and stamped it.
  public let sender: String?
  public let time: Date
  /// Identifies the message within its cluster. It is empty for an unstored message.
  public let position: String
  /// Whether this is a current value at the start of the subscription.
  public let isRetained: Bool
  /// Subscribe with this cursor to continue after this message. Current values have none, because they have no order.
  public let cursor: String?

  /// The payload as UTF-8 text.
  public var text: String { String(decoding: data, as: UTF8.self) }

  /// Decodes the payload as JSON. A failure does not affect the subscription.
  public func decode<Value: Decodable>(_ type: Value.Type = Value.self, using decoder: JSONDecoder = JSONDecoder()) throws -> Value {
    try decoder.decode(type, from: data)
  }
}

extension Message {
  private struct Envelope: Decodable {
    let topic: String
    let position: String?
    let time: String
    let type: String?
    let contentType: String?
    let sender: String?
    let retained: Bool?
    let bytes: Data?

    enum CodingKeys: String, CodingKey {
      case topic, position, time, type, sender, retained
      case contentType = "datacontenttype"
      case bytes = "data_base64"
    }
  }

  /// Decodes an event. JSON in its field `data` is not parsed: numbers keep their digits, and no payload can stop a subscription.
  init(event: Data, cursor: String?) throws {
    var rest = event
    var value = Data()
    if let field = event.range(of: Data(#","data":"#.utf8)) {
      value = Data(Message.firstValue(of: event[field.upperBound...]))
      rest.removeSubrange(field.lowerBound..<field.upperBound + value.count)
    }
    let envelope = try JSONDecoder().decode(Envelope.self, from: rest)
    let mediaType = envelope.contentType?.prefix { $0 != ";" && $0 != " " }.lowercased() ?? ""
    if value.first == UInt8(ascii: "\""), mediaType != "application/json", !mediaType.hasSuffix("+json") {
      value = Data(try JSONDecoder().decode(String.self, from: value).utf8)
    }
    self.init(
      topic: envelope.topic, data: envelope.bytes ?? value, type: envelope.type, contentType: envelope.contentType, sender: envelope.sender,
      time: try Date.ISO8601FormatStyle(includingFractionalSeconds: true).parse(envelope.time), position: envelope.position ?? "",
      isRetained: envelope.retained ?? false, cursor: cursor)
  }

  /// Returns the JSON value at the start of the rest of an object.
  private static func firstValue(of json: Data) -> Data {
    var depth = 0
    var isInString = false
    var isEscaped = false
    return json.prefix { byte in
      switch Unicode.Scalar(byte) {
      case _ where isEscaped: isEscaped = false
      case "\\": isEscaped = true
      case "\"": isInString.toggle()
      case _ where isInString: break
      case "," where depth == 0, "}" where depth == 0: return false
      case "{", "[": depth += 1
      case "}", "]": depth -= 1
      default: break
      }
      return true
    }
  }
}
