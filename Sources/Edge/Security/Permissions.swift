public import Core

/// What one client may do. Each connection has one value, which every publish and subscribe request is checked against.
public struct Permissions: Sendable, Hashable {
  public enum Action: Sendable {
    /// Add messages to a topic, and set or clear its current value.
    case publish
    /// Do what affects the other users of a topic: close it, lease it, delete it, or remove a message.
    case manage
    /// Subscribe to a filter, or read its history or current values.
    case subscribe
    /// Enter a topic under another name than that of the user.
    case enterAsAnyone
  }

  public enum Privilege: String, Sendable, CaseIterable {
    /// See the state of the cluster, its metrics and the dashboard.
    case status
    /// Be free of the limits for users, and remove users from the topics that the client may manage.
    case server
    /// Copy everything that the cluster stores, and change nothing.
    case backup
    /// Drain and remove nodes, and list, reset and delete the consumers of other clients. Includes the other
    /// privileges, and `manage` for all topics.
    case admin
  }

  private enum Scope: Sendable, Hashable {
    case everything
    /// Everything that at least one of these filters covers.
    case filters([Bytes])

    init(_ filters: [String]) { self = .filters(filters.map { Bytes($0) }) }
  }

  /// The scopes are kept in one object, so that copying the permissions for each check retains only one reference.
  private final class Scopes: Sendable, Hashable {
    let publishing, managing, subscribing, enteringAsAnyone, stamped: Scope

    init(publishing: Scope, managing: Scope, subscribing: Scope, enteringAsAnyone: Scope, stamped: Scope) {
      self.publishing = publishing
      self.managing = managing
      self.subscribing = subscribing
      self.enteringAsAnyone = enteringAsAnyone
      self.stamped = stamped
    }

    var all: [Scope] { [publishing, managing, subscribing, enteringAsAnyone, stamped] }

    subscript(action: Action) -> Scope {
      switch action {
      case .publish: publishing
      case .manage: managing
      case .subscribe: subscribing
      case .enterAsAnyone: enteringAsAnyone
      }
    }

    static func == (one: Scopes, other: Scopes) -> Bool { one.all == other.all }
    func hash(into hasher: inout Hasher) { hasher.combine(all) }
  }

  private let scopes: Scopes
  /// A shortcut, so that most publishes need not read `scopes`.
  @usableFromInline let mayPublishAnywhere: Bool
  private let mayReadStatus, isServer, mayBackUp, isAdmin: Bool
  /// Whether this equals `nothing`. It is precomputed because comparing allocates, and some protocols ask for each
  /// message.
  public let isEmpty: Bool

  /// Full access, for nodes without authentication.
  public static let everything = Permissions(
    Scopes(
      publishing: .everything, managing: .everything, subscribing: .everything, enteringAsAnyone: .everything,
      stamped: .filters([])), status: true, server: true, backup: true, admin: true)

  public static let nothing = Permissions(publish: [], subscribe: [])

  /// Allows each action for what its filters cover. Each filter is checked on its own. `manage` includes `publish`.
  public init(
    publish: [String], subscribe: [String], manage: [String] = [], enterAsAnyone: [String] = [], stamp: [String] = [],
    status: Bool = false, server: Bool = false, backup: Bool = false, admin: Bool = false
  ) {
    let scopes = Scopes(
      publishing: Scope(publish + manage), managing: admin ? .everything : Scope(manage), subscribing: Scope(subscribe),
      enteringAsAnyone: Scope(enterAsAnyone), stamped: Scope(stamp))
    self.init(scopes, status: status || admin, server: server || admin, backup: backup || admin, admin: admin)
  }

  private init(_ scopes: Scopes, status: Bool, server: Bool, backup: Bool, admin: Bool) {
    self.scopes = scopes
    mayPublishAnywhere = scopes.publishing == .everything
    mayReadStatus = status
    isServer = server
    mayBackUp = backup
    isAdmin = admin
    isEmpty = !status && !server && !backup && scopes.all.allSatisfy { $0 == .filters([]) }
  }

  /// The filters for which the action is allowed.
  public func filters(for action: Action) -> [Bytes] {
    if case .filters(let filters) = scopes[action] { filters } else { [Bytes("#")] }
  }

  /// Whether the action is allowed. `text` must be a valid topic or filter.
  ///
  /// For a shared subscription, `$share/GROUP/FILTER`, only FILTER is checked.
  @inlinable @inline(__always) public func allows(_ action: Action, _ text: UnsafeRawBufferPointer) -> Bool {
    if case .publish = action, mayPublishAnywhere { return true }
    return scopesCover(action, text)
  }

  @usableFromInline func scopesCover(_ action: Action, _ text: UnsafeRawBufferPointer) -> Bool {
    Permissions.covers(
      scopes[action],
      text.bytes.extracting(droppingFirst: action == .subscribe ? Permissions.lengthOfSharePrefix(text.bytes) : 0))
  }

  /// Whether the client's messages on this topic are stamped with its user name.
  public func stamps(_ topic: UnsafeRawBufferPointer) -> Bool { Permissions.covers(scopes.stamped, topic.bytes) }

  public func allows(_ action: Action, _ text: String) -> Bool {
    var text = text
    return text.withUTF8 { allows(action, UnsafeRawBufferPointer($0)) }
  }

  public func allows(_ privilege: Privilege) -> Bool {
    switch privilege {
    case .status: mayReadStatus
    case .server: isServer
    case .backup: mayBackUp
    case .admin: isAdmin
    }
  }

  private static func covers(_ reach: Scope, _ text: RawSpan) -> Bool {
    switch reach {
    case .everything: true
    case .filters(let filters):
      filters.contains { FilterCover.covers($0.bytes, text) }
    }
  }

  /// The length of `$share/GROUP/`, or 0 if the filter does not begin so.
  private static func lengthOfSharePrefix(_ filter: RawSpan) -> Int {
    let prefix: StaticString = "$share/"
    guard filter.starts(with: prefix),
      let slash = filter.firstIndex(of: UInt8(ascii: "/"), from: prefix.utf8CodeUnitCount)
    else { return 0 }
    return slash + 1
  }
}
