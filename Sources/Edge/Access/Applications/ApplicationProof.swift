public import Core

/// One entry of `Applications`.
public struct Application: Hashable, Sendable {
  public let name: String
  /// What all its topics begin with: one level and a slash.
  public let prefix: String

  func contains(_ filter: Bytes) -> Bool { filter.withUnsafeBytes { $0.starts(with: prefix.utf8) } }
}

/// Shows that an application vouches for a client. What a plug-in makes of it is within the application's topics, and
/// ends when the key is removed.
public struct ApplicationProof: Sendable {
  /// Whom the limits and budgets count a client as.
  public enum Subject: Sendable {
    /// The application's own servers, as the user `NAME/server`.
    case server
    /// The user `NAME:USER`.
    case user(String)
    /// A client without a name. Those with the same text count as one user.
    case visitor(String)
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
    case .visitor(let text): identity.tokenDigest = Identity.digest(of: Array((application.prefix + text).utf8))
    }
    identity.application = application.name
    identity.speaksForApplication = publish.contains { $0.bytes == Bytes(application.prefix + "#") }
    identity.claims[Bytes("application")] = [application.name]
    identity.grants = templates(publish).map(Grant.publish) + templates(subscribe).map(Grant.subscribe)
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
    return (names + times).map { $0 ?? "" } + identity.grants.map(\.description)
  }
}
