internal import Consumers
internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Presence

/// The routes with which applications read messages, publish batches, and use consumers, groups and presence.
public struct APIPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let workers = Workers(registry)
    let events = Events(registry, workers)
    let topics = TopicReads(registry)
    let consumers = ConsumerRoutes(consumers: registry.service())
    http.add([.post], "/v1/publish", .isPipelined, Batch.publish)
    http.add([.get, .head, .post, .query], "/v1/events", [.isLongLived, .presentsGrants], events.read)
    http.add([.get, .head], "/v1/topics/*", [], topics.readCurrentValue)
    http.add([.get, .head], "/v1/topics", [], topics.listTopics)
    http.add([.get, .head], "/v1/history", [], topics.readHistory)
    http.add([.delete], "/v1/history", [], Removals(authority: registry.actAsNode()).remove)
    http.add([.get, .head], "/v1/presence", [], PresenceQuery.run)
    http.add([.post], "/v1/alive", [], SignOfLife.receive)
    let presence: PresenceService = registry.service()
    registry.answer(StreamRenewal.self) { [unowned edge = registry.edge] renewal, reply in
      renewal.apply(on: edge, isAlive: presence.noteSignOfLife, reply: reply)
    }
    http.add([.get, .head], "/v1/subscribers", [], SubscriberQuery(counts: registry.service()).run)
    http.add([.get, .head, .delete], "/v1/consumers/*", [], consumers.showOrDelete)
    http.add([.post], "/v1/consumers/*/ack", [], consumers.acknowledge)
    http.add([.post], "/v1/consumers/*/reset", [], consumers.reset)
    http.add([.delete], "/v1/groups/*", [], workers.delete)
    http.add([.post], "/v1/groups/*/reset", [], workers.reset)
    http.add([.post], "/v1/groups/*/ack", [], workers.acknowledge)
    http.add([.post], "/v1/groups/*/fail", [], workers.giveUp)
    http.add([.post], "/v1/groups/*/extend", [], workers.route(for: .extend))
    http.add([.post], "/v1/groups/*/retry", [], workers.route(for: .retry))
    http.add([.post], "/v1/groups/*/release", [], workers.route(for: .release))
    http.add([.post], "/v1/groups/*/leave", [], workers.dismiss)
  }
}

extension RequestLimits {
  /// The default `limit`: events in the response to a poll. A higher one still stops at `bytesPerResponse`.
  static let defaultEventsPerResponse = 1000
  /// The largest N in `last=N`.
  static let last = 10_000
  /// The longest `wait` of a long-poll, in seconds.
  static let waitSeconds = 60
  /// The default `ackWait`: how long a worker may hold a message before it is redelivered.
  static let defaultAckWait = TimeSpan.seconds(30)
  /// The default `attempts`: how often a message is delivered to workers before it is dead-lettered.
  static let defaultAttempts = 10
  /// The largest `limit` of a history query.
  static let history = 1000
}
