internal import Access
internal import Core
internal import Feeds
internal import HTTP
internal import Reading
internal import Security

/// Who a client is and what it may do. All connections with the same credentials use the same object.
final class ClientAccess {
  /// Changes only if the operator's application says something new about the same credentials.
  fileprivate(set) var identity: Identity
  /// They change with the rules.
  fileprivate(set) var permissions: Permissions
  fileprivate(set) var limits: UserLimits
  /// `AccessService.rulesVersion` when they were determined.
  var rulesVersion = 0
  private(set) var isOver = false
  /// The user of an identity never changes.
  private(set) lazy var owner = Owner(identity: identity)
  let publicName: Bytes?
  /// Counts what the user does on this node; nil for clients without a name.
  let usage: (any SharedUserUsage)?
  /// The password that the client has signed in with, if the node has checked it.
  let password: PasswordCheck?
  /// Identifies the credentials; nil for clients without any.
  var digest: CredentialDigest?
  /// The connections that use these credentials.
  var connections: Set<SlotKey> = []
  /// Only for answers of the operator's application: it is asked again with these credentials at this time.
  var renewal: (credentials: Credentials, at: Instant)?

  init(
    _ identity: Identity, _ permissions: Permissions, _ limits: UserLimits = UserLimits(), usage: (any SharedUserUsage)? = nil,
    password: PasswordCheck? = nil
  ) {
    self.identity = identity
    publicName = identity.publicName
    self.permissions = permissions
    self.limits = limits
    self.usage = usage
    self.password = password
  }

  func isExpired(at now: WallTime) -> Bool { identity.expiresAt.map { $0 <= now } ?? false }

  /// The name with which a message on this topic is stamped; empty if it gets none.
  @inline(__always) func sender(on topic: UnsafeRawBufferPointer) -> Bytes {
    guard let publicName, permissions.stamps(topic) else { return Bytes() }
    return publicName
  }

  func sender(on topic: Bytes) -> Bytes { topic.withUnsafeBytes { sender(on: $0) } }

  /// Applies the current rules.
  func update(_ identity: Identity, by policy: AccessPolicy) {
    self.identity = identity
    permissions = policy.permissions(of: identity)
    limits = policy.limits(of: identity)
  }

  func withdraw() { permissions = .nothing }

  /// The application has taken the access back. Changed rules do not return it.
  func end() {
    isOver = true
    withdraw()
  }

  func allowEverything() { (permissions, limits) = (.everything, UserLimits()) }
}

/// The answer to a client's credentials.
enum SignInResult {
  case accepted(ClientAccess)
  case refused(String)
  /// Nobody can tell at the moment whether the credentials are right.
  case unavailable(String)
}

extension Connection {
  func allows(_ action: Permissions.Action, _ text: UnsafeRawBufferPointer) -> Bool { access.permissions.allows(action, text) }
  func allows(_ action: Permissions.Action, _ text: Bytes) -> Bool { text.withUnsafeBytes { allows(action, $0) } }

  var isAdministrator: Bool { access.permissions.allows(.admin) }

  /// Whether the client may still receive everything that it has subscribed to.
  var usesOnlyAllowedTopics: Bool {
    let filters = subscriptions?.filters ?? audience?.filters ?? reader?.filters ?? []
    return filters.allSatisfy { allows(.subscribe, $0.bytes) } && forbiddenPresenceTopics.isEmpty
  }

  /// The topics that the client has entered or watches, but could not now. It may also have become another user.
  var forbiddenPresenceTopics: [Topic] {
    guard let presence else { return [] }
    let entered = presence.memberships.filter { !allows(.subscribe, $0.topic.bytes) || !mayEnter($0.topic, as: $0.id) }
    return entered.map(\.topic) + presence.watches.map(\.topic).filter { !allows(.subscribe, $0.bytes) }
  }

  func leaveForbiddenPresenceTopics() -> [Topic] {
    let topics = forbiddenPresenceTopics
    for topic in topics { _ = (edge.presence.leave(topic, self), edge.presence.unwatch(topic, self)) }
    return topics
  }

  func mayEnter(_ topic: Topic, as name: Bytes) -> Bool { name == access.publicName || allows(.enterAsAnyone, topic.bytes) }

  /// Why the client may not change what others rely on, such as the position of a consumer; nil if it may. Reading alone needs no user.
  var sharingProblem: Problem? {
    guard edge.access.isEnforced, !access.identity.isSignedIn else { return nil }
    return accessProblem("Only users can be durable consumers and enter topics.")
  }

  /// Why the client may not publish messages at the moment, although it may publish to their topics; nil if it may.
  func rateProblem(publishing count: Int = 1) -> Problem? {
    guard let limit = access.limits.messages, let usage = access.usage else { return nil }
    guard !usage.update({ $0.publish(count, perSecond: limit, at: edge.host.instant) }) else { return nil }
    edge.counters.publishErrors += 1
    return Problem(.tooManyRequests, "You may publish \(limit) messages per second. Try again in a second.")
  }

  /// The problem of a request that the client may not make. A client that has not signed in can do so and try again.
  func accessProblem(_ detail: String) -> Problem {
    edge.access.requestRefused(detail, self)
    guard edge.access.isEnforced, !access.identity.isSignedIn else { return Problem(.forbidden, detail) }
    return Problem(.unauthorized, "\(detail) Sign in first, with a token or with a name and a password.")
  }
}
