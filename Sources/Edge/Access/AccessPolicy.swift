internal import Core
public import Security

/// Decides what a client may do, from the access file and the client's identity. What nothing allows is refused.
public struct AccessPolicy: Sendable {
  private let file: AccessFile
  /// The rules for single users, by name, and all others. So a client's permissions do not depend on the number of
  /// users.
  private let rulesOfUsers: [Bytes: [AccessRule]]
  private let otherRules: [AccessRule]
  public var stored = StoredAccess.empty

  public init(_ file: AccessFile) {
    self.file = file
    var rulesOfUsers: [Bytes: [AccessRule]] = [:]
    var otherRules: [AccessRule] = []
    for rule in file.rules {
      if case .user(let name) = rule.subject {
        rulesOfUsers[Bytes(name), default: []].append(rule)
      } else {
        otherRules.append(rule)
      }
    }
    self.rulesOfUsers = rulesOfUsers
    self.otherRules = otherRules
  }

  private func rules(for identity: Identity) -> [AccessRule] {
    otherRules.filter { $0.subject.includes(identity) } + (identity.user.flatMap { rulesOfUsers[Bytes($0)] } ?? [])
  }

  /// A rule for all users must not open anything for the visitors of an application.
  private func grantingRules(for identity: Identity) -> [AccessRule] {
    identity.application == nil ? rules(for: identity) : []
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
    for grant in grantingRules(for: identity).flatMap(\.grants) + identity.grants {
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
    return Permissions(
      publish: publish, subscribe: subscribe, enterAsAnyone: enterAsAnyone, stamp: stamp, status: mayReadStatus,
      admin: isAdmin)
  }

  /// The highest of all limits that apply to the client.
  public func limits(of identity: Identity) -> UserLimits {
    let rules = rules(for: identity)
    var limits: [UserLimit] = []
    for case .limit(let limit) in rules.flatMap(\.grants) + identity.grants { limits.append(limit) }
    if hasDefaultWrites(identity, rules) { limits.append(.writes(UserLimits.defaultWrites)) }
    return UserLimits(limits)
  }

  /// Whether the client may publish only because everybody may, and nothing says how much it may write.
  ///
  /// Rules only add. So a new rule for all users must not limit a client that the operator has named, or that could
  /// publish without that rule.
  private func hasDefaultWrites(_ identity: Identity, _ rules: [AccessRule]) -> Bool {
    var general: [Grant] = []
    var own = identity.grants
    for rule in rules {
      switch rule.subject {
      case .anyone, .users: general += rule.grants
      case .claim: own += rule.grants
      case .user: return false
      }
    }
    for case .limit(.writes) in general + own { return false }
    // Anybody can become the client of an application, and even its subscriptions can cause messages.
    if identity.application != nil { return !identity.speaksForApplication }
    func allowsPublishing(_ grant: Grant) -> Bool {
      if case .publish(let filter) = grant { filter.filter(for: identity) != nil } else { false }
    }
    return general.contains(where: allowsPublishing) && !own.contains(where: allowsPublishing)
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
      case .revoked(let revocation):
        (revocation.line.map { "line \($0): " } ?? "an administrator has stored: ") + revocation.text
      case .nothing: "no rule allows it"
      }
    }
  }

  /// Names the first rule that allows the request.
  public func explain(_ request: Request, by identity: Identity) -> Explanation {
    if let revocation = revocation(of: identity) { return .revoked(revocation) }
    for rule in grantingRules(for: identity).sorted(by: { $0.line < $1.line }) {
      for grant in rule.grants where allows(grant, request, identity) { return .rule(rule, grant) }
    }
    for grant in identity.grants where allows(grant, request, identity) { return .token(grant) }
    let device = identity.isFromToken ? nil : identity.user.flatMap { stored.devices?[Bytes($0)] }
    for grant in device?.parsedGrants ?? [] where allows(grant, request, identity) { return .device(grant) }
    return .nothing
  }

  /// Says in words what decides about the request. For a publish that is allowed, it also says how much the client may
  /// write.
  public func reason(for request: Request, by identity: Identity) -> String {
    let explanation = explain(request, by: identity)
    guard explanation.isAllowed, case .publish = request, let writes = limits(of: identity).writes else {
      return explanation.description
    }
    let isDefault = hasDefaultWrites(identity, rules(for: identity))
    return "\(explanation); its limit is '\(UserLimit.writes(writes))'\(isDefault ? ", the default" : "")"
  }

  private func allows(_ grant: Grant, _ request: Request, _ identity: Identity) -> Bool {
    switch (grant, request) {
    case (.publish(let filter), .publish(let topic)):
      filter.filter(for: identity).map { Permissions(publish: [$0], subscribe: []).allows(.publish, topic) } ?? false
    case (.subscribe(let filter), .subscribe(let wanted)):
      filter.filter(for: identity).map { Permissions(publish: [], subscribe: [$0]).allows(.subscribe, wanted) } ?? false
    case (.privilege(.admin), .subscribe(AccessEvent.topic)),
      (.privilege(.admin), .subscribe(AccessEvent.clientsTopic)):
      true
    case (.privilege(let granted), .privilege(let wanted)): granted == wanted || granted == .admin
    default: false
    }
  }
}
