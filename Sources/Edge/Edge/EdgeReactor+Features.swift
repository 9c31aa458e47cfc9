internal import Consumers
internal import Feeds
internal import Presence
internal import Sessions
internal import SharedSubscriptions

extension EdgeReactor {
  /// Decodes what a feature of a shard has sent, and passes it to the feature's service.
  func receiveFromFeature(_ reply: ShardReply) {
    if let reply = GroupReply(reply) {
      mqtt.groups.receive(reply)
    } else if let reply = SessionReply(reply) {
      mqtt.sessions.receive(reply)
    } else if let reply = ConsumerReply(reply) {
      consumers.handle(reply)
    } else if let reply = PresenceReply(reply) {
      if reply.ticket.owner == .presence { presence.receive(reply) } else { http.handle(reply) }
    } else if let push = PresencePush(reply) {
      presence.receive(push)
    } else if let notice = SessionNotice(reply) {
      mqtt.sessions.receive(notice)
    } else {
      counters.protocolErrors += 1
    }
  }
}
