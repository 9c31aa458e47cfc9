internal import API
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import ShardAPI
internal import ConsumerGroups

/// Subscriptions with `group`. Their events carry the `id`, which the acknowledgement needs.
extension WebSocketSession {
  var otherFilters: [Filter] { pending.workers.map(\.worker.options.filter) }

  func worker(_ id: Bytes?) -> GroupWorker? { pending.workers.first { $0.id == id }?.worker }

  func join(_ options: GroupWorker.Options, _ id: Bytes, _ client: Client) {
    func refuse(_ code: StaticString, _ detail: String) {
      sendError(client, OperationError(code: code, detail: detail), id: id)
    }
    guard
      !pending.workers.contains(where: {
        $0.worker.options.group == options.group && $0.worker.options.filter == options.filter
      })
    else {
      return refuse("id-in-use", "This connection is already a worker of this group.")
    }
    guard pending.workers.count < WebSocketLimits.workers else {
      return refuse("too-many", "A connection can be a worker of at most \(WebSocketLimits.workers) groups.")
    }
    do throws(Problem) {
      let worker = try GroupWorker(options, service.groups, client) { [self] in handle($0, id, $1) }
      pending.workers.append((id, worker))
    } catch { sendError(client, OperationError(error), id: id) }
  }

  /// Returns whether any worker was selected.
  @discardableResult func removeWorkers(where isSelected: (_ id: Bytes, GroupWorker) -> Bool) -> Bool {
    let selected = pending.workers.filter { isSelected($0.id, $0.worker) }
    guard !selected.isEmpty else { return false }
    pending.workers.removeAll { isSelected($0.id, $0.worker) }
    for (_, worker) in selected { worker.leave() }
    return true
  }

  private func handle(_ event: GroupWorker.Event, _ id: Bytes, _ client: Client) {
    switch event {
    case .started: send("subscribed", id: id, client)
    case .refused(let problem):
      removeWorkers { other, _ in other == id }
      sendError(client, OperationError(problem), id: id)
    case .dismissed:
      removeWorkers { other, _ in other == id }
      send("unsubscribed", id: id, client)
    case .message(let record, let shard, let attempt, let releases):
      edge.renderer.adding(attempt: attempt, releases: releases) {
        client.write { formats.plainEncoder.appendEvents(of: record.span, shard, isCurrent: false, id: id, into: &$0) }
      }
    case .gap(let gap): send("gap", id: id, client) { $0.members(of: gap) }
    case .lost(let job, let reason): send("lost", id: id, client) { $0.array("jobs", lost: [(job, reason)]) }
    }
  }

  /// Acknowledges one message. The server responds only if there is an error.
  func acknowledge(_ text: String?, of worker: GroupWorker, _ id: Bytes?, _ reference: Bytes?, _ client: Client) {
    func refuse(_ error: OperationError) { sendError(client, error, id: id, reference: reference) }
    guard let position = text.flatMap({ ClientPosition($0) }) else {
      return refuse(
        OperationError(code: "bad-request", detail: "A worker acknowledges each event with its 'position'."))
    }
    if worker.acknowledge(position) { return }
    // The lease has ended, so another member may have the message.
    askGroup(id, reference, client) { service.groups.acknowledge([position], of: worker.name, client, then: $0) }
  }

  /// Extends or gives back one message. The server responds only if there is an error.
  func changeLease(_ action: LeaseRequest.Action, _ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ client: Client)
    throws(JSONError)
  {
    let json = try JSONValue(parsing: text)
    askGroup(id, reference, client) { then throws(Problem) in
      guard let worker = worker(id) else {
        throw Problem(.badRequest, "'\(action.rawValue)' needs the 'id' of a subscription with 'group'.")
      }
      let lease = try LeaseRequest(action, json, envelope: ["op", "id", "ref"])
      service.groups.changeLease(of: lease.job, lease.change, in: worker.name, client, then: then)
    }
  }

  private func askGroup(
    _ id: Bytes?, _ reference: Bytes?, _ client: Client,
    ask: (_ then: @escaping (Result<Void, Problem>) -> Void) throws(Problem) -> Void
  ) {
    guard pending.acknowledgements < WebSocketLimits.pendingAcknowledgements else {
      let error = OperationError(code: "overloaded", detail: "Too many acknowledgements are pending.", refusal: .limit)
      return sendError(client, error, id: id, reference: reference)
    }
    pending.acknowledgements += 1
    let finish = { [self] (result: Result<Void, Problem>) in
      pending.acknowledgements -= 1
      if case .failure(let problem) = result {
        sendError(client, OperationError(problem), id: id, reference: reference)
      }
    }
    do throws(Problem) { try ask(finish) } catch { finish(.failure(error)) }
  }
}
