internal import API
internal import Consumers
internal import Core
internal import EdgeKit
internal import FeatureKit
internal import HTTPServer
internal import Inspection
internal import JSON
internal import ShardAPI
internal import ConsumerGroups

/// The lists of topics, consumers and groups.
struct InspectionRoutes {
  let inspector: Inspector

  /// `GET /v1/cluster/topics`.
  func listTopics(_ request: Request) throws(Problem) {
    var parameters = ReadParameters()
    var order = TopicQuery.Order.name
    let list = try ListQuery(request) { name, value throws(Problem) in
      if name == "topic" { return try parameters.apply(name, value) }
      guard name == "sort" else { throw Problem(unknownParameter: name) }
      guard let chosen = TopicQuery.Order.allCases.first(where: { $0.name == value }) else {
        throw Problem(
          .badRequest, "'sort' must be one of \(TopicQuery.Order.allCases.map(\.name).joined(separator: ", ")).")
      }
      order = chosen
    }
    try respond(to: request, list, filters: parameters.filters, prefix: nil, order) { row, json in
      json.member("hasValue", row.summary.hasValue)
      json.member("closed", row.summary.isClosed)
    }
  }

  /// `GET /v1/cluster/tree`.
  func listBranches(_ request: Request) throws(Problem) {
    var prefix = Bytes()
    let list = try ListQuery(request) { name, value throws(Problem) in
      guard name == "prefix" else { throw Problem(unknownParameter: name) }
      prefix = Bytes(value)
      guard prefix.count > Topic.maximumLength || (value.utf8.last ?? UInt8(ascii: "/")) != UInt8(ascii: "/") else {
        return
      }
      throw Problem(.badRequest, "'prefix' must be empty, or the beginning of a topic that ends with '/'.")
    }
    try respond(to: request, list, filters: [], prefix: prefix, .name) { row, json in
      json.member("topics", Int(clamping: row.summary.topics))
      json.member("isTopic", row.isTopic)
    }
  }

  private func respond(
    to request: Request, _ list: ListQuery, filters: [Filter], prefix: Bytes?, _ order: TopicQuery.Order,
    details: @escaping (TopicRow, inout JSONBuilder) -> Void
  ) throws(Problem) {
    guard filters.count <= InspectionLimits.filters else {
      throw Problem(.badRequest, "A list can have \(InspectionLimits.filters) filters.")
    }
    guard list.after.count <= TopicQuery.maximumStartLength, order == .name || list.after.isEmpty else {
      throw .invalidPage
    }
    let query = TopicQuery(
      filters: filters.isEmpty ? [Self.everything] : filters, search: list.search, prefix: prefix, order: order,
      start: list.after, limit: list.limit)
    inspector.listTopics(query, for: request.client.key) { page, total in
      request.respond(page) { row, json in
        json.member("name", row.name.text)
        json.members(of: row.summary)
        json.member("updated", row.summary.updated)
        details(row, &json)
      } more: { json in
        json.object("total") { json in
          json.member("topics", Int(clamping: total.topics))
          json.members(of: total)
        }
      }
    }
  }

  private static let everything = try! Filter("#")

  /// `GET /v1/consumers`.
  func listConsumers(_ request: Request) throws(Problem) {
    inspector.listConsumers(try Self.lagQuery(request, .consumers)) { page in
      request.respond(page) { item, json in
        json.members(of: item.consumer)
        json.member(lag: item.lag)
      }
    }
  }

  /// `GET /v1/groups`.
  func listGroups(_ request: Request) throws(Problem) {
    inspector.listGroups(try Self.lagQuery(request, .sharedSubscriptions)) { page in
      request.respond(page) { group, json in
        json.members(ofStoredName: group.name.name)
        json.member("topic", group.name.filter.description)
        json.member("members", group.members)
        json.member("updated", group.updated)
        json.member(lag: group.lag)
      }
    }
  }

  private static func lagQuery(_ request: Request, _ kind: OwnedSelection.Kind) throws(Problem) -> LagQuery {
    var selection = OwnedSelection(kind)
    var isByLag = false
    let list = try ListQuery(request) { name, value throws(Problem) in
      guard name == "sort" else { return try selection.apply(name, value) }
      isByLag = value == "lag"
      guard isByLag || value == "name" else { throw Problem(.badRequest, "'sort' must be name or lag.") }
    }
    guard !isByLag || list.after.isEmpty else { throw .invalidPage }
    return LagQuery(selection, search: list.search, after: list.after, limit: list.limit, isByLag: isByLag)
  }
}

extension Request {
  fileprivate func respond<Item>(
    _ page: InspectedPage<Item>, _ members: (Item, inout JSONBuilder) -> Void,
    more: (inout JSONBuilder) -> Void = { _ in }
  ) {
    // The rules may have changed while the shards were asked.
    do { try client.require(.admin) } catch { return respond(error) }
    respond(json: { json in
      json.array("items") { json in for item in page.items { json.object { members(item, &$0) } } }
      more(&json)
      json.endList(next: page.next, missing: page.missing.map { "shard \($0)" })
    })
  }
}

extension JSONBuilder {
  fileprivate mutating func members(of summary: TopicSummary) {
    member("messages", Int(clamping: summary.messages))
    member("bytes", Int(clamping: summary.bytes))
    value("rate") { $0.append(jsonNumber: Double(summary.rate / 10) / 100) }
  }

  /// An unknown lag is left out.
  mutating func member(lag: Lag?) {
    guard let lag else { return }
    object("lag") { json in
      json.member("messages", Int(clamping: lag.messages))
      json.member("seconds", Int(clamping: lag.seconds))
      json.member("exact", lag.isExact)
      json.member("measured", lag.measured)
    }
  }
}

extension TopicQuery.Order {
  fileprivate var name: String {
    switch self {
    case .name: "name"
    case .rate: "rate"
    case .messages: "messages"
    case .bytes: "bytes"
    }
  }
}
