internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Security
internal import ShardAPI

/// `GET /v1/refusals`: the `RefusalLog` of all event loops as one list, newest first.
enum RefusalRoutes {
  static func install(in registry: Registry, _ http: HTTPService) {
    registry.answer(RefusalQuestion.self) { [unowned registry] question, reply in
      reply(question.answer(at: registry.edge))
    }
    http.add([.get, .head], "/v1/refusals", .needsNoCluster, for: .admin, list)
  }

  private static func list(_ request: Request) throws(Problem) {
    var reason: RefusalReason?
    let query = try ListQuery(request) { name, value throws(Problem) in
      guard name == "reason" else { throw Problem(unknownParameter: name) }
      reason = RefusalReason.allCases.first { $0.name == value }
      guard reason != nil else {
        throw Problem(
          .badRequest, "'reason' must be one of \(RefusalReason.allCases.map(\.name).joined(separator: ", ")).")
      }
    }
    let before = try? EventKey(decoding: query.after)
    guard before != nil || query.after.isEmpty else { throw .invalidPage }
    let respond = request.onSuccess { (answers: ClusterAnswers<RefusalPage>) in
      let all = answers.all.flatMap { node, page in page.items.map { (node: node, item: $0) } }.sorted {
        $0.item.key > $1.item.key
      }
      let next = all.count > query.limit ? all[query.limit - 1].item.key.bytes : nil
      request.respond(json: { json in
        json.array("items") { json in
          for (node, item) in all.prefix(query.limit) { json.object { item.write(node: node, into: &$0) } }
        }
        json.endList(next: next, missing: answers.missing)
      })
    }
    request.askNodes(
      RefusalQuestion(search: query.search, reason: reason, before: before, limit: query.limit), then: respond)
  }
}

/// A sort key that gives a total order to events from all event loops of a cluster.
struct EventKey: Coded, Comparable {
  let time: WallTime
  /// See `EdgeState.loopID`.
  let loop: UInt64
  /// Counts within the event loop.
  let number: UInt64

  static let blanks = [EventKey(time: .blank, loop: 0, number: 0)]

  func coded(by c: Coder) -> EventKey { EventKey(time: c.value(time), loop: c.number(loop), number: c.number(number)) }

  static func < (a: Self, b: Self) -> Bool { (a.time, a.loop, a.number) < (b.time, b.loop, b.number) }

  fileprivate var bytes: Bytes? { try? encoded() }
}

extension EdgeState {
  /// Differs between all event loops of a cluster, because the identifiers of nodes are random.
  var loopID: UInt64 { settings.node.value ^ UInt64(id.value) << 48 }
}

/// Asks each event loop for its newest refusals that match a search.
private struct RefusalQuestion: ClusterQuestion {
  typealias Answer = RefusalPage
  static let tag: UInt8 = 10

  let search: Bytes
  let reason: RefusalReason?
  let before: EventKey?
  let limit: Int

  static let blanks = [RefusalQuestion(search: Bytes(), reason: nil, before: nil, limit: 0)]

  func coded(by c: Coder) -> RefusalQuestion {
    RefusalQuestion(
      search: c.bytes(search, atMost: ListQuery.maximumSearchLength),
      reason: c.optional(reason, blank: .invalid) { c.choice($0) }, before: c.optional(before),
      limit: c.number(limit, atMost: OwnedPage.maximumItems))
  }

  /// One item more than the limit shows that there is a further page.
  func answer(at edge: EdgeContext) -> RefusalPage {
    let items = edge.refusals.entries.compactMap { entry -> RefusalItem? in
      let key = EventKey(time: entry.time, loop: edge.loopID, number: entry.number)
      let refusal = entry.refusal
      guard (reason ?? refusal.reason) == refusal.reason, before.map({ key < $0 }) ?? true,
        search.occurs(in: refusal.client, [refusal.topic, edge.settings.nodeName])
          || search.isPhrase(in: refusal.detail)
      else { return nil }
      return RefusalItem(key: key, refusal: refusal, count: entry.count, firstTime: entry.firstTime)
    }
    return RefusalPage(items: Array(items.sorted { $0.key > $1.key }.prefix(limit + 1)))
  }
}

private struct RefusalPage: Coded {
  let items: [RefusalItem]

  static let blanks = [RefusalPage(items: [])]

  func coded(by c: Coder) -> RefusalPage { RefusalPage(items: c.list(items, atMost: RefusalLog.capacity)) }
}

private struct RefusalItem: Coded {
  let key: EventKey
  let refusal: Refusal
  let count: Int
  let firstTime: WallTime

  static let blanks = [RefusalItem(key: .blank, refusal: .blank, count: 0, firstTime: .blank)]

  func coded(by c: Coder) -> RefusalItem {
    RefusalItem(key: c.value(key), refusal: c.value(refusal), count: c.number(count), firstTime: c.value(firstTime))
  }

  func write(node: String, into json: inout JSONBuilder) {
    json.member("time", key.time)
    json.member("firstTime", firstTime)
    json.member("count", count)
    json.member("reason", refusal.reason.name)
    json.member("detail", refusal.detail)
    json.members(of: refusal.client, topic: refusal.topic, node: node)
  }
}

extension JSONBuilder {
  mutating func member(_ name: StaticString, unlessEmpty text: String) { if !text.isEmpty { member(name, text) } }

  mutating func members(of client: ClientDescription, topic: String, node: String) {
    member("client", unlessEmpty: client.name)
    member("user", unlessEmpty: client.user)
    member("address", unlessEmpty: client.address.text ?? "")
    member("topic", unlessEmpty: topic)
    member("transport", unlessEmpty: client.transport)
    member("node", node)
  }
}

extension Bytes {
  /// Whether this search text is a part of the client's name, user or address, or of another text.
  func occurs(in client: ClientDescription, _ others: @autoclosure () -> [String]) -> Bool {
    isEmpty
      || (others() + [client.name, client.user, client.address.text ?? ""]).contains {
        Bytes($0).withUnsafeBytes { occurs(in: $0) }
      }
  }

  /// Whether this search text occurs in a sentence as whole words. A search for the user `ann` must not find "cannot".
  fileprivate func isPhrase(in sentence: String) -> Bool {
    let phrase = withUnsafeBytes { Array($0) }
    let letters = Array(sentence.utf8)
    func isLetter(at index: Int) -> Bool {
      letters.indices.contains(index) && (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(letters[index] | 0x20)
    }
    return letters.indices.contains {
      letters[$0...].starts(with: phrase) && !isLetter(at: $0 - 1) && !isLetter(at: $0 + phrase.count)
    }
  }
}
