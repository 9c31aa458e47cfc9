internal import Core
internal import Security

/// A rule whose limits are probably not what the operator wants.
public struct LimitWarning: Hashable, Sendable {
  public let problem: String
  public let hint: String
}

/// Finds the rules that lack a limit, and the limits that have no effect, for `check-config` and the status.
struct LimitReview: Sendable {
  /// What a warning suggests. It suits a person who chats, or a sensor.
  private static let suggestedLimit = "writes 10MiB/day"

  let hasSharedLimits: Bool
  private let servers: Set<AccessRule.Subject>
  /// The rules for many clients, while no rule gives all of these clients `writes`.
  private let unlimited: [AccessRule]

  init(_ rules: [AccessRule]) {
    var servers: Set<AccessRule.Subject> = []
    var limited: Set<AccessRule.Subject> = []
    var hasSharedLimits = false
    for rule in rules {
      for permission in rule.permissions {
        if case .sharedLimit = permission { hasSharedLimits = true }
        switch permission {
        case .privilege(.server), .privilege(.admin): servers.insert(rule.subject)
        case .limit(.writes), .sharedLimit(.writes, _): limited.insert(rule.subject)
        default: break
        }
      }
    }
    unlimited = rules.filter { rule in
      if case .user = rule.subject { return false }
      return !servers.contains(rule.subject) && limited.isDisjoint(with: rule.subject.wider + [rule.subject])
    }
    self.servers = servers
    self.hasSharedLimits = hasSharedLimits
  }

  func missingLimits(under settings: ClusterSettings) -> [LimitWarning] {
    unlimited.compactMap { rule in
      danger(of: rule, under: settings).map {
        LimitWarning(
          problem: "line \(rule.line) of the access rules lets many clients \($0)",
          hint: "add a line such as '\(rule.subject.text) \(Self.suggestedLimit)', or"
            + " '\(rule.subject.text) writes unlimited' if you trust them all")
      }
    }
  }

  private func danger(of rule: AccessRule, under settings: ClusterSettings) -> String? {
    if let filter = rule.publishFilters.first(where: { $0.widest.map(settings.limitsEachUser) != true }) {
      return "publish to \(filter) without a limit on their bytes, so one of them can evict the history of all others"
    }
    // A client that may read a topic may also enter it, and each join and leave is then stored.
    for case .subscribe(let filter) in rule.permissions {
      guard filter.widest.map(settings.storesJoins) == true else { continue }
      return "enter \(filter) without a limit on their bytes, so one of them can use up the space for presence events"
    }
    return nil
  }

  func ineffectiveLimits(in rules: [AccessRule]) -> [LimitWarning] {
    let general = rules.filter { ($0.subject == .anyone || $0.subject == .users) && !$0.limits.isEmpty }
    return rules.filter { !servers.contains($0.subject) }.flatMap { rule in
      let wider = general.filter { rule.subject.wider.contains($0.subject) }.flatMap(\.limits)
      return rule.limits.filter { !wider.contains($0) && UserLimits(wider + [$0]) == UserLimits(wider) }.map { limit in
        LimitWarning(
          problem: "'\(limit)' in line \(rule.line) of the access rules never applies, because a rule for 'users' or"
            + " 'anyone' allows more, and the highest limit counts",
          hint: "give everybody the lowest limit, and raise it for the users or claims that need more")
      }
    }
  }
}

extension AccessRule {
  var publishFilters: [FilterTemplate] {
    permissions.compactMap { permission in
      switch permission {
      case .publish(let filter), .manage(let filter): filter
      default: nil
      }
    }
  }

  fileprivate var limits: [UserLimit] {
    permissions.compactMap { if case .limit(let limit) = $0 { limit } else { nil } }
  }
}

extension AccessRule.Subject {
  /// The subjects that include all clients of this one.
  fileprivate var wider: [Self] {
    switch self {
    case .anyone: []
    case .users: [.anyone]
    case .user, .claim: [.anyone, .users]
    }
  }

  fileprivate var text: String {
    switch self {
    case .anyone: "anyone"
    case .users: "users"
    case .user(let name): "user \(name)"
    case .claim(let name, let value): "claim \(name)=\(value)"
    }
  }
}
