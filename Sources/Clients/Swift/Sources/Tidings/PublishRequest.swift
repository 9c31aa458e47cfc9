import Foundation

/// The JSON of `POST /v1/publish`. Topics and event types are in the body, because URLSession would change them in a
/// path or a header.
enum PublishRequest {
  private struct Event: Encodable {
    let topic, key: String
    let datacontenttype, type, ttl, ifMatch: String?
    let retain, close, stored: Bool?
    let properties: [String: [String]]?
    let responseTopic: String?
    let correlationBytes: Data?

    enum CodingKeys: String, CodingKey {
      case topic, datacontenttype, key, type, ttl, ifMatch, retain, close, stored, properties, responseTopic
      case correlationBytes = "correlationData_base64"
    }
  }

  private struct Answer: Decodable {
    struct Result: Decodable {
      let position, cursor: String?
      let duplicate, stored: Bool?
      let error: Problem?
    }
    let results: [Result]
  }

  enum Payload {
    case json(any Encodable, JSONEncoder)
    case text(String)
    case bytes(Data, contentType: String)
    case none
  }

  static func event(_ topic: String, key: String, _ payload: Payload, _ options: PublishOptions) throws -> Data {
    let encoder = JSONEncoder()
    encoder.outputFormatting = .withoutEscapingSlashes
    let content: (type: String, field: String, json: Data)? =
      switch payload {
      case .json(let value, let own): ("application/json", "data", try own.encode(value))
      case .text(let text): ("text/plain; charset=utf-8", "data", try encoder.encode(text))
      case .bytes(let bytes, let type): (type, "data_base64", try encoder.encode(bytes))
      case .none: nil
      }
    let event = try encoder.encode(
      Event(
        topic: topic, key: key, datacontenttype: content?.type, type: options.type,
        ttl: options.timeToLive.map { String(format: "%.0fms", ($0 / .milliseconds(1)).rounded(.up)) },
        ifMatch: options.ifMatch, retain: options.retain ? true : nil, close: options.close ? true : nil,
        stored: options.isStored ? nil : false, properties: options.properties.isEmpty ? nil : options.properties,
        responseTopic: options.responseTopic, correlationBytes: options.correlationData))
    return content.map { event.addingField($0.field, json: $0.json) } ?? event
  }

  /// Joins the messages of some topics. Each stored message names the one before it in its topic.
  static func body(_ topics: [[OutgoingMessage]]) -> Data {
    var body = Data()
    for messages in topics {
      var predecessor: String?
      for message in messages {
        body.append(UInt8(ascii: body.isEmpty ? "[" : ","))
        if message.isStored, let predecessor {
          body += message.json.addingField("ifStored", json: quoted(predecessor))
        } else {
          body += message.json
        }
        if message.isStored { predecessor = message.key }
      }
    }
    body.append(UInt8(ascii: "]"))
    return body
  }

  static func results(of reply: Transport.Reply, count: Int) throws -> [Result<PublishReceipt, TidingsError>] {
    let results = try reply.decode(Answer.self).results
    guard results.count == count else { throw TidingsError.notANode(reply.node, outcome: .unknown) }
    return try results.map { result in
      if let problem = result.error {
        return .failure(
          TidingsError(status: problem.status, problem: problem, node: reply.node, conflict: .topicClosed))
      }
      if result.stored == false { return .success(PublishReceipt()) }
      guard let position = result.position, let cursor = result.cursor else {
        throw TidingsError.notANode(reply.node, outcome: .unknown)
      }
      return .success(PublishReceipt(position: position, cursor: cursor, isDuplicate: result.duplicate ?? false))
    }
  }

  private static func quoted(_ text: String) -> Data {
    let escaped = text.utf8.flatMap { byte in
      let needsEscape = byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\")
      return needsEscape ? Array(String(format: "\\u%04x", byte).utf8) : [byte]
    }
    return Data([UInt8(ascii: "\"")] + escaped + [UInt8(ascii: "\"")])
  }
}
