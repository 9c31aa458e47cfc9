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
  /// The `revocationDigest` of the last sweep. Grants that came later were checked when they were presented.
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

/// Grants for single topics. A protocol only passes on the proofs, and all its commands then honour them.
extension Connection {
  func present(grant token: Bytes) throws(Problem) -> TopicGrant? {
    guard let control = edge.access.control else { return nil }
    guard let user = access.identity.user, !access.isWithdrawn else {
      throw accessProblem("A grant counts only for its user.")
    }
    guard control.policy.stored.revocations != nil else {
      throw Problem(.unavailable, AccessService.listsAreMissing)
    }
    let grant: TopicGrant
    do throws(TokenError) { grant = try edge.access.grant(from: token, for: user, by: control) } catch {
      if control.isWaitingForKeys {
        throw Problem(.unavailable, "The keys for grants are not available yet. Try again in a moment.")
      }
      throw accessProblem("The grant is refused: \(error). Ask your application for a new one.")
    }
    try hold(grant, of: user)
    return grant
  }

  func hold(_ grant: TopicGrant) throws(Problem) {
    let user = access.identity.user ?? ""
    guard edge.access.control?.accepts(grant, of: user) != false else {
      throw accessProblem("The grant was revoked.", topic: grant.topic)
    }
    try hold(grant, of: user)
  }

  /// Adds a grant, however it was proved.
  private func hold(_ grant: TopicGrant, of user: String) throws(Problem) {
    let held = grants ?? HeldGrants(of: user)
    if held.byTopic[grant.topic] == nil {
      let limit = edge.settings.maximumFilters
      guard held.byTopic.count < limit else {
        throw recorded(Problem(.tooManyRequests, "A connection can hold at most \(limit) grants."))
      }
      guard edge.memory.covers(grants: held.weight + HeldGrants.weight(of: grant.topic), of: self) else {
        throw recorded(
          Problem(
            .tooManyRequests,
            "The grants and filters of your connections have used up --user-memory. Close some of them."))
      }
    }
    if grant.expiresAt < held.earliestExpiry { requestVisit() }
    held.add(grant)
    grants = held
    edge.memory.charge(grants: held.weight, to: self)
  }

  @inline(never) func holdsGrant(_ action: Permissions.Action, _ topic: RawSpan) -> Bool {
    guard !access.isWithdrawn, let grant = grants?.byTopic[Bytes(copying: topic)] else { return false }
    return action == .subscribe || (action == .publish && grant.mayPublish)
  }

  func dropGrant(for topic: Topic) {
    guard let held = grants, held.byTopic.removeValue(forKey: topic.bytes) != nil else { return }
    held.weight -= HeldGrants.weight(of: topic.bytes)
    edge.memory.charge(grants: held.weight, to: self)
  }

  func dropGrants() {
    guard grants != nil else { return }
    grants = nil
    edge.memory.charge(grants: 0, to: self)
  }

  /// Returns whether there were any. The revocations of other users cost no look at the grants.
  func dropRevokedGrants(afterChangeOfFiles: Bool) -> Bool {
    guard let held = grants, let control = edge.access.control else { return false }
    let digest = control.policy.stored.revocationDigest(of: held.user)
    guard afterChangeOfFiles || digest != held.checkedRevocations else { return false }
    held.checkedRevocations = digest
    let revoked = control.refused(among: held.byTopic.values, of: held.user)
    drop(revoked, from: held)
    return !revoked.isEmpty
  }

  /// Returns whether there were any, and requests a visit for the next one.
  func dropExpiredGrants() -> Bool {
    guard let held = grants else { return false }
    let now = edge.wallTime
    let count = held.byTopic.count
    if held.earliestExpiry <= now { drop(held.byTopic.values.filter { $0.expiresAt <= now }, from: held) }
    if !held.byTopic.isEmpty {
      let remaining = min(
        held.earliestExpiry.milliseconds - now.milliseconds, Int64(TopicGrant.longestLife.milliseconds))
      edge.visits.request(Int(key.index), at: edge.now + .milliseconds(Int(remaining)))
    }
    return held.byTopic.count < count
  }

  private func drop(_ lost: [TopicGrant], from held: HeldGrants) {
    held.remove(lost.map(\.topic))
    if held.byTopic.isEmpty { dropGrants() } else { edge.memory.charge(grants: held.weight, to: self) }
  }
}
