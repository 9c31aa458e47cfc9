internal import Core
internal import JSON
internal import Rosters

/// What the rosters of channels contain, and the messages that their changes become.
///
/// | roster | key | announces |
/// |---|---|---|
/// | the channel's topic | none | the number of subscribers |
/// | the channel's topic | a user | that a member was added or removed |
/// | its `webhookTopic` | none | that the channel is occupied or vacated |
enum Announcements {
  static let kind: UInt8 = 1

  static let memberAdded = "pusher_internal:member_added"
  static let memberRemoved = "pusher_internal:member_removed"
  static let count = "pusher_internal:subscription_count"
  static let occupied = "channel_occupied"
  static let vacated = "channel_vacated"
  static let cacheMiss = "cache_miss"

  /// Those of one subscriber.
  static func entries(for channel: Channel, of member: PusherUser?, in application: PusherApplication) -> [RosterEntry]
  {
    guard channel.kind != .user else { return [] }
    let topic = channel.topic(in: application.prefix)
    let isCounted = application.announcesCounts && channel.kind != .presence
    var entries = [RosterEntry(kind: kind, topic: topic, announces: isCounted ? .count : .nothing)]
    if let member {
      entries.append(
        RosterEntry(kind: kind, topic: topic, key: Bytes(member.id), value: member.info, announces: .presence))
    }
    if application.hasChannelWebhooks {
      let topic = Topic(trusting: channel.webhookTopic(in: application.prefix))
      entries.append(RosterEntry(kind: kind, topic: topic, announces: .presence))
    }
    return entries
  }

  static func message(for change: RosterChange) -> RosterMessage? {
    func message(_ type: String, _ fields: (inout JSONBuilder) -> Void) -> RosterMessage {
      RosterMessage(topic: change.topic, type: Bytes(type), payload: .object(fields))
    }
    let isThere = change.after > 0
    guard Channel(topic: change.topic) != nil else { return message(isThere ? occupied : vacated) { _ in } }
    guard !change.key.isEmpty else { return message(count) { $0.member("subscription_count", change.after) } }
    return message(isThere ? memberAdded : memberRemoved) { json in
      json.member("user_id", text: change.key)
      if isThere { json.member("user_info", json: change.value) }
    }
  }
}
