internal import Access
internal import Core
internal import Feeds
internal import Security

/// What clients lose while they are connected: the operator has changed the rules, or their credentials expire.
extension AccessService {
  /// How long before its credentials expire a client is told.
  static let warningTime = TimeSpan.seconds(60)

  /// The operator has changed the rules. Connections lose immediately what they no longer may.
  func setControl(_ new: AccessControl?) {
    control = new
    everybody = ClientAccess(.anonymous, new?.policy.permissions(of: .anonymous) ?? .everything)
    // Passwords that are still right need no new check, which takes long.
    known = known.filter { update($0.value) }
    var updated = Set(known.values.map(ObjectIdentifier.init))
    for key in connections.keys {
      guard let connection = connections[key], !connection.isClosed else { continue }
      if !connection.access.identity.isSignedIn {
        connection.access = everybody
      } else if updated.insert(ObjectIdentifier(connection.access)).inserted {
        _ = update(connection.access)
      }
    }
    enforce(on: connections.keys)
    // Each event loop gets the new rules, but the node has changed only once.
    if id == EdgeReactorID(0) { record(.rulesChanged, "The node uses changed rules, passwords or keys.") }
  }

  /// Determines the permissions by the current rules. Returns whether the credentials are still valid.
  private func update(_ access: ClientAccess) -> Bool {
    guard let control else {
      access.allowEverything()
      return false
    }
    let isValid =
      !access.isOver && control.accepts(access.identity) && access.password.map(control.accepts) ?? true
      && control.policy.revocation(of: access.identity) == nil
    if isValid { access.update(access.identity, by: control.policy) } else { access.withdraw() }
    return isValid
  }

  /// The application says something new about a client that is connected.
  func replaceIdentity(of access: ClientAccess, with identity: Identity) {
    guard let control else { return }
    if identity.expiresAt != access.identity.expiresAt { for key in access.connections { connections[key]?.isExpiryAnnounced = false } }
    access.update(identity, by: control.policy)
    enforce(on: access.connections)
  }

  /// Ends what a connection may no longer receive. Returns whether there was anything.
  @discardableResult func enforce(on connection: Connection) -> Bool {
    guard connection.access.isOver || !connection.client.mayContinue(connection) else { return false }
    if connection.access.isOver || !connection.client.continueWithAllowedTopics(connection) { connection.client.accessEnded(.revoked, connection) }
    return true
  }

  /// Does the same for several connections, and records it as one event.
  func enforce(on keys: some Sequence<SlotKey>) {
    var count = 0
    var user: String?
    for key in keys {
      guard let connection = connections[key], !connection.isClosed else { continue }
      let name = connection.access.identity.user
      guard enforce(on: connection) else { continue }
      count += 1
      user = name ?? user
    }
    guard count > 0 else { return }
    record(.accessRevoked, count: count, user: user, "Connections have lost topics that they may no longer receive.")
  }

  /// Runs once a second for each slot; see `Sweep`.
  func checkExpiry(in slots: Range<Int>) {
    guard isEnforced else { return }
    let time = host.wallTime
    for slot in slots.clamped(to: 0..<connections.slotCount) {
      guard let connection = connections[slot: slot], let end = connection.access.identity.expiresAt else { continue }
      if end <= time {
        // The client's will still needs the permission that it had.
        connection.client.accessEnded(.expired, connection)
        connection.access = everybody
      } else if !connection.isExpiryAnnounced, end.milliseconds - time.milliseconds <= Int64(Self.warningTime.milliseconds) {
        connection.isExpiryAnnounced = true
        connection.client.accessExpires(at: end, connection)
      }
    }
  }
}

/// Why a connection has lost its access.
enum AccessEnd {
  case revoked
  case expired

  var explanation: String {
    switch self {
    case .revoked: "You may no longer read one of your topics. Connect again to continue with the others."
    case .expired: "Your token or certificate has expired. Connect again with a new one."
    }
  }
}
