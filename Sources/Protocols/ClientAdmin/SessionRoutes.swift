internal import API
internal import Core
internal import EdgeKit
internal import Feeds
internal import HTTPServer
internal import JSON
internal import MQTT
internal import Sessions

/// `GET /v1/sessions`: searches one shard after the other, until the page is full.
final class SessionList {
  /// After this time, the page ends where the search is.
  private static let longestSearch = TimeSpan.seconds(1)

  /// Where the search continues.
  private struct Place: Coded {
    static let blanks = [Self(shard: 0, remaining: nil)]

    var shard: Int
    var remaining: UInt32?

    func coded(by c: Coder) -> Self {
      Self(shard: c.number(shard, atMost: Cursor.maximumPositions), remaining: c.optional(remaining, blank: 0, c.number))
    }
  }

  private let request: Request
  private let query: ListQuery
  private let isConnected: Bool?
  private let deadline: Instant
  private var place: Place
  private var items: [Bytes] = []
  private var missing: [String] = []

  init(_ request: Request) throws(Problem) {
    var isConnected: Bool?
    let query = try ListQuery(request) { $0 == "connected" ? .setting(&isConnected, named: $0, to: $1) : Problem(unknownParameter: $0) }
    guard let place = query.after.isEmpty ? Place.blank : try? Place(decoding: query.after) else { throw .invalidPage }
    (self.request, self.query, self.isConnected, self.place) = (request, query, isConnected, place)
    deadline = request.edge.now + Self.longestSearch
  }

  func continueSearch() {
    let hasMore = place.shard < request.edge.settings.shardCount
    guard hasMore, items.count < query.limit, request.edge.now < deadline else {
      return request.respond(json: { json in
        json.array("items") { json in for item in items { json.member(nil, json: item) } }
        json.endList(next: hasMore ? try? place.encoded() : nil, missing: missing)
      })
    }
    let search = SessionSearch(text: query.search, isConnected: isConnected, remaining: place.remaining, limit: query.limit - items.count)
    request.client.ask(ShardID(place.shard), .sessionQuery(.search(search))) { [self] (result: Result<SessionAnswer, ShardError>) in
      if case .success(.found(let sessions, let remaining)) = result {
        items += sessions.map { session in .object { $0.members(of: session, filters: ShownLimits.filtersInList) } }
        place.remaining = remaining
      } else {
        missing.append("shard \(place.shard)")
        place.remaining = 0
      }
      if place.remaining == 0 { place = Place(shard: place.shard + 1, remaining: nil) }
      continueSearch()
    }
  }
}

enum SessionRoutes {
  /// `GET /v1/sessions/{clientId}`.
  static func show(_ request: Request) throws(Problem) {
    var owner = Owner.implicit
    try request.parameters { name, value in
      guard name == "owner" else { return Problem(unknownParameter: name) }
      guard let parsed = Owner(value) else { return .invalidOwner }
      owner = parsed
      return nil
    }
    let name = owner.qualify(try request.name())
    let notFound = Problem(.notFound, "No session is stored under this client identifier and 'owner'. /v1/sessions lists them.")
    guard name.count <= SessionChange.maximumClientLength else { throw notFound }
    let shard = request.edge.settings.shardMap.shard(storing: name)
    request.client.ask(shard, .sessionQuery(.find(name))) { (result: Result<SessionAnswer, ShardError>) in
      if case .failure(let error) = result { return request.respond(Problem(error)) }
      guard case .success(.found(let sessions, _)) = result, let session = sessions.first else { return request.respond(notFound) }
      guard session.disconnectedAt != nil else { return request.respond(json: { $0.members(of: session, filters: ShownLimits.filtersInDetail) }) }
      WaitingMessages(of: session, request.client).count { waiting in
        request.respond(json: { json in
          json.members(of: session, filters: ShownLimits.filtersInDetail)
          json.object("waiting") { json in
            json.member("messages", waiting.messages)
            json.member("bytes", waiting.bytes)
            json.member("more", waiting.isIncomplete)
          }
        })
      }
    }
  }
}

extension SessionSummary {
  /// A session that was never saved has none. Nor has one that cannot be decoded, which its client would find empty, too.
  var filters: [Bytes] { ((try? MQTTSessionState.subscriptions(decoding: subscriptions.bytes)) ?? []).map(\.subscription.filter) }
}

extension JSONBuilder {
  fileprivate mutating func members(of session: SessionSummary, filters limit: Int) {
    let (owner, filters) = (Owner(of: session.client), session.filters)
    member("clientId", Owner.unqualify(session.client).text)
    if !owner.isImplicit { member("owner", owner.description) }
    member("connected", session.disconnectedAt == nil)
    if let time = session.disconnectedAt { member("disconnectedAt", time) }
    if let time = session.expiresAt { member("expiresAt", time) }
    member("subscriptions", filters.count)
    array("filters") { json in for filter in filters.prefix(limit) { json.member(nil, filter.text) } }
  }
}
