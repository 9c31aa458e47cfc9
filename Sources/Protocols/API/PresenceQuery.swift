internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Presence
internal import Reading
internal import ShardAPI

/// The parameters of `GET /v1/presence`.
struct PresenceParameters {
  static let defaultLimit = 100

  var filters: [Filter] = []
  var limit = PresenceParameters.defaultLimit
  var after: Bytes?
  var wantsCountOnly = false

  /// The topic, if the query is for a single one.
  var topic: Topic? { filters.count == 1 && !filters[0].hasWildcard ? Topic(trusting: filters[0].bytes) : nil }

  mutating func apply(_ name: String, _ value: String) throws(Problem) {
    switch name {
    case "topic", "topics":
      guard filters.count < RequestLimits.filters else {
        throw Problem(.badRequest, "A query can have at most \(RequestLimits.filters) filters.")
      }
      do throws(TopicError) {
        let filter = try Filter(value)
        if !filters.contains(filter) { filters.append(filter) }
      } catch { throw Problem(.badRequest, "topic: \(error.description).") }
    case "count":
      guard value == "true" || value == "false" else { throw Problem(.badRequest, "count must be 'true' or 'false'.") }
      wantsCountOnly = value == "true"
    case "limit":
      guard let count = Int(value), (1...PresenceLimits.listed).contains(count) else {
        throw Problem(.badRequest, "limit must be a number from 1 to \(PresenceLimits.listed).")
      }
      limit = count
    case "after":
      // The members of other protocols can have longer names.
      guard let id = PresenceOptions.parseID(value, atMost: PresenceLimits.keyBytes) else {
        throw Problem(.badRequest, PresenceOptions.idRule("after"))
      }
      after = id
    case "access_token", "_": break
    default: throw Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
    }
  }

  func checkCombination() throws(Problem) {
    if filters.isEmpty {
      throw Problem(.badRequest, "Add topic=FILTER at least once. '+' matches one level, '#' all remaining levels.")
    }
    if after != nil, topic == nil {
      throw Problem(.badRequest, "after requires a single topic=TOPIC without wildcards.")
    }
  }
}

extension PresenceList {
  /// Reduces the combined result to the limit, because each shard has returned up to the limit.
  fileprivate mutating func truncate(to limit: Int, showsMembers: Bool) {
    let most = showsMembers ? PresenceLimits.listedTopics : limit
    if topics.count > most {
      topics.removeLast(topics.count - most)
      isTruncated = true
    }
    var remaining = limit
    for index in topics.indices {
      let over = topics[index].members.count - remaining
      if over > 0 {
        topics[index].members.removeLast(over)
        isTruncated = true
      }
      remaining -= topics[index].members.count
    }
  }
}

/// `GET /v1/presence`: asks the leaders of all shards that can contain matching topics.
enum PresenceQuery {
  static func run(_ request: Request) throws(Problem) {
    var parameters = PresenceParameters()
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    try parameters.checkCombination()
    let answered = request.onSuccess { (answers: [PresenceAnswer]) throws(Problem) in
      var all = PresenceList.blank
      for answer in answers {
        guard case .members(let list) = answer else { throw Problem(.unknownOutcome) }
        all.topics += list.topics
        all.count += list.count
        all.isTruncated = all.isTruncated || list.isTruncated
        all.isPartial = all.isPartial || list.isPartial
      }
      respond(with: all, parameters, request)
    }
    func question(for shard: ShardID) -> ShardRequest.Operation {
      let query = PresenceListRequest(
        filters: request.edge.shardMap.filters(parameters.filters, in: shard), limit: parameters.limit,
        after: parameters.after, wantsCountOnly: parameters.wantsCountOnly)
      return .presence(.members(query))
    }
    request.client.gather(from: { $0.shards(of: parameters.filters) }, asking: question, then: answered)
  }

  private static func respond(with list: PresenceList, _ parameters: PresenceParameters, _ request: Request) {
    var list = list
    list.topics.sort { $0.topic.description < $1.topic.description }
    list.truncate(to: parameters.limit, showsMembers: !parameters.wantsCountOnly)
    func write(_ entry: PresenceList.Entry, _ json: inout JSONBuilder) {
      json.member("topic", text: entry.topic.bytes)
      json.member("count", entry.count)
      if !parameters.wantsCountOnly { json.member("members", entry.members, withConnections: true) }
    }
    request.respond(json: { json in
      if let topic = parameters.topic {
        write(list.topics.first ?? PresenceList.Entry(topic: topic, count: 0), &json)
      } else {
        json.member("count", list.count)
        json.array("topics") { json in for entry in list.topics { json.object { write(entry, &$0) } } }
      }
      if list.isTruncated { json.member("truncated", true) }
      if list.isPartial { json.member("partial", true) }
    })
  }
}
