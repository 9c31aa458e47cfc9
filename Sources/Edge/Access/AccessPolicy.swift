internal import Core
public import Security

/// Decides what a client may do, from the access file and the client's identity. What nothing allows is refused.
public struct AccessPolicy: Sendable {
  private let file: AccessFile
  /// The rules for single users, by name, and all others. So a client's permissions do not depend on the number of users.
  private let rulesOfUsers: [Bytes: [AccessRule]]
  private let otherRules: [AccessRule]
  public var stored = StoredAccess.empty

  public init(_ file: AccessFile) {
    self.file = file
    var rulesOfUsers: [Bytes: [AccessRule]] = [:]
    var otherRules: [AccessRule] = []
    for rule in file.rules {
      if case .user(let name) = rule.subject { rulesOfUsers[Bytes(name), default: []].append(rule) } else { otherRules.append(rule) }
    }
    self.rulesOfUsers = rulesOfUsers
    self.otherRules = otherRules
  }

  private func rules(for identity: Identity) -> [AccessRule] {
    otherRules.filter { $0.subject.includes(identity) } + (identity.user.flatMap { rulesOfUsers[Bytes($0)] } ?? [])
  }

  /// Why the client's token or password is no longer valid; nil if it is.
  public func revocation(of identity: Identity) -> Revocation? {
    file.revocations.first { $0.applies(to: identity) } ?? stored.revocation(of: identity)
  }

  public func permissions(of identity: Identity) -> Permissions {
    guard revocation(of: identity) == nil else { return .nothing }
    var publish: [String] = []
    var subscribe: [String] = []
    var enterAsAnyone: [String] = []
    var stamp: [String] = []
    var mayReadStatus = false
    var isAdmin = false
    for grant in rules(for: identity).flatMap(\.grants) + identity.grants {
      switch grant {
      case .publish(let filter): if let text = filter.filter(for: identity) { publish.append(text) }
      case .subscribe(let filter): if let text = filter.filter(for: identity) { subscribe.append(text) }
      case .enterAsAnyone(let filter): if let text = filter.filter(for: identity) { enterAsAnyone.append(text) }
      case .stamp(let filter): if let text = filter.filter(for: identity) { stamp.append(text) }
      case .privilege(.status): mayReadStatus = true
      case .privilege(.admin): isAdmin = true
      case .limit: break
      }
    }
    // Who administers the cluster sees what happens to its access and its clients.
    if isAdmin { subscribe += [AccessEvent.topic, AccessEvent.clientsTopic] }
    return Permissions(publish: publish, subscribe: subscribe, enterAsAnyone: enterAsAnyone, stamp: stamp, status: mayReadStatus, admin: isAdmin)
  }

  /// The highest of all limits that apply to the client.
  public func limits(of identity: Identity) -> UserLimits {
    var limits = UserLimits()
    for case .limit(let limit) in rules(for: identity).flatMap(\.grants) + identity.grants { limits.raise(to: limit) }
    return limits
  }

  // MARK: Explaining

  /// What allows or forbids a request.
  public enum Explanation: Hashable, Sendable, CustomStringConvertible {
    case rule(AccessRule, Grant)
    case token(Grant)
    case device(Grant)
    case revoked(Revocation)
    case nothing

    public var isAllowed: Bool {
      switch self {
      case .rule, .token, .device: true
      case .revoked, .nothing: false
      }
    }

    public var description: String {
      switch self {
      case .rule(let rule, let grant): "line \(rule.line) allows '\(grant)': \(rule.text)"
      case .token(let grant): "the token allows '\(grant)'"
      case .device(let grant): "the device has the grant '\(grant)'"
      case .revoked(let revocation): (revocation.line.map { "line \($0): " } ?? "an administrator has stored: ") + revocation.text
      case .nothing: "no rule allows it"
      }
    }
  }

  /// Names the first rule that allows the request.
  public func explain(_ request: Request, by identity: Identity) -> Explanation {
    if let revocation = revocation(of: identity) { return .revoked(revocation) }
    for rule in rules(for: identity).sorted(by: { $0.line < $1.line }) {
      for grant in rule.grants where allows(grant, request, identity) { return .rule(rule, grant) }
    }
    for grant in identity.grants where allows(grant, request, identity) { return .token(grant) }
    let device = identity.isFromToken ? nil : identity.user.flatMap { stored.devices?[Bytes($0)] }
    for grant in device?.parsedGrants ?? [] where allows(grant, request, identity) { return .device(grant) }
    return .nothing
  }

  private func allows(_ grant: Grant, _ request: Request, _ identity: Identity) -> Bool {
    switch (grant, request) {
    case (.publish(let filter), .publish(let topic)):
      filter.filter(for: identity).map { Permissions(publish: [$0], subscribe: []).allows(.publish, topic) } ?? false
    case (.subscribe(let filter), .subscribe(let wanted)):
      filter.filter(for: identity).map { Permissions(publish: [], subscribe: [$0]).allows(.subscribe, wanted) } ?? false
    case (.privilege(.admin), .subscribe(AccessEvent.topic)), (.privilege(.admin), .subscribe(AccessEvent.clientsTopic)): true
    case (.privilege(let granted), .privilege(let wanted)): granted == wanted || granted == .admin
    default: false
    }
  }
}
