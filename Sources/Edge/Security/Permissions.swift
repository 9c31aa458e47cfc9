internal import Core

/// What one client may do. Each connection has one value, which every publish and subscribe request is checked against.
public struct Permissions: Sendable, Hashable {
  public enum Action: Sendable {
    /// Publish to a topic.
    case publish
    /// Subscribe to a filter, or read its history or current values.
    case subscribe
    /// Enter a topic under another name than that of the user.
    case enterAsAnyone
  }

  public enum Privilege: Sendable {
    /// See the state of the cluster, its metrics and the dashboard.
    case status
    /// Drain and remove nodes, and list, reset and delete the consumers of other clients. Includes `status`.
    case admin
  }

  private enum Scope: Sendable, Hashable {
    case everything
    /// Everything that at least one of these filters covers.
    case filters([Bytes])
  }

  /// Behind one reference, because the permissions are copied for each check.
  private final class Scopes: Sendable, Hashable {
    let publishing, subscribing, enteringAsAnyone, stamped: Scope

    init(publishing: Scope, subscribing: Scope, enteringAsAnyone: Scope, stamped: Scope) {
      self.publishing = publishing
      self.subscribing = subscribing
      self.enteringAsAnyone = enteringAsAnyone
      self.stamped = stamped
    }

    var all: [Scope] { [publishing, subscribing, enteringAsAnyone, stamped] }
    static func == (one: Scopes, other: Scopes) -> Bool { one.all == other.all }
    func hash(into hasher: inout Hasher) { hasher.combine(all) }
  }

  private let scopes: Scopes
  /// Spares most publishes the look at `scopes`.
  @usableFromInline let mayPublishAnywhere: Bool
  private var mayReadStatus: Bool
  private var isAdmin: Bool
  /// Whether this equals `nothing`. The comparison allocates, and some protocols ask for each message.
  public let isEmpty: Bool

  /// Full access, for nodes without authentication.
  public static let everything = Permissions(
    publishing: .everything, subscribing: .everything, enteringAsAnyone: .everything, stamped: .filters([]),
    mayReadStatus: true, isAdmin: true)

  public static let nothing = Permissions(publish: [], subscribe: [])

  /// Allows publishing and subscribing to what the given filters cover. Each filter is checked on its own.
  public init(
    publish: [String], subscribe: [String], enterAsAnyone: [String] = [], stamp: [String] = [], status: Bool = false,
    admin: Bool = false
  ) {
    self.init(
      publishing: .filters(publish.map { Bytes($0) }), subscribing: .filters(subscribe.map { Bytes($0) }),
      enteringAsAnyone: .filters(enterAsAnyone.map { Bytes($0) }), stamped: .filters(stamp.map { Bytes($0) }),
      mayReadStatus: status || admin, isAdmin: admin)
  }

  private init(
    publishing: Scope, subscribing: Scope, enteringAsAnyone: Scope, stamped: Scope, mayReadStatus: Bool, isAdmin: Bool
  ) {
    scopes = Scopes(
      publishing: publishing, subscribing: subscribing, enteringAsAnyone: enteringAsAnyone, stamped: stamped)
    mayPublishAnywhere = publishing == .everything
    self.mayReadStatus = mayReadStatus
    self.isAdmin = isAdmin
    isEmpty = !mayReadStatus && scopes.all.allSatisfy { $0 == .filters([]) }
  }

  /// Whether the action is allowed. `text` must be a valid filter for `.subscribe`, and otherwise a valid topic.
  ///
  /// For a shared subscription, `$share/GROUP/FILTER`, only FILTER is checked.
  @inlinable @inline(__always) public func allows(_ action: Action, _ text: UnsafeRawBufferPointer) -> Bool {
    if case .publish = action, mayPublishAnywhere { return true }
    return scopesCover(action, text)
  }

  @usableFromInline func scopesCover(_ action: Action, _ text: UnsafeRawBufferPointer) -> Bool {
    switch action {
    case .publish: Permissions.covers(scopes.publishing, text)
    case .subscribe: Permissions.covers(scopes.subscribing, Permissions.removingSharePrefix(text))
    case .enterAsAnyone: Permissions.covers(scopes.enteringAsAnyone, text)
    }
  }

  /// Whether the client's messages on this topic are stamped with its user name.
  public func stamps(_ topic: UnsafeRawBufferPointer) -> Bool { Permissions.covers(scopes.stamped, topic) }

  public func allows(_ action: Action, _ text: String) -> Bool {
    var text = text
    return text.withUTF8 { allows(action, UnsafeRawBufferPointer($0)) }
  }

  public func allows(_ privilege: Privilege) -> Bool {
    switch privilege {
    case .status: mayReadStatus
    case .admin: isAdmin
    }
  }

  private static func covers(_ reach: Scope, _ text: UnsafeRawBufferPointer) -> Bool {
    switch reach {
    case .everything: true
    case .filters(let filters):
      filters.contains { filter in filter.withUnsafeBytes { FilterCover.covers($0, text) } }
    }
  }

  private static func removingSharePrefix(_ filter: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
    let prefix: StaticString = "$share/"
    guard filter.count > prefix.utf8CodeUnitCount,
      filter.prefix(prefix.utf8CodeUnitCount).elementsEqual(prefix.asBytes),
      let slash = filter[prefix.utf8CodeUnitCount...].firstIndex(of: UInt8(ascii: "/"))
    else { return filter }
    return UnsafeRawBufferPointer(rebasing: filter[(slash + 1)...])
  }
}

extension StaticString {
  fileprivate var asBytes: UnsafeRawBufferPointer {
    UnsafeRawBufferPointer(start: utf8Start, count: utf8CodeUnitCount)
  }
}
