internal import Access
internal import Core
internal import EdgeKit
internal import Security

/// The `TopicGrant`s of one connection. They all belong to its present user.
final class HeldGrants {
  /// About the memory for a grant, without its topic.
  private static let leastWeight = 256

  fileprivate let user: String
  fileprivate var byTopic: [Bytes: TopicGrant] = [:]
  fileprivate var weight = 0
  /// The `revocationDigest` at the last check of all grants. Newer grants were checked when they were presented.
  fileprivate var checkedRevocations: Int?
  /// No grant expires earlier.
  fileprivate var earliestExpiry = WallTime(milliseconds: .max)

  fileprivate init(of user: String) { self.user = user }

  fileprivate static func weight(of topic: Bytes) -> Int { leastWeight + topic.count }

  fileprivate func add(_ grant: TopicGrant) {
    if byTopic.updateValue(grant, forKey: grant.topic) == nil { weight += Self.weight(of: grant.topic) }
    earliestExpiry = min(earliestExpiry, grant.expiresAt)
  }

  fileprivate func remove(_ topics: [Bytes]) {
    for topic in topics where byTopic.removeValue(forKey: topic) != nil { weight -= Self.weight(of: topic) }
    earliestExpiry = byTopic.values.lazy.map(\.expiresAt).min() ?? earliestExpiry
  }
}

/// Verifies the grants that clients present, and drops those that expire or are revoked. No other type changes a
/// connection's `HeldGrants`.
final class GrantService: EdgeService, GrantCommands {
  unowned let edge: EdgeLoop
  private let digestKey: Bytes
  /// Verified grants, by user and token. The cache matters for long-polls, which present all grants with every request.
  private var known = KnownGrants()

  init(_ edge: EdgeLoop, digestKey: Bytes) {
    self.edge = edge
    self.digestKey = digestKey
  }

  /// Clears the cache, because the keys that verified its grants may have been removed.
  func filesChanged() { known.removeAll() }

  func trimCache() {
    if edge.pressure.isHigh { known.removeAll() } else { known.removeExpired(at: host.wallTime) }
  }

  func present(_ token: Bytes, for client: Client) throws(Problem) -> TopicGrant? {
    guard let control = edge.access.control else { return nil }
    guard let user = client.access.identity.user, !client.access.isWithdrawn else {
      throw client.accessProblem("A grant can be used only by the signed-in user it was issued to.")
    }
    guard control.policy.stored.revocations != nil else {
      throw Problem(.unavailable, AccessService.listsAreMissing)
    }
    let grant: TopicGrant
    do throws(TokenError) { grant = try verify(token, for: user, by: control) } catch {
      if control.isWaitingForKeys {
        throw Problem(.unavailable, "The keys for grants are not available yet. Try again in a moment.")
      }
      throw client.accessProblem("The grant is refused: \(error). Ask your application for a new one.")
    }
    try hold(grant, of: user, for: client.connection)
    return grant
  }

  private func verify(_ token: Bytes, for user: String, by control: AccessControl) throws(TokenError) -> TopicGrant {
    let digest = CredentialDigest(.password(user: user, password: token), key: digestKey)
    if let grant = known[digest], grant.expiresAt > host.wallTime, control.accepts(grant, of: user) {
      return grant
    }
    let grant = try control.grant(from: token, for: user, at: host.wallTime)
    known.add(grant, as: digest, within: settings.credentialCacheBytes)
    return grant
  }

  func hold(_ grant: TopicGrant, for client: Client) throws(Problem) {
    let user = client.access.identity.user ?? ""
    guard edge.access.control?.accepts(grant, of: user) != false else {
      throw client.accessProblem("The grant was revoked.", topic: grant.topic)
    }
    try hold(grant, of: user, for: client.connection)
  }

  /// Adds a grant, however it was proved.
  private func hold(_ grant: TopicGrant, of user: String, for connection: Connection) throws(Problem) {
    let held = connection.grants ?? HeldGrants(of: user)
    if held.byTopic[grant.topic] == nil {
      let limit = edge.settings.maximumFilters
      guard held.byTopic.count < limit else {
        throw connection.recorded(Problem(.tooManyRequests, "A connection can hold at most \(limit) grants."))
      }
      guard edge.memory.covers(grants: held.weight + HeldGrants.weight(of: grant.topic), of: connection) else {
        throw connection.recorded(
          Problem(
            .tooManyRequests,
            "The grants and filters of your connections have used up --user-memory. Close some of them."))
      }
    }
    if grant.expiresAt < held.earliestExpiry { connection.requestVisit() }
    held.add(grant)
    connection.grants = held
    edge.memory.charge(grants: held.weight, to: connection)
  }

  func allow(_ action: Permissions.Action, _ topic: RawSpan, for client: Client) -> Bool {
    guard !client.access.isWithdrawn, let grant = client.connection.grants?.byTopic[Bytes(copying: topic)] else {
      return false
    }
    return action == .subscribe || (action == .publish && grant.mayPublish)
  }

  func drop(_ topic: Topic, of client: Client) {
    guard let held = client.connection.grants, held.byTopic.removeValue(forKey: topic.bytes) != nil else { return }
    held.weight -= HeldGrants.weight(of: topic.bytes)
    edge.memory.charge(grants: held.weight, to: client.connection)
  }

  func dropAll(of client: Client) {
    guard client.connection.grants != nil else { return }
    client.connection.grants = nil
    edge.memory.charge(grants: 0, to: client.connection)
  }

  /// Drops revoked grants, and returns whether there were any. The grants are examined only if the files or this user's
  /// revocations have changed.
  func dropRevoked(of connection: Connection, afterChangeOfFiles: Bool) -> Bool {
    guard let held = connection.grants, let control = edge.access.control else { return false }
    let digest = control.policy.stored.revocationDigest(of: held.user)
    guard afterChangeOfFiles || digest != held.checkedRevocations else { return false }
    held.checkedRevocations = digest
    let revoked = control.refused(among: held.byTopic.values, of: held.user)
    drop(revoked, from: held, of: connection)
    return !revoked.isEmpty
  }

  /// Drops expired grants, and returns whether there were any. Schedules a visit for the next expiry.
  func dropExpired(of connection: Connection) -> Bool {
    guard let held = connection.grants else { return false }
    let now = edge.wallTime
    let count = held.byTopic.count
    if held.earliestExpiry <= now {
      drop(held.byTopic.values.filter { $0.expiresAt <= now }, from: held, of: connection)
    }
    if !held.byTopic.isEmpty {
      let remaining = min(
        held.earliestExpiry.milliseconds - now.milliseconds, Int64(TopicGrant.longestLife.milliseconds))
      edge.visits.request(Int(connection.key.index), at: edge.now + .milliseconds(Int(remaining)))
    }
    return held.byTopic.count < count
  }

  private func drop(_ lost: [TopicGrant], from held: HeldGrants, of connection: Connection) {
    held.remove(lost.map(\.topic))
    if held.byTopic.isEmpty { dropAll(of: connection) } else { edge.memory.charge(grants: held.weight, to: connection) }
  }
}
