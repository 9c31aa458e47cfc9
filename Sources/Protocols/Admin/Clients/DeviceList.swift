internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ShardAPI

/// `GET /v1/devices`: a row for each stored device, and for each other MQTT client that is connected or has a session.
///
/// None of the sources is sorted like the list, so each page scans all of them and keeps the first rows after `after`.
final class DeviceList {
  private enum Order: String, CaseIterable { case name, newest, oldest }
  private enum State: String, CaseIterable { case online, offline, revoked }

  /// The place of a row in the list.
  private struct Key: Coded, Comparable {
    static let blanks = [Self(rank: 0, time: 0, name: Bytes(), identity: 0)]

    /// 0 if the name is the search text, 1 if the user or the client identifier is, and otherwise 2.
    let rank: UInt8
    let time: Int64
    let name: Bytes
    /// Tells the rows of different owners apart.
    let identity: UInt64

    static func < (a: Self, b: Self) -> Bool {
      guard a.rank == b.rank, a.time == b.time else { return (a.rank, a.time) < (b.rank, b.time) }
      return a.name == b.name ? a.identity < b.identity : a.name.precedes(b.name)
    }

    func coded(by c: Coder) -> Self {
      Self(
        rank: c.number(rank), time: c.number(time), name: c.bytes(name, atMost: Owner.maximumStoredNameLength),
        identity: c.number(identity))
    }
  }

  /// Added to the time of a connection, so that a device that is online counts as newer than all that are not.
  private static let onlineTime: Int64 = 1 << 60
  /// How many stored devices are listed from the node's own copy if their shard does not answer. The number is limited
  /// because this happens in one turn.
  private static let rowsWithoutShard = 10_000

  private let request: Request
  private let query: ListQuery
  private let order: Order
  private let state: State?
  private let after: Key?
  private let policy: AccessPolicy?
  /// The rows of stored devices whose `device` finding has not arrived yet. Every other finding is a complete row.
  private var unfinished: [Bytes: DeviceRow] = [:]
  /// The candidates for the page. `keepOnlyFirst` trims them.
  private var first: [(key: Key, row: DeviceRow)] = []
  private var counts: [State: Int] = [:]

  init(_ request: Request) throws(Problem) {
    var order: Order? = .name
    var state: State?
    query = try ListQuery(request) { name, value throws(Problem) in
      switch name {
      case "sort":
        order = Order(rawValue: value)
        if order == nil { throw Problem(.badRequest, "'sort' must be name, newest or oldest.") }
      case "state":
        state = State(rawValue: value)
        if state == nil { throw Problem(.badRequest, "'state' must be online, offline or revoked.") }
      default: throw Problem(unknownParameter: name)
      }
    }
    after = try? Key(decoding: query.after)
    guard after != nil || query.after.isEmpty else { throw .invalidPage }
    self.request = request
    self.order = order ?? .name
    self.state = state
    policy = request.edge.accessControl?.policy
  }

  func start() {
    DeviceScan(request, search: query.search, findsAll: false, visit: add, forget: forget, then: respond).start()
  }

  private func forget() {
    unfinished = [:]
    first = []
    counts = [:]
  }

  private func add(_ finding: DeviceScan.Finding) {
    let owner = finding.owner
    let user = Bytes(owner.user ?? "")
    if let clientID = finding.clientID {
      let isUserFound = user.withUnsafeBytes(query.search.occurs)
      // Check again, because a shard also matches the search text against the prefix "user:" of a session's name.
      guard isUserFound || clientID.withUnsafeBytes(query.search.occurs) else { return }
      // If only the client identifier matches, the scan does not find the rest of the device. So the row is only about
      // this client.
      if !isUserFound || policy?.stored.devices?[user] == nil {
        let row = DeviceRow(name: clientID, owner: owner)
        row.add(finding)
        return offer(row)
      }
    }
    let row = unfinished.removeValue(forKey: user) ?? DeviceRow(name: user, owner: owner)
    row.add(finding)
    if row.device == nil { unfinished[user] = row } else { offer(row) }
  }

  private func offer(_ row: DeviceRow) {
    let states: [State] =
      [row.connectedSince == nil ? .offline : .online] + (row.isRevoked(by: policy) ? [.revoked] : [])
    for state in states { counts[state, default: 0] += 1 }
    guard state.map(states.contains) ?? true, case let key = key(of: row), after.map({ $0 < key }) ?? true else {
      return
    }
    first.append((key, row))
    if first.count > 2 * OwnedPage.maximumItems { keepOnlyFirst() }
  }

  private func key(of row: DeviceRow) -> Key {
    let search = query.search
    let rank: UInt8 =
      search.isEmpty || row.name == search ? 0 : row.clientID == search || Bytes(row.owner.user ?? "") == search ? 1 : 2
    let seen = row.connectedSince.map { $0.milliseconds &+ Self.onlineTime } ?? row.lastSeen?.milliseconds ?? 0
    let time = order == .name ? 0 : order == .oldest ? seen : 0 &- seen
    return Key(
      rank: rank, time: time, name: row.name,
      identity: row.owner.qualify(row.name).withUnsafeBytes { StableHash.of($0) })
  }

  /// Keeps one row more than a page, which shows that another page follows.
  private func keepOnlyFirst() {
    // A client that has left during the scan is found as a connection and as a session.
    var seen: Set<UInt64> = []
    first = Array(
      first.sorted { $0.key < $1.key }.filter { seen.insert($0.key.identity).inserted }.prefix(query.limit + 1))
  }

  private func respond(missing: [String]) {
    // The shard of the stored devices has not answered, which `missing` says. This node has a copy of them.
    for (name, row) in unfinished.prefix(Self.rowsWithoutShard) {
      guard let device = policy?.stored.devices?[name] else { continue }
      row.add(.device(device))
      offer(row)
    }
    keepOnlyFirst()
    let next = first.count > query.limit ? try? first[query.limit - 1].key.encoded() : nil
    request.respond(json: { json in
      json.array("items") { json in
        for (_, row) in first.prefix(query.limit) { json.object { row.write(by: policy, into: &$0) } }
      }
      json.object("total") { json in
        json.member("online", counts[.online] ?? 0)
        json.member("offline", counts[.offline] ?? 0)
        json.member("revoked", counts[.revoked] ?? 0)
      }
      json.endList(next: next, missing: missing)
    })
  }
}
