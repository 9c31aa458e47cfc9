internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Presence
internal import Security
internal import Reading

/// The parameters of `GET /v1/presence`.
struct PresenceParameters {
  static let defaultLimit = 100

  var filters: [Filter] = []
  var limit = PresenceParameters.defaultLimit
  var after: Bytes?
  var wantsCountOnly = false

  /// The topic, if the query is for a single one.
  var topic: Topic? { filters.count == 1 && !filters[0].hasWildcard ? Topic(trusting: filters[0].bytes) : nil }

  mutating func apply(_ name: String, _ value: String) -> Problem? {
    switch name {
    case "topic", "topics":
      guard filters.count < RequestLimits.filters else { return Problem(.badRequest, "A query can have at most \(RequestLimits.filters) filters.") }
      do throws(TopicError) {
        let filter = try Filter(value)
        if !filters.contains(filter) { filters.append(filter) }
      } catch { return Problem(.badRequest, "topic: \(error.description).") }
    case "count":
      guard value == "true" || value == "false" else { return Problem(.badRequest, "count must be 'true' or 'false'.") }
      wantsCountOnly = value == "true"
    case "limit":
      guard let count = Int(value), (1...PresenceLimits.listed).contains(count) else {
        return Problem(.badRequest, "limit must be a number from 1 to \(PresenceLimits.listed).")
      }
      limit = count
    case "after":
      guard let id = PresenceOptions.parseID(value) else { return Problem(.badRequest, PresenceOptions.idRule("after")) }
      after = id
    case "access_token", "_": break
    default: return Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
    }
    return nil
  }

  /// Returns what is wrong with the combination of parameters.
  var problem: Problem? {
    if filters.isEmpty { return Problem(.badRequest, "Add topic=FILTER at least once. '+' matches one level, '#' all remaining levels.") }
    if after != nil, topic == nil { return Problem(.badRequest, "after requires a single topic=TOPIC without wildcards.") }
    return nil
  }
}

/// A presence query that a client waits for.
final class PendingPresenceRequest {
  let sequence: UInt32
  let parameters: PresenceParameters
  var remaining: Int
  var list = PresenceList(topics: [], count: 0)

  init(sequence: UInt32, parameters: PresenceParameters, remaining: Int) {
    self.sequence = sequence
    self.parameters = parameters
    self.remaining = remaining
  }
}

extension HTTPService {
  func handle(_ reply: PresenceReply) {
    guard let connection = edge.connection(of: reply.ticket), let session = connection.client as? HTTPSession,
      let call = session.pendingPresenceRequest,
      call.sequence == reply.ticket.number
    else { return }
    switch reply.result {
    case .failure(let refusal):
      session.pendingPresenceRequest = nil
      session.isPaused = false
      session.respondWithProblem(connection, call.sequence, Problem(refusal))
    case .success(.receipt): return
    case .success(.list(let list)):
      call.list.topics += list.topics
      call.list.count += list.count
      if list.isTruncated { call.list.isTruncated = true }
      if list.isPartial { call.list.isPartial = true }
      call.remaining -= 1
      guard call.remaining == 0 else { return }
      session.pendingPresenceRequest = nil
      session.isPaused = false
      session.respondWithPresence(call, connection)
    }
    if !connection.isClosed { edge.resumeReading(connection) }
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

extension ByteBuffer {
  fileprivate mutating func append(_ entry: PresenceList.Entry, showsMembers: Bool) {
    append(presenceOf: entry.topic, count: entry.count)
    guard showsMembers else { return }
    append(",\"members\":[")
    append(members: entry.members, withConnections: true)
    append(UInt8(ascii: "]"))
  }
}

extension HTTPSession {
  /// `GET /v1/presence`: queries the leaders of all shards that can contain matching topics.
  func queryPresence(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var parameters = PresenceParameters()
    let pairs = ReadParameters.pairs(of: head.query, in: headSpan) { name, value in parameters.apply(name, value) }
    if let problem = pairs ?? parameters.problem { return respondWithProblem(connection, sequence, problem) }
    for filter in parameters.filters where !connection.allows(.subscribe, filter.bytes) {
      return respondWithProblem(connection, sequence, connection.accessProblem("You may not subscribe to '\(filter)' or see its members."))
    }
    let shards = ShardID.shards(of: parameters.filters, among: edge.settings.shardCount)
    pendingPresenceRequest = PendingPresenceRequest(sequence: sequence, parameters: parameters, remaining: shards.count)
    isPaused = true
    for shard in shards {
      let request = PresenceListRequest(
        filters: parameters.filters.matching(shard, among: edge.settings.shardCount), limit: parameters.limit, after: parameters.after,
        wantsCountOnly: parameters.wantsCountOnly)
      edge.ask(shard, edge.ticket(sequence, of: connection), .presence(.query(request)))
    }
  }

  func respondWithPresence(_ call: PendingPresenceRequest, _ connection: Connection) {
    var list = call.list
    let showsMembers = !call.parameters.wantsCountOnly
    list.topics.sort { $0.topic.description < $1.topic.description }
    list.truncate(to: call.parameters.limit, showsMembers: showsMembers)
    var body = ByteBuffer(capacity: 256)
    if let topic = call.parameters.topic {
      body.append(UInt8(ascii: "{"))
      body.append(list.topics.first ?? PresenceList.Entry(topic: topic, count: 0), showsMembers: showsMembers)
    } else {
      body.append("{\"count\":")
      body.append(decimal: UInt64(list.count))
      body.append(",\"topics\":[")
      for (index, entry) in list.topics.enumerated() {
        body.append(index == 0 ? "{" : ",{")
        body.append(entry, showsMembers: showsMembers)
        body.append(UInt8(ascii: "}"))
      }
      body.append(UInt8(ascii: "]"))
    }
    if list.isTruncated { body.append(",\"truncated\":true") }
    if list.isPartial { body.append(",\"partial\":true") }
    body.append(UInt8(ascii: "}"))
    respond(connection, call.sequence, json: body)
  }
}
