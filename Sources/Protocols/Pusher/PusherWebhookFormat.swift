internal import Access
internal import Presence
internal import Core
internal import EdgeKit
internal import JSON
internal import Webhooks

/// Posts the events of Pusher's webhooks, such as members joining and client events. Events that the application's own
/// servers have published are skipped.
struct PusherWebhookFormat: WebhookFormat {
  unowned let edge: EdgeContext

  func body(of record: RecordView) -> Bytes? { event(of: record).map(body(with:)) }

  /// Receivers ignore the names that they do not know.
  func bodyOfGap() -> Bytes? { body(with: .object { $0.member("name", "tidings.gap") }) }

  func headers(for body: Bytes, of filters: [Filter]) throws(Problem) -> [(name: String, value: String)] {
    let prefixes = Set(filters.map { Channel.prefix(of: $0.bytes) })
    guard prefixes.count == 1, let name = prefixes.first?.dropLast(),
      let application = edge.application(named: String(name)), let signature = application.secrets.sign(body)
    else {
      throw Problem(
        .conflict, "All topics must belong to one Pusher application in this node's file of --applications.")
    }
    return [("X-Pusher-Key", application.key), ("X-Pusher-Signature", signature.hexadecimal)]
  }

  /// The time is that of the attempt, because Pusher's libraries refuse what is older than five minutes.
  private func body(with event: Bytes) -> Bytes {
    .object { json in
      json.member("time_ms", Int(edge.wallTime.milliseconds))
      json.array("events") { $0.member(nil, json: event) }
    }
  }

  private func event(of record: RecordView) -> Bytes? {
    let topic = Bytes(copying: record.topic)
    let type = String(decoding: record.type, as: UTF8.self)
    func event(_ name: String, _ channel: String, _ fields: (inout JSONBuilder) -> Void = { _ in }) -> Bytes {
      .object { json in
        json.member("name", name)
        json.member("channel", channel)
        fields(&json)
      }
    }
    guard let channel = Channel(topic: topic)?.name else {
      let start = Channel.prefix(of: topic) + Channel.webhookLevel
      // Any client can cause a cache miss, so that event needs no check. Only the node may report a channel as occupied
      // or vacated.
      let isKnown =
        type == Announcements.cacheMiss
        || (record.isFromRoster && [Announcements.occupied, Announcements.vacated].contains(type))
      return isKnown && topic.text.hasPrefix(start) ? event(type, String(topic.text.dropFirst(start.count))) : nil
    }
    if let sender = record.pusherSender {
      return event("client_event", channel) { json in
        json.member("event", type)
        json.member("data", text: record.payload.bytes)
        json.member("socket_id", text: sender.socket)
        if let member = sender.member { json.member("user_id", text: member) }
      }
    }
    guard !record.isForged else { return nil }
    var data: JSONValue? { try? JSONValue(object: Bytes(copying: record.payload), called: "") }
    switch type {
    case Announcements.memberAdded, Announcements.memberRemoved:
      guard let id = data?["user_id"]?.userID else { return nil }
      return event(type == Announcements.memberAdded ? "member_added" : "member_removed", channel) {
        $0.member("user_id", id)
      }
    case Announcements.count:
      guard let count = data?["subscription_count"]?.integer else { return nil }
      return event("subscription_count", channel) { $0.member("subscription_count", count) }
    default: return nil
    }
  }
}
