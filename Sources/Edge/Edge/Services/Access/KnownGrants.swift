internal import Access
internal import Core

/// A cache of verified grants. When it is full, it is emptied completely, because verifying a grant again is cheap.
struct KnownGrants {
  private static let bytesWithoutTopic = 256

  private var grants: [CredentialDigest: TopicGrant] = [:]
  private var bytes = 0
  private var latestExpiry = WallTime(milliseconds: 0)

  subscript(digest: CredentialDigest) -> TopicGrant? { grants[digest] }

  mutating func add(_ grant: TopicGrant, as digest: CredentialDigest, within limit: Int) {
    if bytes > limit { removeAll() }
    grants[digest] = grant
    bytes += Self.bytesWithoutTopic + grant.topic.count
    latestExpiry = max(latestExpiry, grant.expiresAt)
  }

  mutating func removeExpired(at now: WallTime) { if bytes > 0, latestExpiry <= now { removeAll() } }
  mutating func removeAll() { self = KnownGrants() }
}
