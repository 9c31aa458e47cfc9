internal import API
internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import MQTT
internal import MQTTSessions
internal import ShardAPI

/// `GET /v1/devices/{name}`: the row of a device, with its connections and its sessions.
///
/// The name is looked up as a user first, and then as a client identifier, because any client can choose any
/// identifier. With the parameter `owner`, the client identifier comes first, unless the user is a stored device.
final class DevicePage {
  /// The findings for one interpretation of the name: as a user, or as one owner's client identifier.
  private final class Subject {
    let row: DeviceRow
    var clients: [ClientID] = []
    var sessions: [Bytes] = []
    private(set) var isCut = false

    init(name: Bytes, owner: Owner) { row = DeviceRow(name: name, owner: owner) }

    func add(_ finding: DeviceScan.Finding) {
      row.add(finding)
      switch finding {
      case .connection(let connection): keep(connection.id, in: &clients, isNamed: finding.clientID == row.name)
      case .session(let session): keep(session.client, in: &sessions, isNamed: finding.clientID == row.name)
      case .sighting, .device: break
      }
    }

    /// Adds a connection or session, up to a limit. One whose client identifier is the requested name is always kept.
    private func keep<Part: Equatable>(_ part: Part, in parts: inout [Part], isNamed: Bool) {
      guard !parts.contains(part) else { return }
      parts.insert(part, at: isNamed ? 0 : parts.count)
      guard parts.count > ShownLimits.partsOfDevice else { return }
      parts.removeLast()
      isCut = true
    }

    /// A sighting alone is left over from a device that was deleted.
    var exists: Bool { row.device != nil || !clients.isEmpty || !sessions.isEmpty }
  }

  private let request: Request
  private let name: Bytes
  private let owner: Owner?
  private var user: Subject
  /// One for each owner that uses the name as a client identifier.
  private var clients: [Subject] = []
  private var missing: Set<String> = []
  private var describedClients: [Bytes] = []
  private var describedSessions: [Bytes] = []

  init(_ request: Request) throws(Problem) {
    var owner: Owner?
    try request.parameters { name, value throws(Problem) in
      guard name == "owner" else { throw Problem(unknownParameter: name) }
      owner = Owner(value)
      if owner == nil { throw .invalidOwner }
    }
    let name = try request.name()
    guard (1...ListQuery.maximumSearchLength).contains(name.count) else { throw Self.notFound }
    self.request = request
    self.name = name
    self.owner = owner
    user = Subject(name: name, owner: Owner(identity: Identity(user: name.text)))
  }

  private static var notFound: Problem { Problem(.notFound, "No device, connected client or session has this name.") }

  func start() {
    DeviceScan(request, search: name, findsAll: true, visit: add, forget: forget, then: chooseSubject).start()
  }

  private func forget() {
    user = Subject(name: name, owner: user.row.owner)
    clients = []
  }

  private func add(_ finding: DeviceScan.Finding) {
    let found = finding.owner
    guard owner == nil || owner == found else { return }
    if found == user.row.owner { user.add(finding) }
    guard finding.clientID == name else { return }
    if clients.count < ShownLimits.partsOfDevice, !clients.contains(where: { $0.row.owner == found }) {
      clients.append(Subject(name: name, owner: found))
    }
    clients.first { $0.row.owner == found }?.add(finding)
  }

  private func chooseSubject(missing: [String]) {
    guard user.exists || clients.count <= 1 else {
      let owners = clients.map(\.row.owner.description).sorted().joined(separator: ", ")
      return request.respond(
        Problem(.conflict, "Several owners use this client identifier. Choose one with 'owner': \(owners)."))
    }
    let prefersUser = owner == nil || user.row.device != nil || clients.isEmpty
    guard let subject = user.exists && prefersUser ? user : clients.first else {
      let unsure = Problem(
        .unavailable, "The device was not found, but there was no answer from: \(missing.joined(separator: ", ")).")
      return request.respond(missing.isEmpty ? Self.notFound : unsure)
    }
    self.missing = Set(missing)
    guard !subject.clients.isEmpty else { return describeNextSession(of: subject) }
    let handle = request.onSuccess { [self] (answers: ClusterAnswers<DescribeClients.Answer>) in
      guard request.isWaiting else { return }
      self.missing.formUnion(answers.missing)
      describedClients = answers.all.map(\.value).sorted { $0.loop < $1.loop }.flatMap(\.objects)
      describeNextSession(of: subject)
    }
    request.askNodes(
      DescribeClients(clients: ClientIDs(ids: subject.clients), filters: ShownLimits.filtersInDetail), then: handle)
  }

  private func describeNextSession(of subject: Subject) {
    guard let name = subject.sessions.popLast() else { return respond(subject) }
    let shard = request.edge.shardMap.shard(storing: name)
    request.client.ask(shard, .sessionQuery(.find(name))) { [self] (result: Result<SessionAnswer, Problem>) in
      if case .failure = result { missing.insert("shard \(shard.index)") }
      guard case .success(.found(let sessions, _)) = result, let session = sessions.first else {
        return describeNextSession(of: subject)
      }
      func describe(_ waiting: WaitingMessages?) {
        describedSessions.append(.object { $0.members(of: session, waiting) })
        describeNextSession(of: subject)
      }
      if session.disconnectedAt == nil {
        describe(nil)
      } else {
        WaitingMessages(of: session, request.client).count(then: describe)
      }
    }
  }

  private func respond(_ subject: Subject) {
    request.respond(json: { json in
      subject.row.write(by: request.edge.accessControl?.policy, into: &json)
      json.array("clients") { json in for object in describedClients { json.member(nil, json: object) } }
      json.array("sessions") { json in for object in describedSessions { json.member(nil, json: object) } }
      if subject.isCut { json.member("more", true) }
      json.endList(next: nil, missing: missing.sorted())
    })
  }
}

extension SessionSummary {
  /// The filters of the session's subscriptions. Empty if the session was never saved or cannot be decoded; its client
  /// would find it empty too.
  var filters: [Bytes] {
    ((try? MQTTSessionState.subscriptions(decoding: subscriptions.bytes)) ?? []).map(\.subscription.filter)
  }
}

extension JSONBuilder {
  fileprivate mutating func members(of session: SessionSummary, _ waiting: WaitingMessages?) {
    let filters = session.filters
    member("clientId", Owner.unqualify(session.client).text)
    member("connected", session.disconnectedAt == nil)
    if let time = session.disconnectedAt { member("disconnectedAt", time) }
    members(timesOf: session)
    member("subscriptions", filters.count)
    array("filters") { json in
      for filter in filters.prefix(ShownLimits.filtersInDetail) { json.member(nil, filter.text) }
    }
    guard let waiting else { return }
    object("waiting") { json in
      json.member("messages", waiting.messages)
      json.member("bytes", waiting.bytes)
      json.member("more", waiting.isIncomplete)
    }
  }
}
