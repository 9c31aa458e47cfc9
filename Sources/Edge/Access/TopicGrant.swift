public import Core
internal import JSON

/// Allows one user to subscribe to one topic, in addition to what the rules and the user's token allow. A connection
/// can hold many grants, so a user can have more topics than fit into a token, and each can be revoked separately.
///
/// A client proves a grant with a signed token that has the claims below. That token is useless without the user's own
/// credentials, and cannot be used to sign in.
///
/// ```
///   {"sub": "ann", "iat": 1800000000, "exp": 1800003600, "tidings": {"topic": "rooms/7", "publish": true}}
/// ```
public struct TopicGrant: Sendable {
  /// The maximum lifetime of a grant. Because all grants expire, the cluster can delete old revocations of topics.
  public static let longestLife = TimeSpan.seconds(24 * 3600)
  /// How far the application's clock may be ahead of the node's. A revocation does not cover grants dated after it, so
  /// grants from further in the future are refused.
  private static let clockTolerance = TimeSpan.seconds(3)

  public let topic: Bytes
  public let mayPublish: Bool
  public let issuedAt: WallTime
  public let expiresAt: WallTime
  /// Identifies the key with which the proof was signed.
  let key: Bytes

  /// The filters by which this grant can be revoked: for `a/b`, they are `a/b`, `a/b/#` and `a/#`. Wildcards are
  /// allowed because a room often consists of several topics.
  fileprivate var revocableFilters: [Bytes] { [topic] + stems.map { Bytes(joining: [$0, Bytes("/#")]) } }

  /// For `a/b`, these are `a` and `a/b`.
  fileprivate var stems: some Sequence<Bytes> {
    (0...topic.count).lazy.filter { [topic] in $0 == topic.count || topic[$0] == UInt8(ascii: "/") }.map { [topic] in
      topic.slice(0..<$0)
    }
  }
}

extension TopicGrant {
  init(claims: JSONValue, key: Bytes, for user: String, at now: WallTime) throws(TokenError) {
    guard let own = claims["tidings"], let members = own.object?.members, let name = own["topic"]?.string else {
      throw TokenError("it has no claim 'tidings' with a 'topic'")
    }
    guard members.allSatisfy({ $0.name == "topic" || ($0.name == "publish" && $0.value.boolean != nil) }) else {
      throw TokenError("'tidings' can only have 'topic', and 'publish' with true or false")
    }
    // The client chooses the topic that its application signs.
    guard !name.hasPrefix("$tidings/") else { throw TokenError("topics under $tidings/ are only for administrators") }
    let topic: Topic
    do throws(TopicError) { topic = try Topic(name) } catch {
      throw TokenError("'topic' must be a single topic: \(error)")
    }
    guard try TokenClaims.user(claims["sub"])?.hasSameBytes(as: user) == true else {
      throw TokenError("it is for another user")
    }
    guard let issuedAt = try TokenClaims.time(claims, "iat") else {
      throw TokenError("it has no claim 'iat', the time at which it was issued")
    }
    guard issuedAt.milliseconds <= now.milliseconds + Int64(Self.clockTolerance.milliseconds) else {
      throw TokenError("its 'iat' is in the future, so the clock of the application or of the node is wrong")
    }
    let latestEnd = WallTime(milliseconds: issuedAt.milliseconds + Int64(Self.longestLife.milliseconds))
    let expiresAt = min(try TokenClaims.time(claims, "exp") ?? latestEnd, latestEnd)
    guard expiresAt > now else { throw TokenError("it expired at \(expiresAt.timestamp)") }
    try TokenClaims.checkStart(of: claims, at: now)
    self.init(
      topic: topic.bytes, mayPublish: own["publish"]?.boolean == true, issuedAt: issuedAt, expiresAt: expiresAt,
      key: key)
  }
}

extension AccessControl {
  /// Returns what the token grants to this user.
  public func grant(from token: Bytes, for user: String, at now: WallTime) throws(TokenError) -> TopicGrant {
    guard let tokens else { throw TokenError("this node has no keys for tokens") }
    let verified = try tokens.verify(token)
    let grant = try TopicGrant(claims: verified.claims, key: verified.key, for: user, at: now)
    guard accepts(grant, of: user) else { throw TokenError("it was revoked") }
    return grant
  }

  /// Whether the key of the grant is still in use, and no revocation applies to it.
  public func accepts(_ grant: TopicGrant, of user: String) -> Bool {
    var identity = Identity(user: user)
    identity.isFromToken = true
    identity.issuedAt = grant.issuedAt
    identity.key = grant.key
    guard accepts(identity), policy.revocation(of: identity) == nil else { return false }
    guard let revocations = policy.stored.revocations,
      policy.stored.topicRevocations(of: user).contains(where: { _ in true })
    else { return true }
    return !grant.revocableFilters.contains {
      revocations[StoredRevocation.name(ofTopic: $0, user: user)]?.issuedBefore.map(identity.wasIssued) == true
    }
  }

  /// Returns the grants that `accepts` refuses. A connection can hold very many, so grants whose topics appear in no
  /// revocation are checked only once for each combination of issue time and key.
  public func refused(among grants: some Sequence<TopicGrant>, of user: String) -> [TopicGrant] {
    let revokedStems = policy.stored.revokedStems(of: user)
    var acceptedKeys: [Int64: Bytes] = [:]
    return grants.filter { grant in
      let isNamed = !revokedStems.isEmpty && grant.stems.contains(where: revokedStems.contains)
      if !isNamed, acceptedKeys[grant.issuedAt.milliseconds] == grant.key { return false }
      guard accepts(grant, of: user) else { return true }
      acceptedKeys[grant.issuedAt.milliseconds] = grant.key
      return false
    }
  }
}

extension StoredAccess {
  /// A hash of the revocations that can affect this user's grants, or nil if there are none, as for most users.
  public func revocationDigest(of user: String) -> Int? {
    var hasher: Hasher?
    func add(_ row: StoredRevocation) {
      if hasher == nil { hasher = Hasher() }
      hasher?.combine(row.name)
      hasher?.combine(row.issuedBefore)
      hasher?.combine(row.time)
    }
    if let row = revocations?[StoredRevocation.name(.user, user)] { add(row) }
    for row in topicRevocations(of: user) { add(row) }
    return hasher?.finalize()
  }

  /// The topics that were revoked for the user, without a final `/#`.
  fileprivate func revokedStems(of user: String) -> Set<Bytes> {
    var stems: Set<Bytes> = []
    for row in topicRevocations(of: user) {
      guard let topic = row.topic, !topic.isEmpty else { continue }
      let hasRest = topic[topic.count - 1] == UInt8(ascii: "#")
      stems.insert(hasRest ? topic.slice(0..<max(0, topic.count - 2)) : topic)
    }
    return stems
  }

  /// The user's topic revocations. For the user `ann`, the result also includes those of a user named `ann#2`.
  fileprivate func topicRevocations(of user: String) -> some Sequence<StoredRevocation> {
    let start = StoredRevocation.name(ofTopic: Bytes(), user: user)
    return (revocations ?? SortedRows()).rows(after: start).lazy.prefix {
      $0.name.count > start.count && $0.name.slice(0..<start.count) == start
    }
  }
}
