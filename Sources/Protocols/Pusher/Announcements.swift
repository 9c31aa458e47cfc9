internal import Core
internal import Presence
internal import JSON

/// What the rosters of channels contain, and the messages that their changes become.
///
/// | roster | key | announces |
/// |---|---|---|
/// | the channel's topic | none | the number of subscribers |
/// | the channel's topic | the name of a user in Tidings | that a member was added or removed |
/// | its `webhookTopic` | none | that the channel is occupied or vacated |
enum Announcements {
  /// The second is for a member whose ID is a number.
  static let announcer: UInt8 = 1
  static let announcerOfNumbers: UInt8 = 3

  static let memberAdded = "pusher_internal:member_added"
  static let memberRemoved = "pusher_internal:member_removed"
  static let count = "pusher_internal:subscription_count"
  static let occupied = "channel_occupied"
  static let vacated = "channel_vacated"
  static let cacheMiss = "cache_miss"

  /// The roster rows that one subscriber of the channel holds.
  static func entries(for channel: Channel, of member: PusherUser?, in application: PusherApplication) -> [Holding] {
    guard channel.kind != .user else { return [] }
    let topic = channel.topic(in: application.prefix)
    let isCounted = application.announcesCounts && channel.kind != .presence
    var entries = [Holding(inRosterOf: topic, announces: isCounted ? .count : .nothing, announcer: announcer)]
    if let member {
      let announcer = member.isNumber ? announcerOfNumbers : announcer
      entries.append(
        Holding(member: member.name(in: application.name), of: topic, data: member.data, announcer: announcer))
    }
    if application.hasChannelWebhooks {
      let topic = Topic(trusting: channel.webhookTopic(in: application.prefix))
      entries.append(Holding(inRosterOf: topic, announces: .presence, announcer: announcer))
    }
    return entries
  }

  static func message(for row: Holding) -> RosterMessage? {
    func message(_ type: String, _ fields: (inout JSONBuilder) -> Void) -> RosterMessage {
      RosterMessage(topic: row.topic.bytes, type: Bytes(type), payload: .object(fields))
    }
    let isThere = row.count > 0
    guard Channel(topic: row.topic.bytes) != nil else { return message(isThere ? occupied : vacated) { _ in } }
    guard !row.key.isEmpty else { return message(count) { $0.member("subscription_count", row.count) } }
    let member = PusherUser(row)
    return message(isThere ? memberAdded : memberRemoved) { json in
      member.addID(as: "user_id", to: &json)
      if isThere { json.member("user_info", json: member.info) }
    }
  }
}
