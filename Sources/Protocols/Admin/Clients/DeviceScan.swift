internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import MQTTSessions
internal import ManagedAccess
internal import ShardAPI

/// Collects what the cluster knows about devices: connections from all event loops, sessions from all shards, and then
/// the stored devices.
///
/// Each source answers in steps of a bounded size, so a large fleet makes a scan slow, but delays no message.
///
/// There is no index, so "online" is what the event loops have at that moment, and cannot go stale.
final class DeviceScan {
  enum Finding {
    case connection(DeviceConnection)
    case session(SessionSummary)
    case sighting(Sighting)
    /// It follows all other findings about this device.
    case device(Device)
  }

  private let request: Request
  /// Must occur in the user or the client identifier.
  private let search: Bytes
  /// Also finds the sessions of connected clients, and the connections of all transports.
  private let findsAll: Bool
  private let visit: (Finding) -> Void
  /// Discards all findings, because the scan starts over.
  private let forget: () -> Void
  private let finish: (_ missing: [String]) -> Void
  private var missing: Set<String> = []
  private var unfinishedSources = 0
  private var shardCount = 0

  init(
    _ request: Request, search: Bytes, findsAll: Bool, visit: @escaping (Finding) -> Void,
    forget: @escaping () -> Void, then finish: @escaping ([String]) -> Void
  ) {
    self.request = request
    self.search = search
    self.findsAll = findsAll
    self.visit = visit
    self.forget = forget
    self.finish = finish
  }

  func start() {
    shardCount = request.edge.shardMap.count
    unfinishedSources = shardCount + 1
    // The name of a session contains its user as an owner, which has escapes.
    let escaped = Bytes(Owner.escaped(search.text))
    let texts = escaped == search || escaped.count > Owner.maximumLength ? [search] : [search, escaped]
    for shard in 0..<shardCount {
      findSessions(SessionSearch(texts: texts, isConnected: findsAll ? nil : false, remaining: nil), in: ShardID(shard))
    }
    findConnections(after: [], of: nil)
  }

  private func sourceFinished() {
    unfinishedSources -= 1
    guard unfinishedSources == 0 else { return }
    guard request.edge.shardMap.count > shardCount else { return findStoredDevices(after: Bytes()) }
    // A split has moved sessions, so some were missed.
    missing = []
    forget()
    start()
  }

  private func findConnections(after places: [ClientID], of nodes: Set<String>?) {
    let handle = request.onSuccess { [self] (answers: ClusterAnswers<FindDevices.Answer>) in
      // Stop scanning if the client that asked has disconnected.
      guard request.isWaiting else { return }
      missing.formUnion(answers.missing)
      for (_, answer) in answers.all { for connection in answer.connections { visit(.connection(connection)) } }
      let full = answers.all.filter { $0.value.connections.count == FindDevices.connectionsPerStep }
      guard !full.isEmpty else { return sourceFinished() }
      findConnections(after: full.compactMap { $0.value.connections.last?.id }, of: Set(full.map(\.node)))
    }
    request.askNodes(FindDevices(search: search, findsAll: findsAll, after: places), of: nodes, then: handle)
  }

  private func findSessions(_ search: SessionSearch, in shard: ShardID) {
    request.client.ask(shard, .sessionQuery(.search(search))) { [self] (result: Result<SessionAnswer, Problem>) in
      guard case .success(.found(let sessions, let remaining)) = result else {
        missing.insert("shard \(shard.index)")
        return sourceFinished()
      }
      for session in sessions { visit(.session(session)) }
      guard remaining > 0 else { return sourceFinished() }
      findSessions(SessionSearch(texts: search.texts, isConnected: search.isConnected, remaining: remaining), in: shard)
    }
  }

  /// Reads the devices and the sightings in step, page by page, so that the sightings of a whole fleet are never in
  /// memory.
  private func findStoredDevices(after name: Bytes) {
    readPage(of: Sighting.self, after: name) { [self] sightings, nextSighting in
      readPage(of: Device.self, after: name) { [self] devices, nextDevice in
        let end = [nextSighting, nextDevice].compactMap(\.self).min { $0.precedes($1) }
        for sighting in sightings where end?.precedes(sighting.name) != true { visit(.sighting(sighting)) }
        for device in devices where end?.precedes(device.name) != true { visit(.device(device)) }
        if let end { findStoredDevices(after: end) } else { finish(missing.sorted()) }
      }
    }
  }

  /// Ends the scan if the shard does not answer.
  private func readPage<Row: ListedRow>(
    of type: Row.Type, after name: Bytes, then: @escaping ([Row], _ next: Bytes?) -> Void
  ) {
    let page = ListOperation<Row>.page(after: name, search: search, limit: ListLimits.rowsPerMessage)
    request.client.ask(ListLimits.shard, .feature(FeatureRequest(page, .forClient))) {
      [self] (result: Result<ListAnswer<Row>, Problem>) in
      if case .success(.page(let rows, let next, _)) = result { return then(rows, next) }
      missing.insert("shard \(ListLimits.shard.index)")
      finish(missing.sorted())
    }
  }
}

/// A connection, as the list of devices needs it.
struct DeviceConnection: Coded {
  static let blanks = [Self(id: .blank, owner: .implicit, since: .blank, facts: .blank)]

  let id: ClientID
  let owner: Owner
  let since: WallTime
  let facts: ConnectionFacts

  func coded(by c: Coder) -> Self {
    Self(id: c.value(id), owner: c.value(owner), since: c.value(since), facts: c.value(facts))
  }
}

/// Asks each event loop for its next connections: those of MQTT, and those of stored devices.
struct FindDevices: ClusterQuestion {
  struct Answer: Coded {
    static let blanks = [Self(connections: [])]

    var connections: [DeviceConnection]

    func coded(by c: Coder) -> Self { Self(connections: c.list(connections, atMost: FindDevices.connectionsPerStep)) }
  }

  static let tag: UInt8 = 4
  static let connectionsPerStep = 500
  static let blanks = [Self(search: Bytes(), findsAll: false, after: [])]

  let search: Bytes
  let findsAll: Bool
  /// Empty in the first step. Later it has the last connection of each event loop that has more, and the other loops
  /// have finished.
  let after: [ClientID]

  func coded(by c: Coder) -> Self {
    Self(
      search: c.bytes(search, atMost: ListQuery.maximumSearchLength), findsAll: c.flag(findsAll),
      after: c.list(after, atMost: QuestionLimits.questionBytes))
  }
}
