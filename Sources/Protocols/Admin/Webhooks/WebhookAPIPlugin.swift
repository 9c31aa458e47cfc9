internal import API
internal import Access
internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Reading
internal import Security
internal import ShardAPI
internal import Webhooks

/// `/v1/webhooks`.
public struct WebhookAPIPlugin: Plugin {
  private let storesClientEvents: Bool

  public init(storesClientEvents: Bool) { self.storesClientEvents = storesClientEvents }

  public func install(in registry: Registry) {
    let http: HTTPService = registry.service()
    let formats: WebhookFormats = registry.service()
    http.add([.get, .head], "/v1/webhooks", for: .admin, Self.list)
    http.add([.get, .head], "/v1/webhooks/*", for: .admin) { request throws(Problem) in
      request.send(.show(name: try request.webhookName())) { request.respond(.ok, $0, withSecret: false) }
    }
    http.add([.post], "/v1/webhooks/*", for: .admin) { request throws(Problem) in try create(request, formats) }
    http.add([.put], "/v1/webhooks/*", for: .admin) { request throws(Problem) in try change(request, formats) }
    http.add([.post], "/v1/webhooks/*/skip", for: .admin) { request throws(Problem) in
      request.send(.skip(name: try request.webhookName())) { webhook in
        request.client.recordCommand("skip a message of webhook \(webhook.name)")
        request.respond(.accepted, webhook, withSecret: false)
      }
    }
    http.add([.delete], "/v1/webhooks/*", for: .admin) { request throws(Problem) in
      request.send(.delete(name: try request.webhookName())) { webhook in
        request.client.recordCommand("delete webhook \(webhook.name)")
        request.respond(.noContent)
      }
    }
  }

  private static func list(_ request: Request) throws(Problem) {
    let query = try ListQuery(request)
    request.ask(.list) { all in
      let found = all.filter {
        query.after.precedes(Bytes($0.name)) && Bytes($0.name).withUnsafeBytes(query.search.occurs)
      }
      request.respond(json: { json in
        json.array("items") { json in
          for webhook in found.prefix(query.limit) {
            json.object { $0.members(of: webhook, at: request.edge.wallTime) }
          }
        }
        json.endList(next: found.count > query.limit ? Bytes(found[query.limit - 1].name) : nil)
      })
    }
  }

  /// Only stored messages are posted. A filter for others is refused, because its webhook would look healthy and post
  /// nothing.
  private func parseBody(_ request: Request) throws(Problem) -> WebhookBody {
    let body = try WebhookBody(request)
    for filter in body.filters ?? [] {
      let problem = { (reason: String) in
        Problem(.conflict, "A webhook posts only stored messages, but '\(filter)' \(reason)")
      }
      if !storesClientEvents, Bytes(AccessEvent.clientsTopic).withUnsafeBytes(filter.matches) {
        throw problem(
          "asks for connects and disconnects, which this node does not store. Start all nodes with --client-events stored."
        )
      }
      if EventTopics.presence.covers(filter), request.edge.clusterSettings.presenceEvents.isEmpty {
        throw problem("has none, because the setting presence-events names no topics.")
      }
      if let unstored = request.edge.clusterSettings.unstored.first(where: {
        FilterCover.covers($0.description, filter.description)
      }) {
        throw problem("has none, because the setting unstored has '\(unstored)'.")
      }
    }
    return body
  }

  private func create(_ request: Request, _ formats: WebhookFormats) throws(Problem) {
    let name = try request.webhookName()
    let body = try parseBody(request)
    guard let url = body.url, let filters = body.filters else {
      throw Problem(.badRequest, "A new webhook needs 'url' and 'topics'.")
    }
    try request.findStart(of: body, filters) { progress throws(Problem) in
      var new = Webhook(
        name: name, url: url, filters: filters, secret: request.newSecret(), revision: request.edge.randomNumber(),
        progress: progress)
      let defaults = new
      body.applyOptions(to: &new, from: defaults)
      try formats.check(new)
      request.send(.create(new)) { webhook in
        request.client.recordCommand("create webhook \(name)")
        request.respond(.created, webhook, withSecret: true)
      }
    }
  }

  private func change(_ request: Request, _ formats: WebhookFormats) throws(Problem) {
    let name = try request.webhookName()
    let body = try parseBody(request)
    request.send(.show(name: name)) { old throws(Problem) in
      let filters = body.filters ?? old.filters
      try request.findStart(of: body, filters) { start throws(Problem) in
        // The old cursor can be from before a split, and then does not list all shards that it counts for.
        let kept = Set(body.hasStart ? [] : request.edge.shardMap.shards(of: old.filters))
        var progress = request.progress(of: filters) { kept.contains($0) ? old.progress.cursor : start.cursor }
        progress.cursor.known = start.cursor.known
        var new = Webhook(
          name: name, url: body.url ?? old.url, filters: filters,
          secret: body.wantsNewSecret ? request.newSecret() : old.secret, revision: request.edge.randomNumber(),
          progress: progress)
        body.applyOptions(to: &new, from: old)
        try formats.check(new)
        request.send(.change(new, of: old.revision, moves: body.hasStart)) { webhook in
          request.client.recordCommand("\(old.isHeld && !webhook.isHeld ? "release" : "change") webhook \(name)")
          request.respond(.ok, webhook, withSecret: body.wantsNewSecret)
        }
      }
    }
  }
}

