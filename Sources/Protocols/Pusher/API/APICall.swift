internal import Core
internal import Presence
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import ShardAPI

/// One request to the HTTP API, whose signature is valid.
struct APICall {
  private let request: Request
  private let rosters: RosterService
  private let application: PusherApplication
  private let query: SignedQuery

  init(_ request: Request, _ service: PusherService) throws(Problem) {
    guard let application = request.client.application else { throw .unknownKey }
    self.request = request
    rosters = service.rosters
    self.application = application
    query = try request.requestHead.query()
    try query.check(body: request.body)
  }

  func run() throws(Problem) {
    let name = try request.nameAsText()
    if request.requestHead.path.hasPrefix("/users/") { return terminate(user: name) }
    let parts = name.split(separator: "/", maxSplits: 4).map(String.init)
    guard parts.first == application.id else {
      throw Problem(.unauthorized, "The key belongs to an application with another id.")
    }
    switch (request.head.method, parts.dropFirst().first, parts.count) {
    case (.post, "events", 2): try publish(Trigger.all(inEvent: request.body), isBatch: false)
    case (.post, "batch_events", 2): try publish(Trigger.all(inBatch: request.body), isBatch: true)
    case (.get, "connections", 2): countConnections()
    case (.get, "channels", 2): try listChannels()
    case (.get, "channels", 3): try show(Channel(parts[2]))
    case (.get, "channels", 4) where parts[3] == "users": try listUsers(of: Channel(parts[2]))
    case (.post, "users", 4) where parts[3] == "terminate_connections": terminate(user: parts[2])
    default: throw Problem(.notFound, "Pusher's HTTP API has no such path for this method.")
    }
  }

  private func topic(of channel: Channel) -> Topic { channel.topic(in: application.prefix) }

  // MARK: Events

  /// Responds when all events are stored.
  private func publish(_ triggers: [Trigger], isBatch: Bool) throws(Problem) {
    for trigger in triggers { try trigger.event.check(for: application) }
    guard !triggers.isEmpty else { return request.respond(json: { _ in }) }
    let first = request.edge.requestNumbers.reserve(triggers.count)
    try request.client.admitRequest { () throws(Problem) in
      for (index, trigger) in triggers.enumerated() {
        try trigger.event.publish(in: application, by: request.client, as: first &+ UInt32(index))
      }
    }
    var remaining = triggers.count
    request.awaitPublishes(from: first, count: triggers.count) { _, _, outcome in
      if case .refused(let error) = outcome {
        request.respond(Problem(error))
        return false
      }
      remaining -= 1
      if remaining == 0 { respond(to: triggers, isBatch: isBatch) }
      return remaining > 0
    }
  }

  private func respond(to triggers: [Trigger], isBatch: Bool) {
    let wanted = triggers.filter { $0.info != nil }.map { topic(of: $0.event.channel) }
    guard !wanted.isEmpty else { return request.respond(json: { _ in }) }
    summarize(wanted) { summaries, json in
      func add(_ trigger: Trigger, to json: inout JSONBuilder) {
        let channel = trigger.event.channel
        let topic = topic(of: channel)
        let summary = summaries.first { $0.topic == topic }
        json.object { trigger.info?.add(summary, of: channel, to: &$0) }
      }
      if isBatch { return json.array("batch") { json in for trigger in triggers { add(trigger, to: &json) } } }
      json.object("channels") { json in
        for trigger in triggers { json.member(named: trigger.event.channel.name) { add(trigger, to: &$0) } }
      }
    }
  }

  // MARK: Channels

  private func summarize(_ topics: [Topic], _ render: @escaping ([HoldingSummary], inout JSONBuilder) -> Void) {
    let found = request.onSuccess { (summaries: [HoldingSummary]) in request.respond(json: { render(summaries, &$0) }) }
    rosters.summarize(topics, request.client, then: found)
  }

  private func info(isPresence: Bool) throws(Problem) -> ChannelInfo {
    let info = try ChannelInfo(query["info"] ?? "")
    guard isPresence || !info.wantsUsers else {
      throw Problem(.badRequest, "Only presence channels have a user_count.")
    }
    return info
  }

  private func listChannels() throws(Problem) {
    let start = query["filter_by_prefix"] ?? ""
    let info = try info(isPresence: start.hasPrefix("presence-"))
    let prefix = start.isEmpty ? Bytes(application.prefix) : topic(of: try Channel(start)).bytes
    func describe(_ summary: HoldingSummary) -> Bytes? {
      guard let channel = Channel(topic: summary.topic.bytes) else { return nil }
      return .object { json in
        json.member(named: channel.name) { json in json.object { info.add(summary, of: channel, to: &$0) } }
      }
    }
    let found = request.onSuccess { (channels: [Bytes]) in
      request.respond(json: { json in
        json.object("channels") { json in for channel in channels { json.members(of: channel) } }
      })
    }
    rosters.search(prefix: prefix, request.client, convert: describe, then: found)
  }

  private func show(_ channel: Channel) throws(Problem) {
    let info = try info(isPresence: channel.kind == .presence)
    summarize([topic(of: channel)]) { summaries, json in
      json.member("occupied", summaries.contains { $0.subscribers > 0 })
      info.add(summaries.first, of: channel, to: &json)
    }
  }

  // MARK: Users

  private func listUsers(of channel: Channel) throws(Problem) {
    guard channel.kind == .presence else { throw Problem(.badRequest, "Only presence channels have users.") }
    let found = request.onSuccess { (roster: Roster) in
      request.respond(json: { json in
        json.array("users") { json in for user in roster.users { json.object { user.addID(as: "id", to: &$0) } } }
      })
    }
    rosters.list(Filter(topic(of: channel)), request.client, then: found)
  }

  /// Only Reverb has this.
  private func countConnections() {
    let answered = request.onSuccess { (answers: ClusterAnswers<ConnectionCount.Answer>) in
      request.respond(json: { json in
        json.member("connections", answers.all.reduce(0) { $0 + Int($1.value.count) })
        if !answers.missing.isEmpty { json.array("missing", of: answers.missing) }
      })
    }
    request.askNodes(ConnectionCount(application: application.name), then: answered)
  }

  private func terminate(user: String) {
    let answered = request.onSuccess { (answers: ClusterAnswers<Termination>) in
      // Missing nodes are usually dead and have no clients. An error would fail every call until those nodes are
      // removed.
      request.respond(json: { if !answers.missing.isEmpty { $0.array("missing", of: answers.missing) } })
    }
    request.askNodes(Termination(user: user, in: application.name), then: answered)
  }
}
