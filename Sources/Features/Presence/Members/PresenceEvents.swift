internal import Core
internal import EdgeKit
internal import JSON
internal import ShardAPI

/// The messages that tell a backend who joins and leaves the topics of the setting `presence-events`.
///
/// ```
///   $tidings/presence/rooms/7   joined   {"event":"joined","topic":"rooms/7","id":"ann","data":{…},"since":"…"}
///   $tidings/presence/rooms/7   left     {"event":"left","topic":"rooms/7","id":"ann","data":{…},"since":"…"}
/// ```
///
/// They are announcements of a roster, but on a system topic. So no client can publish there, a permission for `#` does
/// not include them, and the subscribers of the room do not get them among its messages.
enum PresenceEvents {
  static let announcer: UInt8 = 4
  /// A longer topic would leave no room for the prefix.
  static let longestTopic = Topic.maximumLength - EventTopics.presencePrefix.utf8.count

  static func areStored(for topic: Topic, under settings: ClusterSettings) -> Bool {
    topic.bytes.withUnsafeBytes { name in settings.presenceEvents.contains { $0.matches(name) } }
  }

  static func message(for row: Holding) -> RosterMessage? {
    // Such a member has entered before the setting covered its topic. Later ones are refused.
    guard row.topic.bytes.count <= longestTopic else { return nil }
    let type = row.count > 0 ? "joined" : "left"
    // The type is in the payload too, because MQTT 3.1.1 has no other place for it.
    let payload = Bytes.object { json in
      json.member("event", type)
      json.member("topic", text: row.topic.bytes)
      json.member("id", text: row.key)
      json.member("data", json: row.value)
      json.member("since", row.since)
    }
    let topic = Bytes(joining: [Bytes(EventTopics.presencePrefix), row.topic.bytes])
    return RosterMessage(topic: topic, type: Bytes(type), payload: payload)
  }
}

extension Holding {
  var hasPresenceEvents: Bool { announcer == PresenceEvents.announcer }

  /// The owner whose limit the row's announcements use. All presence events have the same owner: clients choose their
  /// topics, and could otherwise get a new limit with each first level that they make up.
  var ownerOfAnnouncements: Owner {
    Owner(application: hasPresenceEvents ? "presence" : application, forAnonymous: owner.tier == .anonymous)
  }

  /// Sets who announces a member; nil for nobody.
  mutating func announce(by chosen: UInt8?) {
    announces = chosen == nil ? .nothing : .presence
    announcer = chosen ?? 0
  }
}
