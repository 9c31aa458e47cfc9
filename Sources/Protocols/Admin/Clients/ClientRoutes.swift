internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Security

/// `/v1/clients`.
enum ClientRoutes {
  static func list(_ request: Request) throws(Problem) {
    var selection = ClientSelection()
    var nodes = Set<String>?.none
    let query = try ListQuery(request) { name, value throws(Problem) in
      switch name {
      case "node": nodes = [value]
      case "transport": selection.transport = Bytes(value)
      case "topic":
        do throws(TopicError) { selection.topic = try Topic(value) } catch {
          throw Problem(.badRequest, "Invalid topic: \(error.description).")
        }
      case "behind":
        selection.isBehind = Bool(value)
        if selection.isBehind == nil { throw Problem(.badRequest, "'\(name)' must be true or false.") }
      default: try selection.apply(name, value)
      }
    }
    selection.search = query.search
    let after = try? ClientID(decoding: query.after)
    guard after != nil || query.after.isEmpty else { throw .invalidPage }
    let question = FindClients(selection: selection, after: after, limit: query.limit + 1)
    request.askNodes(
      question, of: nodes, then: request.onSuccess { respond(withFirst: query.limit, of: $0, request) })
  }

  private static func respond(withFirst limit: Int, of found: ClusterAnswers<ClientIDs>, _ request: Request) {
    var page = [ClientID]()
    var nodes = Set<String>()
    for (node, answer) in found.all.filter({ !$0.value.ids.isEmpty }).sorted(by: { $0.value.ids[0] < $1.value.ids[0] })
    where page.count <= limit {
      page += answer.ids
      nodes.insert(node)
    }
    let next = page.count > limit ? try? page[limit - 1].encoded() : nil
    let respond = { (described: ClusterAnswers<DescribeClients.Answer>) in
      request.respond(json: { json in
        json.array("items") { json in
          for object in described.all.map(\.value).sorted(by: { $0.loop < $1.loop }).flatMap(\.objects) {
            json.member(nil, json: object)
          }
        }
        json.endList(next: next, missing: Set(found.missing + described.missing).sorted())
      })
    }
    guard !page.isEmpty else { return respond(ClusterAnswers()) }
    let question = DescribeClients(
      clients: ClientIDs(ids: Array(page.prefix(limit))), filters: ShownLimits.filtersInList)
    request.askNodes(question, of: nodes, then: request.onSuccess { respond($0) })
  }

  static func show(_ request: Request) throws(Problem) {
    let question = DescribeClients(clients: ClientIDs(ids: [try id(in: request)]), filters: ShownLimits.filtersInDetail)
    let respond = request.onSuccess { (answers: ClusterAnswers<DescribeClients.Answer>) throws(Problem) in
      guard let object = answers.all.flatMap(\.value.objects).first else { throw notFound(missing: answers.missing) }
      request.respond(.ok, object)
    }
    request.askNodes(question, then: respond)
  }

  static func disconnect(_ request: Request) throws(Problem) {
    let id = try id(in: request)
    disconnect(ClientSelection(id: id), "client \(id)", request) { count, missing throws(Problem) in
      guard count > 0 else { throw notFound(missing: missing) }
      request.respond(json: { $0.member("disconnected", count) })
    }
  }

  static func disconnectAll(_ request: Request) throws(Problem) {
    var selection = ClientSelection()
    try request.parameters { name, value throws(Problem) in try selection.apply(name, value) }
    let subjects = [("user", selection.user), ("client identifier", selection.clientID), ("name", selection.name)]
      .compactMap { kind, text in
        text.map { "\(kind) \($0.text)" }
      }
    // A forgotten parameter must not disconnect everybody.
    guard !subjects.isEmpty, selection.clientID?.isEmpty != true, selection.name?.isEmpty != true else {
      throw Problem(.badRequest, "Say which clients to disconnect, with 'name', 'user' or 'clientId'.")
    }
    if !request.client.isAdministrator {
      selection.managed = request.client.access.permissions.filters(for: .manage)
    }
    disconnect(selection, "the clients with " + subjects.joined(separator: " and "), request) { count, missing in
      request.respond(json: { json in
        json.member("disconnected", count)
        json.endList(next: nil, missing: missing)
      })
    }
  }

  private static func disconnect(
    _ selection: ClientSelection, _ subject: String, _ request: Request,
    then: @escaping (Int, _ missing: [String]) throws(Problem) -> Void
  ) {
    request.client.recordCommand("disconnect \(subject)")
    let respond = request.onSuccess { (answers: ClusterAnswers<DisconnectClients.Answer>) throws(Problem) in
      try then(answers.all.reduce(0) { $0 + Int($1.value.count) }, answers.missing)
    }
    request.askNodes(DisconnectClients(selection: selection), then: respond)
  }

  private static func id(in request: Request) throws(Problem) -> ClientID {
    try request.requireNoParameters()
    guard let id = ClientID(try request.nameAsText()) else {
      throw Problem(.notFound, "This is not the 'id' of a client. To find a client by its name, use /v1/devices/NAME.")
    }
    return id
  }

  private static func notFound(missing: [String]) -> Problem {
    guard !missing.isEmpty else {
      return Problem(.notFound, "This client is not connected. A client gets a new 'id' each time it connects.")
    }
    return Problem(
      .unavailable, "The client was not found, but these nodes have not answered: \(missing.joined(separator: ", ")).")
  }
}

extension ClientSelection {
  fileprivate mutating func apply(_ parameter: String, _ value: String) throws(Problem) {
    switch parameter {
    case "user": user = Bytes(value)
    case "clientId": clientID = Bytes(value)
    case "name": name = Bytes(value)
    default: throw Problem(unknownParameter: parameter)
    }
  }
}
