internal import Core
internal import Presence
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import ShardAPI

/// Mercure's subscription API and subscription events.
///
/// Each selector has a roster, whose rows are the subscribers with their payloads. The events are stored under the
/// roster's topic, because a topic for each subscriber would stay in the shard's memory long after the connection ends.
final class ActiveSubscriptions: TopicHolder {
  private static let announcer: UInt8 = 2

  private let rosters: RosterService
  private var entries: [SlotKey: [Holding]] = [:]

  init(_ registry: Registry) {
    rosters = registry.service()
    rosters.announcers[Self.announcer] = Self.event
    registry.topicHolders.append(self)
  }

  /// Calls `then` when all nodes list the subscriptions, because a page asks for the list as soon as its stream opens.
  func add(
    _ selectors: SelectorList, of caller: Caller, _ client: Client, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    guard caller.hub.tracksSubscriptions else { return then(.success(())) }
    let payloads = selectors.all.map { caller.claims.payload(for: $0) ?? Bytes() }
    guard payloads.reduce(0, { $0 + $1.count }) <= MercureLimits.payloadBytes else {
      let detail =
        "The token's payload is kept for each selector, up to \(MercureLimits.payloadBytes) bytes in all. Use fewer selectors."
      return then(.failure(Problem(.badRequest, detail)))
    }
    let subscriber = EventID.makeUUID(client.context)
    do throws(Problem) {
      for (selector, payload) in zip(selectors.all, payloads) {
        let entry = Holding(
          inRosterOf: try Self.topic(of: SubscriptionName(selector), caller.hub), key: subscriber, value: payload,
          announces: .presence, announcer: Self.announcer)
        try rosters.enter(entry, client)
        entries[client.key, default: []].append(entry)
      }
    } catch { return then(.failure(error)) }
    guard let last = entries[client.key]?.last else { return then(.success(())) }
    rosters.confirm(last.topic, client, then: then)
  }

  func clientEnded(_ client: Client) {
    for entry in entries.removeValue(forKey: client.key) ?? [] { rosters.leave(entry) }
  }

  /// Returns none, because a subscriber that loses access is disconnected.
  func forbiddenTopics(of client: Client) -> [Topic] { [] }
  func remove(_ topics: [Topic], of client: Client) {}

  private static func topic(of name: SubscriptionName, _ hub: Hub) throws(Problem) -> Topic {
    do throws(TopicError) { return try hub.topics.topic(name.path, in: .subscriptions) } catch {
      throw Problem(.badRequest, "With percent-encoding, a selector is too long for the subscription API: \(error).")
    }
  }

  private static func event(for row: Holding) -> RosterMessage? {
    guard let name = SubscriptionName(roster: row.topic.bytes, subscriber: row.key) else { return nil }
    var properties = MessageProperties()
    properties.pairs = [(Bytes(Update.Property.topic.description), Bytes(name.id))]
    return RosterMessage(
      topic: row.topic.bytes, type: name.isOfVersion1 ? Update.reservedType : Bytes(),
      properties: properties.encoded,
      payload: .object { name.describe(isActive: row.count > 0, payload: row.value, to: &$0) })
  }

  // MARK: The API

  func list(_ request: Request, for caller: Caller) throws(Problem) {
    let hub = caller.hub
    guard hub.tracksSubscriptions else {
      throw Problem(.notFound, "This hub has no subscription API. Add 'subscriptions: true' to its application.")
    }
    guard caller.token != nil else { throw Problem.missingToken }
    let path = Bytes(request.headSpan.text(request.head.path))
    guard caller.claims.selectors.matches(path.bytes) else {
      return request.refuse(path, "Your token does not allow subscribing to the path of this request.")
    }
    let rest = path.array.dropFirst(SubscriptionName.root.utf8.count)
    let name = SubscriptionName(path: rest.dropFirst())
    // A token for `subscriptions/{topic}/{subscriber}` also matches `subscriptions//`, which must not list everything.
    guard rest.isEmpty || name != nil else { throw Problem(.notFound, "This path names no subscriptions.") }
    let filter = if let name { Filter(try Self.topic(of: name, hub)) } else { hub.topics.all(in: .subscriptions) }
    try hub.requireOneShard(in: request.edge)
    let isOfVersion1 = name?.isOfVersion1 ?? caller.claims.isOfVersion1
    let respond = request.onSuccess { (roster: Roster) throws(Problem) in
      let single = roster.rows.first { $0.key == name?.subscriber }
      guard single != nil || name?.subscriber == nil else {
        throw Problem(.notFound, "This subscription is not active.")
      }
      let position = hub.topics.position(roster.offset, in: request.edge.shardMap)
      let last = EventID.of(position, in: request.edge.settings.cluster)
      let document = Bytes.object { json in
        json.member(isOfVersion1 ? "last_event_id" : "lastEventID", text: last)
        if let single { return Self.describe(single, to: &json) }
        if !isOfVersion1 { json.member("@context", SubscriptionName.context) }
        json.member("id", text: path)
        json.member("type", isOfVersion1 ? "subscriptions" : "Subscriptions")
        json.array("subscriptions") { json in for row in roster.rows { json.object { Self.describe(row, to: &$0) } } }
      }
      guard isOfVersion1 else { return request.respond(.ok, type: "application/ld+json", document) }
      request.respond(.ok, document) { buffer in
        let link = #"<\#(Hub.path)>; rel="mercure"; last-event-id="\#(last.text)"; type="mercure""#
        HTTPFieldEncoder.field("Link", text: link + #"; content-type="application/json""#, into: &buffer)
        if request.options.isCrossOrigin {
          HTTPFieldEncoder.field("Access-Control-Expose-Headers", "Link", into: &buffer)
        }
      }
    }
    rosters.list(filter, request.client, then: respond)
  }

  private static func describe(_ row: Holding, to json: inout JSONBuilder) {
    SubscriptionName(roster: row.topic.bytes, subscriber: row.key)?.describe(
      isActive: true, payload: row.value, to: &json)
  }
}