extension Request {
  fileprivate func webhookName() throws(Problem) -> String {
    try requireNoParameters()
    let name = try nameAsText()
    guard ReadParameters.isConsumerName(name) else {
      throw Problem(
        .badRequest,
        "The name of a webhook must have 1 to \(Webhook.maximumNameLength) characters: letters, digits, '.', '_', '-' and ':'."
      )
    }
    return name
  }

  fileprivate func newSecret() -> Bytes {
    Bytes((0..<Webhook.secretLength).map { _ in UInt8(truncatingIfNeeded: edge.randomNumber()) })
  }

  fileprivate func findStart(
    of body: WebhookBody, _ filters: [Filter], then: @escaping (WebhookProgress) throws(Problem) -> Void
  )
    throws(Problem)
  {
    let query = try body.query(filters, at: edge.wallTime)
    let settings = edge.settings
    guard let given = query.start.clientCursor else {
      let found = onSuccess { (start: SubscriptionStart) throws(Problem) in
        try then(WebhookProgress(cursor: start.cursor))
      }
      return client.findStart(of: query, then: found)
    }
    // It is stored as it is, so that the receiver is told if messages after it are gone.
    let cursor = edge.translate(given, for: filters)
    guard cursor.cluster == settings.cluster else {
      throw Problem(.conflict, "This cursor belongs to another cluster. Nothing was changed.")
    }
    let place = onSuccess { [self] (_: Void) throws(Problem) in
      guard let checked = cursor.checked(against: edge.shardMap) else { throw .unknownShard }
      try then(progress(of: filters) { _ in checked })
    }
    client.awaitShard(cursor.newestShard, then: place)
  }

  /// Lists each shard of the filters, with the offset that the chosen cursor means for it.
  fileprivate func progress(of filters: [Filter], after cursor: (ShardID) -> Cursor) -> WebhookProgress {
    let map = edge.shardMap
    let offsets = map.shards(of: filters).map { Position($0, map.offset(of: $0, in: cursor($0))) }
    return WebhookProgress(cursor: Cursor(cluster: edge.settings.cluster, positions: map.cursorPositions(offsets)))
  }

  fileprivate func ask(_ operation: WebhookOperation, then: @escaping ([Webhook]) throws(Problem) -> Void) {
    let answered = onSuccess(then)
    client.ask(Webhook.shard, .webhook(operation), explaining: Problem.init(ofWebhook:)) {
      (result: Result<WebhookAnswer, Problem>) in
      answered(result.map(\.webhooks))
    }
  }

  /// For an operation on one webhook.
  func send(_ operation: WebhookOperation, then: @escaping (Webhook) throws(Problem) -> Void) {
    ask(operation) { webhooks throws(Problem) in
      guard let webhook = webhooks.first else { throw Problem(.unknownOutcome) }
      try then(webhook)
    }
  }

  fileprivate func respond(_ status: HTTPStatus, _ webhook: Webhook, withSecret: Bool) {
    let body = Bytes.object { json in
      json.members(of: webhook, at: edge.wallTime)
      if withSecret { json.member("secret", webhook.secretText) }
    }
    respond(status, body)
  }
}

extension JSONBuilder {
  fileprivate mutating func members(of webhook: Webhook, at time: WallTime) {
    let progress = webhook.progress
    member("name", webhook.name)
    member("url", webhook.url)
    if webhook.format != Webhook.standardFormat { member("format", webhook.format) }
    array("topics") { json in for filter in webhook.filters { json.member(nil, filter.description) } }
    if !webhook.headers.isEmpty {
      array("headers") { json in for header in webhook.headers { json.member(nil, header.name) } }
    }
    member("batch", webhook.batch)
    member("attempts", webhook.attempts)
    member("cursor", progress.cursor.withoutNotes.description)
    member("created", webhook.created)
    member("updated", webhook.updated)
    member("state", webhook.state(at: time).rawValue)
    if !progress.node.isEmpty { member("node", progress.node) }
    member("lagSeconds", progress.lagSeconds(at: time))
    member("delivered", Int(clamping: progress.delivered))
    member("givenUp", Int(clamping: progress.givenUp))
    member("failedAttempts", Int(clamping: progress.failures))
    if let failure = progress.lastFailure {
      object("lastError") { json in
        json.member("time", failure.time)
        json.member("reason", failure.reason)
        if let topic = failure.topic { json.member("topic", topic.description) }
        if let position = failure.position { json.member("position", position.description) }
      }
    }
    member("gaps", Int(clamping: progress.gaps))
    if let time = progress.lastGap { member("lastGap", time) }
  }
}

extension Problem {
  fileprivate init(ofWebhook error: ShardError) {
    switch error {
    case .noSuchWebhook: self.init(.notFound, "There is no webhook with this name.")
    case .webhookExists:
      self.init(.conflict, "A webhook with this name exists. Change it with PUT, or use another name.")
    case .webhookChanged:
      self.init(
        .conflict,
        "Somebody else has just changed this webhook. Nothing was changed. Check its current state, and try again.")
    case .webhookWorks: self.init(.conflict, "No message of this webhook is failing, so nothing was skipped.")
    case .quotaExceeded:
      self.init(.forbidden, "A cluster can have at most \(Webhook.maximumCount) webhooks. Delete one first.")
    default: self.init(error)
    }
  }
}
