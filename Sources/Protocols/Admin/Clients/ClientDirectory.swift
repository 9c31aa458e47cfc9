internal import Access
internal import Core
internal import EdgeKit
internal import JSON
internal import ManagedAccess
internal import ShardAPI

/// Answers questions about the clients of one event loop.
final class ClientDirectory {
  /// Beyond this size, an answer leaves out filters. So clients with long filters cannot make it exceed its limit.
  private static let bytesWithFilters = QuestionLimits.answerBytes / 4

  private unowned let edge: EdgeContext
  private let visits: ClientVisits
  private let loop: UInt64

  init(_ registry: Registry) {
    edge = registry.edge
    visits = ClientVisits(registry)
    loop = registry.edge.randomNumber()
    registry.answer(FindClients.self, find)
    registry.answer(FindDevices.self, findDevices)
    registry.answer(DescribeClients.self) { [self] question, reply in reply(describe(question)) }
    registry.answer(DisconnectClients.self, disconnect)
  }

  private func client(_ id: ClientID) -> Client? {
    guard id.loop == loop, let client = edge.client(id.key), client.connectedAt != nil else { return nil }
    return client
  }

  private func find(_ question: FindClients, reply: @escaping (ClientIDs) -> Void) {
    var found = ClientIDs(ids: [])
    if let after = question.after, after.loop > loop { return reply(found) }
    visits.visit(from: question.after.map { $0.loop == loop ? Int($0.key.index) + 1 : 0 } ?? 0) { [loop] client in
      if question.selection.contains(client) { found.ids.append(ClientID(loop: loop, key: client.key)) }
      return found.ids.count < question.limit
    } then: {
      reply(found)
    }
  }

  private func findDevices(_ question: FindDevices, reply: @escaping (FindDevices.Answer) -> Void) {
    var found = FindDevices.Answer(connections: [])
    let last = question.after.first { $0.loop == loop }
    guard last != nil || question.after.isEmpty else { return reply(found) }
    let devices = edge.accessControl?.policy.stored.devices
    visits.visit(from: last.map { Int($0.key.index) + 1 } ?? 0) { [loop] client in
      guard let since = client.connectedAt else { return true }
      let facts = ConnectionFacts(client)
      let user = Bytes(client.access.identity.user ?? "")
      guard question.findsAll || facts.terms != nil || devices?[user] != nil,
        [user, facts.clientID].contains(where: { $0.withUnsafeBytes(question.search.occurs) })
      else { return true }
      found.connections.append(
        DeviceConnection(id: ClientID(loop: loop, key: client.key), owner: client.owner, since: since, facts: facts))
      return found.connections.count < FindDevices.connectionsPerStep
    } then: {
      reply(found)
    }
  }

  private func describe(_ question: DescribeClients) -> DescribeClients.Answer {
    var answer = DescribeClients.Answer(loop: loop, objects: [])
    var bytes = 0
    for client in question.clients.ids.compactMap(client) {
      let (count, filters) = edge.administration.filters(
        of: client, atMost: bytes < Self.bytesWithFilters ? question.filters : 0)
      let lag = edge.administration.lag(of: client)
      let object = Bytes.object { json in
        identify(client, in: &json)
        if !client.owner.isImplicit { json.member("owner", client.owner.description) }
        if let terms = client.session.status(of: client).terms { json.members(of: terms) }
        json.member("subscriptions", count)
        json.array("filters") { json in for filter in filters { json.member(nil, filter.description) } }
        json.array("sent", of: edge.administration.sentPositions(of: client).map(\.description))
        json.object("behind") { json in
          json.member("entries", lag.entries)
          json.member("bytes", lag.bytes)
          if lag.isBeforeRestore { json.member("beforeRestore", true) }
        }
      }
      answer.objects.append(object)
      bytes += object.count
    }
    return answer
  }

  /// The fields that lists and events have in common.
  func identify(_ client: Client, in json: inout JSONBuilder) {
    json.member("id", ClientID(loop: loop, key: client.key).description)
    if let user = client.access.identity.user { json.member("user", user) }
    let name = client.name
    if !name.isEmpty { json.member("clientId", String(name, cutAt: ClientTerms.shownBytes)) }
    if let address = client.address.text { json.member("address", address) }
    json.member("transport", client.session.profile.transport.name)
    json.member("node", edge.settings.nodeName)
    if let since = client.connectedAt { json.member("since", since) }
  }

  private func disconnect(_ question: DisconnectClients, reply: @escaping (DisconnectClients.Answer) -> Void) {
    var answer = DisconnectClients.Answer(count: 0)
    func disconnectIfSelected(_ client: Client) -> Bool {
      guard question.selection.contains(client) else { return true }
      edge.administration.disconnect(client)
      answer.count += 1
      return true
    }
    guard let id = question.selection.id else { return visits.visit(disconnectIfSelected) { reply(answer) } }
    _ = client(id).map(disconnectIfSelected)
    reply(answer)
  }
}
