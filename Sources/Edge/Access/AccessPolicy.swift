public import Core
public import Security

/// Decides what a client may do, from the access file and the client's identity. Anything that is not allowed
/// explicitly is refused.
public struct AccessPolicy: Sendable {
  private let file: AccessFile
  /// The rules for single users, by name, and all others. So a client's permissions do not depend on the number of
  /// users.
  private let rulesOfUsers: [Bytes: [AccessRule]]
  private let otherRules: [AccessRule]
  private let review: LimitReview
  public var stored = StoredAccess.empty

  public init(_ file: AccessFile) {
    self.file = file
    review = LimitReview(file.rules)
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

  /// A rule for all users must not open anything for the anonymous clients of an application.
  private func permittingRules(for identity: Identity) -> [AccessRule] {
    identity.application == nil ? rules(for: identity) : []
  }

  /// The client's permissions, without those that all users or all clients have.
  private func ownPermissions(of identity: Identity) -> [Permission] {
    rules(for: identity).filter { $0.subject != .anyone && $0.subject != .users }.flatMap(\.permissions)
      + identity.permissions
  }

  /// Why the client's token or password is no longer valid; nil if it is.
  public func revocation(of identity: Identity) -> Revocation? {
    file.revocations.first { $0.applies(to: identity) } ?? stored.revocation(of: identity)
  }

  public func permissions(of identity: Identity) -> Permissions {
    guard revocation(of: identity) == nil else { return .nothing }
    var all = permittingRules(for: identity).flatMap(\.permissions) + identity.permissions
    // Rules give the clients of an application no topics, but they can name its server.
    if identity.application != nil, identity.isSignedIn {
      all += ownPermissions(of: identity).filter { $0 == .privilege(.server) }
    }
    return Permissions(all, of: identity)
  }

  // MARK: Limits

  /// A server has only the limits that were written for it.
  private func limitingPermissions(of identity: Identity) -> [Permission] {
    permissions(of: identity).allows(.server)
      ? ownPermissions(of: identity) : rules(for: identity).flatMap(\.permissions) + identity.permissions
  }

  /// The highest of all limits that apply to the client's own account.
  public func limits(of identity: Identity) -> UserLimits {
    UserLimits(limitingPermissions(of: identity).compactMap { if case .limit(let limit) = $0 { limit } else { nil } })
  }

  /// The limits with `per CLAIM`, which apply in addition. For each claim, the highest counts.
  public func sharedLimits(of identity: Identity) -> [SharedLimits] {
    guard review.hasSharedLimits else { return [] }
    var byClaim: [String: [UserLimit]] = [:]
    for case .sharedLimit(let limit, let claim) in limitingPermissions(of: identity) {
      byClaim[claim, default: []].append(limit)
    }
    return byClaim.sorted { $0.key < $1.key }.map {
      SharedLimits(claim: $0.key, value: identity.value(of: $0.key), limits: UserLimits($0.value))
    }
  }

  /// Whether a rule names this user, and lets it publish. The operator then knows who publishes.
  public func namesPublisher(_ identity: Identity) -> Bool {
    identity.user.flatMap { rulesOfUsers[Bytes($0)] }?.contains { !$0.publishFilters.isEmpty } ?? false
  }

  /// The rules that let many clients store any amount under these settings.
  public func missingLimits(under settings: ClusterSettings) -> [LimitWarning] { review.missingLimits(under: settings) }

  /// The limits that never apply, because a higher one covers the same clients.
  public var ineffectiveLimits: [LimitWarning] { review.ineffectiveLimits(in: file.rules) }

  // MARK: Explaining

  /// What allows or forbids a request.
  public enum Explanation: Hashable, Sendable, CustomStringConvertible {
    case rule(AccessRule, Permission)
    case token(Permission)
    case device(Permission)
    case revoked(Revocation)
    case nothing

    public var isAllowed: Bool {
      switch self {
      case .rule, .token, .device: true
      case .revoked, .nothing: false
      }
    }

    /// Whether the request is allowed, or nil if that depends on the permissions in the client's token. Those are known
    /// only if `identity` was read from a real token, and not put together from a name and claims.
    public func verdict(for identity: Identity, isRealToken: Bool = false) -> Bool? {
      self == .nothing && identity.isSignedIn && !isRealToken ? nil : isAllowed
    }

    public var description: String {
      switch self {
      case .rule(let rule, let permission): "line \(rule.line) allows '\(permission)': \(rule.text)"
      case .token(let permission): "the token allows '\(permission)'"
      case .device(let permission): "the device has the permission '\(permission)'"
      case .revoked(let revocation):
        (revocation.line.map { "line \($0): " } ?? "an administrator has stored: ") + revocation.text
      case .nothing: "no rule allows it"
      }
    }
  }

  /// Names the first rule that allows the request.
  public func explain(_ request: Request, by identity: Identity) -> Explanation {
    if let revocation = revocation(of: identity) { return .revoked(revocation) }
    for rule in permittingRules(for: identity).sorted(by: { $0.line < $1.line }) {
      for permission in rule.permissions where allows(permission, request, identity) { return .rule(rule, permission) }
    }
    for permission in identity.permissions where allows(permission, request, identity) { return .token(permission) }
    let device = identity.isFromToken ? nil : identity.user.flatMap { stored.devices?[Bytes($0)] }
    for permission in device?.parsedPermissions ?? [] where allows(permission, request, identity) {
      return .device(permission)
    }
    return .nothing
  }

  /// Says in words what decides about the request. For a publish that is allowed, it also says how much the client may
  /// write. If nothing allows the request, it names what a client could present in addition.
  public func reason(for request: Request, by identity: Identity, isRealToken: Bool = false) -> String {
    let explanation = explain(request, by: identity)
    if explanation == .nothing, identity.isSignedIn {
      var unseen = isRealToken ? [] : ["the user's token"]
      switch request {
      case .publish, .subscribe: unseen.append("a grant")
      case .manage, .privilege: break
      }
      if !unseen.isEmpty {
        return "\(explanation), but \(unseen.joined(separator: " or ")) might, which cannot be checked here"
      }
    }
    guard explanation.isAllowed, case .publish = request else { return explanation.description }
    let shared = sharedLimits(of: identity).flatMap { shared in shared.limits.all.map { "\($0) for \(shared.account)" }
    }
    let all = limits(of: identity).all.map(\.description) + shared
    return all.isEmpty ? explanation.description : "\(explanation); limits on each node: \(all.joined(separator: ", "))"
  }

  private func allows(_ permission: Permission, _ request: Request, _ identity: Identity) -> Bool {
    let alone = Permissions([permission], of: identity)
    return switch request {
    case .publish(let topic): alone.allows(.publish, topic)
    case .manage(let topic): alone.allows(.manage, topic)
    case .subscribe(let filter): alone.allows(.subscribe, filter)
    case .privilege(let privilege): alone.allows(privilege)
    }
  }
}

extension Permissions {
  /// Adds the permissions up, with the variables of their filters replaced.
  fileprivate init(_ permissions: [Permission], of identity: Identity) {
    var publish: [String] = []
    var manage: [String] = []
    var subscribe: [String] = []
    var enterAsAnyone: [String] = []
    var stamp: [String] = []
    var privileges: [Privilege] = []
    func add(_ template: FilterTemplate, to filters: inout [String]) {
      if let filter = template.filter(for: identity) { filters.append(filter) }
    }
    for permission in permissions {
      switch permission {
      case .publish(let filter): add(filter, to: &publish)
      case .manage(let filter): add(filter, to: &manage)
      case .subscribe(let filter): add(filter, to: &subscribe)
      case .enterAsAnyone(let filter): add(filter, to: &enterAsAnyone)
      case .stamp(let filter): add(filter, to: &stamp)
      case .privilege(let privilege): privileges.append(privilege)
      case .limit, .sharedLimit: break
      }
    }
    // Administrators may subscribe to the audit log, the events of clients and of presence, and the dead letters.
    if privileges.contains(.admin) { subscribe += AccessEvent.administrativeTopics }
    self.init(
      publish: publish, subscribe: subscribe, manage: manage, enterAsAnyone: enterAsAnyone, stamp: stamp,
      status: privileges.contains(.status), server: privileges.contains(.server),
      backup: privileges.contains(.backup), admin: privileges.contains(.admin))
  }
}
