import Foundation

/// One response of `/v1/history`.
struct HistoryPage: Sendable {
  private struct Rest: Decodable {
    let cursor, before: String?
  }

  /// Newest first.
  private(set) var messages: [Message] = []
  /// Nil if there are no older messages.
  let before: String?

  static func query(topic: String, before: String?, upTo: String?, limit: Int) -> String {
    let start =
      before.map { "&before=\(Transport.percentEncoded($0))" } ?? upTo.map { "&upTo=\(Transport.percentEncoded($0))" }
      ?? ""
    return "topic=\(Transport.percentEncoded(topic))&limit=\(limit)\(start)"
  }

  /// The events are only separated here, because `Message` must get their JSON unchanged.
  init(_ reply: Transport.Reply) throws {
    let start = Data(#"{"events":["#.utf8)
    guard case .response(_, let body) = reply.first, body.starts(with: start) else {
      throw TidingsError.notANode(reply.node)
    }
    var rest = body.dropFirst(start.count)
    var events: [Data] = []
    while case let event = Message.firstValue(of: rest), !event.isEmpty {
      events.append(Data(event))
      rest = rest.dropFirst(event.count).drop { $0 == UInt8(ascii: ",") }
    }
    guard let fields = try? JSONDecoder().decode(Rest.self, from: start + rest) else {
      throw TidingsError.notANode(reply.node)
    }
    before = fields.before
    let cluster = fields.cursor?.split(separator: "~").prefix(2).joined(separator: "~") ?? ""
    for event in events {
      guard var message = try? Message(event: event, cursor: nil) else { throw TidingsError.notANode(reply.node) }
      message.cursor = "\(cluster)~\(message.position)"
      if message.type != "tidings.closed" { messages.append(message) }
    }
  }
}
