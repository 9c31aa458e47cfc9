public import Core
internal import Security

/// One entry of `Applications`.
public struct Application: Hashable, Sendable {
  public let name: String
  /// What all its topics begin with: one level and a slash.
  public let prefix: String

  func contains(_ filter: Bytes) -> Bool { filter.withUnsafeBytes { $0.starts(with: prefix.utf8) } }
}

/// Proves that an application vouches for a client. The credentials and grants that a plug-in derives from the proof
/// are limited to the application's topics, and end when the application's key is removed.
public struct ApplicationProof: Sendable {
  /// The account that limits and budgets charge a client to.
  public enum Subject: Sendable {
    /// The application's own servers, as the user `NAME/server`.
    case server
    /// The user `NAME:USER`.
    case user(String)
    /// A client without a name, for which the application has signed something. Those with the same text count as one
    /// user.
    case nameless(String)
    /// Anybody can get this proof, so the client counts as anonymous.
    case anonymous
  }

  public let application: Application
  let key: Bytes
  var tokenID: String?
  var issuedAt: WallTime?
  var expiresAt: WallTime?

  /// Filters outside of the application allow nothing.
  public func credentials(of subject: Subject, publish: [Filter] = [], subscribe: [Filter] = []) -> Credentials {
    func templates(_ filters: [Filter]) -> [FilterTemplate] {
      filters.filter { application.contains($0.bytes) }.map(FilterTemplate.init(exactly:))
    }
    var identity = Identity()
    switch subject {
    case .server: identity.user = "\(application.name)/server"
    case .user(let name): identity.user = "\(application.name):\(name)"
    case .nameless(let text): identity.tokenDigest = Identity.digest(of: Array((application.prefix + text).utf8))
    case .anonymous: identity.hasOnlyPublicKey = true
    }
    identity.application = application.name
    identity.claims[Bytes("application")] = [application.name]
    identity.permissions = templates(publish).map(Permission.publish) + templates(subscribe).map(Permission.subscribe)
    if case .server = subject { identity.permissions.append(.privilege(.server)) }
    identity.isFromToken = true
    identity.key = key
    identity.tokenID = tokenID
    identity.issuedAt = issuedAt
    identity.expiresAt = expiresAt
    return .application(ApplicationIdentity(identity: identity))
  }

  /// Returns nil for a topic outside of the application. Unless the proof expires, it must be bound to one connection.
  public func grant(for topic: Topic, mayPublish: Bool, at now: WallTime) -> TopicGrant? {
    guard application.contains(topic.bytes) else { return nil }
    return TopicGrant(
      topic: topic.bytes, mayPublish: mayPublish, issuedAt: issuedAt ?? now,
      expiresAt: expiresAt ?? WallTime(milliseconds: .max), key: key)
  }
}

/// An identity that only an `ApplicationProof` can make.
public struct ApplicationIdentity: Sendable {
  let identity: Identity

  /// Everything in which two of them can differ.
  var parts: [String] {
    let times = [identity.issuedAt, identity.expiresAt].map { $0?.milliseconds.description }
    let names = [identity.key?.text, identity.user, identity.tokenDigest, identity.tokenID]
    return (names + times).map { $0 ?? "" } + identity.permissions.map(\.description)
  }
}
