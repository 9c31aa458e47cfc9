internal import API
internal import Consumers
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Presence
internal import Reading
internal import ShardAPI
internal import ConsumerGroups
internal import WebSocket

/// The subscriptions of a `tidings.v1` client. Each has its own start; when all have caught up, the client receives a
/// single stream.
extension WebSocketSession: Subscriber {
  var namesSubscriptions: Bool { true }

  func outlastsClosedTopics(_ name: String) -> Bool { pending.valueFollowers.contains(name) }

  private func readParameters(in text: RawSpan) throws(JSONError) -> Result<ReadParameters, Problem> {
    var parameters = ReadParameters(forSubscription: true)
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      let name = try JSONText.name(of: member, in: text)
      if name == "op" || name == "id" || name == "ref" { continue }
      if ReadParameters.isList(name), member.kind == .array {
        var elements = JSONArrayReader(text, in: member.value)
        while let element = try elements.next() {
          guard element.kind == .string else {
            return .failure(Problem(.badRequest, "'\(name)' must be an array of strings."))
          }
          let value = try JSONText.string(text, element.range)
          do { try parameters.apply(name, value) } catch { return .failure(error) }
        }
        continue
      }
      let value: String
      switch member.kind {
      case .string: value = try JSONText.string(text, member.value)
      case .number, .boolean: value = text.text(member.value)
      case .null: continue
      default: return .failure(Problem(.badRequest, "'\(name.prefix(64))' must not be an array or an object."))
      }
      do { try parameters.apply(name, value) } catch { return .failure(error) }
    }
    do { try parameters.validate() } catch { return .failure(error) }
    return .success(parameters)
  }

  /// Tells the edge the filters of a deferred `subscribe` in advance. An invalid operation is ignored here, and
  /// reported when it runs.
  func expectSubscription(_ text: RawSpan, _ client: Client) throws(JSONError) {
    guard case .success(let parameters) = try readParameters(in: text) else { return }
    do throws(Problem) { guard try parameters.workerOptions(at: edge.wallTime) == nil else { return } } catch { return }
    client.subscriptions.expect(parameters.filters)
  }

  func subscribe(_ text: RawSpan, _ id: Bytes?, receivedAt time: WallTime, _ client: Client) throws(JSONError) {
    func refuse(_ problem: Problem) {
      sendError(client, OperationError(code: "bad-request", detail: problem.detail), id: id)
    }
    let parameters: ReadParameters
    switch try readParameters(in: text) {
    case .success(let found): parameters = found
    case .failure(let problem): return refuse(problem)
    }
    if !parameters.presence.isEmpty { return refuse(Problem(.badRequest, ReadParameters.presenceElsewhere)) }
    if parameters.hasAddedFilters {
      return refuse(Problem(.badRequest, "added is only for /v1/events. Send another 'subscribe' for the new filters."))
    }
    guard let id, !id.isEmpty else {
      return refuse(Problem(.badRequest, "A subscription requires an 'id', which the client chooses."))
    }
    let grants = ReadAccess.presentGrants(of: parameters, for: client) { [self] grants in
      isFindingStart = false
      guard client.session === self else { return }
      subscribe(with: parameters, grants, id, receivedAt: time, client)
      runDeferred(client)
    }
    guard let grants else { return isFindingStart = true }
    subscribe(with: parameters, grants, id, receivedAt: time, client)
  }

  private func subscribe(
    with parameters: ReadParameters, _ grants: GrantCheck, _ id: Bytes, receivedAt time: WallTime, _ client: Client
  ) {
    func refuse(_ problem: Problem) {
      sendError(client, OperationError(code: "bad-request", detail: problem.detail), id: id)
    }
    let access: ReadAccess
    do { access = try ReadAccess(parameters, grants, client) } catch {
      return sendError(client, error.skippedFilters.isEmpty ? .init(ofGrant: error) : .init(skippingAll: error), id: id)
    }
    guard worker(id) == nil else { return sendError(client, .idInUse, id: id) }
    do throws(Problem) {
      if let options = try parameters.workerOptions(at: time) {
        do { try client.subscriptions.check([], as: id.text, hasStoredCursor: false) } catch {
          return send(error, id, client)
        }
        return join(options, id, client)
      }
    } catch { return refuse(error) }
    let query: ReadQuery
    do { query = try StartPlan(parameters, filters: access.filters, now: time).query } catch { return refuse(error) }
    if let consumer = parameters.consumer { return subscribe(as: consumer, to: query, parameters, id, client) }
    for filter in access.skipped { send("refused", id: id, client) { $0.members(of: filter) } }
    subscribe(to: query, id, parameters.notices, advancing: nil, client)
  }

  private func subscribe(
    to query: ReadQuery, _ id: Bytes, _ notices: OptionalNotices,
    advancing stored: (cursor: StoredCursor, isNew: Bool)?, _ client: Client
  ) {
    let before = pending.loads
    if query.start.seen != nil || !before.isEmpty {
      do { try client.subscriptions.check([], as: id.text, hasStoredCursor: false) } catch {
        return send(error, id, client)
      }
      do { try pending.loads.add(query, as: id.text, among: client.subscriptions.cursors) } catch {
        return sendError(client, OperationError(code: "bad-request", detail: error.detail), id: id)
      }
    }
    // The edge asks for the format while it subscribes.
    let isNewFollower = notices.contains(.stale) && pending.valueFollowers.insert(id.text).inserted
    do {
      try client.subscriptions.subscribe(to: query, as: id.text, advancing: stored)
      if notices.contains(.live) { pending.awaitingLive.append(id) }
    } catch {
      pending.loads = before
      if isNewFollower { pending.valueFollowers.remove(id.text) }
      send(error, id, client)
    }
  }

  /// Subscribes as a durable consumer, from its cursor. The other subscriptions continue while it is looked up.
  private func subscribe(
    as consumer: String, to query: ReadQuery, _ parameters: ReadParameters, _ id: Bytes, _ client: Client
  ) {
    let subscriptions = client.subscriptions
    // No consumer is created for a subscription that is refused.
    do { try subscriptions.check(parameters.filters, as: id.text, hasStoredCursor: true) } catch {
      return send(error, id, client)
    }
    guard !subscriptions.cursors.contains(where: { $0.storedCursor?.name == client.owner.qualify(consumer) }) else {
      return sendError(
        client, OperationError(code: "id-in-use", detail: "This connection already reads as consumer '\(consumer)'."),
        id: id)
    }
    isFindingStart = true
    service.consumers.open(consumer, query, client) { [self] result in
      isFindingStart = false
      switch result {
      case .failure(let problem): sendError(client, OperationError(problem), id: id)
      case .success(let (consumer, isNew)):
        let cursor = consumer.storedCursor(acknowledgingAutomatically: parameters.acknowledgesAutomatically)
        subscribe(to: consumer.query, id, parameters.notices, advancing: (cursor, isNew), client)
      }
      runDeferred(client)
    }
  }

  private func send(_ refusal: Problem, _ id: Bytes, _ client: Client) {
    guard refusal.kind != .conflict else { return sendError(client, .idInUse, id: id) }
    guard refusal.cause == nil else { return sendError(client, OperationError(refusal), id: id) }
    let error =
      refusal.isAboutAccess
      ? OperationError(code: "forbidden", detail: refusal.detail, refusal: nil, refusedFilters: refusal.refusedFilters)
      : OperationError(code: "too-many", detail: refusal.detail, refusal: nil)
    sendError(client, error, id: id)
  }

  func unsubscribe(_ id: Bytes?, _ client: Client) {
    if let id { forget(subscription: id.text) }
    guard let id, removeWorkers(where: { other, _ in other == id }) || client.subscriptions.unsubscribe(id.text) else {
      // This is no refusal: a correct client's request can cross the notice that its subscription is closed.
      let detail = "There is no subscription with this 'id'."
      return sendError(client, OperationError(code: "no-such-id", detail: detail, refusal: nil), id: id)
    }
    send("unsubscribed", id: id, client)
  }

  private func forget(subscription name: String) {
    guard !pending.isUnused else { return }
    pending.loads.remove(name)
    pending.valueFollowers.remove(name)
    pending.awaitingLive.removeAll { $0.text == name }
  }

  private func reportLive(_ client: Client) {
    guard !pending.awaitingLive.isEmpty else { return }
    // A subscription can have lost all its filters meanwhile.
    for id in exchange(&pending.awaitingLive, with: [])
    where client.subscriptions.cursors.contains(subscription: id.text) {
      send("live", id: id, client)
    }
  }

  /// Runs the operations that waited for a subscription to be complete.
  func runDeferred(_ client: Client) {
    while !pending.deferredOperations.isEmpty, client.readingState != .individual, !isFindingStart, !client.isClosed {
      guard client.session === self else { return }
      let (text, time) = pending.deferredOperations.removeFirst()
      pending.deferredBytes -= text.count
      client.reserve(pending.deferredBytes, in: &pending.deferredMemory)
      do throws(JSONError) {
        try handleOperation(text.bytes, receivedAt: time, client)
      } catch {
        sendError(client, OperationError(code: "bad-message", detail: "\(error.description)."))
      }
    }
  }

  // MARK: Events

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .started(let subscriptions):
      // The cursor covers all subscriptions of the client together.
      let positions = client.positions(onlyKnown: false)
      let cursor = edge.renderer.text(of: positions, namingAll: true)
      for subscription in subscriptions {
        send("subscribed", id: Bytes(subscription.subscriptionID), client) { json in
          json.member("cursor", text: cursor)
          json.member("resumed", subscription.isResumed)
          edge.renderer.addOrigins(of: positions, to: &json)
        }
      }
    case .joinedStream:
      client.clearTimer()
      reportLive(client)
    case .leftStream: client.setTimer(after: edge.settings.heartbeat)
    case .caughtUp: runDeferred(client)
    case .closed(let name):
      forget(subscription: name)
      send("closed", id: Bytes(name), client)
    case .revoked(let filters):
      removeWorkers { filters.contains($1.options.filter) }
      send(.revoked(filters.map(\.bytes)), client)
    case .failed(let error):
      sendError(client, OperationError(Problem(error)))
      client.closeWebSocket(error.isPermanent ? .internalError : .tryAgainLater, "a subscribed topic cannot be read")
    case .overBudget: handle(.failed(.overloaded), client)
    case .outputBegins, .gap: client.handleByDefault(event)
    }
  }
}

extension OperationError {
  /// With `skipRefused`, no filter was left.
  fileprivate init(skippingAll problem: Problem) {
    self.init(problem, fallback: problem.kind == .unavailable ? "unavailable" : "bad-request")
    refusedFilters = problem.refusedFilters
    skippedFilters = problem.skippedFilters
  }

  fileprivate static var idInUse: OperationError {
    OperationError(code: "id-in-use", detail: "This 'id' is already in use. Unsubscribe it first.")
  }
}
